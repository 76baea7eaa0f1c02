//! Lists how the cluster's retry and dead-letter topics are treated. None of this is a finding.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use sizegate_advice::findings::Comparison;
use sizegate_config::families::Family;
use sizegate_config::size_text;
use sizegate_protocol::text::paragraph;

use crate::cli::findings::describe_without_family;

/// The retry and dead-letter topics, by their treatment.
pub(super) struct DeadLetterTopics {
    /// The members that do not enforce the size limits which they inherit.
    pub exempt: Vec<String>,
    pub with_room: Vec<Room>,
    /// The topics whose limits were not compared with a main topic's.
    pub without_family: Vec<String>,
}

/// The topics that have the same room for dead letters.
#[derive(Serialize)]
pub(super) struct Room {
    topics: Vec<String>,
    /// The raised limits, by their keys.
    limits: BTreeMap<&'static str, u64>,
}

impl DeadLetterTopics {
    pub(super) fn of(comparison: &Comparison<'_>) -> Self {
        let policy = &comparison.policy;
        let members = policy.families().all().iter().flat_map(Family::enforced);
        let mut exempt = BTreeSet::from_iter(members.map(|member| member.topic.to_string()));
        exempt.retain(|topic| policy.for_topic(topic).inherited.is_some());
        Self {
            exempt: Vec::from_iter(exempt),
            with_room: with_room(comparison),
            without_family: comparison.topics_without_family(),
        }
    }

    /// Returns a paragraph and an empty line for each list that has topics.
    pub(super) fn text(&self) -> String {
        let mut paragraphs = Vec::new();
        if !self.exempt.is_empty() {
            let list = format!(
                "these family members report the size limits that they inherit, but do not enforce them: {}",
                self.exempt.join(" ")
            );
            paragraphs.push(paragraph("exempt: ", &list));
        }
        paragraphs.extend(self.with_room.iter().map(Room::text));
        paragraphs.push(describe_without_family(&self.without_family));
        paragraphs.retain(|text| !text.is_empty());
        paragraphs.into_iter().map(|text| text + "\n").collect()
    }
}

impl Room {
    fn text(&self) -> String {
        let limits = self.limits.iter();
        let limits = limits.map(|(key, bytes)| format!("{key}={}", size_text(*bytes)));
        let list = format!(
            "these topics are named like retry or dead-letter topics, so they get {}: {}",
            Vec::from_iter(limits).join(" "),
            self.topics.join(" ")
        );
        paragraph("room: ", &list)
    }
}

fn with_room(comparison: &Comparison<'_>) -> Vec<Room> {
    let mut by_limits = BTreeMap::<_, BTreeSet<String>>::new();
    for topic in &comparison.facts.topics {
        let policy = comparison.policy.base_policy(&topic.name);
        let raised = policy.configured().filter(|limit| limit.is_room);
        let limits = BTreeMap::from_iter(raised.map(|limit| (limit.gate.limit_key(), limit.value)));
        if !limits.is_empty() {
            let topics = by_limits.entry(limits).or_default();
            topics.insert(topic.name.to_string());
        }
    }
    let room = |(limits, topics)| Room {
        topics: Vec::from_iter(topics),
        limits,
    };
    by_limits.into_iter().map(room).collect()
}
