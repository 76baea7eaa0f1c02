//! The table of known error messages, and the matching of a pasted text against it.
//!
//! The text is matched without its whitespace, quotes and backslashes, so that it may be wrapped at any column or escaped
//! for a log. `tests/data/errors` holds the messages of the real clients.

use std::collections::HashMap;
use std::sync::LazyLock;

use regex::Regex;

/// The kind of an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// sizegate's own refusal.
    Sizegate,
    /// The producer's limit for one record.
    Client,
    /// Java's `buffer.memory`.
    BufferMemory,
    /// The broker's `max.message.bytes`.
    Topic,
    /// The broker's `segment.bytes`.
    Segment,
    /// A broker's refusal that sizegate reports without knowing the limit.
    Broker,
    /// `MESSAGE_TOO_LARGE (10)` from a client that drops the response's message.
    TooLarge,
    /// A message that the client uses both for its own limit and for `MESSAGE_TOO_LARGE (10)`.
    TooLargeAnywhere,
    /// `POLICY_VIOLATION (44)` without a message.
    Policy,
    /// `INVALID_RECORD (87)` without a message.
    Invalid,
    /// A frame whose declared length exceeds the broker's limit.
    Request,
    /// A frame whose declared length exceeds the client's limit.
    Response,
    /// A closed connection, or the timeout that follows it.
    Closed,
}

/// The meaning of a match, in addition to the facts in its named groups.
#[derive(Debug, Clone, Copy)]
enum Means {
    Error(Kind),
    /// A fact with a fixed value.
    Fact(&'static str, &'static str),
    /// Only the named groups.
    Groups,
}

use Means::{Error, Fact, Groups};

/// The patterns. The first error that matches is the diagnosis, and the first value of each fact counts. Spaces are
/// ignored, `TOPIC` stands for a topic name, and `N` for a number.
#[rustfmt::skip]
const TABLE: &[(&str, Means)] = &[
    // sizegate
    (r"sizegate forwarded a batch for (?<topic>TOPIC)-N, but the broker refused it", Error(Kind::Broker)),
    (r"sizegate (refused|would refuse|would also refuse) (?<topic>TOPIC)-N:", Error(Kind::Sizegate)),
    (r"gate=[a-z]+? ,? (size|at_least)_bytes=", Error(Kind::Sizegate)),
    (r"gate=(?<gate>batch|uncompressed|record|estimate|key|value|headers|ratio|frame|codec|config)", Groups),
    (r"more than the (?<gate>[a-z]+?) limit of (?<limit>N)", Groups),
    (r"size_bytes=(?<size>\d+)", Groups),
    (r"gate=[a-z]+? ,? at_least_bytes=(?<size>\d+)(?<at_least>)", Groups),
    (r"(is|are) (?<at_least>at least)? (?<size>N) bytes [A-Za-z']{0,32}, (at least)? N more than the", Groups),
    (r"limit_bytes=(?<limit>\d+)", Groups),
    (r"source=(?<source>rule|topic|broker|segment|family)", Groups),
    (r"rule=(?<rule>.{1,100}?) ,? (allow|action|topic)=", Groups),
    (r"member=(?<member>TOPIC) ,? headroom_bytes=(?<headroom>\d+)", Groups),
    (r"allow=(?<allow>none|gzip|snappy|lz4|zstd)", Groups),
    (r"batch_bytes=(?<batch>\d+)", Groups),
    (r"uncompressed_bytes=(?<uncompressed>\d+)", Groups),
    (r"codec=(?<codec>none|gzip|snappy|lz4|zstd)", Groups),
    (r"records=(?<records>\d+)", Groups),
    (r"key_bytes=(?<key>\d+)", Groups),
    (r"refused_by=broker ,? code=(?<code>\d+)", Groups),
    (r"No single record is too large", Fact("many", "")),
    (r"as a batch of its own", Fact("alone", "")),
    (r"set by rule|set by the configuration's limits|set by listener", Fact("source", "rule")),
    (r"set by the topic's max.message.bytes", Fact("source", "topic")),
    (r"inherits from the broker's|set by the broker's socket", Fact("source", "broker")),
    (r"set by the topic's segment.bytes", Fact("source", "segment")),
    (r"derived from family member", Fact("source", "family")),
    (r"(within its|than sizegate's) memory.limit", Fact("memory", "")),
    // A producer's own limit
    (r"The message is (?<size>N) bytes when serialized which is larger than the total memory buffer", Error(Kind::BufferMemory)),
    (r"The message is (?<size>N) bytes when serialized which is larger than (?<limit>N)?", Error(Kind::Client)),
    (r"larger than configured Producer.MaxMessageBytes(: (?<size>N) > (?<limit>N))?", Error(Kind::Client)),
    (r"will accept \(uncompressed_bytes=(?<value>N)\)", Error(Kind::Client)),
    (r"(Unable to produce message|Failed to produce message \((?<value>N) bytes\)): Broker: Message size too large", Error(Kind::Client)),
    // The broker's log, and clients that would have shown sizegate's message
    (r"in the append to (?<topic>TOPIC)-N is (?<batch>N) bytes which exceeds the maximum configured value", Error(Kind::Topic)),
    (r"batch size is (?<batch>N) bytes in append to partition (?<topic>TOPIC)-N which exceeds the maximum configured size", Error(Kind::Topic)),
    (r"RecordTooLargeException: The request included a message larger", Error(Kind::Topic)),
    (r"MessageSizeTooLargeError: None", Error(Kind::Topic)),
    (r"Kafka write errors .{0,32} Message Size Too Large: [a-z]+? this maximum\]", Error(Kind::Topic)),
    (r"batch larger than (the )? configured (server )? segment size|Record List Too Large|RECORD_LIST_TOO_LARGE|RecordBatchTooLarge", Error(Kind::Segment)),
    (r"Invalid receive \(size = (?<size>N) larger than (?<limit>N)\)", Error(Kind::Request)),
    (r"Invalid response size (?<size>N) \(0\.\.(?<limit>N)\)", Error(Kind::Response)),
    // Error codes without a message
    (r"\(uncompressed_bytes=(?<record>\d+), compressed_bytes=(?<compressed>\d+)\)", Error(Kind::TooLarge)),
    (r"(str=|Delivery failed for message:) Broker: Message size too large", Error(Kind::TooLarge)),
    (r"Message was too large, server rejected it|Server error MessageTooLarge|\[Error 10\] MessageSizeTooLargeError", Error(Kind::TooLarge)),
    (r"ProtocolError: The request included a message larger", Error(Kind::TooLarge)),
    (r"Message [sS]ize [tT]oo [lL]arge|MESSAGE_TOO_LARGE|MSG_SIZE_TOO_LARGE|RecordTooLarge|larger than the max message size", Error(Kind::TooLargeAnywhere)),
    (r"Policy [vV]iolation|POLICY_VIOLATION|do not satisfy the configured policy", Error(Kind::Policy)),
    (r"InvalidRecord|INVALID_RECORD|failed (the )? validation on (the )? broker|Broker failed to validate record", Error(Kind::Invalid)),
    (r"Expiring N record\(s\) for (?<topic>TOPIC)-N:", Error(Kind::Closed)),
    (r"Message timed out|KafkaTimeoutError|KafkaConnectionError|records have timed out|ConnectionClosedError|NetworkError: Connection closed", Error(Kind::Closed)),
    (r"NetworkException|Produce: unexpected EOF|^EOF$|broken pipe|connection reset by peer", Error(Kind::Closed)),
    // Topics
    (r"topic=(?<topic>TOPIC) ,? partition=", Groups),
    (r"sending record to topic (?<topic>TOPIC) for task", Groups),
    (r"failed to send record to (?<topic>TOPIC):", Groups),
    (r"Partition\((?<topic>TOPIC), N\)", Groups),
    (r"name: '(?<topic>TOPIC)', partitionResponses", Groups),
    (r"Failed to produce message to topic (?<topic>TOPIC):", Groups),
    // Frameworks, and then the libraries that they use
    (r"MirrorSourceConnector|kafka\.connect\.mirror", Fact("client", "mirrormaker2")),
    (r"KafkaSchemaHistory|-schemahistory", Fact("client", "debezium-schema-history")),
    (r"io\.debezium", Fact("client", "debezium")),
    (r"kafka\.connect\.|connector-(dlq-)?producer-", Fact("client", "connect")),
    (r"kafka\.streams\.|-StreamThread-", Fact("client", "streams")),
    (r"org\.springframework", Fact("client", "spring")),
    (r"otel-collector|kafkaexporter", Fact("client", "otel-collector")),
    (r"rdkafka|KafkaError\{|Broker: (Message|Policy|Broker)|Local: Message|confluent.kafka|Confluent\.Kafka", Fact("client", "librdkafka")),
    (r"org\.apache\.kafka\.(clients|common\.errors)|apache-kafka-java|max\.request\.size configuration|buffer\.memory configuration", Fact("client", "java")),
    (r"aiokafka", Fact("client", "aiokafka")),
    (r"kafka\.errors\.|kafka-python|max_request_size configuration", Fact("client", "kafka-python")),
    (r"KafkaJS|kafkajs", Fact("client", "kafkajs")),
    (r"PLT_KFK_|platformatic", Fact("client", "platformatic")),
    (r"Kafka write errors|\[N\] Message Size Too Large|kafka-go", Fact("client", "kafka-go")),
    (r"kafka server:|kafka: invalid configuration|sarama", Fact("client", "sarama")),
    (r"(TOO_LARGE|POLICY_VIOLATION|INVALID_RECORD): [TR]|records have timed out|software=kgo", Fact("client", "franz-go")),
    (r"Server error [A-Za-z]+ with message|rskafka", Fact("client", "rskafka")),
];

static COMPILED: LazyLock<Vec<(Regex, Means)>> = LazyLock::new(|| {
    let compile =
        |(pattern, means): &(&str, Means)| Some((Regex::new(&expand(pattern)).ok()?, *means));
    TABLE.iter().filter_map(compile).collect()
});

fn expand(pattern: &str) -> String {
    let pattern = pattern
        .replace("TOPIC", "[A-Za-z0-9._-]+?")
        .replace(r"\d", "[0-9]");
    // `N` is a placeholder only where it is not part of a word.
    let words = pattern.split_inclusive(|c: char| !c.is_ascii_alphabetic() && c != '_');
    let words = words.map(|word| match word.strip_prefix('N') {
        Some(end) if !end.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') => {
            format!("[0-9]+(?:,[0-9]{{3}})*{end}")
        }
        _ => word.to_owned(),
    });
    words.collect::<String>().replace(' ', "")
}

/// A recognised error and the facts around it.
#[derive(Debug)]
pub(super) struct Found {
    pub kind: Kind,
    facts: HashMap<&'static str, String>,
}

impl Found {
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.facts.get(name).map(String::as_str)
    }

    /// Returns a number that fits into Kafka's length fields.
    pub(super) fn number(&self, name: &str) -> Option<u64> {
        let number: i32 = self.text(name)?.replace(',', "").parse().ok()?;
        u64::try_from(number).ok()
    }
}

/// Finds the most specific error in a text.
pub(super) fn find(text: &str) -> Option<Found> {
    let text = normalise(text);
    let (kind, error) = COMPILED.iter().find_map(|(regex, means)| match means {
        Error(kind) => Some((*kind, (regex, regex.find(&text)?))),
        _ => None,
    })?;
    // A log may hold several refusals, so only the fields of the first one count.
    let from_error = text.get(error.1.start()..)?;
    let next = error.0.find_at(from_error, error.1.len());
    let own = from_error.get(..next.map_or(from_error.len(), |next| next.start()))?;
    let mut facts = HashMap::new();
    let others = COMPILED
        .iter()
        .filter(|(_, means)| !matches!(means, Error(_)));
    for (regex, means) in [(error.0, &Groups)]
        .into_iter()
        .chain(others.map(|(regex, means)| (regex, means)))
    {
        let is_context =
            matches!(means, Fact("client", _)) || regex.capture_names().eq([None, Some("topic")]);
        let Some(groups) = regex
            .captures(own)
            .or_else(|| regex.captures(&text).filter(|_| is_context))
        else {
            continue;
        };
        let named = regex
            .capture_names()
            .flatten()
            .filter_map(|name| Some((name, groups.name(name)?.as_str())));
        let fixed = match means {
            Fact(name, value) => Some((*name, *value)),
            _ => None,
        };
        for (name, value) in named.chain(fixed) {
            facts.entry(name).or_insert_with(|| value.to_owned());
        }
    }
    Some(Found { kind, facts })
}

/// Removes whitespace and escapes, and writes JSON members as `key=value`.
fn normalise(text: &str) -> String {
    let mut text: String = text
        .chars()
        .filter(|c| !c.is_whitespace() && !c.is_control() && *c != '\u{feff}')
        .collect();
    for (from, to) in [
        (r"\n", ""),
        (r"\r", ""),
        (r"\t", ""),
        (r"\u003e", ">"),
        (r"\u003d", "="),
        (r"\", ""),
        ("\":", "="),
        ("\"", ""),
    ] {
        text = text.replace(from, to);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pattern_compiles() {
        for (pattern, _) in TABLE {
            Regex::new(&expand(pattern)).unwrap();
        }
    }
}
