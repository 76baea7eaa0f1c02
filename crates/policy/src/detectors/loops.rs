//! Detects clients that keep resending a refused batch unchanged.
//!
//! Java producers up to 4.1 respond to `MESSAGE_TOO_LARGE (10)` by splitting a batch that is larger
//! than their `batch.size` into an identical batch (KAFKA-8350), and resend it until
//! `delivery.timeout.ms`. From 4.2 on, they resend it unchanged once and then halve it. The third
//! identical refusal therefore indicates a loop, or the second for an old Java producer.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::libraries::java::{SOFTWARE_NAME, apache_version};

/// The identity of a batch, used to recognise a resend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResendKey {
    /// The topic's name, or its id in hexadecimal if the name is unknown.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The producer id, epoch, base sequence and CRC. The CRC is needed because an idempotent
    /// producer reuses the sequence number of a refused batch for the next one, and three different
    /// batches are not a loop.
    pub identity: (i64, i16, i32, u32),
}

/// Refusals further apart than this are not a loop.
const WINDOW: Duration = Duration::from_mins(1);
/// The maximum number of refused batches remembered per session. A producer has five requests in
/// flight per broker.
const MAX_REMEMBERED: usize = 64;

/// The recent refusals of one session.
#[derive(Debug, Default)]
pub struct LoopDetector {
    seen: VecDeque<(ResendKey, Instant, u32)>,
}

impl LoopDetector {
    /// Records a refusal and returns whether the batch has been refused often enough to be a loop.
    pub fn is_loop(&mut self, key: ResendKey, now: Instant, is_old_java_batch: bool) -> bool {
        self.seen
            .retain(|(_, first, _)| now.saturating_duration_since(*first) < WINDOW);
        let threshold = if is_old_java_batch { 2 } else { 3 };
        if let Some((_, _, count)) = self.seen.iter_mut().find(|(known, ..)| *known == key) {
            *count = count.saturating_add(1);
            return *count >= threshold;
        }
        if self.seen.len() >= MAX_REMEMBERED {
            self.seen.pop_front();
        }
        self.seen.push_back((key, now, 1));
        false
    }

    /// Returns whether the client is a Java client older than 4.2, which splits a batch into an
    /// identical one.
    pub fn is_old_java(software_name: &str, software_version: &str) -> bool {
        apache_version(software_name, software_version).is_some_and(|version| version < (4, 2, 0))
    }

    /// Returns whether the client is a Java client of any version.
    pub fn is_java(software_name: &str) -> bool {
        software_name == SOFTWARE_NAME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(base_sequence: i32) -> ResendKey {
        ResendKey {
            topic: "t".into(),
            partition: 0,
            identity: (7, 0, base_sequence, 0),
        }
    }

    #[test]
    fn a_loop_is_detected_at_the_third_identical_refusal_or_the_second_for_old_java_clients() {
        let now = Instant::now();
        let mut loops = LoopDetector::default();
        assert!(!loops.is_loop(key(1), now, false));
        assert!(!loops.is_loop(key(2), now, false));
        assert!(!loops.is_loop(key(1), now, false));
        assert!(loops.is_loop(key(1), now, false));
        assert!(loops.is_loop(key(2), now, true));
    }

    #[test]
    fn refusals_a_minute_apart_are_not_a_loop() {
        let now = Instant::now();
        let mut loops = LoopDetector::default();
        for step in 0..5 {
            assert!(!loops.is_loop(key(1), now + WINDOW * step, true));
        }
    }

    #[test]
    fn only_java_clients_before_4_2_count_as_old() {
        for (name, version, old) in [
            ("apache-kafka-java", "3.9.1", true),
            ("apache-kafka-java", "4.1.2", true),
            ("apache-kafka-java", "4.2.0", false),
            ("apache-kafka-java", "10.0.0", false),
            ("librdkafka", "2.4.0", false),
        ] {
            assert_eq!(
                LoopDetector::is_old_java(name, version),
                old,
                "{name} {version}"
            );
        }
    }
}
