//! The batch limits that a topic has learned from the cluster.

use sizegate_policy::{BatchFacts, LearnedBatchLimit, TopicPolicy, Violation};

/// A topic's own limit at the broker, and the tightest limit that its family's members imply.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Learned {
    /// Applies to a whole batch.
    pub own: Option<LearnedBatchLimit>,
    /// Applies to each record as a one-record batch.
    pub family: Option<LearnedBatchLimit>,
}

impl Learned {
    /// Drops the topic's own limit if the broker is left to enforce it. The broker does not know a
    /// family's limit.
    #[inline]
    pub(crate) fn leaving_own_to_broker(self, leaves: bool) -> Self {
        Self {
            own: if leaves { None } else { self.own },
            ..self
        }
    }

    /// Returns the learned limit for a one-record batch.
    #[inline]
    pub(crate) fn tightest(self, policy: &TopicPolicy) -> Option<LearnedBatchLimit> {
        match (self.own, self.family) {
            (Some(own), Some(family)) if policy.inherits && own.value <= family.value => Some(own),
            (own, family) => family.or(own),
        }
    }

    /// Returns the limit for each record as a one-record batch. No other limit of the batch gate is
    /// smaller.
    #[inline]
    pub(crate) fn alone_bytes(self, policy: &TopicPolicy) -> Option<u64> {
        policy.batch_limit_bytes(self.tightest(policy))
    }

    /// Returns whether a batch is within that limit as a whole, and so passes the batch gate
    /// whatever records it has.
    #[inline]
    pub(crate) fn fits_alone(self, policy: &TopicPolicy, wire_bytes: u64) -> bool {
        self.alone_bytes(policy)
            .is_none_or(|limit| wire_bytes <= limit)
    }

    /// Returns the limit on the wire size of a batch with this many records.
    #[inline]
    pub(crate) fn wire_bytes(self, policy: &TopicPolicy, records: i32) -> Option<u64> {
        match records {
            1 => self.alone_bytes(policy),
            _ => policy.total_limit_bytes(self.own),
        }
    }

    /// Checks a batch's wire size.
    pub(crate) fn judge(self, policy: &TopicPolicy, facts: &BatchFacts) -> Option<Violation> {
        policy.judge_wire(facts, self.own, self.tightest(policy))
    }
}
