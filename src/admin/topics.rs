//! Describes a topic's limits and traffic for `/api/v1/topics`.

use std::collections::HashMap;

use serde::Serialize;
use sizegate_policy::Limit;
use sizegate_protocol::vocabulary::{Action, Gate, LimitSource};
use sizegate_telemetry::{BatchCounts, GateCounts, LargestSent, LastSizes};

/// One topic in `/api/v1/topics`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TopicView {
    /// The topic's name.
    pub topic: String,
    /// The name of the matching rule.
    pub rule: Option<String>,
    /// The action taken when a limit is exceeded.
    pub action: Action,
    /// The effective limits.
    pub limits: Vec<LimitView>,
    /// The topic configs that the rule allows requests to set, in the configuration file's
    /// notation. `None` allows any.
    pub topic_config: Option<serde_json::Value>,
    /// The codecs that the rule allows for large batches, in the configuration file's notation.
    /// `None` allows any.
    pub codecs: Option<serde_json::Value>,
    /// The batch counts by verdict since startup. `None` if nothing was produced to the topic
    /// through this replica, or if it has no metric label of its own.
    pub batches: Option<BatchCounts>,
    /// The most recently measured sizes. `None` in the same cases as `batches`.
    pub last: Option<LastSizes>,
    /// The largest sizes since startup. `None` in the same cases as `batches`.
    pub largest: Option<serde_json::Map<String, serde_json::Value>>,
    /// The largest record since startup, even if it was refused, diverted or offloaded. `None` if
    /// none was measured.
    pub largest_sent: Option<LargestSent>,
    /// The gates at which a size was near or above the limit since startup.
    pub gates: Vec<GateCounts>,
    /// The gates whose largest size is only a lower bound.
    pub at_least_gates: Vec<Gate>,
    /// The number of forwarded records that are missing from the distributions.
    pub unmeasured_records: u64,
    /// Whether the topic's family exempts it from the limits that it reports.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_exempt: bool,
    /// The topic's relations to the object store and to sizegate's own topics.
    #[serde(flatten)]
    pub counterparts: Counterparts,
}

/// The records that a topic gives to the object store or to other topics, and those that it
/// receives from other topics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Counterparts {
    /// The size above which the topic's rule offloads values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offload_above_bytes: Option<u64>,
    /// The topic that receives the records whose values are lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fallback_topic: Option<String>,
    /// The topics that receive the diverted records. Rules for different clients may name different
    /// ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub side_topics: Vec<String>,
    /// The number of records that were diverted since startup, if there is a side topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diverted_records: Option<u64>,
    /// The topics whose fallback topic this is.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fallback_topic_of: Vec<String>,
    /// The topics whose side topic this is.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub side_topic_of: Vec<DivertingTopic>,
}

/// A topic that diverts records to a side topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DivertingTopic {
    /// The topic's name.
    pub topic: String,
    /// See [`Counterparts::diverted_records`].
    pub diverted_records: u64,
}

impl TopicView {
    /// Tells each side topic and fallback topic among `views` which of the others it serves.
    pub fn link(views: &mut [Self]) {
        let mut served: HashMap<String, Counterparts> = HashMap::new();
        for Self {
            topic,
            counterparts,
            ..
        } in &*views
        {
            for side in &counterparts.side_topics {
                let origin = DivertingTopic {
                    topic: topic.clone(),
                    diverted_records: counterparts.diverted_records.unwrap_or(0),
                };
                served
                    .entry(side.clone())
                    .or_default()
                    .side_topic_of
                    .push(origin);
            }
            if let Some(fallback) = &counterparts.fallback_topic {
                served
                    .entry(fallback.clone())
                    .or_default()
                    .fallback_topic_of
                    .push(topic.clone());
            }
        }
        for view in views {
            if let Some(mut found) = served.remove(&view.topic) {
                found.side_topic_of.sort_by(|a, b| a.topic.cmp(&b.topic));
                found.fallback_topic_of.sort();
                view.counterparts.side_topic_of = found.side_topic_of;
                view.counterparts.fallback_topic_of = found.fallback_topic_of;
            }
        }
    }
}

/// An effective limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LimitView {
    /// The gate that the limit applies to.
    pub gate: Gate,
    /// The limit in bytes or, for the `ratio` gate, the ratio.
    pub limit_bytes: u64,
    /// The origin of the limit.
    pub source: LimitSource,
    /// The rule's or the family member's name.
    pub name: Option<String>,
    /// Whether this limit on batches applies to each record instead.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_per_record: bool,
    /// Whether a value that would exceed the limit is offloaded, so that no size counts as near it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_offloaded_above: bool,
}

impl LimitView {
    /// Describes a limit.
    pub fn new(limit: &Limit, is_offloaded_above: bool) -> Self {
        Self {
            gate: limit.gate,
            limit_bytes: limit.value,
            source: limit.source,
            name: limit.name.as_deref().map(str::to_owned),
            is_per_record: limit.is_batch_limit_per_record(),
            is_offloaded_above,
        }
    }
}
