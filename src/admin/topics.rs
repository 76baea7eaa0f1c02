//! Describes a topic's limits and traffic for `/api/v1/topics`.

use serde::Serialize;
use sizegate_policy::Limit;
use sizegate_protocol::vocabulary::{Action, Gate, LimitSource};
use sizegate_telemetry::{BatchCounts, GateCounts, LargestSizes, LastSizes};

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
    /// The topic configs that the rule allows requests to set, in the configuration file's notation. `None` allows any.
    pub topic_config: Option<serde_json::Value>,
    /// The codecs that the rule allows for large batches, in the configuration file's notation. `None` allows any.
    pub codecs: Option<serde_json::Value>,
    /// The batch counts by verdict since startup. `None` if nothing was produced to the topic through this replica, or
    /// if it has no metric label of its own.
    pub batches: Option<BatchCounts>,
    /// The most recently measured sizes. `None` in the same cases as `batches`.
    pub last: Option<LastSizes>,
    /// The largest sizes since startup. `None` in the same cases as `batches`.
    pub largest: Option<LargestSizes>,
    /// The gates at which a size was near or above the limit since startup.
    pub gates: Vec<GateCounts>,
    /// The gates whose largest size is only a lower bound.
    pub at_least_gates: Vec<Gate>,
    /// The number of forwarded records that are missing from the distributions.
    pub unmeasured_records: u64,
    /// Whether the topic's family exempts it from the limits that it reports.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_exempt: bool,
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
}

impl From<&Limit> for LimitView {
    fn from(limit: &Limit) -> Self {
        Self {
            gate: limit.gate,
            limit_bytes: limit.value,
            source: limit.source,
            name: limit.name.as_deref().map(str::to_owned),
        }
    }
}
