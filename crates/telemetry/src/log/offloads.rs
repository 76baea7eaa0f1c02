//! Logs successful and failed offloads, and summarises repeats.
//!
//! Invariant: those of [`RepeatCounter`] apply.

use std::sync::atomic::{AtomicBool, Ordering};

use sizegate_protocol::text::first_chars;
use tracing::{info, warn};

use super::FailureFields;
use super::repeats::{MAX_KEY_CHARS, RepeatCounter, Summary};

/// The default of librdkafka's `receive.message.max.bytes`, the lowest such limit among common
/// clients.
const DEFAULT_RECEIVE_BYTES: u64 = 100_000_000;
/// An allowance for the key, the headers and the rest of the response.
const RESPONSE_OVERHEAD_BYTES: u64 = 64 * 1024;

/// The log of offloads. The first for each topic and client is logged immediately, and repeats are
/// counted per minute.
#[derive(Debug, Default)]
pub struct OffloadLog {
    done: RepeatCounter<Key, Amount>,
    failed: RepeatCounter<FailureKey, ()>,
    too_large: RepeatCounter<String, ()>,
    has_logged_denial: AtomicBool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    topic: String,
    client_id: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct FailureKey {
    topic: String,
    what: &'static str,
    code: String,
}

#[derive(Debug, Default)]
struct Amount {
    records: u64,
    bytes: u64,
}

impl OffloadLog {
    /// Logs an offloaded batch.
    pub fn log_offload(&self, topic: &str, client_id: &str, records: u64, bytes: u64) {
        let key = Key {
            topic: first_chars(topic, MAX_KEY_CHARS).into(),
            client_id: first_chars(client_id, MAX_KEY_CHARS).into(),
        };
        let add = |amount: &mut Amount| {
            amount.records = amount.records.saturating_add(records);
            amount.bytes = amount.bytes.saturating_add(bytes);
        };
        if self.done.is_first(key, add) {
            info!(
                target: "sizegate::offload",
                topic,
                client_id,
                records,
                bytes,
                "values were offloaded to the object store and replaced with tickets"
            );
        }
    }

    /// Warns about an offloaded value that consumers with default settings cannot receive.
    pub fn log_if_too_large_for_consumers(&self, topic: &str, value_bytes: u64) {
        if value_bytes > DEFAULT_RECEIVE_BYTES.saturating_sub(RESPONSE_OVERHEAD_BYTES)
            && self
                .too_large
                .is_first(first_chars(topic, MAX_KEY_CHARS).into(), |()| ())
        {
            warn!(
                target: "sizegate::offload",
                topic,
                bytes = value_bytes,
                "an offloaded value may be too large for consumers with default settings, which would get stuck on \
                 it: raise librdkafka's receive.message.max.bytes ({DEFAULT_RECEIVE_BYTES} by default), franz-go's \
                 BrokerMaxReadBytes or sarama's MaxResponseSize above the value's size"
            );
        }
    }

    /// Warns once that values go to the reference store only because sizegate is not allowed to
    /// read this topic's retention.
    pub fn log_denied_settings(&self, topic: &str) {
        let was_logged = self.has_logged_denial.swap(true, Ordering::Relaxed);
        if !was_logged {
            warn!(
                target: "sizegate::offload",
                topic,
                "sizegate is not allowed to read the topic's retention, so the values of this and any other such topic go to \
                 claim_check.reference_store and never expire by age: grant cluster.admin DescribeConfigs on the topics, or \
                 schedule `sizegate claim gc`"
            );
        }
    }

    /// Logs a batch that could not be offloaded. `what` names the outcome for the batch.
    pub fn log_failure(
        &self,
        topic: &str,
        what: &'static str,
        FailureFields { class, code, text }: FailureFields<'_>,
    ) {
        let key = FailureKey {
            topic: first_chars(topic, MAX_KEY_CHARS).into(),
            what,
            code: first_chars(code, MAX_KEY_CHARS).into(),
        };
        if self.failed.is_first(key, |()| ()) {
            warn!(target: "sizegate::offload", topic, what, class, code, "not offloaded: {text}");
        }
    }

    /// Logs the repeats counted since the last call.
    pub fn summarise(&self) {
        let Summary { repeats, more } = self.done.summary();
        for (key, count, amount) in repeats {
            info!(
                target: "sizegate::offload",
                count,
                topic = key.topic,
                client_id = key.client_id,
                records = amount.records,
                bytes = amount.bytes,
                "more batches of the same topic and client offloaded"
            );
        }
        for (topic, count, ()) in self.too_large.summary().repeats {
            warn!(
                target: "sizegate::offload",
                count,
                topic,
                "more offloaded values exceed the default of receive.message.max.bytes"
            );
        }
        let failed = self.failed.summary();
        for (key, count, ()) in failed.repeats {
            warn!(
                target: "sizegate::offload",
                count,
                topic = key.topic,
                what = key.what,
                code = key.code,
                "more batches of the same topic not offloaded"
            );
        }
        let more = more.saturating_add(failed.more);
        if more > 0 {
            warn!(target: "sizegate::offload", count = more, "more offloads (too many topics and clients to list separately)");
        }
    }
}
