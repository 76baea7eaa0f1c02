//! Finds cluster settings that conflict with each other or with the configuration.
//!
//! [`find`] runs the checks, which have one module per subject, and reports each cause once.
//! [`acknowledge`] filters out accepted findings, and [`plan`](align::plan) computes the changes
//! that align families. `check --cluster` and `align` print the results.
//!
//! Invariant: every finding names its subject (topic, broker or rule), the values and their
//! sources, the consequence and the fix. A setting that could not be read is never assumed to be
//! correct.

mod access;
mod acknowledged;
pub mod align;
mod brokers;
mod causes;
pub mod claims;
mod configured;
mod divert;
mod families;
mod fix;
mod governed;
mod hidden;
mod internal_topics;
mod prerequisites;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::HashMap;
use std::sync::Arc;

pub use acknowledged::{Acknowledged, acknowledge};
pub use internal_topics::internal_topics_once_enforced;
use serde::Serialize;
use sizegate_config::Config;
use sizegate_protocol::vocabulary::{
    CLEANUP_POLICY, COMPRESSION_TYPE, FindingRule, Limit, MAX_DECOMPRESSED_MESSAGE_BYTES,
    MAX_MESSAGE_BYTES, MESSAGE_MAX_BYTES, RETENTION_MS, SEGMENT_BYTES, SOCKET_REQUEST_MAX_BYTES,
    labelled,
};

use self::causes::{Occurrence, by_cause};
use self::fix::Fix;
use sizegate_policy::commands::{AclResource, Commands};
use sizegate_policy::facts::{BrokerFacts, ClusterFacts, HostAcl, Replication, TopicFacts};
pub use sizegate_policy::libraries::internal_topics::{InternalTopicOwner, internal_topic_owner};
use sizegate_policy::settings::Setting;
use sizegate_policy::{LearnedBatchLimit, Policy, TopicPolicy};

labelled! {
    /// The severity of a finding.
    Severity {
        /// A record within the limits would be refused, or would block a partition.
        Error = "error",
        /// The setup works, but may behave unexpectedly.
        Warning = "warning",
    }
}

/// One conflict between settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The severity.
    pub severity: Severity,
    /// The check that produced the finding.
    pub rule: FindingRule,
    /// The affected topics; empty if the finding concerns only brokers or a rule.
    pub topics: Vec<String>,
    /// The values that were compared.
    pub values: Vec<ComparedValue>,
    /// The consequence of the conflict.
    pub why: String,
    /// The fix: a command or a configuration change.
    pub fix: String,
    /// An alternative or additional fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub also: Option<String>,
}

/// One value that was compared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ComparedValue {
    /// The owner of the value: a topic name, `broker 1`, `rule orders` or `sizegate`.
    pub of: String,
    /// The name of the setting.
    pub key: String,
    /// The value: a number of bytes or a string.
    pub value: serde_json::Value,
    /// The source of the value.
    pub source: String,
}

impl ComparedValue {
    fn new(
        of: impl Into<String>,
        key: &str,
        value: impl Into<serde_json::Value>,
        source: &str,
    ) -> Self {
        Self {
            of: of.into(),
            key: key.to_owned(),
            value: value.into(),
            source: source.to_owned(),
        }
    }

    fn setting(of: impl Into<String>, key: &str, setting: &Setting<u64>) -> Self {
        Self::new(of, key, setting.value(), setting.source().label())
    }

    fn limit(of: impl Into<String>, limit: &Limit) -> Self {
        let source = match &limit.name {
            Some(name) => format!("{} {name}", limit.source),
            None => limit.source.label().to_owned(),
        };
        let key = format!("{} limit", limit.gate);
        Self::new(of, &key, limit.value, &source)
    }
}

/// A configuration and the cluster state that it is compared with.
#[derive(Debug)]
pub struct Comparison<'a> {
    /// The configuration.
    pub config: &'a Config,
    /// The policy compiled from the configuration, with the families among the cluster's topics.
    pub policy: Policy,
    /// The settings read from the cluster.
    pub facts: &'a ClusterFacts,
    commands: Commands,
    by_name: HashMap<&'a str, &'a TopicFacts>,
}

impl<'a> Comparison<'a> {
    /// Prepares the comparison of a configuration with a cluster.
    ///
    /// # Errors
    /// The rules cannot be compiled.
    pub fn new(config: &'a Config, facts: &'a ClusterFacts) -> Result<Self, String> {
        let policy = Policy::compile(config)?;
        let named = facts.topics.iter().filter(|topic| !topic.is_internal);
        let related = policy.with_families_among(named.map(|topic| &topic.name));
        Ok(Self {
            config,
            policy: related.unwrap_or(policy),
            facts,
            commands: Commands::new(config),
            by_name: facts
                .topics
                .iter()
                .map(|topic| (&*topic.name, topic))
                .collect(),
        })
    }

    /// Returns a topic's settings.
    pub fn topic(&self, name: &str) -> Option<&'a TopicFacts> {
        self.by_name.get(name).copied()
    }

    /// Returns the names of all topics, including those that are hidden from sizegate.
    fn topic_names(&self) -> Vec<Arc<str>> {
        let visible = self
            .facts
            .topics
            .iter()
            .map(|topic| Arc::clone(&topic.name));
        let hidden = self.facts.hidden.iter().map(|topic| Arc::from(&**topic));
        visible.chain(hidden).collect()
    }

    /// Returns the command builder for this cluster.
    pub const fn commands(&self) -> &Commands {
        &self.commands
    }

    /// Returns a topic's own limit at the broker.
    pub fn learned(&self, name: &str) -> Option<LearnedBatchLimit> {
        self.topic(name)?.batch_limit().map(LearnedBatchLimit::own)
    }

    /// Returns the gap in a member's `max.decompressed.message.bytes`, and the value that closes
    /// it.
    fn decompression_gap(
        &self,
        main: &str,
        member: &str,
    ) -> Option<(sizegate_policy::families::Gap, u64)> {
        let limit_of =
            |name: &str| Some(self.topic(name)?.max_decompressed_message_bytes()?.value());
        let gap =
            sizegate_policy::families::decompression_gap(&self.policy, main, member, limit_of)?;
        Some((gap, gap.member_bytes.saturating_add(gap.missing_bytes?)))
    }

    /// Returns the batch limit in force, taking families into account.
    pub fn batch_limit(&self, policy: &TopicPolicy, name: &str) -> Option<Limit> {
        let of_member = |index: usize| {
            let member = policy.members.get(index)?;
            Some(self.topic(&member.topic)?.batch_limit()?.0)
        };
        policy.batch_limit(policy.tightest(self.learned(name), of_member))
    }

    /// Returns a main topic's batch limit before it is lowered for the members of its family.
    pub(crate) fn own_batch_limit(&self, name: &str) -> Option<Limit> {
        self.policy
            .main_policy(name)
            .batch_limit(self.learned(name))
    }

    /// Like `own_batch_limit`, but includes the broker's limit even with `batch_bytes: none`.
    pub(crate) fn accepted_batch_limit(&self, name: &str) -> Option<Limit> {
        let mut own = self.policy.main_policy(name);
        own.inherits = true;
        own.batch_limit(self.learned(name))
    }

    /// Returns whether a topic is a retry or dead-letter topic. No finding advises a size limit for
    /// one, because a refused dead letter blocks its consumer.
    fn is_member(&self, name: &str) -> bool {
        self.policy.families().of_member(name).next().is_some()
    }

    /// Lists the retry and dead-letter topics that belong to no family, so that no main topic's
    /// limit is compared with theirs.
    pub fn topics_without_family(&self) -> Vec<String> {
        let is_queue = |topic: &&TopicFacts| {
            let settings = topic.settings.last_read();
            settings.is_some_and(|it| it.is_share_group_queue == Some(true))
                || self.policy.receives_dead_letters(&topic.name)
        };
        let queues = self.facts.topics.iter().filter(is_queue);
        let mut names = Vec::from_iter(queues.map(|topic| topic.name.to_string()));
        names.retain(|name| !self.policy.families().contains(name));
        names.sort();
        names
    }

    /// Returns the batch limit that a topic needs as a family member; `None` if it is not a retry
    /// or dead-letter topic.
    pub(crate) fn needed_by_families(&self, name: &str) -> Option<u64> {
        let families = self.policy.families();
        let needs = families
            .of_member(name)
            .filter_map(|family| self.needed_of_member(&family.main, name));
        needs.max()
    }

    /// Returns the batch limit that a member needs for its main topic's records; `None` if the main
    /// topic's limit is unknown.
    pub(crate) fn needed_of_member(&self, main: &str, member: &str) -> Option<u64> {
        let limit = self.accepted_batch_limit(main)?.value;
        let largest = self.policy.largest_failed_batch(main, member);
        let sent = largest.map_or(limit, |largest| largest.min(limit));
        Some(sent.saturating_add(self.policy.families().headroom_bytes()))
    }
}

/// Returns one finding for each cause, sorted by severity (errors first), check and topic.
pub fn find(comparison: &Comparison<'_>) -> Vec<Finding> {
    let mut occurrences = Vec::new();
    families::find(comparison, &mut occurrences);
    topics::find(comparison, &mut occurrences);
    divert::find(comparison, &mut occurrences);
    governed::find(comparison, &mut occurrences);
    claims::find(comparison, &mut occurrences);
    let mut found = by_cause(occurrences, &comparison.config.ignore);
    access::find(comparison, &mut found);
    families::find_in_declarations(comparison, &mut found);
    brokers::find(comparison, &mut found);
    configured::find(comparison, &mut found);
    internal_topics::find(comparison, &mut found);
    found.sort_by(|a, b| {
        let key = |finding: &Finding| (finding.severity, finding.rule);
        key(a).cmp(&key(b)).then_with(|| a.topics.cmp(&b.topics))
    });
    found
}
