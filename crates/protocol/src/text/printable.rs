//! Sanitizes strings from a peer for logs and web pages.

/// The maximum number of characters that are kept.
const MAX_CHARS: usize = 256;

/// Decodes `bytes` as lossy UTF-8 and keeps at most 256 characters. Control characters, zero-width
/// characters and bidirectional overrides such as U+202E are replaced with U+FFFD.
pub fn printable(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes)
        .chars()
        .take(MAX_CHARS)
        .map(|c| if is_invisible(c) { '\u{fffd}' } else { c })
        .collect()
}

fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{061c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}'
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_bidi_and_zero_width_characters_are_replaced() {
        assert_eq!(
            printable("a\u{202e}b\u{2066}c\nd\u{200b}é".as_bytes()),
            "a\u{fffd}b\u{fffd}c\u{fffd}d\u{fffd}é"
        );
        assert_eq!(printable("заказы-注文".as_bytes()), "заказы-注文");
    }
}
