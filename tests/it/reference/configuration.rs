//! Generates `docs/reference/configuration.md`.

use serde_json::Value;
use sizegate_config::AcceptedValue;

use super::keys::{KEYS, Key, is_within};
use super::{generated, markdown};

const HEADER: [&str; 5] = ["Key", "Description", "Values", "Default", "Live"];

fn values(key: &Key) -> String {
    let one = match &key.takes {
        // This key's list of values names every finding, which is too long for a table cell.
        _ if key.path == "ignore[].finding" => "a [finding](errors.md#findings)".to_owned(),
        AcceptedValue::Section => "section".to_owned(),
        AcceptedValue::Options => "map of strings".to_owned(),
        // Omit the pattern syntax, because the page's introduction describes it.
        AcceptedValue::Text(allowed)
            if allowed.contains("a glob") && !allowed.contains("{main}") =>
        {
            "a pattern".to_owned()
        }
        AcceptedValue::Text(allowed) | AcceptedValue::SectionOr(allowed) => {
            without_unit_examples(allowed)
        }
    };
    match (key.is_list, &key.takes) {
        (false, _) => one,
        (true, AcceptedValue::Section) => "list of sections".to_owned(),
        (true, _) if one == "a pattern" => "list of patterns".to_owned(),
        (true, _) => format!("list; each entry is {one}"),
    }
}

/// Removes the example sizes and durations from a description, because the page's introduction
/// already gives them.
fn without_unit_examples(allowed: &str) -> String {
    let unit_examples = allowed
        .rsplit_once(" (`")
        .filter(|(_, examples)| examples.starts_with(|c: char| c.is_ascii_digit()));
    markdown::inline(unit_examples.map_or(allowed, |(text, _)| text))
}

fn row(key: &Key, section: &str) -> [String; 5] {
    let name = key.path.strip_prefix(section).unwrap();
    let name = name.split_once('.').map_or(section, |(_, name)| name);
    let description = match &key.same_as {
        Some(original) => format!("See `{original}`."),
        None => markdown::inline(&key.description),
    };
    let default = key.default.as_ref().map(|default| match default {
        Value::String(text) => format!("`{text}`"),
        other => format!("`{other}`"),
    });
    let live = match (key.is_live, &key.takes) {
        (_, AcceptedValue::Section) => "",
        (true, _) => "yes",
        (false, _) => "no",
    };
    [
        format!("`{name}`"),
        description,
        values(key),
        default.unwrap_or_default(),
        live.to_owned(),
    ]
}

fn section(top: &Key) -> String {
    let name = &top.path;
    if top.takes != AcceptedValue::Section {
        let table = markdown::table(HEADER, [row(top, name)]);
        return format!("## {name}\n\n{table}");
    }
    let keys = KEYS.iter();
    let keys = keys.filter(|key| key.path != *name && is_within(&key.path, name));
    format!(
        "## {name}\n\n{}{}\n\n{}",
        markdown::inline(&top.description),
        if top.is_list {
            " The value is a list whose entries have these keys."
        } else {
            ""
        },
        markdown::table(HEADER, keys.map(|key| row(key, name)))
    )
}

#[test]
fn the_configuration_reference_is_current() {
    let top_level = KEYS.iter().filter(|key| !key.path.contains('.'));
    generated::check_page("configuration", &top_level.map(section).collect::<String>());
}
