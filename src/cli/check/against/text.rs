//! Formats the differences between two configurations as text.

use std::fmt::Write as _;

use serde_json::Value;
use sizegate_advice::review::Identity;
use sizegate_protocol::text::{counted, grouped, paragraph, printable};

use super::Differences;
use super::groups::Group;

const RETENTION_NOTE: &str = "  This may end offloading, depending on each topic's retention. \
                              --cluster shows where it does.\n";

impl Differences {
    /// Describes the differences in a section of their own.
    pub(in crate::cli::check) fn text(&self) -> String {
        let mut text = String::new();
        for group in &self.groups {
            text += &group_text(group);
            if self.is_offline && group.changes_retention {
                text += RETENTION_NOTE;
            }
        }
        if self.settings.is_empty() {
            text += if self.not_compared.is_empty() {
                "\nNothing has changed.\n"
            } else {
                "\nNo compared setting has changed.\n"
            };
        } else {
            if self.groups.is_empty() {
                text += "\nThe policy of the compared topics stays the same.\n";
            }
            text += "\nchanged settings:\n";
            text.extend(self.entries.iter().map(|setting| format!("  {setting}\n")));
        }
        for omission in &self.not_compared {
            text += &paragraph("not compared: ", omission);
        }
        text.trim_start().to_owned()
    }
}

fn group_text(group: &Group) -> String {
    let kind = if group.is_stricter {
        "stricter"
    } else {
        "changed"
    };
    let subject = if group.is_like_member {
        "retry and dead-letter topics".to_owned()
    } else if group.is_example {
        "other topics that the patterns match".to_owned()
    } else {
        counted(group.topics.len() as u64, "topic")
    };
    let label = if group.is_example {
        "  example: "
    } else {
        "  topics: "
    };
    let mut text = format!("\n{kind}: {subject}\n");
    text += &paragraph(label, &group.topics.join(" "));
    if let Some(client) = &group.client {
        let _ = writeln!(text, "  for clients such as: {}", client_text(client));
    }
    for (key, change) in &group.changes {
        let old = value_text(change.get("old"));
        let new = value_text(change.get("new"));
        let _ = writeln!(text, "  {key}: {old} -> {new}");
    }
    for reason in &group.reasons {
        text += &paragraph("  reason: ", reason);
    }
    text
}

fn client_text(client: &Identity) -> String {
    let Identity {
        client_id,
        principal,
        software,
    } = client;
    let parts = [
        ("client id", client_id),
        ("principal", principal),
        ("software", software),
    ];
    let parts = parts
        .iter()
        .filter_map(|(label, name)| Some(format!("{label} {:?}", name.as_ref()?)));
    Vec::from_iter(parts).join(", ")
}

fn value_text(value: Option<&Value>) -> String {
    match value {
        Some(Value::String(text)) => printable(text.as_bytes()),
        Some(Value::Number(number)) => number.as_u64().map_or_else(|| number.to_string(), grouped),
        None | Some(Value::Null) => "none".to_owned(),
        Some(other) => other.to_string().replace('"', ""),
    }
}
