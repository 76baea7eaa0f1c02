//! Describes the difference between two configurations, for the log of a reload and for `check --against`.
//!
//! Invariant: only [`Config::to_json`] is compared, which hides secrets.

use std::collections::HashMap;

use serde_json::Value;

use crate::types::Config;

/// Lists the changed settings, such as `rules[orders].limits.record_bytes: 64KiB -> 128KiB`.
pub fn changed_settings(old: &Config, new: &Config) -> Vec<String> {
    let mut changes = Vec::new();
    compare("", &old.to_json(), &new.to_json(), &mut changes);
    changes
}

fn compare(path: &str, old: &Value, new: &Value, changes: &mut Vec<String>) {
    match (old, new) {
        _ if old == new => {}
        (Value::Object(old), Value::Object(new)) => {
            let added = new.keys().filter(|key| !old.contains_key(*key));
            for key in old.keys().chain(added) {
                let [old, new] = [old, new].map(|keys| keys.get(key).unwrap_or(&Value::Null));
                compare(
                    format!("{path}.{key}").trim_start_matches('.'),
                    old,
                    new,
                    changes,
                );
            }
        }
        (Value::Array(old), Value::Array(new)) if path == "rules" => {
            compare_rules(old, new, changes)
        }
        _ => changes.push(format!("{path}: {} -> {}", text(old), text(new))),
    }
}

/// Pairs rules by name, so that inserting one does not report all later ones.
fn compare_rules(old: &[Value], new: &[Value], changes: &mut Vec<String>) {
    let path = |rule: &Value| format!("rules[{}]", rule.get("name").map(text).unwrap_or_default());
    let mut unpaired: HashMap<_, _> = old.iter().map(path).zip(old.iter().enumerate()).collect();
    let mut old_positions = Vec::new();
    for rule in new {
        let path = path(rule);
        if let Some((position, before)) = unpaired.remove(&path) {
            old_positions.push(position);
            compare(&path, before, rule, changes);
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
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "unset".to_owned(),
        _ => value.to_string().replace('"', ""),
    }
}
