//! Provides the edits that the guides ask a reader to make in `sizegate.yaml`. The functions edit
//! the file as text, without parsing the YAML.

use regex::Regex;

/// Adds the rule from a guide's `rules:` block to `file`, replacing any rule with the same name.
pub fn put_rule(file: &mut String, block: &str) {
    let rule = block.strip_prefix("rules:\n").expect(block);
    if !file.contains("\nrules:\n") {
        file.push_str("rules:\n");
    }
    let name = rule.lines().next().unwrap().rsplit(' ').next().unwrap();
    let end = file.find("\nrules:\n").unwrap() + "\nrules:\n".len();
    let place = find_rule(file, name.trim_matches('"')).unwrap_or(end..end);
    file.replace_range(place, rule);
}

/// Adds the entries from a guide's `ignore:` block to `file`.
pub fn put_ignore(file: &mut String, block: &str) {
    match file.find("\nignore:\n") {
        Some(start) => file.replace_range(start + 1..start + "\nignore:\n".len(), block),
        None => file.push_str(block),
    }
}

/// Changes the text of one rule.
pub fn edit_rule(file: &mut String, name: &str, edit: impl FnOnce(&mut String)) {
    let place = find_rule(file, name).expect(name);
    let mut rule = file[place.clone()].to_owned();
    edit(&mut rule);
    file.replace_range(place, &rule);
}

pub fn find_rule(file: &str, name: &str) -> Option<std::ops::Range<usize>> {
    let pattern = Regex::new(&format!("(?m)^  - name: \"?{name}\"?\n(    .*\n)*")).unwrap();
    Some(pattern.find(file)?.range())
}

/// Sets every key that matches the regular expression `key` to `value`. Panics if no key matches.
pub fn set(text: &mut String, key: &str, value: &str) {
    replace(text, &format!(r"\b({key}): \w+"), &format!("$1: {value}"));
}

/// Removes a YAML key and the lines that are indented below it. `key` must include its indentation.
pub fn remove(text: &mut String, key: &str) {
    replace(
        text,
        &format!(
            r"(?m)^{key}:.*\n( {{{},}}\S.*\n)*",
            key.len() - key.trim_start().len() + 1
        ),
        "",
    );
}

fn replace(text: &mut String, pattern: &str, replacement: &str) {
    let pattern = Regex::new(pattern).unwrap();
    assert!(pattern.is_match(text), "{pattern} is not in:\n{text}");
    *text = pattern.replace_all(text, replacement).into_owned();
}
