//! Describes copies of tickets: the origins that this cluster trusts, and the clusters that mirror
//! it.

use std::path::PathBuf;

use regex::Regex;

use crate::patterns::TopicPattern;

/// The placeholder for the original topic's name in `copied_to`.
pub(crate) const TOPIC: &str = "{topic}";

/// An entry of `claim_check.trusted_origins`: topics whose tickets are valid in their copies in
/// this cluster.
#[derive(Debug, Clone)]
pub struct TrustedOrigin {
    cluster_id: Option<String>,
    topics: Vec<TopicPattern>,
    copied_to: String,
    /// The patterns of `topics`, compiled once because peers trigger matches.
    compiled: Vec<Regex>,
}

impl PartialEq for TrustedOrigin {
    fn eq(&self, other: &Self) -> bool {
        (&self.cluster_id, &self.topics, &self.copied_to)
            == (&other.cluster_id, &other.topics, &other.copied_to)
    }
}

impl TrustedOrigin {
    pub(crate) fn new(
        cluster_id: Option<String>,
        topics: Vec<TopicPattern>,
        copied_to: String,
    ) -> Self {
        let compile = |pattern: &TopicPattern| Regex::new(&pattern.to_regex(None)).ok();
        Self {
            compiled: topics.iter().filter_map(compile).collect(),
            cluster_id,
            topics,
            copied_to,
        }
    }

    /// Returns the id of the cluster that issued the tickets; `None` means this cluster.
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// Returns the patterns of the topics that the tickets were issued for.
    pub fn topics(&self) -> &[TopicPattern] {
        &self.topics
    }

    /// Returns the name of the copy, in which `{topic}` stands for the original topic.
    pub fn copied_to(&self) -> &str {
        &self.copied_to
    }

    /// Returns the local topic that holds the copy of `origin_topic`, or `None` if this entry does
    /// not cover it.
    pub fn local_topic(&self, origin_topic: &str) -> Option<String> {
        self.covers(origin_topic)
            .then(|| self.copied_to.replace(TOPIC, origin_topic))
    }

    /// Returns whether this entry makes any ticket valid in `local_topic`.
    pub fn applies_to(&self, local_topic: &str) -> bool {
        match self.copied_to.split_once(TOPIC) {
            Some((prefix, suffix)) => local_topic
                .strip_prefix(prefix)
                .and_then(|rest| rest.strip_suffix(suffix))
                .is_some_and(|origin_topic| self.covers(origin_topic)),
            None => self.copied_to == local_topic,
        }
    }

    /// Returns whether a ticket that was issued for `origin_topic` in `origin_cluster` is valid in
    /// `local_topic` of the cluster `own_cluster`.
    pub fn allows(
        &self,
        own_cluster: &str,
        local_topic: &str,
        origin_cluster: &str,
        origin_topic: &str,
    ) -> bool {
        self.cluster_id().unwrap_or(own_cluster) == origin_cluster
            && self
                .local_topic(origin_topic)
                .is_some_and(|copy| copy == local_topic)
    }

    fn covers(&self, origin_topic: &str) -> bool {
        self.compiled
            .iter()
            .any(|pattern| pattern.is_match(origin_topic))
    }
}

/// An entry of `claim_check.mirrors`: another cluster that holds copies of this cluster's tickets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mirror {
    /// The cluster's id.
    pub cluster_id: String,
    /// The configuration of sizegate for that cluster. Only commands read it, so it need not exist
    /// on the replicas.
    pub config_file: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(cluster_id: Option<&str>, topics: &str, copied_to: &str) -> TrustedOrigin {
        let topics = vec![TopicPattern::parse(topics, None).unwrap()];
        TrustedOrigin::new(cluster_id.map(str::to_owned), topics, copied_to.to_owned())
    }

    #[test]
    fn a_prefix_trusts_each_topic_only_in_its_own_copy() {
        let mirrored = origin(Some("east"), "scans*", "east.{topic}");
        assert!(mirrored.allows("west", "east.scans", "east", "scans"));
        assert!(!mirrored.allows("west", "east.scans", "east", "scans2"));
        assert!(!mirrored.allows("west", "east.scans", "west", "scans"));
        assert!(!mirrored.allows("west", "east.orders", "east", "orders"));
        assert!(!mirrored.allows("west", "scans", "east", "scans"));
        assert!(mirrored.applies_to("east.scans2"));
        assert!(!mirrored.applies_to("east.orders"));
    }

    #[test]
    fn a_renamed_topic_is_trusted_in_one_direction() {
        let renamed = origin(None, "scans", "scans-v2");
        assert!(renamed.allows("west", "scans-v2", "west", "scans"));
        assert!(!renamed.allows("west", "scans", "west", "scans-v2"));
        assert!(!renamed.allows("west", "scans-v2", "east", "scans"));
        assert!(renamed.applies_to("scans-v2"));
        assert!(!renamed.applies_to("scans"));
    }
}
