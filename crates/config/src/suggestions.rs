//! Suggests the key that a user probably meant when a key is unknown.

use std::{iter, mem};

use crate::kafka_keys::equivalent;

/// Returns the entry of `known` that is closest to `word`, provided that at most a third of the letters differ.
pub(crate) fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    const MAX_WORD_BYTES: usize = 64;
    if word.len() > MAX_WORD_BYTES {
        return None;
    }
    let word = word.to_lowercase().replace('-', "_");
    known
        .into_iter()
        .map(|candidate| (edit_distance(&word, candidate), candidate))
        .filter(|(distance, candidate)| *distance <= candidate.len().min(word.len()).div_ceil(3))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// Builds the message for an unknown key, with a suggestion if there is one.
pub(crate) fn unknown_key_message(
    key: &str,
    section: &str,
    fields: &[&str],
    known: &[String],
) -> String {
    let allowed = fields.join(", ");
    let allowed = if section.is_empty() {
        format!("at the top level: {allowed}")
    } else {
        format!("in this section: {allowed}")
    };
    if let Some(near) = equivalent(key, fields).or_else(|| nearest(key, fields.iter().copied())) {
        return format!("unknown key; did you mean `{near}`? Keys allowed {allowed}");
    }
    if let Some((section, key)) = key.rsplit_once('.')
        && known.iter().any(|path| {
            path.strip_prefix(section)
                .is_some_and(|rest| rest.strip_prefix('.') == Some(key))
        })
    {
        return format!(
            "unknown key; sections are nested: write `{key}:` on a line of its own under `{section}:`"
        );
    }
    match known
        .iter()
        .find(|path| path.rsplit('.').next() == Some(key))
    {
        Some(path) => format!("unknown key; did you mean `{path}`? Keys allowed {allowed}"),
        None => format!("unknown key; keys allowed {allowed}"),
    }
}

/// Returns the optimal string alignment distance: the number of insertions, deletions, substitutions and swaps of
/// adjacent letters that turn `a` into `b`.
fn edit_distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    // The last two rows of the matrix. A row holds the distances from a prefix of `a` to each prefix of `b`.
    let mut before_last: Vec<usize> = Vec::new();
    let mut last: Vec<usize> = (0..=b.len()).collect();
    let mut letter_before = None;
    for (x, removed) in a.chars().zip(1..) {
        let mut row = vec![removed];
        let mut left = removed;
        let mut swapped =
            iter::once(None).chain(b.iter().copied().map(Some).zip(before_last).map(Some));
        for (&y, around) in b.iter().zip(last.windows(2)) {
            let &[diagonal, above] = around else { continue };
            let mut distance = diagonal
                .saturating_add(usize::from(x != y))
                .min(above.min(left).saturating_add(1));
            if let Some((before_y, before_swap)) = swapped.next().flatten()
                && before_y == Some(x)
                && letter_before == Some(y)
            {
                distance = distance.min(before_swap.saturating_add(1));
            }
            row.push(distance);
            left = distance;
        }
        before_last = mem::replace(&mut last, row);
        letter_before = Some(x);
    }
    last.last().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_key_is_suggested_for_a_typo_but_not_for_an_unrelated_word() {
        let known = ["bind", "advertised_host", "frame_bytes", "tls", "sni"];
        for (word, expected) in [
            ("bnd", Some("bind")),
            ("bidn", Some("bind")),
            ("frame-bytes", Some("frame_bytes")),
            ("FRAME_BYTE", Some("frame_bytes")),
            ("advertisedHost", Some("advertised_host")),
            ("tsl", Some("tls")),
            ("password", None),
            ("", None),
        ] {
            assert_eq!(nearest(word, known), expected, "{word}");
        }
    }
}
