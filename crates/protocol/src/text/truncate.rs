//! Truncates strings at character boundaries.

/// Returns the longest prefix of `text` that has at most `max` bytes and does not split a
/// character.
pub fn first_bytes(text: &str, max: usize) -> &str {
    text.get(..text.floor_char_boundary(max)).unwrap_or(text)
}

/// Returns the first `max` characters of `text`.
pub fn first_chars(text: &str, max: usize) -> &str {
    let end = text.char_indices().nth(max).map(|(end, _)| end);
    end.and_then(|end| text.get(..end)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_never_splits_a_character() {
        let text = "añ€😀";
        let cut: Vec<&str> = (0..=11).map(|max| first_bytes(text, max)).collect();
        let expected = [
            "", "a", "a", "añ", "añ", "añ", "añ€", "añ€", "añ€", "añ€", text, text,
        ];
        assert_eq!(cut, expected);
        let cut: Vec<&str> = (0..=5).map(|max| first_chars(text, max)).collect();
        assert_eq!(cut, ["", "a", "añ", "añ€", text, text]);
    }
}
