//! Builds the backlog of one producer.
//!
//! A backlog is a file with a line for each record: `TOPIC AGE_MS PREFIX TEXT`. The record's value
//! is `PREFIX`, decoded from hexadecimal, followed by `TEXT`. `TEXT` starts with the record's id
//! and a colon. An empty line makes the producer wait until its earlier records have been sent.

use std::fmt::Write as _;
use std::sync::LazyLock;

use base64::Engine as _;
use data_encoding::HEXLOWER;
use sizegate_test_support::batch::{put_varint, random};

use super::clients::Client;

/// The number of medium-sized records at the start of a backlog. They fill one kafka-go batch,
/// which holds at most 100 records.
const MEDIUM_RECORDS: usize = 100;
const MEDIUM_BYTES: usize = 20_000;
/// The number of oversized records in a backlog for one topic.
pub const OVERSIZED_RECORDS: usize = 3;

/// Random text that compresses as poorly as ids and hashes do.
static TEXT: LazyLock<String> =
    LazyLock::new(|| base64::engine::general_purpose::STANDARD.encode(random(8_000_000, 1)));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Text,
    /// An Avro record with one string field, preceded by the schema registry header for schema
    /// id 1.
    Avro,
}

/// The outcome that the manual states for an oversized record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Delivered,
    /// The producer reports an error. Neighbouring records may fail too, except with the Java
    /// client.
    Refused,
    /// The producer sees success, and the record arrives only after a redrive.
    Diverted,
}

/// The traffic of one topic: two bursts of small records. The second burst also contains oversized
/// records.
#[derive(Debug, Clone)]
pub struct Traffic {
    pub topic: String,
    pub format: Format,
    pub burst_records: usize,
    pub small_bytes: usize,
    pub oversized_bytes: usize,
    /// The age of the oversized records' timestamps.
    pub oversized_age_ms: u64,
    pub fate: fn(Client) -> Fate,
}

impl Traffic {
    /// Returns traffic whose oversized records exceed the limits in all guides, but are within
    /// Kafka's default limit.
    pub fn new(topic: &str, format: Format) -> Self {
        Self {
            topic: topic.to_owned(),
            format,
            burst_records: 3_000,
            small_bytes: 1_000,
            oversized_bytes: 300_000,
            oversized_age_ms: 0,
            fate: |_| Fate::Delivered,
        }
    }
}

/// A record of a backlog.
#[derive(Debug)]
pub struct Sent {
    pub topic: String,
    /// The line that a consumer prints for this record: `ROUND-CLIENT-INDEX BYTES`.
    pub line: String,
    /// The record's line number in the backlog file.
    pub number: usize,
    pub is_oversized: bool,
    /// Whether the record is in the burst that contains oversized records.
    pub is_near_oversized: bool,
    pub has_failed: bool,
}

/// Builds a backlog that interleaves the traffic of all `topics`. Returns the content of the file,
/// and the records in it.
pub fn build(round: usize, client: Client, topics: &[&Traffic]) -> (String, Vec<Sent>) {
    let mut file = String::new();
    let mut records = Vec::new();
    let longest = topics.iter().map(|traffic| traffic.burst_records).max();
    for burst in 0..2 {
        if burst == 1 {
            file.push('\n');
        }
        for position in 0..longest.unwrap() {
            for traffic in topics
                .iter()
                .filter(|traffic| position < traffic.burst_records)
            {
                let spacing = traffic.burst_records / OVERSIZED_RECORDS;
                let is_oversized = burst == 1 && position % spacing == spacing / 2;
                let index = burst * traffic.burst_records + position;
                let (bytes, age_ms) = if is_oversized {
                    (traffic.oversized_bytes, traffic.oversized_age_ms)
                } else if index < MEDIUM_RECORDS {
                    (MEDIUM_BYTES, 0)
                } else {
                    (traffic.small_bytes, 0)
                };
                let id = format!("{round}-{client:?}-{index}");
                let start = index * bytes % (TEXT.len() - bytes);
                let text = &TEXT[start..start + bytes - id.len() - 1];
                let prefix = prefix(traffic.format, bytes);
                writeln!(file, "{} {age_ms} {prefix} {id}:{text}", traffic.topic).unwrap();
                records.push(Sent {
                    topic: traffic.topic.clone(),
                    line: format!("{id} {bytes}"),
                    number: records.len() + burst,
                    is_oversized,
                    is_near_oversized: burst == 1,
                    has_failed: false,
                });
            }
        }
    }
    (file, records)
}

/// Returns the hexadecimal prefix that `format` puts before a text of length `text_bytes`.
fn prefix(format: Format, text_bytes: usize) -> String {
    let mut bytes = Vec::new();
    if format == Format::Avro {
        bytes.extend([0, 0, 0, 0, 1]);
        // Avro and Kafka encode lengths in the same way.
        put_varint(&mut bytes, text_bytes as i64);
    }
    HEXLOWER.encode(&bytes)
}
