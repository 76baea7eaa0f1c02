//! Tests the diagnosis of error messages that were copied from the source code of clients, log
//! shippers and brokers. The sizes in the messages are invented.

use sizegate_advice::explain::{Question, diagnose};

use super::diagnosed;

const JAVA: &str = "The message is 2000088 bytes when serialized which is larger than 1048576, which is the value of the max.request.size configuration.";
const FETCH: &str =
    "Found a message larger than the maximum fetch size of this consumer on topic a partition 0.";
const CODE_10: &str =
    "The request included a message larger than the max message size the server will accept.";

/// The test cases. Each has an error message, the responsible party (empty if several are
/// possible), text that the diagnosis must contain, and text that it must not contain.
#[rustfmt::skip]
const CASES: &[(&str, &str, &str, &str)] = &[
    ("$JAVA at io.confluent.kafka.serializers.Send.run rdkafka", "client", "max.request.size=2359296", "message.max.bytes"),
    ("\x1b[31mThe message is \x1b[1m2000088\x1b[0m bytes when serialized which is larger than 1048576,", "client", "=2359296", "TOPIC"),
    ("The message is XXX123 bytes when serialized which is larger than 1048576, which is the value of the max.request.size", "client", "max.request.size", "size="),
    ("$JAVA The message is 4600000 bytes when serialized which is larger than 1048576, which is the value of the max.request.size $JAVA", "client", "=5242880", "2359296"),
    ("RecordTooLargeException: There are some messages at [Partition=Offset]: {a-0=1} whose size is larger than the fetch size 262144 and", "consumer", "max.partition.fetch.bytes", "producer"),
    ("RecordTooLargeError: There are some messages at [Partition=Offset]: %s whose size is larger than the fetch size %s", "consumer", "max_partition_fetch_bytes", "producer"),
    ("message of length 104861277 too large or too small", "consumer", "Lower Consumer.Fetch", "producer"),
    ("message of length 104861277 too large or too small", "consumer", "one batch alone exceeds the limit, raise sarama.MaxResponseSize",
        "max.message.bytes"),
    ("message of length 1213486160 too large or too small", "protocol", "HTTP", "MaxResponseSize"),
    ("invalid large response size 110000000 > limit 104857600", "consumer", "kgo.BrokerMaxReadBytes(", "producer"),
    ("kafka server: Message was too large, server rejected it to avoid allocation error", "", "Producer.MaxMessageBytes", "The broker refused"),
    ("RecordTooLargeException: $CODE_10", "", "only from version 2.7", "max.request.size"),
    ("org.apache.kafka.common.errors.RecordTooLargeException\n\n$CODE_10", "", "only from version 2.7", "max.request.size"),
    ("RecordTooLargeException\n\tat org.apache.kafka.clients.producer.internals.FutureRecordMetadata.valueOrError(FutureRecordMetadata.java:97)\n$CODE_10",
        "", "only from version 2.7", "max.request.size"),
    ("$CODE_10 (uncompressed_bytes=3120, compressed_bytes=3120)", "", "too large together", "max.message.bytes="),
    ("Kafka (topic=logs): dropping too large message of size 2840.", "", "Limit max_message_bytes in the Beat's", "max_message_bytes:"),
    ("[output:kafka:kafka.0] % Failed to produce to topic logs: Broker: Message size too large", "client", "rdkafka.message.max.bytes", "topic's"),
    ("Send exception occurred: Kafka::MessageSizeTooLarge", "", "chunk_limit_size", "producer's"),
    ("Send exception occurred: Broker: Message size too large (msg_size_too_large)", "", "rdkafka_options", "chunk_limit_size"),
    ("sink{component_type=kafka}: Message production error: MessageSizeTooLarge (Broker: Message size too large)", "", "librdkafka_options", "in consumers"),
    ("[logstash.outputs.kafka] $JAVA", "client", "max_request_size => 2359296", "max.request.size"),
    ("record size 2000000 exceeds max 1000000: MESSAGE_TOO_LARGE: $CODE_10", "client", "max_message_bytes: 2359296", "broker refused"),
    ("record size 5000 exceeds max 1000000: MESSAGE_TOO_LARGE: $CODE_10", "", "too large together", "max_message_bytes:"),
    ("Invalid receive (size = 600000 larger than 524288)", "broker", "sasl.server.max.receive.size=720896", "socket.request"),
    ("Invalid receive (size = 1600000 larger than 1000000)", "broker", "request size to 900,000 bytes", "max.message.bytes"),
    ("Appending metadata message for group g generation 3 failed due to org.apache.kafka.common.errors.RecordTooLargeException", "broker", "__consumer_offsets", "max.request.size"),
    ("on topic-partition a-0, retrying (2 attempts left). Error: NETWORK_EXCEPTION", "", "socket.request.max.bytes", "bytes="),
    ("Confluent.Kafka.ConsumeException: Broker: Message size too large", "consumer", "no usable record",
        "receive.message.max.bytes"),
    ("Error: $FETCH", "consumer", "the consumer's fetch size", "fetch.message.max.bytes"),
    ("Error: $FETCH at /app/node_modules/kafka-node/lib/protocol/protocol.js:1:2", "consumer", "fetchMaxBytes", "Scala"),
    ("kafka.common.MessageSizeTooLargeException: $FETCH", "consumer", "fetch.message.max.bytes", "fetchMaxBytes"),
    ("[CDC:ErrMessageTooLarge]message is too large", "", "a size limit of its own", "max.request.size"),
    ("dropped: the row is too large for maxEvent\n  Size", "", "names maxEventSize", "max.request.size"),
    ("dropped: the row is too large for max-message-bytes=1048588", "", "names max-message-bytes", "max.request.size"),
    ("Event of 2097152 bytes exceeds maxEventSize", "", "names maxEventSize", "batch.size"),
    ("No such configuration property: \"max.request.bytes\"", "", "called message.max.bytes", "refused the record"),
    ("No such configuration property: \"max.request.size\"", "", "called message.max.bytes", "refused the record"),
    ("Invalid receive (size = 12000000 larger than 10485760)", "broker", "Lower the producer's request size", "max.request.size"),
];

#[test]
fn each_sentence_names_its_party_and_its_own_setting() {
    for (text, party, right, wrong) in CASES {
        let found = diagnosed(
            &text
                .replace("$JAVA", JAVA)
                .replace("$CODE_10", CODE_10)
                .replace("$FETCH", FETCH),
        );
        let output = found
            .text()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        assert_eq!(
            found.refused_by.map_or("", |by| by.label()),
            *party,
            "{text}\n{output}"
        );
        assert!(
            output.contains(right) && !output.contains(wrong),
            "{text}\n{output}"
        );
    }
}

#[test]
fn the_brokers_sentence_alone_lists_the_producer_last() {
    let parties = Vec::from_iter(
        diagnosed(CODE_10)
            .causes
            .iter()
            .map(|cause| cause.by.label()),
    );
    assert_eq!(parties, ["broker", "broker", "sizegate", "client"]);
}

#[test]
fn similar_errors_are_not_taken_for_size_errors() {
    for text in [
        "InvalidRecordStateException: The record state is invalid.",
        "InvalidRecordException: Compacted topic cannot accept message without key",
        "No such configuration property: \"bootstrap.server\"",
        "grpc: received message larger than max (5 vs. 4)",
    ] {
        assert_eq!(diagnose(text, &Question::default()), None);
    }
}

#[test]
fn the_topic_is_that_of_the_failed_send() {
    let consumed = "ConsumerRecord(topic = orders, partition = 0, offset = 5)";
    for (failure, topic) in [
        (
            "Dead-letter publication to orders-dlt failed for: orders-0@5",
            "orders-dlt",
        ),
        (
            "ERROR Could not produce message to dead letter queue. topic=orders-dlq (org.apache.kafka.connect.runtime.errors)",
            "orders-dlq",
        ),
        (
            "Could not produce message to dead letter queue. topic=orders.dlq",
            "orders.dlq",
        ),
        ("", ""),
    ] {
        assert_eq!(
            diagnosed(&format!("{consumed}\n{failure}\n{JAVA}"))
                .question
                .topic,
            topic
        );
    }
}

#[test]
fn a_small_record_never_leads_to_a_value_below_a_default() {
    let given = Question {
        value_bytes: Some(3_120),
        ..Question::default()
    };
    for text in [
        "MESSAGE_TOO_LARGE",
        "RECORD_LIST_TOO_LARGE",
        "INVALID_RECORD",
        "NETWORK_EXCEPTION",
    ] {
        let found = diagnose(text, &given).unwrap();
        assert!(
            found.causes.iter().all(|cause| cause.change.is_none()),
            "{}",
            found.text()
        );
    }
}
