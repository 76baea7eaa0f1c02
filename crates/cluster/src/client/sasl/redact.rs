//! Makes a server's error text safe to log: one bounded line without the secrets that the server
//! was sent.

use super::percent;

/// A word is hidden if it shares this many consecutive bytes with a secret, because servers also
/// quote parts of secrets.
const SHARED_BYTES: usize = 8;
/// A longer word may be a token that sizegate does not know.
const MAX_WORD_BYTES: usize = 100;
/// The length after which no more words are added.
const MAX_TEXT_BYTES: usize = 300;

/// Returns `text` without the words that reveal any of `secrets`.
pub(super) fn redact(text: &str, secrets: &[&str]) -> String {
    let encoded: Vec<String> = secrets.iter().copied().map(percent::encode).collect();
    let parts = secrets.iter().copied().flat_map(words);
    let parts: Vec<&str> = parts.chain(encoded.iter().map(String::as_str)).collect();
    let mut shown = Vec::new();
    let mut shown_bytes = 0usize;
    for word in words(text) {
        if shown_bytes > MAX_TEXT_BYTES {
            shown.push("…");
            break;
        }
        let is_hidden = word.len() > MAX_WORD_BYTES || parts.iter().any(|part| reveals(word, part));
        let word = if is_hidden { "<hidden>" } else { word };
        shown_bytes = shown_bytes.saturating_add(word.len()).saturating_add(1);
        shown.push(word);
    }
    shown.join(" ")
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || c.is_control())
        .filter(|word| !word.is_empty())
}

fn reveals(word: &str, secret: &str) -> bool {
    let length = secret.len().min(SHARED_BYTES);
    let is_in_secret = |part: &[u8]| secret.as_bytes().windows(length).any(|own| own == part);
    length > 0 && word.as_bytes().windows(length).any(is_in_secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_hidden_when_it_is_quoted_whole_in_part_or_encoded() {
        for (text, secret, expected) in [
            ("bad key 'hunter2'.", "hunter2", "bad key <hidden>"),
            ("got abcdefgh...", "abcdefghijkl", "got <hidden>"),
            ("got abcdefg...", "abcdefghijkl", "got abcdefg..."),
            ("got a%2Bb%2Fc%3D", "a+b/c=", "got <hidden>"),
            ("got two words", "two words", "got <hidden> <hidden>"),
            ("unknown client", "", "unknown client"),
        ] {
            assert_eq!(redact(text, &[secret]), expected);
        }
    }

    #[test]
    fn redacted_text_is_a_single_line_of_bounded_length() {
        assert_eq!(redact("a\r\nb\x1b[2J", &[]), "a b [2J");
        assert_eq!(redact(&"x".repeat(MAX_WORD_BYTES + 1), &[]), "<hidden>");
        assert!(redact(&"word ".repeat(100_000), &[]).len() < 2 * MAX_TEXT_BYTES);
    }
}
