//! Finds the retry and dead-letter topics, for which a family is suggested instead of a rule.
//!
//! A member's own rule would refuse the dead letter of a record that its main topic already holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::json;
use sizegate_config::families::{
    Families, MemberKind, MemberName, Membership, infer_family, is_named_like_member,
};
use sizegate_config::{FamiliesConfig, HEADROOM_BYTES};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, ESTIMATE_OVERHEAD_BYTES};
use sizegate_protocol::vocabulary::{DEFAULT_MAX_MESSAGE_BYTES, DEFAULT_MAX_REQUEST_SIZE};

use super::exposition::{FamilyLink, Histogram, MeasuredTopic};
use super::limits::{Proposal, TopicLimits, WithheldReason};

/// The main topics of each family member.
#[derive(Default)]
pub(crate) struct Memberships {
    mains: BTreeMap<String, BTreeSet<String>>,
    /// The members that the configuration is known to declare.
    pub(super) declared: BTreeSet<String>,
    /// The topics that are named like members, but are really main topics.
    misnamed: BTreeSet<String>,
    /// The members that the configuration is known to declare in an enforcing family.
    pub(super) enforced: BTreeSet<String>,
}

impl Memberships {
    pub(super) fn new(links: impl IntoIterator<Item = FamilyLink>) -> Self {
        let mut all = Self::default();
        for link in links {
            if link.is_declared {
                all.declared.insert(link.member.clone());
            }
            all.mains.entry(link.member).or_default().insert(link.main);
        }
        all
    }

    /// Collects the declared and detected families of a cluster.
    pub(crate) fn of(families: &Families) -> Self {
        let links = families.all().iter().flat_map(|family| {
            family.members.iter().map(|member| FamilyLink {
                member: member.topic.to_string(),
                main: family.main.to_string(),
                is_declared: member.membership == Membership::Configured,
            })
        });
        let enforced = families.all().iter().flat_map(|family| family.enforced());
        Self {
            enforced: enforced.map(|member| member.topic.to_string()).collect(),
            ..Self::new(links)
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
        self.separate_misnamed_mains(topics);
    }

    /// Gives a topic such as `tasks-errors` its own family if it has a member of its own. As a
    /// member of `tasks`, it would be exempt from its limits.
    fn separate_misnamed_mains(&mut self, topics: &BTreeMap<String, MeasuredTopic>) {
        let names = topics.keys().chain(self.mains.keys());
        let names = names.chain(self.mains.values().flatten());
        let names = BTreeSet::from_iter(names.map(|name| Arc::<str>::from(name.as_str())));
        let by_name = FamiliesConfig {
            detect: true,
            headroom_bytes: HEADROOM_BYTES,
            members: Vec::new(),
        };
        let detected = by_name.among(&names);
        let mut misnamed = BTreeSet::from_iter(names.iter().map(ToString::to_string));
        misnamed
            .retain(|name| detected.is_main_by_its_members(name) && !self.declared.contains(name));
        self.mains.retain(|member, _| !misnamed.contains(member));
        for (member, mains) in &mut self.mains {
            if !self.declared.contains(member)
                && let Some(name) = MemberName::parse(member)
                && let Some(main) = name
                    .possible_mains()
                    .iter()
                    .find(|it| misnamed.contains(*it))
            {
                *mains = [main.clone()].into();
            }
        }
        self.misnamed = misnamed;
    }

    /// Returns all members, including those without traffic.
    pub(super) fn members(&self) -> impl Iterator<Item = &String> {
        self.mains.keys()
    }

    /// Returns whether a topic receives failed records. A dead-letter topic may serve a connector,
    /// and have no main topic.
    pub(super) fn is_member(&self, topic: &str) -> bool {
        self.mains.contains_key(topic)
            || is_named_like_member(topic) && !self.misnamed.contains(topic)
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
    /// Whether a member's limit is unknown, so that Kafka's default was assumed.
    is_assumed: bool,
}

/// Returns whether a member has room for the dead letters of a main topic whose records have up to
/// `record_bytes`. Otherwise, declaring the member would lower the main topic's limit.
pub(super) fn has_room(
    main: &str,
    member: &str,
    record_bytes: u64,
    limit_of: &dyn Fn(&str) -> Option<u64>,
) -> bool {
    let sent_bytes = record_bytes
        .saturating_add(BATCH_HEADER_BYTES as u64)
        .min(limit_of(main).unwrap_or(u64::MAX));
    sent_bytes.saturating_add(HEADROOM_BYTES)
        <= limit_of(member).unwrap_or(DEFAULT_MAX_MESSAGE_BYTES)
}

impl Declared {
    /// Adds a member to the family of a main topic whose records have up to `record_bytes`.
    pub(super) fn add(
        &mut self,
        main: &str,
        member: &str,
        record_bytes: u64,
        limit_of: &dyn Fn(&str) -> Option<u64>,
    ) {
        self.is_assumed |= limit_of(member).is_none();
        let (members, _) = self
            .families
            .entry(main.to_owned())
            .or_insert((Vec::new(), record_bytes));
        members.push(member.to_owned());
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
