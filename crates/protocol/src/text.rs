//! Formats numbers, tables, timestamps and untrusted strings for display. This module depends on no
//! other.

mod printable;
mod timestamp;
mod truncate;
mod wrap;

use std::borrow::Cow;
use std::fmt::Write as _;

pub use printable::printable;
pub use timestamp::{as_rfc3339, rfc3339};
pub use truncate::{first_bytes, first_chars};
pub use wrap::{fitted_table, paragraph, pasted_block, shell_command, table_or_list};

/// Formats a number with thousands separators: 70112 becomes `70,112`.
pub fn grouped(n: u64) -> String {
    let digits = n.to_string();
    let mut s = String::with_capacity(digits.len().saturating_mul(2));
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && digits.len().saturating_sub(at).is_multiple_of(3) {
            s.push(',');
        }
        s.push(digit);
    }
    s
}

/// Removes the thousands separators from a number as sizegate prints it. Any other comma stays.
pub fn ungrouped(text: &str) -> String {
    let digits = text.replace(',', "");
    if digits.parse().is_ok_and(|number| grouped(number) == text) {
        digits
    } else {
        text.to_owned()
    }
}

/// Formats a count with its noun, which is given in the singular: `1 record`, `1,204 records`,
/// `0 batches`.
pub fn counted(n: u64, singular: &str) -> String {
    format!("{} {}", grouped(n), pluralize(n, singular))
}

/// Returns `singular` if `n` is 1, and its plural otherwise. Only the last word is inflected.
pub fn pluralize(n: u64, singular: &str) -> Cow<'_, str> {
    match singular.strip_suffix('y') {
        _ if n == 1 => singular.into(),
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{stem}ies").into(),
        _ if singular.ends_with("ch") => format!("{singular}es").into(),
        _ => format!("{singular}s").into(),
    }
}

/// Builds one row of a [`table`].
pub fn row<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.map(str::to_owned).to_vec()
}

/// Formats rows as left-aligned columns separated by two spaces.
pub fn table(rows: &[Vec<String>]) -> String {
    let mut widths: Vec<usize> = Vec::new();
    for row in rows {
        widths.resize(widths.len().max(row.len()), 0);
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let mut text = String::new();
    for row in rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            let _ = write!(line, "{cell:<width$}  ");
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counted_noun_is_pluralized_unless_the_count_is_one() {
        for (n, singular, text) in [
            (0, "record", "0 records"),
            (1, "record", "1 record"),
            (1_204, "uncompressed record", "1,204 uncompressed records"),
            (1, "batch", "1 batch"),
            (2, "batch", "2 batches"),
            (1, "copy", "1 copy"),
            (3, "copy", "3 copies"),
            (7, "day", "7 days"),
        ] {
            assert_eq!(counted(n, singular), text);
        }
    }
}
