//! Suggests the key that a user probably meant when a key is unknown.

use strsim::osa_distance;

use crate::mistakes::kafka_keys::equivalent;

/// The suffix of the keys that hold sizes.
const UNIT: &str = "_bytes";

/// Returns the entry of `known` that is closest to `word`, provided that at most a third of the
/// letters differ.
pub(crate) fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    const MAX_WORD_BYTES: usize = 64;
    if word.len() > MAX_WORD_BYTES {
        return None;
    }
    let word = word.to_lowercase().replace('-', "_");
    known
        .into_iter()
        .filter_map(|candidate| Some((distance(&word, candidate)?, candidate)))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// Returns the edit distance between two keys, or `None` if they are not similar. A shared `_bytes`
/// suffix is ignored.
fn distance(word: &str, candidate: &str) -> Option<usize> {
    let stems = word.strip_suffix(UNIT).zip(candidate.strip_suffix(UNIT));
    let (word, candidate) = stems.unwrap_or((word, candidate));
    let distance = osa_distance(word, candidate);
    (distance <= candidate.len().min(word.len()).div_ceil(3)).then_some(distance)
}

/// Returns the limit among `fields` that a key such as `max_bytes` or `max_key_size` describes. A
/// key that names no gate stands for the limit on records.
fn described_limit<'a>(key: &str, fields: &[&'a str]) -> Option<&'a str> {
    const GENERIC_WORDS: [&str; 6] = ["max", "maximum", "limit", "size", "bytes", "message"];
    let key = key.to_lowercase();
    let words = key.split(['_', '-', '.']);
    let specific = Vec::from_iter(words.filter(|word| !GENERIC_WORDS.contains(word)));
    let gate = match specific.as_slice() {
        [] => "record",
        [gate] => gate,
        _ => return None,
    };
    let mut fields = fields.iter().copied();
    fields.find(|field| field.strip_suffix(UNIT) == Some(gate))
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
    // YAML reads `{record_bytes: 300,095}` as two entries.
    if key.starts_with(|c: char| c.is_ascii_digit()) {
        return "unknown key; a comma ends a value inside braces, so write decimals with a point (`1.5`) and group digits with \
                underscores (`1_000_000`)"
            .to_owned();
    }
    if key == "mode" && fields.contains(&"action") {
        return "unknown key; write `action: observe` to observe one rule, or set `mode` at the top level for all".to_owned();
    }
    let near = equivalent(key, fields)
        .or_else(|| described_limit(key, fields))
        .or_else(|| nearest(key, fields.iter().copied()));
    if let Some(near) = near {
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
