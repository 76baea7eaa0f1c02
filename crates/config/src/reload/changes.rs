//! Describes the difference between two configurations, for the log of a reload and for
//! `check --against`.
//!
//! Invariant: only [`Config::to_json`] is compared, which hides secrets.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use crate::types::Config;

/// The way to show a list that has changed.
#[derive(Clone, Copy)]
enum ListStyle {
    /// The old and the new list.
    Whole,
    /// Only the entries that were added or removed.
    Entries,
}

/// Lists the changed settings, such as `rules[orders].limits.record_bytes: 64KiB -> 128KiB`.
pub fn changed_settings(old: &Config, new: &Config) -> Vec<String> {
    compare("", &old.to_json(), &new.to_json(), ListStyle::Whole)
}

/// Like [`changed_settings`], but shows only the changed entries of a list, such as
/// `rules[shop].topics: added payments`.
pub fn changed_entries(old: &Config, new: &Config) -> Vec<String> {
    compare("", &old.to_json(), &new.to_json(), ListStyle::Entries)
}

fn compare(path: &str, old: &Value, new: &Value, style: ListStyle) -> Vec<String> {
    match (old, new, style) {
        _ if old == new => Vec::new(),
        (Value::Object(old), Value::Object(new), _) => {
            let added = new.keys().filter(|key| !old.contains_key(*key));
            let mut changes = Vec::new();
            for key in old.keys().chain(added) {
                let [old, new] = [old, new].map(|keys| keys.get(key).unwrap_or(&Value::Null));
                let path = format!("{path}.{key}");
                changes.extend(compare(path.trim_start_matches('.'), old, new, style));
            }
            changes
        }
        (Value::Array(old), Value::Array(new), _) if path == "rules" => {
            compare_rules(old, new, style)
        }
        (Value::Array(old), Value::Array(new), ListStyle::Entries) => {
            compare_entries(path, old, new)
        }
        _ => vec![format!("{path}: {} -> {}", text(old), text(new))],
    }
}

/// Pairs rules by name, so that inserting one does not report all later ones.
fn compare_rules(old: &[Value], new: &[Value], style: ListStyle) -> Vec<String> {
    let path = |rule: &Value| format!("rules[{}]", rule.get("name").map_or_default(text));
    let mut unpaired: HashMap<_, _> = old.iter().map(path).zip(old.iter().enumerate()).collect();
    let mut old_positions = Vec::new();
    let mut changes = Vec::new();
    for rule in new {
        let path = path(rule);
        if let Some((position, before)) = unpaired.remove(&path) {
            old_positions.push(position);
            changes.extend(compare(&path, before, rule, style));
        } else {
            changes.push(format!("{path}: added"));
        }
    }
    let removed = old
        .iter()
        .map(path)
        .filter(|path| unpaired.contains_key(path));
    changes.extend(removed.map(|path| format!("{path}: removed")));
    if !old_positions.is_sorted() {
        changes.push("rules: reordered".to_owned());
    }
    changes
}

/// Lists the entries that only one list has, and says whether the others have moved.
fn compare_entries(path: &str, old: &[Value], new: &[Value]) -> Vec<String> {
    let in_old: HashSet<&Value> = old.iter().collect();
    let in_new: HashSet<&Value> = new.iter().collect();
    let (kept_old, removed): (Vec<_>, Vec<_>) = old.iter().partition(|it| in_new.contains(it));
    let (kept_new, added): (Vec<_>, Vec<_>) = new.iter().partition(|it| in_old.contains(it));
    let mut changes = Vec::new();
    for (verb, entries) in [("removed", removed), ("added", added)] {
        changes.extend(
            entries
                .iter()
                .map(|it| format!("{path}: {verb} {}", text(it))),
        );
    }
    if kept_old != kept_new {
        changes.push(format!("{path}: reordered"));
    }
    changes
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "unset".to_owned(),
        _ => value.to_string().replace('"', ""),
    }
}
