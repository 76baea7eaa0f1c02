//! Logs tickets that cannot be redeemed: fallback writes, held partitions and tickets passed to
//! consumers.
//!
//! Invariant: those of [`RepeatCounter`] apply.

use sizegate_protocol::text::first_chars;
use tracing::{error, info, warn};

use super::FailureFields;
use super::repeats::{MAX_KEY_CHARS, RepeatCounter, Summary};

/// The log of unredeemable tickets. The first for each topic and error code is logged immediately,
/// and repeats are counted per minute.
#[derive(Debug, Default)]
pub struct RedeemLog {
    lost: RepeatCounter<Key, ()>,
    erased: RepeatCounter<Key, ()>,
    held: RepeatCounter<Key, ()>,
    passed: RepeatCounter<Key, ()>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    topic: String,
    code: String,
}

fn key(topic: &str, code: &str) -> Key {
    Key {
        topic: first_chars(topic, MAX_KEY_CHARS).to_owned(),
        code: first_chars(code, MAX_KEY_CHARS).to_owned(),
    }
}

/// A record's topic, partition and offset.
type Position<'a> = (&'a str, i32, i64);

impl RedeemLog {
    /// Logs a record that was written to the fallback topic and that consumers skip.
    pub fn log_fallback(
        &self,
        (topic, partition, offset): Position<'_>,
        FailureFields { class, code, text }: FailureFields<'_>,
    ) {
        if self.lost.is_first(key(topic, code), |()| ()) {
            error!(
                target: "sizegate::redeem",
                topic,
                partition,
                offset,
                class,
                code,
                "a record's value is lost: its ticket was written to the fallback topic, and consumers skip the \
                 record: {text}"
            );
        }
    }

    /// Logs a record whose value was erased, once it is in the fallback topic.
    pub fn log_erased(&self, (topic, partition, offset): Position<'_>) {
        let class = "erased";
        let code = "Erased";
        if self.erased.is_first(key(topic, code), |()| ()) {
            info!(
                target: "sizegate::redeem",
                topic,
                partition,
                offset,
                class,
                code,
                "a record's value was erased: its ticket was written to the fallback topic, and consumers skip the \
                 record"
            );
        }
    }

    /// Logs a record whose value was erased, and that consumers skip although it is not in the
    /// fallback topic.
    pub fn log_erased_unrecorded(
        &self,
        (topic, partition, offset): Position<'_>,
        fallback_topic: &str,
    ) {
        let class = "erased";
        let code = "FallbackNotWritten";
        if self.erased.is_first(key(topic, code), |()| ()) {
            warn!(
                target: "sizegate::redeem",
                topic,
                partition,
                offset,
                class,
                code,
                "a record's value was erased, and consumers skip the record although it is not in the fallback topic \
                 yet: check that {fallback_topic} exists and that cluster.admin may write to it"
            );
        }
    }

    /// Logs a record that consumers are waiting for.
    pub fn log_held(
        &self,
        (topic, partition, offset): Position<'_>,
        FailureFields { class, code, text }: FailureFields<'_>,
    ) {
        if self.held.is_first(key(topic, code), |()| ()) {
            warn!(
                target: "sizegate::redeem",
                topic,
                partition,
                offset,
                class,
                code,
                "consumers of the partition are waiting for a record's value: {text}"
            );
        }
    }

    /// Logs a ticket that a consumer received in place of the value.
    pub fn log_passed(
        &self,
        (topic, partition, offset): Position<'_>,
        FailureFields { class, code, text }: FailureFields<'_>,
    ) {
        if self.passed.is_first(key(topic, code), |()| ()) {
            warn!(
                target: "sizegate::redeem",
                topic,
                partition,
                offset,
                class,
                code,
                "a consumer received a ticket with the header x-claim-error instead of a value: {text}"
            );
        }
    }

    /// Logs a batch that a share consumer receives as it is stored, because it is too large to be
    /// opened.
    pub fn log_unopened(&self, (topic, partition, offset): Position<'_>) {
        let class = "config";
        let code = "BatchTooLarge";
        if self.passed.is_first(key(topic, code), |()| ()) {
            error!(
                target: "sizegate::redeem",
                topic,
                partition,
                offset,
                class,
                code,
                "a share consumer receives a batch with its tickets instead of their values, because the broker may \
                 otherwise archive it: raise memory.budget to four times the batch's uncompressed size"
            );
        }
    }

    /// Logs that a held partition was released.
    pub fn log_released(&self, (topic, partition, offset): Position<'_>) {
        info!(target: "sizegate::redeem", topic, partition, offset, "consumers of the partition have resumed");
    }

    /// Logs the repeats counted since the last call.
    pub fn summarise(&self) {
        let lost = self.lost.summary();
        for (key, count, ()) in lost.repeats {
            error!(
                target: "sizegate::redeem",
                count,
                topic = key.topic,
                code = key.code,
                "more tickets were written to the fallback topic"
            );
        }
        let erased = self.erased.summary();
        for (key, count, ()) in erased.repeats {
            info!(
                target: "sizegate::redeem",
                count,
                topic = key.topic,
                code = key.code,
                "more records with erased values were skipped"
            );
        }
        let Summary { repeats, more } = self.held.summary();
        for (key, count, ()) in repeats {
            warn!(
                target: "sizegate::redeem",
                count,
                topic = key.topic,
                code = key.code,
                "more records that consumers are waiting for"
            );
        }
        let passed = self.passed.summary();
        for (key, count, ()) in passed.repeats {
            warn!(
                target: "sizegate::redeem",
                count,
                topic = key.topic,
                code = key.code,
                "more tickets were passed with the header x-claim-error"
            );
        }
        let more = more
            .saturating_add(lost.more)
            .saturating_add(passed.more)
            .saturating_add(erased.more);
        if more > 0 {
            warn!(
                target: "sizegate::redeem",
                count = more,
                "more tickets cannot be redeemed (too many topics to list separately)"
            );
        }
    }
}
