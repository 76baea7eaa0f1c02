//! Checks that the handwritten `docs/reference/errors.md` lists every name that the product
//! reports.

use std::collections::BTreeSet;

use regex::Regex;
use sizegate_protocol::vocabulary::{Field, FindingRule, Note};

use super::generated::read;

/// Returns the names in the first column of the tables below a heading. Every other cell must have
/// text.
fn documented(heading: &str) -> BTreeSet<String> {
    let page = read("docs/reference/errors.md");
    let (_, section) = page.split_once(&format!("\n## {heading}\n")).unwrap();
    let section = section.split("\n## ").next().unwrap();
    let mut names = BTreeSet::new();
    for row in section.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').collect();
        assert!(cells.iter().all(|cell| !cell.trim().is_empty()), "{row}");
        names.extend(cells[0].split('`').skip(1).step_by(2).map(str::to_owned));
    }
    names
}

#[test]
fn every_finding_is_documented() {
    let findings = FindingRule::ALL.iter().map(ToString::to_string);
    assert_eq!(documented("Findings"), findings.collect());
}

#[test]
fn every_field_of_a_refusal_message_is_documented() {
    let fields = Field::ALL.iter().map(ToString::to_string);
    let notes = Note::ALL.iter().map(ToString::to_string);
    assert_eq!(
        documented("Refusal messages"),
        fields.chain(notes).collect()
    );
}

/// The reasons are private to the proxy crate, so they are read from its source.
#[test]
fn every_close_reason_is_documented() {
    let sources = [
        "pipeline/close.rs",
        "connection/close_report.rs",
        "server/listener.rs",
    ];
    let label = Regex::new(r#"(?:Self::.* => |connection_closed\()"(\w+)""#).unwrap();
    let mut reasons = BTreeSet::new();
    for source in sources.map(|file| read(&format!("crates/proxy/src/{file}"))) {
        reasons.extend(label.captures_iter(&source).map(|it| it[1].to_owned()));
    }
    assert_eq!(documented("Connection close reasons"), reasons);
}
