//! The configs that decide how long a topic keeps a record, and the ages that follow from them.

use std::time::Duration;

use sizegate_ticket::{RetentionCoverage, RetentionRequirement};

use super::Setting;

/// A topic's retention settings. A setting is `None` if the broker does not report it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Retention {
    /// `retention.ms`; −1 means forever.
    pub retention_ms: Option<Setting<i64>>,
    /// `segment.ms`. A segment is deleted only when its newest record has expired.
    pub segment_ms: Option<Setting<i64>>,
    /// `cleanup.policy`
    pub cleanup: Option<Setting<Cleanup>>,
    /// Whether `message.timestamp.type` is `LogAppendTime`, so that retention ignores the
    /// producer's timestamps.
    pub uses_append_time: Option<Setting<bool>>,
}

/// A parsed `cleanup.policy`: either policy, both, or (since Kafka 4.0) neither.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Cleanup {
    /// `delete`: records older than `retention.ms` are deleted.
    pub deletes: bool,
    /// `compact`: the last record of each key is retained.
    pub compacts: bool,
}

impl Cleanup {
    /// Parses the value of `cleanup.policy`.
    pub fn read(value: &str) -> Option<Self> {
        let words = || value.split(',').map(str::trim);
        let is_valid = words().all(|word| matches!(word, "delete" | "compact" | ""));
        is_valid.then(|| Self {
            deletes: words().any(|word| word == "delete"),
            compacts: words().any(|word| word == "compact"),
        })
    }
}

/// The maximum time for which a record is retained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MaxRecordAge {
    /// At most this long.
    AtMost(Duration),
    /// Indefinitely.
    Forever,
}

impl Retention {
    /// Returns whether the topic is compacted, if that is known.
    pub fn compacts(&self) -> Option<bool> {
        Some(self.cleanup.as_ref()?.value().compacts)
    }

    /// Returns the age after which the broker may delete a record; `None` if unknown.
    pub fn time_limit(&self) -> Option<MaxRecordAge> {
        let deletes = self.cleanup.as_ref()?.value().deletes;
        Some(match u64::try_from(self.retention_ms.as_ref()?.value()) {
            Ok(ms) if deletes => MaxRecordAge::AtMost(Duration::from_millis(ms)),
            _ => MaxRecordAge::Forever,
        })
    }

    /// Returns the maximum time for which a record can remain in the topic; `None` if unknown.
    pub fn longest(&self) -> Option<MaxRecordAge> {
        let MaxRecordAge::AtMost(retention) = self.time_limit()? else {
            return Some(MaxRecordAge::Forever);
        };
        let segment_ms = u64::try_from(self.segment_ms.as_ref()?.value()).unwrap_or(0);
        Some(MaxRecordAge::AtMost(
            retention.saturating_add(Duration::from_millis(segment_ms)),
        ))
    }

    /// Compares the retention with that of the topic's objects, for consumers that are up to `lag`
    /// behind; `None` if unknown.
    pub fn requirement(&self, lag: Duration, objects: Duration) -> Option<RetentionRequirement> {
        let max_age = match self.longest()? {
            MaxRecordAge::AtMost(time) => Some(time),
            MaxRecordAge::Forever => None,
        };
        Some(RetentionRequirement::new(max_age, lag, objects))
    }

    /// Returns a lower bound on how long a record can remain, or `None` for forever. An unknown
    /// setting counts as zero.
    pub(crate) fn min_age(&self) -> Option<Duration> {
        let cleanup = self.cleanup.as_ref().map(Setting::value);
        if cleanup.is_some_and(|it| !it.deletes || it.compacts) {
            return None;
        }
        let ms =
            |time: &Option<Setting<i64>>| u64::try_from(time.as_ref().map_or(0, Setting::value));
        let retention_ms = ms(&self.retention_ms).ok()?;
        let segment_ms = ms(&self.segment_ms).unwrap_or(0);
        Some(Duration::from_millis(
            retention_ms.saturating_add(segment_ms),
        ))
    }

    /// Returns a lower bound on the retention that objects need, if even that exceeds `kept`.
    pub(crate) fn shortfall(&self, kept: Duration) -> Option<RetentionRequirement> {
        let need = RetentionRequirement::new(self.min_age(), Duration::ZERO, kept);
        (need.cover() == RetentionCoverage::Short).then_some(need)
    }

    /// Returns whether the topic's records are known to outlive objects whose retention is `kept`.
    pub fn outlives(&self, kept: Duration) -> bool {
        *self != Self::default() && self.shortfall(kept).is_some()
    }
}
