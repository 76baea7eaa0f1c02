//! Writes each refusal to a topic (`refusals.topic`).
//!
//! Invariant: no request waits for these writes. Records that do not fit into the buffer or are not
//! acknowledged are counted by reason.

use std::sync::Arc;

use bytes::Bytes;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use sizegate_cluster::{Cluster, NewRecord, Producer};
use sizegate_protocol::text::printable;
use sizegate_protocol::vocabulary::RecordKey;
use sizegate_telemetry::log::{RefusalJson, RefusalRecords};
use sizegate_telemetry::{BrokerRefusal, Metrics, RefusalRecord};

/// The size of the write buffer, which holds about 2,000 refusals.
const BUFFER_BYTES: u32 = 4 << 20;

/// The bytes of a key's hash that are shown: just enough to find the record.
const HASH_BYTES: usize = 8;
/// The characters of a key that `prefix` shows.
const PREFIX_CHARS: usize = 8;

/// The writer of the refusal topic.
pub struct RefusalTopic {
    topic: Arc<str>,
    producer: Producer,
    records: Arc<RefusalRecords>,
    metrics: Arc<Metrics>,
}

impl RefusalTopic {
    /// Creates the writer, which connects only once the control plane runs. `instance` names this
    /// process in the records.
    pub(crate) fn new(
        topic: &str,
        instance: String,
        cluster: &Cluster,
        metrics: &Arc<Metrics>,
    ) -> Self {
        Self {
            topic: topic.into(),
            producer: cluster.producer(BUFFER_BYTES),
            records: Arc::new(RefusalRecords::new(instance)),
            metrics: Arc::clone(metrics),
        }
    }

    pub(crate) fn write_refusal(&self, refusal: &RefusalRecord) {
        if let Some(json) = self.records.refusal(refusal) {
            self.write(json);
        }
    }

    pub(crate) fn write_broker_refusal(&self, refusal: &BrokerRefusal) {
        if let Some(json) = self.records.broker_refusal(refusal) {
            self.write(json);
        }
    }

    /// Writes summaries of the refusals that were only counted since the last call.
    pub(crate) fn summarise(&self) {
        for json in self.records.summary() {
            self.write(json);
        }
        self.records.summarise_unwritten();
    }

    /// Waits until every record submitted so far has been written or has failed.
    pub(crate) async fn finished(&self) {
        self.producer.finished().await;
    }

    fn write(&self, RefusalJson { topic, json }: RefusalJson) {
        let record = NewRecord {
            topic: Arc::clone(&self.topic),
            key: topic.map(|topic| Bytes::copy_from_slice(topic.as_bytes())),
            value: Some(Bytes::from(json.to_string())),
            headers: Vec::new(),
        };
        let topic = Arc::clone(&self.topic);
        let records = Arc::clone(&self.records);
        let metrics = Arc::clone(&self.metrics);
        let offered = self
            .producer
            .offer_then(record, move |outcome| match outcome {
                Ok(_) => metrics.refusal_record("written"),
                Err(error) => {
                    metrics.refusal_record(error.label());
                    records.not_written(&topic, error.label(), &error);
                }
            });
        if let Err(error) = offered {
            self.metrics.refusal_record(error.label());
            self.records.not_written(&self.topic, error.label(), &error);
        }
    }
}

/// Formats a record's key for a refusal, as the configuration specifies.
pub(crate) fn format_key(format: RecordKey, key: &[u8]) -> Option<String> {
    match format {
        RecordKey::None => None,
        RecordKey::Hash => {
            let hash = Sha256::digest(key);
            Some(format!(
                "sha256:{}",
                HEXLOWER.encode(hash.get(..HASH_BYTES)?)
            ))
        }
        RecordKey::Prefix => {
            let text = printable(key);
            let mut prefix: String = text.chars().take(PREFIX_CHARS).collect();
            if prefix.len() < text.len() {
                prefix.push('…');
            }
            Some(prefix)
        }
        RecordKey::Full => Some(printable(key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_key_is_omitted_hashed_shortened_or_shown_as_configured() {
        let key = b"customer-4711";
        assert_eq!(format_key(RecordKey::None, key), None);
        // The expected hash is the start of the output of `printf %s customer-4711 | sha256sum`.
        assert_eq!(
            format_key(RecordKey::Hash, key).unwrap(),
            "sha256:85d0c1e318151f3b"
        );
        assert_eq!(format_key(RecordKey::Prefix, key).unwrap(), "customer…");
        assert_eq!(format_key(RecordKey::Prefix, b"short").unwrap(), "short");
        assert_eq!(format_key(RecordKey::Full, key).unwrap(), "customer-4711");
        assert_eq!(
            format_key(RecordKey::Full, b"a\nb\xff").unwrap(),
            "a\u{fffd}b\u{fffd}"
        );
        assert_eq!(
            format_key(RecordKey::Full, &[b'k'; 60_000]).unwrap().len(),
            256
        );
    }
}
