//! Formats plain text as Markdown.

/// Joins the lines of `text`, and escapes the characters outside backticks that Markdown would
/// interpret.
pub fn inline(text: &str) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let escape = |(index, part): (usize, &str)| match index % 2 {
        0 => part
            .replace('<', "\\<")
            .replace('*', "\\*")
            .replace("__", "\\_\\_"),
        _ => part.to_owned(),
    };
    let parts: Vec<String> = text.split('`').enumerate().map(escape).collect();
    parts.join("`")
}

/// Formats `text` like [`inline`], and ends it with a full stop.
pub fn sentence(text: &str) -> String {
    format!("{}.", inline(text).trim_end_matches('.'))
}

/// Formats names as a comma-separated list of code spans.
pub fn code_list(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let spans = names.into_iter().map(|name| format!("`{}`", name.as_ref()));
    spans.collect::<Vec<_>>().join(", ")
}

/// Formats a table, followed by an empty line. Returns nothing if there are no rows.
pub fn table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let line = |cells: [String; N]| {
        let cells = cells.map(|cell| cell.replace('|', "\\|"));
        format!("| {} |\n", cells.join(" | "))
    };
    let body: String = rows.into_iter().map(line).collect();
    if body.is_empty() {
        return body;
    }
    let header = line(header.map(str::to_owned));
    format!("{header}|{}\n{body}\n", "---|".repeat(N))
}

#[test]
fn only_text_outside_code_spans_is_escaped() {
    assert_eq!(inline("<A>\n  a__b `<A> *`"), "\\<A> a\\_\\_b `<A> *`");
}
