//! A topic's retention settings, and the age up to which they keep a record.
//!
//! Invariant: that age is the shortest one that is certain, so an unknown time counts as zero.

use std::time::Duration;

use sizegate_protocol::vocabulary::labelled;
use sizegate_ticket::{RetentionCoverage, RetentionRequirement};

use crate::topic_config::ConfigOp;

labelled! {
    /// A config that determines how long a topic retains records.
    RetentionKey {
        /// The retention time; −1 means forever.
        RetentionMs = "retention.ms",
        /// The time for which a segment is written to. A segment is deleted only when its newest record has expired.
        SegmentMs = "segment.ms",
        /// The policy for old records.
        CleanupPolicy = "cleanup.policy",
    }
}

/// A topic's retention settings. A setting is `None` if it is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetentionSettings {
    /// `retention.ms`
    pub retention_ms: Option<i64>,
    /// `segment.ms`
    pub segment_ms: Option<i64>,
    /// `cleanup.policy`, as the flags `(delete, compact)`.
    pub cleanup: Option<(bool, bool)>,
}

impl RetentionSettings {
    /// Parses `cleanup.policy` into the flags `(delete, compact)`.
    pub(crate) fn cleanup(text: &str) -> Option<(bool, bool)> {
        let words = || text.split(',').map(str::trim);
        let known = words().all(|word| matches!(word, "delete" | "compact" | ""));
        known.then(|| {
            (
                words().any(|word| word == "delete"),
                words().any(|word| word == "compact"),
            )
        })
    }

    /// Returns the `cleanup.policy` to evaluate after an append operation, regardless of the previous value: with
    /// `compact`, records remain forever. Returns `None` if the operation cannot extend retention.
    pub fn with_cleanup(appended: &str) -> Option<String> {
        let (_, compacts) = Self::cleanup(appended)?;
        compacts.then(|| "compact,delete".to_owned())
    }

    /// Returns the `cleanup.policy` to evaluate after a subtract operation: without `delete`, records remain forever.
    /// Returns `None` if the operation cannot extend retention.
    pub fn without_cleanup(subtracted: &str) -> Option<String> {
        let (deletes, _) = Self::cleanup(subtracted)?;
        deletes.then(String::new)
    }

    pub(crate) fn compacts(&self) -> bool {
        self.cleanup.is_some_and(|(_, compacts)| compacts)
    }

    /// Returns a lower bound on how long records can remain; `None` means forever.
    pub(crate) fn min_age(&self) -> Option<Duration> {
        let is_unbounded = self
            .cleanup
            .is_some_and(|(deletes, compacts)| !deletes || compacts);
        let retention = self.retention_ms.unwrap_or(0);
        let retention = u64::try_from(retention).ok().filter(|_| !is_unbounded)?;
        let segment = u64::try_from(self.segment_ms.unwrap_or(0)).unwrap_or(0);
        Some(Duration::from_millis(retention.saturating_add(segment)))
    }

    /// Returns whether the topic is known to keep a record for longer than an object that is kept for `kept`.
    pub fn outlives(&self, kept: Duration) -> bool {
        *self != Self::default() && retention_shortfall(None, self, kept).is_some()
    }

    /// Returns the settings after these operations. A deleted key takes its value from `inherited`.
    pub(crate) fn after(mut self, ops: &[(RetentionKey, ConfigOp)], inherited: &Self) -> Self {
        for (key, op) in ops {
            let text = match op {
                ConfigOp::Set(text) => Some(text.trim()),
                ConfigOp::Delete => None,
            };
            let time = |inherited_ms| text.map_or(inherited_ms, |text| text.parse().ok());
            match key {
                RetentionKey::RetentionMs => self.retention_ms = time(inherited.retention_ms),
                RetentionKey::SegmentMs => self.segment_ms = time(inherited.segment_ms),
                RetentionKey::CleanupPolicy => {
                    self.cleanup = text.map_or(inherited.cleanup, Self::cleanup)
                }
            }
        }
        self
    }

    /// Returns whether a key's value is known.
    pub(crate) const fn has(&self, key: RetentionKey) -> bool {
        match key {
            RetentionKey::RetentionMs => self.retention_ms.is_some(),
            RetentionKey::SegmentMs => self.segment_ms.is_some(),
            RetentionKey::CleanupPolicy => self.cleanup.is_some(),
        }
    }
}

/// Returns the object retention that tickets would need, if it exceeds both `kept` and what they needed before.
pub(crate) fn retention_shortfall(
    before: Option<&RetentionSettings>,
    after: &RetentionSettings,
    kept: Duration,
) -> Option<RetentionRequirement> {
    let need =
        |life: &RetentionSettings| RetentionRequirement::new(life.min_age(), Duration::ZERO, kept);
    let now = need(after);
    let is_longer = before
        .map(need)
        .is_none_or(|before| match (now.needed, before.needed) {
            (Some(now), Some(before)) => now > before,
            (None, Some(_)) => true,
            (_, None) => false,
        });
    (is_longer && now.cover() == RetentionCoverage::Short).then_some(now)
}
