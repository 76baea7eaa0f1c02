//! Fits prose and shell commands into the width of a terminal.

/// The width of the output.
const COLUMNS: usize = 80;

/// Breaks prose into lines. The first line starts with `label`, and the others are indented to match it.
pub(super) fn paragraph(label: &str, text: &str) -> String {
    let indent = " ".repeat(label.len());
    fill(label, text.split_whitespace(), &indent, "")
}

/// Indents text to paste. A shell command is continued with a backslash before an option.
pub(super) fn block(text: &str) -> String {
    const INDENT: &str = "     ";
    let line = |line: &str| {
        // A line break inside quotes would become part of the argument.
        let options = line.split(" --").enumerate();
        let is_splittable = line
            .split(" --")
            .all(|part| part.matches('\'').count() % 2 == 0);
        if !is_splittable {
            return format!("{INDENT}{line}\n");
        }
        let words: Vec<String> = options
            .map(|(at, part)| {
                if at == 0 {
                    part.to_owned()
                } else {
                    format!("--{part}")
                }
            })
            .collect();
        fill(INDENT, words.iter().map(String::as_str), "       ", " \\")
    };
    text.lines().map(line).collect()
}

/// Joins words into lines, each of which ends with `continuation` if another follows.
fn fill<'a>(
    start: &str,
    words: impl Iterator<Item = &'a str>,
    indent: &str,
    continuation: &str,
) -> String {
    let (mut text, mut line) = (String::new(), start.to_owned());
    for (at, word) in words.enumerate() {
        let longer = format!("{line} {word}");
        if at == 0 {
            line.push_str(word);
        } else if longer.chars().count().saturating_add(continuation.len()) <= COLUMNS {
            line = longer;
        } else {
            text.extend([&line, continuation, "\n"]);
            line = format!("{indent}{word}");
        }
    }
    text + &line + "\n"
}
