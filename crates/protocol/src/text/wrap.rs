//! Fits prose, shell commands and tables into the width of a terminal. A word is never split.

use textwrap::core::Word;
use textwrap::wrap_algorithms::wrap_first_fit;

use super::table;

/// The width of the output.
const COLUMNS: usize = 80;

/// Breaks prose into lines. The first line starts with `label`, and the others are indented to
/// match it.
pub fn paragraph(label: &str, text: &str) -> String {
    let lines = fill(
        text.split_whitespace(),
        COLUMNS.saturating_sub(width(label)),
    );
    let separator = format!("\n{}", " ".repeat(width(label)));
    format!("{label}{}\n", lines.join(&separator))
}

/// Formats a shell command after `label`. It is continued with a backslash before each `&&` and, if
/// it is too long, before an option or within the list of a `for` loop, so it can be pasted.
pub fn shell_command(label: &str, command: &str) -> String {
    let mut parts: Vec<String> = Vec::new();
    // A line break inside quotes would become part of the argument.
    let is_open = |part: &str| {
        !part
            .replace(r"'\''", "")
            .matches('\'')
            .count()
            .is_multiple_of(2)
    };
    let mut is_list = false;
    let mut starts_command = true;
    for word in command.split(' ') {
        let may_break = is_list || word.starts_with("--") || word == "&&";
        is_list = starts_command && word == "for" || is_list && word != "do";
        starts_command = word == "&&";
        match parts.last_mut() {
            Some(part) if is_open(part) || !may_break => part.extend([" ", word]),
            _ => parts.push(word.to_owned()),
        }
    }
    let indent = " ".repeat(width(label).saturating_add(2));
    let room = COLUMNS
        .saturating_sub(indent.len())
        .saturating_sub(" \\".len());
    let commands = parts.chunk_by(|_, next| !next.starts_with("&& "));
    let lines =
        Vec::from_iter(commands.flat_map(|parts| fill(parts.iter().map(String::as_str), room)));
    format!("{label}{}\n", lines.join(&format!(" \\\n{indent}")))
}

/// Indents commands or settings that the reader will paste.
pub fn pasted_block(text: &str) -> String {
    text.lines()
        .map(|line| shell_command("     ", line))
        .collect()
}

/// Formats a [`table`] whose first row is its heading. If that is too wide, each row becomes a
/// [`fitted_table`] of headings and cells.
pub fn table_or_list(rows: &[Vec<String>]) -> String {
    let text = table(rows);
    if text.lines().all(|line| width(line) <= COLUMNS) {
        return text;
    }
    let Some((headings, rows)) = rows.split_first() else {
        return text;
    };
    let list = |row: &Vec<String>| {
        let pairs = headings
            .iter()
            .zip(row)
            .map(|(heading, cell)| vec![heading.clone(), cell.clone()]);
        fitted_table(&pairs.collect::<Vec<_>>())
    };
    rows.iter().map(list).collect::<Vec<_>>().join("\n")
}

/// Formats a [`table`] whose last column wraps.
pub fn fitted_table(rows: &[Vec<String>]) -> String {
    let split = || rows.iter().filter_map(|row| row.split_last());
    let fronts = table(&split().map(|(_, front)| front.to_vec()).collect::<Vec<_>>());
    let indent = fronts.lines().map(width).max().unwrap_or(0);
    let lines = fronts.lines().zip(split());
    lines
        .map(|(front, (last, _))| paragraph(&format!("{front:<indent$}  "), last))
        .collect()
}

fn width(text: &str) -> usize {
    text.chars().count()
}

/// Joins words into lines of at most `room` characters.
fn fill<'a>(words: impl Iterator<Item = &'a str>, room: usize) -> Vec<String> {
    // `textwrap::wrap` would split a quoted argument at its spaces, and would not measure widths as
    // `table` does.
    let measured = |word| Word {
        word,
        whitespace: " ",
        penalty: "",
        width: width(word),
    };
    let words: Vec<Word<'_>> = words.map(measured).collect();
    wrap_first_fit(&words, &[room as f64])
        .iter()
        .map(|line| Vec::from_iter(line.iter().map(|word| word.word)).join(" "))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::row;

    #[test]
    fn a_line_breaks_only_above_80_columns() {
        for (columns, separator) in [(79, " "), (80, " "), (81, "\n    ")] {
            let word = "é".repeat(columns - 6);
            assert_eq!(
                paragraph("why ", &format!("a {word}")),
                format!("why a{separator}{word}\n")
            );
        }
    }

    #[test]
    fn a_command_is_not_continued_inside_quotes() {
        let quoted = format!(r"--name 'it'\''s --{}'", "x".repeat(70));
        assert_eq!(
            shell_command("", &format!("tool {quoted} --last")),
            format!("tool \\\n  {quoted} \\\n  --last\n")
        );
    }

    #[test]
    fn a_table_that_is_too_wide_becomes_a_list() {
        let long = "x".repeat(40);
        let text = |cell: &str| table_or_list(&[row(["A", "BB"]), row([cell, cell])]);
        assert_eq!(text("x"), "A  BB\nx  x\n");
        assert_eq!(text(&long), format!("A   {long}\nBB  {long}\n"));
    }
}
