//! Chooses the limits of a pattern. Performs no I/O.
//!
//! A pattern also matches topics and traffic that were not measured, so its limits have floors that
//! ordinary clients stay within.
//!
//! Invariant: no floor raises a limit that the configuration enforces for the pattern's topics.

use sizegate_protocol::vocabulary::Action;

use super::exposition::Excluded;
use super::limits::{Needs, hides_record_limit};

/// The floor of `record_bytes`. It leaves a family's headroom below Kafka's default
/// `message.max.bytes` and Java's default `max.request.size`.
pub(super) const RECORD_FLOOR_BYTES: u64 = 950 << 10;
/// The floor of `uncompressed_bytes`: a full batch of 1 MiB at a compression ratio of 16.
const UNCOMPRESSED_FLOOR_BYTES: u64 = 16 << 20;

/// The limits that the configuration gives a topic now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CurrentLimits {
    pub action: Action,
    pub record_bytes: Option<u64>,
    pub uncompressed_bytes: Option<u64>,
    /// Whether the topic is known to have these limits because of its name. They then say nothing
    /// about the limits of new topics.
    pub is_named: bool,
}

impl CurrentLimits {
    /// Infers the limits from metrics, in which only a refusal proves that they are enforced.
    pub(super) fn of_metrics(excluded: &Excluded) -> Self {
        let action = if excluded.diverted_records > 0.0 {
            Action::Divert
        } else if excluded.refused_batches > 0.0 {
            Action::Reject
        } else {
            Action::Observe
        };
        let limit = |bytes: u64| (bytes > 0).then_some(bytes);
        Self {
            action,
            record_bytes: limit(excluded.record_limit_bytes),
            uncompressed_bytes: limit(excluded.uncompressed_limit_bytes),
            is_named: false,
        }
    }

    /// Returns whether the topic refuses records that these limits allow.
    pub(super) fn is_tighter_than(&self, record_bytes: u64, uncompressed_bytes: u64) -> bool {
        self.enforced(self.record_bytes) < record_bytes
            || self.enforced(self.uncompressed_bytes) < uncompressed_bytes
    }

    /// Returns this limit if the topic enforces it, and otherwise `u64::MAX`.
    fn enforced(&self, limit_bytes: Option<u64>) -> u64 {
        match limit_bytes {
            Some(bytes) if self.action == Action::Reject => bytes,
            _ => u64::MAX,
        }
    }
}

/// The lowest limits of one pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Floors {
    record_bytes: u64,
    uncompressed_bytes: u64,
}

impl Floors {
    /// Returns the floors for a pattern whose topics have these limits.
    pub(super) fn of(topics: &[CurrentLimits]) -> Self {
        // Rules that divert or offload are ignored, because they will still precede the suggested
        // rule.
        let rejecting = topics
            .iter()
            .filter(|it| !matches!(it.action, Action::Divert | Action::Offload));
        let (named, shared): (Vec<&CurrentLimits>, Vec<_>) = rejecting.partition(|it| it.is_named);
        let typical = if shared.is_empty() { named } else { shared };
        let floor = |floor_bytes: u64, limit: fn(&CurrentLimits) -> Option<u64>| {
            let enforced = typical.iter().map(|it| it.enforced(limit(it)));
            enforced.max().unwrap_or(u64::MAX).min(floor_bytes)
        };
        let uncompressed_bytes = floor(UNCOMPRESSED_FLOOR_BYTES, |it| it.uncompressed_bytes);
        let mut record_bytes = floor(RECORD_FLOOR_BYTES, |it| it.record_bytes);
        if hides_record_limit(uncompressed_bytes, record_bytes) {
            record_bytes = uncompressed_bytes / 2;
        }
        Self {
            record_bytes,
            uncompressed_bytes,
        }
    }

    /// Returns the lowest `record_bytes` for a pattern that matches a topic with these needs.
    pub(super) fn record_bytes(self, needs: &Needs) -> u64 {
        if needs.unrounded_record <= self.record_bytes {
            self.record_bytes
        } else if needs.unrounded_record <= RECORD_FLOOR_BYTES {
            needs.record.min(RECORD_FLOOR_BYTES)
        } else {
            needs.record
        }
    }

    /// Like [`Floors::record_bytes`], for `uncompressed_bytes`.
    pub(super) fn uncompressed_bytes(self, needs: &Needs) -> u64 {
        if needs.unrounded_uncompressed <= self.uncompressed_bytes {
            self.uncompressed_bytes
        } else {
            needs.uncompressed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn current(action: Action, record_kib: Option<u64>, is_named: bool) -> CurrentLimits {
        CurrentLimits {
            action,
            record_bytes: record_kib.map(|kib| kib << 10),
            uncompressed_bytes: None,
            is_named,
        }
    }

    fn needs(unrounded_record: u64) -> Needs {
        Needs {
            record: unrounded_record.next_power_of_two(),
            unrounded_record,
            ..Needs::default()
        }
    }

    #[test]
    fn the_floor_is_used_whenever_the_largest_record_and_its_margin_fit() {
        let floors = Floors::of(&[]);
        for (bytes, expected) in [
            (5_000, 972_800),
            (972_799, 972_800),
            (972_800, 972_800),
            (972_801, 1_048_576),
        ] {
            assert_eq!(floors.record_bytes(&needs(bytes)), expected, "{bytes}");
        }
        assert_eq!(floors.uncompressed_bytes(&needs(5_000)), 16 << 20);
    }

    #[test]
    fn the_floor_does_not_raise_a_limit_that_the_patterns_topics_share() {
        let shared = current(Action::Reject, Some(64), false);
        let named = current(Action::Reject, Some(32), true);
        let unlimited = current(Action::Reject, None, false);
        let diverting = current(Action::Divert, Some(16), false);
        for (topics, expected_kib) in [
            (&[shared, shared][..], 64),
            (&[shared, named, diverting], 64),
            (&[shared, current(Action::Observe, None, true)], 64),
            (&[named], 32),
            (&[named, unlimited], 950),
            (&[diverting], 950),
            (&[current(Action::Observe, Some(64), false)], 950),
            (&[current(Action::Reject, Some(4_096), false)], 950),
        ] {
            let bytes = Floors::of(topics).record_bytes(&needs(5_000));
            assert_eq!(bytes, expected_kib << 10, "{topics:?}");
        }
        assert_eq!(Floors::of(&[shared]).record_bytes(&needs(65_537)), 131_072);
    }

    #[test]
    fn an_enforced_uncompressed_limit_stays_and_does_not_hide_the_record_limit() {
        for (uncompressed_kib, record_kib) in [(512, 256), (1_024, 950)] {
            let floors = Floors::of(&[CurrentLimits {
                uncompressed_bytes: Some(uncompressed_kib << 10),
                ..current(Action::Reject, None, false)
            }]);
            let needs = needs(5_000);
            assert_eq!(floors.uncompressed_bytes(&needs), uncompressed_kib << 10);
            assert_eq!(floors.record_bytes(&needs), record_kib << 10);
        }
    }
}
