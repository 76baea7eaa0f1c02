//! Models the size check that each client library makes before it sends, and the error messages that it shows.
//!
//! The `explain_clients` tests compare the models with the real libraries, at the limit and one byte above, except for
//! kafka-go and the OpenTelemetry Collector.

use super::EstimatedRecord;
use crate::{Framework, Library};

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

/// Returns the label of the library or framework that has this name. The name may also be a software name as the log
/// shows it, with or without a version.
pub(super) fn label_of(name: &str) -> Option<&'static str> {
    let name = name.trim().to_ascii_lowercase().replace(' ', "-");
    let alias = ALIASES.iter().find(|(alias, _)| *alias == name);
    let name = alias.map_or(&*name, |(_, label)| label);
    let library = || Library::from_label(name).or_else(|| Library::of(Some((name, name)), None));
    Framework::from_label(name)
        .map(Framework::label)
        .or_else(|| library().map(Library::label))
}

/// The size check that a producer makes before it sends anything.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClientLimit {
    /// The name of the setting.
    pub setting: &'static str,
    /// The default of the setting.
    pub default_bytes: u64,
    /// The record's size as the library computes it.
    pub size_bytes: u64,
    /// The origin of the default, for display.
    pub default_origin: &'static str,
    /// A description of the size that is compared.
    pub note: &'static str,
    /// The amount by which the size may be smaller, depending on the library's state.
    pub uncertainty_bytes: u64,
}

/// The upper bound that librdkafka and sarama assume for a record's overhead in message format 2: five 32-bit varints,
/// one 64-bit varint and the attributes.
const MAX_RECORD_OVERHEAD_BYTES: u64 = 5 * 5 + 10 + 1;

/// Returns the library's own size check, or `None` if it leaves size checks to the broker.
pub(super) fn client_limit(library: Library, record: &EstimatedRecord) -> Option<ClientLimit> {
    let limit = |setting, default_bytes, size_bytes, default_origin, note| ClientLimit {
        setting,
        default_bytes,
        size_bytes,
        default_origin,
        note,
        uncertainty_bytes: 0,
    };
    let content = record
        .key_bytes
        .unwrap_or(0)
        .saturating_add(record.value_bytes.unwrap_or(0));
    Some(match library {
        Library::Java => limit(
            "max.request.size",
            super::DEFAULT_MAX_REQUEST_SIZE,
            record.estimate_bytes,
            "Java's default",
            "the Java producer's estimate for one record, before compression",
        ),
        Library::KafkaPython | Library::Aiokafka => limit(
            "max_request_size",
            super::DEFAULT_MAX_REQUEST_SIZE,
            record.estimate_bytes,
            "the client's default",
            "the client's estimate for one record (the same as Java's), before compression",
        ),
        Library::Librdkafka => limit(
            "message.max.bytes",
            1_000_000,
            MAX_RECORD_OVERHEAD_BYTES
                .saturating_add(content)
                .saturating_add(record.encoded_headers_bytes),
            "librdkafka's default",
            "one record's key, value and headers plus 36 bytes, before compression",
        ),
        Library::Sarama => limit(
            "Producer.MaxMessageBytes",
            1_048_576,
            MAX_RECORD_OVERHEAD_BYTES
                .saturating_add(content)
                .saturating_add(record.headers_bytes)
                .saturating_add(u64::from(record.headers).saturating_mul(10)),
            "sarama's default",
            "one record's key, value and headers plus 36 bytes and 10 bytes per header, before compression",
        ),
        Library::FranzGo => ClientLimit {
            // The batch's length prefix takes four bytes, or as little as one once the library knows the broker's
            // version.
            uncertainty_bytes: 3,
            ..limit(
                "ProducerBatchMaxBytes",
                1_000_012,
                record.single_batch_bytes.saturating_add(4),
                "franz-go's default",
                "a batch with only this record, including the length prefix, before compression",
            )
        },
        Library::OtelCollector => ClientLimit {
            setting: "producer.max_message_bytes",
            default_bytes: 1_000_000,
            default_origin: "the exporter's default",
            ..client_limit(Library::FranzGo, record)?
        },
        Library::KafkaGo => limit(
            "BatchBytes",
            1_048_576,
            content
                .saturating_add(record.encoded_headers_bytes)
                .saturating_add(23),
            "kafka-go's default",
            "one record's key, value and headers plus 23 bytes, before compression",
        ),
        Library::Kafkajs | Library::Platformatic | Library::Rskafka => return None,
    })
}

/// Returns the error message with which the library itself rejects the record.
pub(super) fn own_error_text(library: Library, record: &EstimatedRecord, limit: u64) -> String {
    let size = client_limit(library, record).map_or(0, |own| own.size_bytes);
    match library {
        Library::Java => format!(
            "The message is {size} bytes when serialized which is larger than {limit}, which is the value of the \
             max.request.size configuration."
        ),
        Library::KafkaPython | Library::Aiokafka => format!(
            "[Error 10] MessageSizeTooLargeError: The message is {size} bytes when serialized which is larger than the \
             maximum request size you have configured with the max_request_size configuration"
        ),
        Library::Librdkafka => {
            "Unable to produce message: Broker: Message size too large".to_owned()
        }
        Library::FranzGo | Library::OtelCollector => format!(
            "MESSAGE_TOO_LARGE: The request included a message larger than the max message size the server will accept \
             (uncompressed_bytes={})",
            record
                .key_bytes
                .unwrap_or(0)
                .saturating_add(record.value_bytes.unwrap_or(0))
                .saturating_add(record.headers_bytes)
        ),
        Library::Sarama => format!(
            "kafka: invalid configuration (Attempt to produce message larger than configured Producer.MaxMessageBytes: \
             {size} > {limit})"
        ),
        _ => error_text(library, SendError::TooLarge).to_owned(),
    }
}

/// The Java producer's second limit, checked after `max.request.size`: the total memory for pending records.
pub(super) const BUFFER_MEMORY: &str = "buffer.memory";
/// The default of [`BUFFER_MEMORY`].
pub(super) const DEFAULT_BUFFER_MEMORY: u64 = 33_554_432;

/// The way in which sending a record fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SendError {
    /// `MESSAGE_TOO_LARGE (10)`
    TooLarge,
    /// `RECORD_LIST_TOO_LARGE (18)`
    AboveSegment,
    /// `POLICY_VIOLATION (44)`
    Policy,
    /// `INVALID_RECORD (87)`
    Invalid,
    /// The connection is closed without a response on every attempt.
    Closed,
}

impl SendError {
    /// Returns Kafka's name and code for the error.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::TooLarge => "MESSAGE_TOO_LARGE (10)",
            Self::AboveSegment => "RECORD_LIST_TOO_LARGE (18)",
            Self::Policy => "POLICY_VIOLATION (44)",
            Self::Invalid => "INVALID_RECORD (87)",
            Self::Closed => "a closed connection",
        }
    }
}

/// Returns the message that a library shows if the response has no error message, or if the library ignores it.
pub(super) const fn error_text(library: Library, error: SendError) -> &'static str {
    match (library, error) {
        (Library::Librdkafka, SendError::TooLarge) => "Broker: Message size too large",
        (Library::Librdkafka, SendError::AboveSegment) => {
            "Broker: Message batch larger than configured server segment size"
        }
        (Library::Librdkafka, SendError::Policy) => "Broker: Policy violation",
        (Library::Librdkafka, SendError::Invalid) => "Broker: Broker failed to validate record",
        (Library::Librdkafka, SendError::Closed) => "Local: Message timed out",
        (Library::KafkaPython | Library::Aiokafka, SendError::TooLarge) => {
            "[Error 10] MessageSizeTooLargeError"
        }
        (Library::KafkaPython | Library::Aiokafka, SendError::AboveSegment) => {
            "[Error 18] RecordListTooLargeError"
        }
        (Library::KafkaPython | Library::Aiokafka, SendError::Policy) => {
            "[Error 44] PolicyViolationError"
        }
        (Library::KafkaPython, SendError::Invalid) => "[Error 87] InvalidRecordError",
        (Library::Aiokafka, SendError::Invalid) => "[Error -1] UnknownError",
        (Library::KafkaPython | Library::Aiokafka, SendError::Closed) => "KafkaTimeoutError",
        (Library::Kafkajs, SendError::TooLarge) => {
            "The request included a message larger than the max message size the server will accept"
        }
        (Library::Kafkajs, SendError::AboveSegment) => {
            "The request included message batch larger than the configured segment size on the server"
        }
        (Library::Kafkajs, SendError::Policy) => {
            "Request parameters do not satisfy the configured policy"
        }
        (Library::Kafkajs, SendError::Invalid) => {
            "This record has failed the validation on broker and hence be rejected"
        }
        (Library::Kafkajs, SendError::Closed) => "Closed connection",
        (Library::FranzGo | Library::OtelCollector, SendError::TooLarge) => {
            "MESSAGE_TOO_LARGE: The request included a message larger than the max message size the server will accept"
        }
        (Library::FranzGo | Library::OtelCollector, SendError::AboveSegment) => {
            "RECORD_LIST_TOO_LARGE: The request included message batch larger than the configured segment size on the server."
        }
        (Library::FranzGo | Library::OtelCollector, SendError::Policy) => {
            "POLICY_VIOLATION: Request parameters do not satisfy the configured policy."
        }
        (Library::FranzGo | Library::OtelCollector, SendError::Invalid) => {
            "INVALID_RECORD: This record has failed the validation on the broker and hence been rejected."
        }
        (Library::FranzGo | Library::OtelCollector, SendError::Closed) => {
            "records have timed out before they were able to be produced"
        }
        (Library::Sarama, SendError::TooLarge) => {
            "kafka server: Message was too large, server rejected it to avoid allocation error"
        }
        (Library::Sarama, SendError::AboveSegment) => {
            "kafka server: The request included message batch larger than the configured segment size on the server"
        }
        (Library::Sarama, SendError::Policy) => {
            "kafka server: Request parameters do not satisfy the configured policy"
        }
        (Library::Sarama, SendError::Invalid) => {
            "kafka server: This record has failed the validation on broker and hence will be rejected"
        }
        (Library::Sarama | Library::KafkaGo, SendError::Closed) => "EOF",
        (Library::KafkaGo, SendError::TooLarge) => "[10] Message Size Too Large",
        (Library::KafkaGo, SendError::AboveSegment) => "[18] Record List Too Large",
        (Library::KafkaGo, SendError::Policy) => "[44] Policy Violation",
        (Library::KafkaGo, SendError::Invalid) => "[87] Invalid Record",
        (Library::Rskafka, SendError::TooLarge) => "Server error MessageTooLarge",
        (Library::Rskafka, SendError::AboveSegment) => "Server error RecordListTooLarge",
        (Library::Rskafka, SendError::Policy) => "Server error PolicyViolation",
        (Library::Rskafka, SendError::Invalid) => "Server error InvalidRecord",
        (Library::Rskafka, SendError::Closed) => "Connection error",
        (Library::Platformatic, SendError::Closed) => "Connection closed",
        (Library::Java | Library::Platformatic, SendError::TooLarge) => {
            "The request included a message larger than the max message size the server will accept."
        }
        (Library::Java | Library::Platformatic, SendError::AboveSegment) => {
            "The request included message batch larger than the configured segment size on the server."
        }
        (Library::Java | Library::Platformatic, SendError::Policy) => {
            "Request parameters do not satisfy the configured policy."
        }
        (Library::Java | Library::Platformatic, SendError::Invalid) => {
            "This record has failed the validation on broker and hence will be rejected."
        }
        (Library::Java, SendError::Closed) => {
            "… ms has passed since batch creation. The request has not been sent, or no server response has been received yet."
        }
    }
}

/// Returns the quoted [`error_text`] for a closed connection. Two libraries report the operating system's error instead
/// if they were still writing, which happens when a request is larger than the socket buffers.
pub(super) fn closed_connection_text(library: Library) -> String {
    let while_writing = match library {
        Library::Kafkajs => " (or “EPIPE” or “ECONNRESET” if it is still writing)",
        Library::Sarama => {
            " (or “broken pipe” or “connection reset by peer” if it is still writing)"
        }
        _ => "",
    };
    format!(
        "“{}”{while_writing}",
        error_text(library, SendError::Closed)
    )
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

/// Returns the overhead of a Produce request with one batch (`ProduceRequest.json`, `RequestHeader.json`). The length
/// prefix is excluded, because `frame_bytes` and `socket.request.max.bytes` exclude it.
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
    // Partition count, partition index, batch length, and the tagged fields of the partition, topic and request.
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
