//! Builds the JSON records for `refusals.topic`. Each refusal is one record with the fields of its
//! log line; bursts are summarised as counts.
//!
//! Invariant: those of [`RepeatCounter`] apply, and at most [`MAX_BURST`] refusals per topic, rule,
//! gate and client get their own record between two summaries. No record content is included,
//! except for a key in the form that `refusals.record_key` allows.

use std::sync::Arc;
use std::time::SystemTime;

use serde_json::{Value, json};
use sizegate_protocol::text::{first_chars, rfc3339};
use sizegate_protocol::vocabulary::{Action, Field, Gate, MAX_TOPIC_NAME_BYTES};
use tracing::warn;

use super::repeats::{MAX_KEY_CHARS, RepeatCounter, Summary};
use crate::refusal_entry::{BrokerRefusal, RefusalRecord};

/// The maximum number of individual records per key between two summaries: one per second on
/// average.
const MAX_BURST: u64 = 60;

/// One record for the refusals topic.
#[derive(Debug, Clone, PartialEq)]
pub struct RefusalJson {
    /// The record's key: the topic that the refusal is about. `None` for a summary that spans many
    /// topics.
    pub topic: Option<Arc<str>>,
    /// The record's value: a JSON object.
    pub json: Value,
}

/// A rate limiter that decides which refusals get their own record and counts the rest.
#[derive(Debug)]
pub struct RefusalRecords {
    instance: String,
    seen: RepeatCounter<Key, SummaryDetails>,
    /// Failed writes, by reason.
    unwritten: RepeatCounter<&'static str, ()>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    topic: String,
    rule: Option<String>,
    /// `None` if the broker's error does not identify a gate.
    gate: Option<Gate>,
    action: Action,
    is_loop: bool,
    refused_by: &'static str,
    client_id: String,
}

/// The details that a summary reports about the refusals that it counts.
#[derive(Debug, Default)]
struct SummaryDetails {
    largest_bytes: u64,
    limit_bytes: Option<u64>,
    id: String,
}

impl RefusalRecords {
    /// Creates the rate limiter. `instance` identifies this replica in every record.
    pub fn new(instance: String) -> Self {
        Self {
            instance,
            seen: RepeatCounter::with_burst(MAX_BURST),
            unwritten: RepeatCounter::default(),
        }
    }

    /// Returns the record for a refusal by sizegate, or `None` if the refusal is only counted for
    /// the next summary.
    pub fn refusal(&self, refusal: &RefusalRecord) -> Option<RefusalJson> {
        let is_reported = self.seen.is_first(Key::of(refusal), |last| {
            last.add(refusal.size_bytes, Some(refusal.limit_bytes), &refusal.id);
        });
        is_reported.then(|| self.to_record(&refusal.topic, refusal_json(refusal)))
    }

    /// Like [`RefusalRecords::refusal`], for a refusal by the broker.
    pub fn broker_refusal(&self, refusal: &BrokerRefusal) -> Option<RefusalJson> {
        let is_reported = self.seen.is_first(Key::of_broker(refusal), |last| {
            last.add(refusal.size_bytes, refusal.limit_bytes, &refusal.id);
        });
        is_reported.then(|| self.to_record(&refusal.topic, broker_refusal_json(refusal)))
    }

    fn to_record(&self, topic: &str, json: Value) -> RefusalJson {
        let mut json = json;
        if let Value::Object(fields) = &mut json {
            fields.retain(|_, value| !value.is_null());
            fields.insert("instance".to_owned(), json!(self.instance));
        }
        RefusalJson {
            topic: Some(topic.into()),
            json,
        }
    }

    /// Returns summary records for the refusals counted since the last call.
    pub fn summary(&self) -> Vec<RefusalJson> {
        let Summary { repeats, more } = self.seen.summary();
        let now = rfc3339(SystemTime::now());
        let mut records: Vec<RefusalJson> = repeats
            .into_iter()
            .map(|(key, count, last)| {
                let json = json!({
                    "time": now,
                    "kind": "summary",
                    "message": "more refusals of the same topic, gate and client",
                    "count": count,
                    "refused_by": key.refused_by,
                    "gate": key.gate.map(|gate| gate.label()),
                    "rule": key.rule,
                    "action": key.action.label(),
                    "topic": key.topic,
                    "client_id": key.client_id,
                    "largest_bytes": last.largest_bytes,
                    "limit_bytes": last.limit_bytes,
                    "last_id": last.id,
                });
                self.to_record(&key.topic, json)
            })
            .collect();
        if more > 0 {
            let json = json!({
                "time": now,
                "kind": "summary",
                "message": "more refusals (too many topics and clients to list separately)",
                "count": more,
                "instance": self.instance,
            });
            records.push(RefusalJson { topic: None, json });
        }
        records
    }

    /// Logs a record that could not be written to `topic`. `label` must come from a fixed set.
    pub fn not_written(&self, topic: &str, label: &'static str, why: &dyn std::fmt::Display) {
        if self.unwritten.is_first(label, |()| ()) {
            warn!(target: "sizegate::refusal", topic, outcome = label, "a refusal could not be written to refusals.topic: {why}");
        }
    }

    /// Logs the failed writes counted since the last call.
    pub fn summarise_unwritten(&self) {
        for (label, count, ()) in self.unwritten.summary().repeats {
            warn!(target: "sizegate::refusal", count, outcome = label, "more refusals could not be written to refusals.topic");
        }
    }
}

impl Key {
    fn of(refusal: &RefusalRecord) -> Self {
        Self {
            topic: first_chars(&refusal.topic, MAX_TOPIC_NAME_BYTES).into(),
            rule: refusal.rule.clone(),
            gate: Some(refusal.gate),
            action: refusal.action,
            is_loop: refusal.is_loop,
            refused_by: "sizegate",
            client_id: first_chars(&refusal.client_id, MAX_KEY_CHARS).into(),
        }
    }

    fn of_broker(refusal: &BrokerRefusal) -> Self {
        Self {
            topic: first_chars(&refusal.topic, MAX_TOPIC_NAME_BYTES).into(),
            rule: None,
            gate: refusal.gate,
            action: Action::Reject,
            is_loop: false,
            refused_by: "broker",
            client_id: first_chars(&refusal.client_id, MAX_KEY_CHARS).into(),
        }
    }
}

impl SummaryDetails {
    fn add(&mut self, size_bytes: u64, limit_bytes: Option<u64>, id: &str) {
        self.largest_bytes = self.largest_bytes.max(size_bytes);
        self.limit_bytes = limit_bytes;
        id.clone_into(&mut self.id);
    }
}

fn refusal_json(refusal: &RefusalRecord) -> Value {
    json!({
        "time": rfc3339(refusal.at),
        "kind": "refusal",
        "message": refusal.sentence(),
        "refused_by": "sizegate",
        "gate": refusal.gate.label(),
        "size_bytes": (!refusal.at_least).then_some(refusal.size_bytes),
        "at_least_bytes": refusal.at_least.then_some(refusal.size_bytes),
        "limit_bytes": refusal.limit_bytes,
        "source": refusal.source.label(),
        "rule": refusal.rule,
        "member": refusal.member,
        "action": refusal.action.label(),
        "error_code": refusal.error_code,
        "is_loop": refusal.is_loop.then_some(true),
        "topic": refusal.topic,
        "partition": refusal.partition,
        "batch_bytes": refusal.batch_bytes,
        "uncompressed_bytes": refusal.uncompressed_bytes,
        "uncompressed_at_least_bytes": refusal.suffix.number(Field::UncompressedAtLeastBytes),
        "codec": refusal.codec.map(|codec| codec.label()),
        "records": refusal.records,
        "record": refusal.record,
        "record_key": refusal.record_key,
        "details": refusal.suffix.details(),
        "id": refusal.id,
        "client_id": refusal.client_id,
        "software": refusal.software,
        "address": refusal.address,
        "principal": refusal.principal,
    })
}

fn broker_refusal_json(refusal: &BrokerRefusal) -> Value {
    json!({
        "time": rfc3339(refusal.at),
        "kind": "refusal",
        "message": refusal.text,
        "refused_by": "broker",
        "gate": refusal.gate.map(|gate| gate.label()),
        "size_bytes": refusal.size_bytes,
        "limit_bytes": refusal.limit_bytes,
        "source": refusal.source.map(|source| source.label()),
        "action": "reject",
        "error_code": refusal.error_code,
        "topic": refusal.topic,
        "partition": refusal.partition,
        "batch_bytes": refusal.batch_bytes,
        "codec": refusal.codec.map(|codec| codec.label()),
        "records": refusal.records,
        "id": refusal.id,
        "client_id": refusal.client_id,
        "software": refusal.software,
        "address": refusal.address,
        "principal": refusal.principal,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::refusal_entry::example;

    fn records() -> RefusalRecords {
        RefusalRecords::new("pod-1".to_owned())
    }

    #[test]
    fn a_refusal_record_has_the_same_fields_as_its_log_line() {
        let mut record = records().refusal(&example()).unwrap();
        assert_eq!(record.topic.as_deref(), Some("orders"));
        let fields = record.json.as_object_mut().unwrap();
        let message = fields.remove("message").unwrap();
        assert!(
            message
                .as_str()
                .unwrap()
                .ends_with("Smaller notes, please.")
        );
        assert_eq!(
            record.json,
            json!({
                "time": "1970-01-01T00:00:00.000Z", "kind": "refusal", "refused_by": "sizegate", "gate": "record",
                "size_bytes": 70112, "limit_bytes": 65536, "source": "rule", "rule": "orders", "action": "reject",
                "error_code": 10, "topic": "orders", "partition": 0, "batch_bytes": 71240, "uncompressed_bytes": 90331,
                "codec": "lz4", "records": 12, "record": 3, "id": "7f3a9c", "client_id": "checkout",
                "software": "apache-kafka-java/4.3.0", "address": "10.0.0.7:51234", "instance": "pod-1",
            })
        );
        let observed = RefusalRecord {
            action: Action::Observe,
            at_least: true,
            record_key: Some("sha256:00".into()),
            ..example()
        };
        let record = records().refusal(&observed).unwrap().json;
        assert_eq!(
            (
                &record["at_least_bytes"],
                record.get("size_bytes"),
                &record["action"],
                &record["record_key"]
            ),
            (&json!(70112), None, &json!("observe"), &json!("sha256:00"))
        );
    }

    #[test]
    fn a_burst_of_refusals_yields_sixty_records_and_then_one_summary_per_minute() {
        let records = records();
        let is_reported = |n: u64| {
            let refusal = RefusalRecord {
                size_bytes: n,
                id: n.to_string(),
                ..example()
            };
            records.refusal(&refusal).is_some()
        };
        assert_eq!((0..5_000).filter(|n| is_reported(*n)).count(), 60);
        let summary = records.summary();
        assert_eq!(summary.len(), 1);
        let json = &summary[0].json;
        assert_eq!(
            (
                &json["count"],
                &json["largest_bytes"],
                &json["last_id"],
                &json["kind"]
            ),
            (
                &json!(4_940),
                &json!(4_999),
                &json!("4999"),
                &json!("summary")
            )
        );
        // Further refusals are only counted in the summary. Individual records resume after a
        // minute without refusals.
        assert_eq!((0..100).filter(|n| is_reported(*n)).count(), 0);
        assert_eq!(records.summary()[0].json["count"], 100);
        assert!(records.summary().is_empty());
        assert!(is_reported(0));
    }
}
