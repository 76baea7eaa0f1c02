//! Builds the backlog of one producer, and sends it with a real client.
//!
//! A backlog is a file with a line for each record: `TOPIC AGE_MS PREFIX TEXT`. The value is the hexadecimal prefix followed by
//! the text, which starts with the record's id and a colon. At an empty line, the producer waits for its earlier records.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::LazyLock;

use base64::Engine as _;
use sizegate_test_support::batch::{put_varint, random};
use sizegate_test_support::{LATEST_KAFKA, Program};

/// Each topic receives two bursts of this many small records. Only the second has oversized ones.
const BURST_RECORDS: usize = 3_000;
const SMALL_BYTES: usize = 1_000;
/// A size above the limit of every guide, and below Kafka's.
pub const OVERSIZED_BYTES: usize = 300_000;

/// Text that compresses as little as ids and hashes do.
static TEXT: LazyLock<String> =
    LazyLock::new(|| base64::engine::general_purpose::STANDARD.encode(random(4_500_000, 1)));

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Client {
    Java,
    Librdkafka,
    FranzGo,
    Sarama,
}

pub const CLIENTS: [Client; 4] = [
    Client::Java,
    Client::Librdkafka,
    Client::FranzGo,
    Client::Sarama,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Text,
    /// A record with one string, behind a schema registry's framing for the schema id 1.
    Avro,
}

/// The traffic of one topic.
#[derive(Debug, Clone, Copy)]
pub struct Traffic {
    pub topic: &'static str,
    pub format: Format,
    pub oversized_bytes: usize,
    /// The age of the oversized records' timestamps.
    pub oversized_age_ms: u64,
}

/// A record of a backlog.
#[derive(Debug)]
pub struct Sent {
    pub topic: &'static str,
    /// The line that a consumer writes for it.
    pub line: String,
    pub is_oversized: bool,
    /// Whether its burst has oversized records.
    pub is_near_oversized: bool,
    pub has_failed: bool,
}

/// Sends a backlog to all topics at once. `settings` is the manual's code for this client.
pub fn send(
    client: Client,
    (bootstrap, settings): (&str, &str),
    topics: &[Traffic],
    (step, dir): (usize, &Path),
) -> Vec<Sent> {
    let (mut file, mut records) = (String::new(), Vec::new());
    for index in 0..2 * BURST_RECORDS {
        if index == BURST_RECORDS {
            file.push('\n');
            records.push(None);
        }
        let is_near_oversized = index >= BURST_RECORDS;
        let is_oversized = is_near_oversized && index % 1_000 == 500;
        for traffic in topics {
            let (bytes, age_ms) = if is_oversized {
                (traffic.oversized_bytes, traffic.oversized_age_ms)
            } else {
                (SMALL_BYTES, 0)
            };
            let id = format!("{step}-{client:?}-{index}");
            let start = index * SMALL_BYTES % (TEXT.len() - bytes);
            let text = &TEXT[start..start + bytes - id.len() - 1];
            let prefix = prefix(traffic.format, bytes);
            writeln!(file, "{} {age_ms} {prefix} {id}:{text}", traffic.topic).unwrap();
            records.push(Some(Sent {
                topic: traffic.topic,
                line: format!("{id} {bytes}"),
                is_oversized,
                is_near_oversized,
                has_failed: false,
            }));
        }
    }
    let path = dir.join(format!("{client:?}.backlog"));
    std::fs::write(&path, file).unwrap();
    let program = program(client, settings).arg("bootstrap", bootstrap);
    let output = program.arg("file", path.display()).run();
    let failed: HashSet<usize> = serde_json::from_value(output.lines[0]["failed"].clone()).unwrap();
    let with_result = |(number, record): (usize, Option<Sent>)| {
        let has_failed = failed.contains(&number);
        record.map(|record| Sent {
            has_failed,
            ..record
        })
    };
    records
        .into_iter()
        .enumerate()
        .filter_map(with_result)
        .collect()
}

/// Returns the bytes that precede a text of this length in its value, in hexadecimal.
fn prefix(format: Format, text_bytes: usize) -> String {
    let mut bytes = Vec::new();
    if format == Format::Avro {
        bytes.extend([0, 0, 0, 0, 1]);
        // Avro and Kafka encode lengths in the same way.
        put_varint(&mut bytes, text_bytes as i64);
    }
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn program(client: Client, settings: &str) -> Program {
    let go = |name| {
        Program::go("backlog")
            .arg("client", name)
            .arg("settings", settings)
    };
    let program = match client {
        Client::Java => Program::java("Backlog", LATEST_KAFKA),
        Client::Librdkafka => Program::python("backlog.py"),
        Client::FranzGo => return go("franz"),
        Client::Sarama => return go("sarama"),
    };
    let properties = settings.lines().filter_map(|line| line.split_once('='));
    properties.fold(program, |program, (key, value)| {
        program.arg(&format!("p.{key}"), value)
    })
}
