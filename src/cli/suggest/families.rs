//! Finds the retry and dead-letter topics, for which a family is suggested instead of a rule.
//!
//! A member's own rule would refuse the dead letter of a record that its main topic already holds.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use sizegate_config::HEADROOM_BYTES;
use sizegate_config::families::{Families, MemberKind, infer_family};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, ESTIMATE_OVERHEAD_BYTES};
use sizegate_protocol::vocabulary::DEFAULT_MAX_REQUEST_SIZE;

use super::exposition::{Histogram, MeasuredTopic};
use super::limits::{BROKER_DEFAULT_BYTES, Proposal, TopicLimits, WithheldReason};

/// The main topics of each family member.
pub(crate) struct Memberships {
    mains: BTreeMap<String, BTreeSet<String>>,
    /// The members that the configuration is known to declare in an enforcing family.
    pub(super) enforced: BTreeSet<String>,
}

impl Memberships {
    /// Collects pairs of a member and a main topic.
    pub(super) fn new(pairs: impl Iterator<Item = (String, String)>) -> Self {
        let mut mains: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (member, main) in pairs {
            mains.entry(member).or_default().insert(main);
        }
        Self {
            mains,
            enforced: BTreeSet::new(),
        }
    }

    /// Collects the declared and detected families of a cluster.
    pub(crate) fn of(families: &Families) -> Self {
        let pairs = families.all().iter().flat_map(|family| {
            let members = family.members.iter();
            members.map(|member| (member.topic.to_string(), family.main.to_string()))
        });
        let enforced = families.all().iter().flat_map(|family| family.enforced());
        Self {
            enforced: enforced.map(|member| member.topic.to_string()).collect(),
            ..Self::new(pairs)
        }
    }

    /// Adds the families that the topics' names imply, because saved metrics may not list any.
    pub(super) fn detect(&mut self, topics: &BTreeMap<String, MeasuredTopic>) {
        for name in topics.keys() {
            if let Some(implied) = infer_family(name, &|main| topics.contains_key(main)) {
                self.mains
                    .entry(name.clone())
                    .or_insert_with(|| [implied.main].into());
            }
        }
    }

    /// Returns all members, including those without traffic.
    pub(super) fn members(&self) -> impl Iterator<Item = &String> {
        self.mains.keys()
    }

    /// Returns whether a topic receives failed records. A dead-letter topic may serve a connector, and have no main topic.
    pub(super) fn is_member(&self, topic: &str) -> bool {
        self.mains.contains_key(topic) || infer_family(topic, &|_| true).is_some()
    }

    pub(super) fn mains_of(&self, topic: &str) -> impl Iterator<Item = &String> {
        self.mains.get(topic).into_iter().flatten()
    }
}

/// The families to suggest.
#[derive(Default)]
pub(super) struct Declared {
    /// The members and the record limit of each main topic.
    families: BTreeMap<String, (Vec<String>, u64)>,
    /// Whether Kafka's default stands in for the limit of a member.
    is_assumed: bool,
}

impl Declared {
    /// Adds a member, unless it would lower the limit of its main topic, whose records have up to `record_bytes`.
    pub(super) fn add(
        &mut self,
        main: &str,
        member: &str,
        record_bytes: u64,
        limit_of: &dyn Fn(&str) -> Option<u64>,
    ) -> bool {
        let sent_bytes = record_bytes
            .saturating_add(BATCH_HEADER_BYTES as u64)
            .min(limit_of(main).unwrap_or(u64::MAX));
        let fits = sent_bytes.saturating_add(HEADROOM_BYTES)
            <= limit_of(member).unwrap_or(BROKER_DEFAULT_BYTES);
        if fits {
            self.is_assumed |= limit_of(member).is_none();
            let (members, _) = self
                .families
                .entry(main.to_owned())
                .or_insert((Vec::new(), record_bytes));
            members.push(member.to_owned());
        }
        fits
    }

    /// Returns the `families` section, or nothing if there is no family.
    pub(super) fn yaml(&self) -> String {
        let entries = self.families.iter().map(|(main, (members, record_bytes))| {
            let is_retry = |name: &&String| {
                infer_family(name, &|_| true).is_some_and(|it| it.kind == MemberKind::Retry)
            };
            let (retry, dead_letter): (Vec<_>, Vec<_>) = members.iter().partition(is_retry);
            let lists = [("retry", retry), ("dead_letter", dead_letter)]
                .into_iter()
                .filter(|(_, names)| !names.is_empty());
            let lists =
                String::from_iter(lists.map(|(key, names)| format!(", {key}: {}", json!(names))));
            let written_bytes = record_bytes
                .saturating_add(HEADROOM_BYTES)
                .saturating_add(ESTIMATE_OVERHEAD_BYTES);
            let (writer, comment) = if written_bytes > DEFAULT_MAX_REQUEST_SIZE {
                (
                    ", writer_max_request_size: none",
                    format!("   # their producer needs max.request.size={written_bytes}"),
                )
            } else {
                ("", String::new())
            };
            format!("    - {{main: {}{lists}{writer}}}{comment}\n", json!(main))
        });
        let comment = if self.is_assumed {
            "   # assumes at least Kafka's default limits, which check --cluster verifies"
        } else {
            ""
        };
        let entries = String::from_iter(entries);
        if entries.is_empty() {
            entries
        } else {
            format!("families:{comment}\n  members:\n{entries}")
        }
    }
}

/// Returns the limits for a member.
pub(super) fn withheld(topic: &MeasuredTopic) -> TopicLimits {
    let withheld = |histogram: &Histogram| Proposal::Withheld {
        measured: histogram.count,
        reason: WithheldReason::FamilyMember,
    };
    TopicLimits {
        record: withheld(&topic.record),
        uncompressed: withheld(&topic.uncompressed),
        batch: withheld(&topic.batch),
    }
}
