//! Models the size check that each client library makes before it sends.
//!
//! The `explain_clients` tests compare the models with the real libraries, at the limit and one
//! byte above, except for kafka-go and the OpenTelemetry Collector.

mod profiles;

pub(super) use self::profiles::{JAVA, PROFILES, Profile, name_in};
use super::{EstimatedRecord, Question};
use sizegate_policy::Framework;
use sizegate_policy::Library;

/// Other names of clients, as the compatibility table and Kafka's documentation write them.
const ALIASES: [(&str, &str); 8] = [
    ("kafka-clients", "java"),
    ("kcat", "librdkafka"),
    ("@platformatic/kafka", "platformatic"),
    ("spring-kafka", "spring"),
    ("kafka-streams", "streams"),
    ("kafka-connect", "connect"),
    ("mirrormaker", "mirrormaker2"),
    ("mirrormaker-2", "mirrormaker2"),
];

/// Returns the label of the library or framework that has this name. The name may also be a
/// software name as the log shows it, with or without a version.
pub(super) fn label_of(name: &str) -> Option<&'static str> {
    let name = name.trim().to_ascii_lowercase().replace(' ', "-");
    let alias = ALIASES.iter().find(|(alias, _)| *alias == name);
    let name = alias.map_or(&*name, |(_, label)| label);
    let known = super::client_names()
        .into_iter()
        .find(|label| *label == name);
    known.or_else(|| Library::of(Some((name, name)), None).map(Library::label))
}

/// Returns the library that a client's id and software (`name/version`) show.
pub(super) fn library_of(client_id: &str, software: Option<&str>) -> Option<Library> {
    Library::of(
        software.map(|name| name.split_once('/').unwrap_or((name, ""))),
        Some(client_id),
    )
}

/// Returns the framework or log shipper that a client id shows, unless the client's software
/// contradicts it.
pub(super) fn program_of(client_id: &str, software: Option<&str>) -> Option<&'static str> {
    let library = library_of(client_id, software);
    // Replicas often append a number or a host name to the id.
    let is_named = |id: &&str| {
        client_id
            .strip_prefix(id)
            .is_some_and(|rest| !rest.starts_with(char::is_alphabetic))
    };
    let mut named = PROFILES
        .iter()
        .filter(|profile| profile.client_ids.iter().any(is_named));
    let shipper = named.find(|profile| library.is_none() || profile.library == library);
    Framework::of(client_id)
        .map(Framework::label)
        .or(shipper.map(|profile| profile.label))
}

/// The size check that a producer makes before it sends anything.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClientLimit {
    /// The record's size as the library computes it, before compression.
    pub size_bytes: u64,
    /// The amount by which the size may be smaller.
    pub spread_bytes: u64,
    pub note: &'static str,
}

/// Returns the library's own size check, or `None` if it leaves size checks to the broker.
pub(super) fn client_limit(question: &Question, record: &EstimatedRecord) -> Option<ClientLimit> {
    let content = record
        .key_bytes
        .unwrap_or(0)
        .saturating_add(record.value_bytes.unwrap_or(0));
    let encoded = content.saturating_add(record.encoded_headers_bytes);
    let mut spread_bytes = record.spread_bytes;
    // 36 bytes bound a record's overhead: five 32-bit varints, one 64-bit varint and the
    // attributes.
    let (size_bytes, note) = match question.library() {
        Library::Java | Library::KafkaPython | Library::Aiokafka => (
            record.estimate_bytes,
            "the producer's estimate for one record, before compression",
        ),
        Library::Librdkafka => (
            encoded.saturating_add(36),
            "one record's key, value and headers plus 36 bytes, before compression",
        ),
        Library::Sarama => (
            [
                record.headers_bytes,
                u64::from(record.headers).saturating_mul(10),
                36,
            ]
            .into_iter()
            .fold(content, u64::saturating_add),
            "one record's key, value and headers plus 36 bytes and 10 bytes per header, before compression",
        ),
        Library::FranzGo | Library::OtelCollector => {
            // The length prefix takes four bytes, or as little as one once the library knows the
            // broker's version.
            spread_bytes = spread_bytes.saturating_add(3);
            (
                record.single_batch_bytes.saturating_add(4),
                "a batch with only this record, including the length prefix, before compression",
            )
        }
        Library::KafkaGo => (
            encoded.saturating_add(23),
            "one record's key, value and headers plus 23 bytes, before compression",
        ),
        Library::Kafkajs | Library::Platformatic | Library::Rskafka => return None,
    };
    Some(ClientLimit {
        size_bytes,
        spread_bytes,
        note,
    })
}

/// Returns the default `buffer.memory` of a Java producer, which it checks after
/// `max.request.size`.
pub(super) fn buffer_bytes(question: &Question) -> Option<u64> {
    let own = question
        .framework()
        .and_then(Framework::buffer_memory_bytes);
    (question.library() == Library::Java).then(|| own.unwrap_or(32 << 20))
}

/// Returns the Produce version that a library uses with a recent broker, and its default client id.
const fn request_defaults(library: Library) -> (i16, &'static str) {
    match library {
        Library::Java => (13, "producer-1"),
        Library::Librdkafka => (10, "rdkafka"),
        Library::Kafkajs => (7, "kafkajs"),
        Library::KafkaPython => (9, "kafka-python-producer-1"),
        Library::Aiokafka => (7, "aiokafka-producer-1"),
        Library::FranzGo => (13, "kgo"),
        Library::Sarama => (9, "sarama"),
        Library::KafkaGo => (8, ""),
        Library::Platformatic => (11, ""),
        Library::Rskafka => (7, "rskafka"),
        Library::OtelCollector => (13, "otel-collector"),
    }
}

/// Returns the overhead of a Produce request with one batch (`ProduceRequest.json`,
/// `RequestHeader.json`). The length prefix is excluded, because `frame_bytes` and
/// `socket.request.max.bytes` exclude it.
pub(super) fn request_overhead_bytes(
    library: Library,
    client_id: Option<&str>,
    topic: &str,
    batch_bytes: u64,
) -> u64 {
    let (version, default_id) = request_defaults(library);
    let is_flexible = version >= 9;
    let topic_bytes = topic.len() as u64;
    // API key, API version, correlation id and the length of the client id.
    let header = if is_flexible {
        2 + 2 + 4 + 2 + 1
    } else {
        2 + 2 + 4 + 2
    };
    // Transactional id (null), acks, timeout and topic count.
    let (request_fields, name) = match version {
        13.. => (1 + 2 + 4 + 1, 16),
        9.. => (
            1 + 2 + 4 + 1,
            unsigned_varint_bytes(topic_bytes.saturating_add(1)).saturating_add(topic_bytes),
        ),
        _ => (2 + 2 + 4 + 4, topic_bytes.saturating_add(2)),
    };
    // Partition count, partition index, batch length, and the tagged fields of the partition, topic
    // and request.
    let partition_fields = if is_flexible {
        unsigned_varint_bytes(batch_bytes.saturating_add(1)).saturating_add(1 + 4 + 3)
    } else {
        4 + 4 + 4
    };
    let client_id = client_id.unwrap_or(default_id).len() as u64;
    [header, client_id, request_fields, name, partition_fields]
        .into_iter()
        .fold(0, u64::saturating_add)
}

fn unsigned_varint_bytes(n: u64) -> u64 {
    u64::from(
        u64::BITS
            .saturating_sub(n.leading_zeros())
            .max(1)
            .div_ceil(7),
    )
}
