//! Groups the topics whose changes read the same.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Map, Value, json};
use sizegate_advice::review::{Change, Difference, Identity, Key, Review, Setting};

/// The topics that change in the same way.
#[derive(Debug, Serialize)]
pub(super) struct Group {
    pub topics: Vec<String>,
    /// The old and the new value of each key that differs, rendered for display.
    pub changes: Map<String, Value>,
    pub is_stricter: bool,
    /// The reasons why any of the topics is stricter.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
    /// Whether the topic is invented, and stands for all that match the same patterns.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_example: bool,
    /// Whether the example is named like a retry or dead-letter topic.
    #[serde(skip)]
    pub is_like_member: bool,
    /// Whether the verdict assumes that each new member has at least Kafka's default limit.
    #[serde(skip)]
    pub assumes_member_limits: bool,
    /// Whether `claim_check.retention` ends offloading, or may end it.
    #[serde(skip)]
    pub changes_retention: bool,
    /// An example of the affected clients; `None` for those without a rule of their own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<Identity>,
}

/// The part of the output that the topics of a group share. It orders groups with equal topics.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupKey {
    is_stricter: bool,
    changes: String,
    client: Option<Identity>,
}

pub(super) type Groups = BTreeMap<GroupKey, Group>;

/// Compares these topics, and groups those that differ.
pub(super) fn of_topics(review: &Review<'_>, topics: &[&str]) -> Groups {
    let mut groups = Groups::new();
    for topic in topics {
        for difference in review.differences(topic) {
            let empty = Group::without_topics(&difference);
            let group = groups.entry(empty.key()).or_insert(empty);
            group.topics.push((*topic).to_owned());
            for reason in difference.reasons.iter().map(ToString::to_string) {
                if !group.reasons.contains(&reason) {
                    group.reasons.push(reason);
                }
            }
        }
    }
    groups
}

impl Group {
    fn without_topics(difference: &Difference<'_>) -> Self {
        let changes = &difference.changes;
        Self {
            topics: Vec::new(),
            changes: changes.iter().map(render).collect(),
            is_stricter: difference.is_stricter(),
            reasons: Vec::new(),
            is_example: false,
            is_like_member: false,
            assumes_member_limits: difference.assumes_member_limits,
            changes_retention: changes.iter().any(|change| change.key == Key::Retention),
            client: difference.client.cloned(),
        }
    }

    fn key(&self) -> GroupKey {
        GroupKey {
            is_stricter: self.is_stricter,
            changes: json!(self.changes).to_string(),
            client: self.client.clone(),
        }
    }
}

fn render(change: &Change<'_>) -> (String, Value) {
    let old = change.old.as_ref().map(Setting::to_json);
    let new = change.new.as_ref().map(Setting::to_json);
    (change.key.to_string(), json!({"old": old, "new": new}))
}
