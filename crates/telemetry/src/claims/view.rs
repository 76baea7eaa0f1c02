//! Builds the response of `/api/v1/claims`: the counters and the current problems.
//!
//! Invariant: times are reported as ages in seconds, so that clocks need not agree.

use std::collections::BTreeMap;
use std::time::Instant;

use serde::Serialize;
use sizegate_protocol::vocabulary::{FailureClass, StoreOperation, StoreOutcome};

use super::{ClaimCounts, ClaimMetrics, Counter, MissingFallbackView};

/// The maximum number of held partitions, and of missing fallback topics, that are listed.
const MAX_LISTED: usize = 100;

/// The claim check's activity since the process started.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ClaimsView {
    /// The counters of each topic, sorted by name.
    pub topics: Vec<ClaimTopicView>,
    /// The partitions that are held now, longest wait first; at most 100.
    pub held: Vec<HeldView>,
    /// The statistics of each store operation.
    pub store: Vec<StoreView>,
    /// Bytes of cached values.
    pub cache_bytes: u64,
    /// Tickets whose value was already cached.
    pub cache_hits: u64,
    /// Redeemed topics whose fallback topic does not exist; at most 100.
    pub missing_fallback_topics: Vec<MissingFallbackView>,
    /// Topics that can keep tickets for longer than their objects; at most 100.
    pub short_retention_topics: Vec<String>,
}

/// The claim check's activity on one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClaimTopicView {
    /// The topic's name.
    pub topic: String,
    /// Records whose value went to the store.
    pub offloaded_records: u64,
    /// Bytes of offloaded values, which were kept out of the Kafka log.
    pub offloaded_bytes: u64,
    /// Wire bytes written to the Kafka log, including tickets; `None` if the topic has no label of
    /// its own.
    pub log_bytes: Option<u64>,
    /// Records delivered with their original value.
    pub redeemed_records: u64,
    /// Bytes of redeemed values.
    pub redeemed_bytes: u64,
    /// Records written to the fallback topic, by class. Zero counts are left out.
    pub fallback_records: BTreeMap<&'static str, u64>,
    /// Seconds since the last record was written to the fallback topic.
    pub fallback_age_seconds: Option<u64>,
    /// Failed writes to the fallback topic.
    pub fallback_failures: u64,
    /// Failed attempts to redeem a ticket, by class.
    pub redeem_failures: BTreeMap<&'static str, u64>,
    /// Tickets that failed verification.
    pub forged: u64,
    /// Objects whose ticket never reached the broker.
    pub orphans: u64,
}

/// A partition whose consumers wait for a ticket that cannot be redeemed now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HeldView {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset that consumers are waiting for.
    pub offset: i64,
    /// The duration of the wait.
    pub seconds: u64,
}

/// A partition whose consumers will wait until an operator acts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockedPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset that consumers are waiting for.
    pub offset: i64,
    /// The reason.
    pub cause: String,
}

/// The statistics of one store operation.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct StoreView {
    /// The operation's name.
    pub operation: &'static str,
    /// The number of requests by outcome. Zero counts are left out.
    pub outcomes: BTreeMap<&'static str, u64>,
    /// The mean duration, including retries.
    pub mean_seconds: f64,
    /// The class of the last failure, if no request has succeeded since.
    pub failing: Option<&'static str>,
    /// Seconds since the current run of failures began.
    pub failing_seconds: Option<u64>,
    /// Seconds since the last failure of that run.
    pub failed_age_seconds: Option<u64>,
}

impl ClaimTopicView {
    fn of(topic: &str, counts: &ClaimCounts) -> Self {
        let fell_back = *counts.last_fallback.lock();
        Self {
            topic: topic.to_owned(),
            offloaded_records: counts.offloaded_records.get(),
            offloaded_bytes: counts.offloaded_bytes.get(),
            log_bytes: None,
            redeemed_records: counts.redeemed_records.get(),
            redeemed_bytes: counts.redeemed_bytes.get(),
            fallback_records: non_zero_counts(
                FailureClass::ALL.iter().map(|class| class.label()),
                &counts.fallback_records,
            ),
            fallback_age_seconds: fell_back.map(age),
            fallback_failures: counts.fallback_failures.get(),
            redeem_failures: non_zero_counts(
                FailureClass::ALL.iter().map(|class| class.label()),
                &counts.redeem_failures,
            ),
            forged: counts.forged.get(),
            orphans: counts.orphans.get(),
        }
    }
}

impl ClaimMetrics {
    /// Takes a snapshot of the topics, store operations and holds. `log_bytes` returns a topic's
    /// bytes that were forwarded to the broker.
    pub fn view(&self, log_bytes: impl Fn(&str) -> Option<u64>) -> ClaimsView {
        let mut topics: Vec<ClaimTopicView> = self
            .topics
            .lock()
            .iter()
            .map(|(name, counts)| ClaimTopicView {
                log_bytes: log_bytes(name),
                ..ClaimTopicView::of(name, counts)
            })
            .collect();
        topics.sort_by(|a, b| a.topic.cmp(&b.topic));
        ClaimsView {
            topics,
            held: self.held_views(),
            store: self.store_views(),
            cache_bytes: self.cache_bytes.get(),
            cache_hits: self.cache_hits.get(),
            missing_fallback_topics: self.missing_fallback_topics.lock().clone(),
            short_retention_topics: self
                .margins
                .lock()
                .iter()
                .filter(|(_, seconds)| **seconds < 0.0)
                .map(|(topic, _)| topic.clone())
                .take(MAX_LISTED)
                .collect(),
        }
    }

    /// Sets the missing fallback topic of each redeemed topic.
    pub fn set_missing_fallback_topics(&self, by_topic: &BTreeMap<String, String>) {
        let views = by_topic
            .iter()
            .map(|(topic, fallback)| MissingFallbackView {
                topic: topic.clone(),
                fallback_topic: fallback.clone(),
            });
        *self.missing_fallback_topics.lock() = views.take(MAX_LISTED).collect();
    }

    fn held_views(&self) -> Vec<HeldView> {
        let mut held: Vec<HeldView> = self
            .held
            .lock()
            .iter()
            .filter(|(_, held)| !held.is_expired())
            .map(|((topic, partition, offset), held)| HeldView {
                topic: topic.to_string(),
                partition: *partition,
                offset: *offset,
                seconds: age(held.since),
            })
            .collect();
        held.sort_by(|a, b| {
            let by = |held: &HeldView| {
                (
                    std::cmp::Reverse(held.seconds),
                    held.topic.clone(),
                    held.partition,
                )
            };
            by(a).cmp(&by(b))
        });
        held.truncate(MAX_LISTED);
        held
    }

    /// Lists the partitions with a lasting hold, each at its first such offset. The longest wait
    /// comes first, and there are at most 100.
    pub fn blocked_partitions(&self) -> Vec<BlockedPartition> {
        let held = self.held.lock();
        let mut lasting = Vec::new();
        for (position, hold) in held.iter().filter(|(_, hold)| !hold.is_expired()) {
            if let Some(cause) = &hold.lasting_cause {
                lasting.push((position, hold.since, cause));
            }
        }
        lasting.sort_unstable();
        lasting.dedup_by_key(|((topic, partition, _), ..)| (topic, partition));
        lasting.sort_by_key(|(_, since, _)| *since);
        let listed = lasting.into_iter().take(MAX_LISTED);
        let views = listed.map(|((topic, partition, offset), _, cause)| BlockedPartition {
            topic: topic.to_string(),
            partition: *partition,
            offset: *offset,
            cause: cause.to_string(),
        });
        views.collect()
    }

    /// Returns the statistics of each store operation that has been used.
    pub fn store_views(&self) -> Vec<StoreView> {
        StoreOperation::ALL
            .iter()
            .zip(&self.operations)
            .filter_map(|(operation, counts)| {
                let labels = StoreOutcome::ALL.iter().map(|outcome| outcome.label());
                let outcomes = non_zero_counts(labels, &counts.outcomes);
                let snapshot = counts.seconds.snapshot();
                let failing = *counts.failing.lock();
                (!outcomes.is_empty()).then(|| StoreView {
                    operation: operation.label(),
                    outcomes,
                    mean_seconds: snapshot.sum / snapshot.count.max(1) as f64,
                    failing: failing.map(|failing| failing.class),
                    failing_seconds: failing.map(|failing| age(failing.since)),
                    failed_age_seconds: failing.map(|failing| age(failing.last_seen)),
                })
            })
            .collect()
    }
}

fn age(since: Instant) -> u64 {
    since.elapsed().as_secs()
}

/// Returns the non-zero counts by label.
fn non_zero_counts(
    labels: impl Iterator<Item = &'static str>,
    counters: &[Counter],
) -> BTreeMap<&'static str, u64> {
    labels
        .zip(counters.iter().map(Counter::get))
        .filter(|(_, count)| *count > 0)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use sizegate_protocol::vocabulary::StoreKind;

    use super::*;

    #[test]
    fn the_view_shows_held_partitions_and_store_failures_until_they_clear() {
        let metrics = ClaimMetrics::new(10);
        let request = |outcome| {
            metrics.store_request(
                StoreKind::Age,
                StoreOperation::Get,
                outcome,
                Duration::from_millis(3),
            )
        };
        let position = ("loans".into(), 2, 7);
        assert!(
            metrics.hold_because(position.clone(), "")
                && !metrics.hold_because(position.clone(), "")
        );
        let hold = |code| metrics.hold_because(position.clone(), code);
        assert!(hold("NotFound") && !hold("NotFound") && hold("CompactedTopic"));
        request(StoreOutcome::Transient);
        metrics.topic("loans").count_fallback(FailureClass::Missing);
        let view = metrics.view(|_| None);
        assert_eq!((view.held[0].partition, view.held[0].offset), (2, 7));
        assert_eq!(view.store[0].failing, Some("transient"));
        assert_eq!(view.topics[0].fallback_records, [("missing", 1)].into());
        assert!(view.topics[0].fallback_age_seconds.is_some());
        assert!(metrics.release_hold(&position));
        // A `missing` outcome means that the store responded, so it clears the failure.
        request(StoreOutcome::Missing);
        let view = metrics.view(|_| None);
        assert!(view.held.is_empty() && view.store[0].failing.is_none());
        assert_eq!(
            view.store[0].outcomes,
            [("missing", 1), ("transient", 1)].into()
        );
    }
}
