//! Adds an explanation to the broker's own refusal of a batch that sizegate forwarded.

use std::collections::{HashMap, HashSet};
use std::time::SystemTime;

use sizegate_policy::{Library, Size, describe_batch, room_for_offloading};
use sizegate_protocol::error_code::{
    DUPLICATE_SEQUENCE_NUMBER, INVALID_RECORD, RECORD_LIST_TOO_LARGE, is_retriable,
};
use sizegate_protocol::text::{grouped, printable};
use sizegate_protocol::vocabulary::{
    Codec, CompressionType, Field, Fields, Gate, MAX_MESSAGE_BYTES, Note,
};
use sizegate_protocol::wire::produce_response::ProduceResponse;
use sizegate_protocol::wire::{Malformed, produce};
use sizegate_telemetry::BrokerRefusal;

use super::sent::{SentBatch, is_refusal};
use crate::client::ClientInfo;
use crate::shared::Shared;
use crate::topics::TopicHandle;

/// The name of a message set's format.
const OLD_FORMAT: &str = "the record format from before Kafka 0.11";

/// The connection whose responses are explained.
pub(crate) struct Explainer<'a> {
    pub shared: &'a Shared,
    pub client: &'a ClientInfo,
    /// The broker's id, if the connection is to a specific one.
    pub node_id: Option<i32>,
}

impl Explainer<'_> {
    /// Records the error of each batch. Adds the measured sizes, the most likely limit and a remedy
    /// to each refusal for size.
    pub(crate) fn explain_broker_refusals(
        &self,
        response: &mut ProduceResponse,
        version: i16,
        sent: &[SentBatch],
    ) -> Result<(), Malformed> {
        let mut by_partition: HashMap<i32, Vec<&SentBatch>> = HashMap::new();
        for sent in sent {
            by_partition.entry(sent.partition).or_default().push(sent);
        }
        let mut outdated = HashSet::new();
        for topic in &mut response.topics {
            let key = produce::encoded_key(&topic.key, version)?;
            for result in &mut topic.partitions {
                if result.error_code == 0 {
                    continue;
                }
                let candidates = by_partition.get(&result.index);
                let Some(sent) =
                    candidates.and_then(|sent| sent.iter().find(|sent| sent.topic.is(key)))
                else {
                    continue;
                };
                sent.set_error(result.error_code);
                self.count_orphans(result.error_code, sent);
                if !is_refusal(result.error_code) {
                    continue;
                }
                let metrics = sent.topic.refusal_metrics(self.shared);
                metrics.broker_refusal(result.error_code);
                // The cached limit may be out of date, so read it again before the next batch, once
                // per topic.
                if result.error_code != INVALID_RECORD && outdated.insert(&sent.topic.name) {
                    let cluster = &self.shared.cluster;
                    cluster.read_limits_soon(&sent.topic.name, self.node_id);
                }
                let broker_message = result.error_message.as_deref().map(printable);
                let explanation = match broker_message {
                    None => self.explanation(result.error_code, sent),
                    Some(_) => None,
                };
                // INVALID_RECORD has other causes too.
                let is_for_size = result.error_code != INVALID_RECORD || explanation.is_some();
                if is_for_size
                    && !self.client.resends(result.error_code, sent.records)
                    && self
                        .client
                        .sends_dead_letters(&self.shared.policy.load(), &sent.topic.name)
                {
                    metrics.dead_letters_refused_by_broker.inc();
                }
                let message = explanation.as_ref().or(broker_message.as_ref());
                self.report_broker_refusal(sent, result.error_code, message);
                if let Some(text) = explanation {
                    self.shared.refusal_log.log_broker_refusal(
                        &sent.topic.name,
                        result.error_code,
                        self.client.address,
                        self.client.client_id_text(),
                        &text,
                    );
                    result.error_message = Some(text.into_bytes());
                    self.client.fit(result);
                }
            }
        }
        Ok(())
    }

    /// Stores the broker's refusal of a forwarded batch for the API. `message` is the error text
    /// that the client got.
    fn report_broker_refusal(&self, sent: &SentBatch, error_code: i16, message: Option<&String>) {
        let shared = self.shared;
        let client = self.client;
        let limit = sent.topic.own_limit();
        let refusal = BrokerRefusal {
            id: shared.next_refusal_id(),
            at: SystemTime::now(),
            text: message.cloned().unwrap_or_default(),
            topic: sent.topic.name.to_string(),
            partition: sent.partition,
            // INVALID_RECORD has many causes, so it does not identify a gate.
            gate: (error_code != INVALID_RECORD).then_some(Gate::Batch),
            size_bytes: sent.wire_bytes,
            limit_bytes: limit.map(|limit| limit.value),
            source: limit.map(|limit| limit.source),
            error_code,
            client_id: client.client_id.clone().unwrap_or_default(),
            software: client.software_text(),
            address: client.address.to_string(),
            principal: client.principal.as_deref().map(str::to_owned),
            batch_bytes: sent.wire_bytes,
            codec: sent.codec,
            records: sent.records.max(0).unsigned_abs(),
        };
        if let Some(topic) = &shared.refusal_topic {
            topic.write_broker_refusal(&refusal);
        }
        shared.refusals.record_broker(refusal);
    }

    /// Counts the objects of tickets that the broker refused and the client will not resend.
    fn count_orphans(&self, error_code: i16, sent: &SentBatch) {
        let is_stored_or_sent_again =
            error_code == DUPLICATE_SEQUENCE_NUMBER || is_retriable(error_code);
        if sent.objects > 0 && !is_stored_or_sent_again {
            let counts = self.shared.metrics.claims().topic(&sent.topic.name);
            counts.orphans.inc_by(sent.objects);
        }
    }

    /// Returns the explanation, or `None` if the error may not be about size: INVALID_RECORD (87)
    /// has many causes.
    fn explanation(&self, error_code: i16, sent: &SentBatch) -> Option<String> {
        let Cause {
            cause,
            remedy,
            limit_bytes,
            is_recompressed,
        } = cause(error_code, sent, self.client.library(), &|| {
            self.no_limit(&sent.topic)
        })?;
        let SentBatch {
            topic,
            partition,
            wire_bytes,
            codec,
            records,
            uncompressed,
            ..
        } = sent;
        let codec = codec.map_or("unknown", Codec::label);
        // A lower bound below the wire size adds no information.
        let is_weak = |size: &Size| matches!(size, Size::AtLeast(bytes) if bytes < wire_bytes);
        let uncompressed =
            uncompressed.filter(|size| codec != Codec::None.label() && !is_weak(size));
        let size = match uncompressed {
            Some(Size::Exact(bytes)) => format!(", {} uncompressed", grouped(bytes)),
            Some(Size::AtLeast(bytes)) => format!(", at least {} uncompressed", grouped(bytes)),
            None => String::new(),
        };
        let notes = [
            is_recompressed.then_some(Note::Recompressed),
            sent.is_old_format.then_some(Note::OldFormat),
        ];
        let mut fields = Fields::default();
        fields
            .add(Field::RefusedBy, "broker")
            .add(Field::Code, error_code)
            .add(Field::Topic, &topic.name)
            .add(Field::Partition, partition)
            .add_number(Field::BatchBytes, *wire_bytes)
            .add_uncompressed(uncompressed)
            .add(Field::Codec, codec)
            .add(Field::Records, records)
            .add_number(Field::LimitBytes, limit_bytes)
            .add_notes(notes.into_iter().flatten());
        let batch = describe_batch(*records);
        let bytes = grouped(*wire_bytes);
        let measured = match (sent.is_old_format, sent.codec) {
            (false, _) => format!("{batch} is {bytes} bytes on the wire"),
            (true, Some(Codec::None)) => {
                format!("{batch} is {bytes} bytes after conversion from {OLD_FORMAT}")
            }
            (true, _) => format!("its largest message is {bytes} bytes in {OLD_FORMAT}"),
        };
        Some(format!(
            "sizegate forwarded a batch for {}-{partition}, but the broker refused it: {measured} \
             (codec={codec}{size}); {cause}. {remedy} {fields}",
            topic.name,
        ))
    }

    /// Returns the reason why the topic's own limit is not known.
    fn no_limit(&self, topic: &TopicHandle) -> String {
        const MOST_LIKELY: &str = "it most likely exceeds the topic's max.message.bytes";
        if !topic.policy.inherits {
            let policy = self.shared.policy.load();
            let rule = policy.rule_for_client(&topic.name, &self.client.rules(&policy));
            let source = match rule.filter(|rule| rule.limits.batch_bytes.is_some()) {
                Some(rule) => format!("rule \"{}\"", rule.name),
                None => "the default".to_owned(),
            };
            return format!(
                "{source} leaves the batch limit to the broker (batch_bytes: none), and {MOST_LIKELY}"
            );
        }
        if self.shared.cluster.status().missing_rights.is_some() {
            return format!(
                "{MOST_LIKELY}, which sizegate could not read (/readyz says which permission is missing)"
            );
        }
        format!("{MOST_LIKELY}, which sizegate has not read yet")
    }
}

/// The most likely cause of a broker's refusal.
struct Cause {
    cause: String,
    remedy: String,
    /// The limit that the cause names, unless it may be out of date.
    limit_bytes: Option<u64>,
    /// Whether the topic stores the batch with another codec.
    is_recompressed: bool,
}

impl Cause {
    const fn new(cause: String, remedy: String, limit_bytes: Option<u64>) -> Self {
        Self {
            cause,
            remedy,
            limit_bytes,
            is_recompressed: false,
        }
    }
}

/// Returns the most likely cause of a broker's refusal, or `None` if it may not be a limit.
/// `no_limit` explains why no limit is known.
fn cause(
    error_code: i16,
    sent: &SentBatch,
    library: Option<Library>,
    no_limit: &dyn Fn() -> String,
) -> Option<Cause> {
    let topic = &sent.topic;
    let learned = topic.known.as_ref().and_then(|known| known.learned());
    if error_code == INVALID_RECORD {
        let limit = learned?.decompressed_limit_bytes()?;
        return Some(Cause::new(
            too_large_decompressed(sent, limit)?,
            less(sent, library, None),
            Some(limit),
        ));
    }
    if error_code == RECORD_LIST_TOO_LARGE {
        return Some(Cause::new(
            "the batch does not fit into one segment (segment.bytes)".to_owned(),
            less(sent, library, Some("raise the topic's segment.bytes")),
            None,
        ));
    }
    let limit = topic.own_limit();
    let stored = match learned.and_then(|learned| learned.compression()) {
        Some(CompressionType::Stored(codec)) => Some(codec),
        Some(CompressionType::Producer) | None => None,
    };
    // If the batch exceeded the limit as it was sent, that is a better explanation than
    // recompression.
    let was_over = limit.is_some_and(|limit| sent.wire_bytes > limit.value);
    if let Some(codec) = stored.filter(|codec| sent.codec != Some(*codec) && !was_over) {
        let limit_bytes = limit.map(|limit| limit.value);
        let or = "set compression.type=producer on the topic, which needs more storage unless producers compress";
        return Some(Cause {
            cause: stored_too_large(codec, sent, limit_bytes),
            remedy: less(sent, library, Some(or)),
            limit_bytes,
            is_recompressed: true,
        });
    }
    let cause = match limit {
        _ if !topic.policy.inherits => no_limit(),
        Some(limit) if was_over => format!(
            "the broker's limit is now {} (source={})",
            grouped(limit.value),
            limit.source
        ),
        Some(limit) if sent.is_old_format && sent.codec != Some(Codec::None) => format!(
            "the broker recompresses such messages into one batch, whose size sizegate does not know, and the limit was last \
             read as {} (source={})",
            grouped(limit.value),
            limit.source
        ),
        Some(limit) => format!(
            "that is within the limit of {} that sizegate last read (source={}), so the limit has most likely just \
             been lowered",
            grouped(limit.value),
            limit.source
        ),
        None => no_limit(),
    };
    let raise = || less(sent, library, Some("raise the topic's max.message.bytes"));
    Some(Cause::new(
        cause,
        room(sent, library).unwrap_or_else(raise),
        None,
    ))
}

/// Returns the advice to make room for the producer's batches, if smaller ones would end the
/// offloading of its topic.
fn room(sent: &SentBatch, library: Option<Library>) -> Option<String> {
    if sent.topic.policy.offload.is_none() || sent.records <= 1 {
        return None;
    }
    room_for_offloading(library, sent.wire_bytes)
}

/// Returns advice to send less, followed by `alternative`. For a batch of several records, it is
/// unknown whether a single one is at fault.
fn less(sent: &SentBatch, library: Option<Library>, or: Option<&str>) -> String {
    let less = match sent.records {
        ..=1 => "Send smaller records".to_owned(),
        _ if room(sent, library).is_some() => "Send smaller records".to_owned(),
        _ => format!(
            "{}, or send smaller records",
            library.map_or(Library::FEWER_RECORDS_ANY, Library::fewer_records)
        ),
    };
    match or {
        Some(or) => format!("{less}, or {or}."),
        None => format!("{less}."),
    }
}

/// Attributes INVALID_RECORD (87) to `max.decompressed.message.bytes` if the batch could hold a
/// record that large. The broker checks the body of each record of a compressed batch.
fn too_large_decompressed(sent: &SentBatch, limit: u64) -> Option<String> {
    /// The default of `max.decompressed.message.bytes`, which no record can exceed.
    const DEFAULT: u64 = 2_147_483_639;
    let ratio = match sent.codec? {
        Codec::None => return None,
        Codec::Gzip => 1_032,
        Codec::Snappy => 24,
        Codec::Lz4 => 255,
        Codec::Zstd => 32_768,
    };
    let max_bytes = match sent.uncompressed {
        Some(Size::Exact(bytes)) => bytes,
        Some(Size::AtLeast(_)) | None => sent.wire_bytes.saturating_mul(ratio),
    };
    (limit < DEFAULT && max_bytes > limit).then(|| {
        format!(
            "most likely one record is larger after decompression than max.decompressed.message.bytes ({})",
            grouped(limit)
        )
    })
}

/// Describes a refusal by a topic that recompresses batches and checks their stored size.
fn stored_too_large(codec: Codec, sent: &SentBatch, limit: Option<u64>) -> String {
    let limit_bytes = limit.unwrap_or(u64::MAX);
    let limit = match limit {
        Some(limit) => format!("max.message.bytes of {}", grouped(limit)),
        None => MAX_MESSAGE_BYTES.to_owned(),
    };
    if codec != Codec::None {
        return format!(
            "the topic stores batches with compression.type={codec}, and the rewritten batch is most likely larger than \
             its {limit}"
        );
    }
    let size = match sent.uncompressed {
        Some(Size::Exact(bytes)) => format!(": that is {} bytes, more than", grouped(bytes)),
        Some(Size::AtLeast(bytes)) if bytes > limit_bytes => {
            format!(": that is at least {} bytes, more than", grouped(bytes))
        }
        _ => ", which is most likely more than".to_owned(),
    };
    format!(
        "the topic stores batches uncompressed (compression.type=uncompressed){size} its {limit}"
    )
}
