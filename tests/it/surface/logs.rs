//! Checks the fields of log lines. They are read from the source code, because many lines appear
//! only after rare failures.
//!
//! A snapshot entry lists the target and the field names of one logging call. It omits the message
//! and the source file, so both may change. An entry counts as present as long as at least one call
//! has all of its fields.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;
use sizegate_test_support::programs::repo;

use super::snapshot;
use super::snapshot::Entries;

/// A pattern that matches comments, string and character literals, words, and single symbols.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r##"(?s)//[^\n]*|r#".*?"#|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])'|[\w.]+|\S"##).unwrap()
});

/// The macros that log, and how many arguments come before their fields.
const MACROS: [(&str, usize); 5] = [
    ("error", 0),
    ("warn", 0),
    ("info", 0),
    ("debug", 0),
    ("at_level_of", 1),
];

/// Splits the tokens of a macro call into its arguments. `tokens` starts after the opening
/// parenthesis, and parsing stops at the closing one.
fn arguments<'a>(tokens: &[&'a str]) -> Vec<Vec<&'a str>> {
    let mut arguments = vec![Vec::new()];
    let mut depth = 0;
    for &token in tokens {
        match token {
            ")" if depth == 0 => break,
            "," if depth == 0 => {
                arguments.push(Vec::new());
                continue;
            }
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        arguments.last_mut().unwrap().push(token);
    }
    arguments
}

/// Returns the target or field that an argument sets. Returns `None` for the log message, after
/// which there are no more fields.
fn field(argument: &[&str]) -> Option<String> {
    match argument {
        ["target", ":", target] => Some(format!("target={}", target.trim_matches('"'))),
        [name, "=", ..] => Some(name.trim_matches('"').to_owned()),
        [name] | ["%" | "?", name] if !name.starts_with('"') => Some((*name).to_owned()),
        _ => None,
    }
}

/// Lists the field sets of the logging calls in a source file, without its tests.
fn list_calls(source: &str) -> Entries {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let tokens = TOKEN.find_iter(code).map(|token| token.as_str());
    let tokens: Vec<&str> = tokens.filter(|token| !token.starts_with("//")).collect();
    let call = |at: usize| {
        let [name, "!", "(", rest @ ..] = &tokens[at..] else {
            return None;
        };
        let (_, skipped) = MACROS.iter().find(|(known, _)| known == name)?;
        let arguments = arguments(rest);
        let fields: Entries = arguments
            .iter()
            .skip(*skipped)
            .map_while(|argument| field(argument))
            .collect();
        (!fields.is_empty()).then(|| Vec::from_iter(fields).join(" "))
    };
    (0..tokens.len()).filter_map(call).collect()
}

fn list_directory(directory: &Path, entries: &mut Entries) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            list_directory(&path, entries);
        } else if path.extension().is_some_and(|extension| extension == "rs")
            && !path.ends_with("tests.rs")
        {
            entries.extend(list_calls(&fs::read_to_string(path).unwrap()));
        }
    }
}

fn has_all_fields(call: &str, of: &str) -> bool {
    of.split(' ')
        .all(|field| call.split(' ').any(|other| other == field))
}

#[test]
fn log_fields() {
    let mut calls = Entries::new();
    list_directory(&repo().join("src"), &mut calls);
    for package in fs::read_dir(repo().join("crates")).unwrap() {
        list_directory(&package.unwrap().path().join("src"), &mut calls);
    }
    // The compatibility page exempts this line, and those at the level `trace`.
    calls.retain(|call| !has_all_fields(call, "target=sizegate::proxy::connected"));
    let is_covered = |call: &String| {
        calls
            .iter()
            .any(|other| other != call && has_all_fields(other, call))
    };
    let widest = calls
        .iter()
        .filter(|call| !is_covered(call))
        .cloned()
        .collect();
    snapshot::check_with(&[("logs", &widest)], has_all_fields);
}

#[test]
fn every_way_to_write_a_field_is_found() {
    let source = r#"
        // warn!(commented = 1, "no");
        tracing::warn!(target: "a::b", topic, %error, ?peer, bytes = f(1, ')'), "x, {}", not_a_field);
        at_level_of!(key.action, count, "{text}");
        info!("no fields, {}", argument);
    "#;
    assert_eq!(
        Vec::from_iter(list_calls(source)),
        ["bytes error peer target=a::b topic", "count"]
    );
    assert!(has_all_fields("admin bind page", "admin bind"));
    assert!(!has_all_fields("bind page", "admin bind"));
}
