//! The table of known error messages.
//!
//! A pattern ignores case, spaces and quotes. `TOPIC` stands for a topic name and `#` for a number.
//! Each named group is a field of a refusal, or another [`Fact`](super::reader::Fact). `<size>` and
//! `<limit>` stand for the numbers of the fields `size_bytes` and `limit_bytes`. The sentences come
//! from the source code of the clients and the broker.

use self::Suspect::{
    Batch, Buffer, Fetch, Fixed, Overfetch, Producer, Program, Refusal, Requests, Response, Sasl,
    Socket, Topic,
};
use super::By;
use super::failed_write::ANY_FAILED_WRITE;
use crate::explain::changes::TopicKey;
use sizegate_policy::Library;
use sizegate_policy::Library::{
    Aiokafka, FranzGo, Java, KafkaPython, Librdkafka, OtelCollector, Rskafka, Sarama,
};
use sizegate_protocol::vocabulary::MIN_IN_SYNC_REPLICAS;

/// Something that can produce an error message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Suspect {
    /// The limit that sizegate's own message names.
    Refusal,
    /// The producer's limit for one record, or its total buffer.
    Producer,
    Buffer,
    /// The limit of a program whose sentence is not known.
    Program,
    Topic(TopicKey),
    /// Records that are too large only together.
    Batch,
    /// The broker's limit for a request after the login, or before it.
    Socket,
    Sasl,
    /// Batches that are too large only together.
    Requests,
    /// A consumer's limit for one response, or for one partition.
    Response,
    Fetch,
    /// A sarama consumer that asks for more than its own limit for a response.
    Overfetch,
    /// A cause without a size: its party, its setting if it has one, and its description.
    Fixed(By, &'static str, &'static str),
}

/// The meaning of a pattern.
#[derive(Debug, Clone, Copy)]
pub(super) enum Means {
    /// An error's own sentence: everything that can produce it, and the libraries that use these
    /// words if not all do. The first matching row decides, and one without suspects is not a size
    /// error.
    Error(&'static [Suspect], &'static [Library]),
    /// A fact that only the log line of a refusal has.
    Logged,
    /// A fact in the first sentence of a refusal. It is used only if the fields are cut off, so
    /// rewording the sentence cannot change the diagnosis of a complete message.
    Sentence,
    /// The topic of a failed send, anywhere in the text.
    Context,
    /// A sign of this client, anywhere in the text. It counts only if the client can write the
    /// error's sentence.
    Client(&'static str),
}

use Means::{Client, Context, Error, Logged, Sentence};

const fn ours(setting: &'static str, text: &'static str) -> Suspect {
    Fixed(By::Sizegate, setting, text)
}

const MESSAGE: Suspect = Topic(TopicKey::Message);
const SEGMENT: Suspect = Topic(TopicKey::Segment);
const RULE: Suspect = ours(
    "",
    "sizegate refused it, because it exceeds a limit of a rule, the topic or its family.",
);
const OLD_JAVA: Suspect = ours(
    "",
    "sizegate refused it. Java shows sizegate's own message only from version 2.7, and with Produce version 8 or later.",
);
pub(super) const MEMORY: Suspect = ours(
    "memory.limit",
    "sizegate lacks the memory for the batch. Raise memory.limit and the container's memory \
     limit, and memory.budget if it is set. Or send smaller batches.",
);
const OFFSETS: Suspect = Fixed(
    By::Broker,
    "max.message.bytes",
    "A consumer group's metadata or offsets do not fit into __consumer_offsets. Raise \
     max.message.bytes of that topic, and keep its segment.bytes larger. No producer setting \
     helps.",
);
const NO_RECORD: Suspect = Fixed(
    By::Consumer,
    "",
    "The fetch returned no usable record. Public reports point to compacted topics and old versions, so upgrade librdkafka \
     first. A response above the consumer's size limit causes another error, \"Invalid response size\".",
);
const SERVER: &[Suspect] = &[MESSAGE, Batch, RULE];
const ANYONE: &[Suspect] = &[Producer, MESSAGE, Batch, RULE];
const UNKNOWN: &[Suspect] = &[Program, MESSAGE, Batch, RULE];
const UNREACHABLE: Suspect = Fixed(
    By::Other,
    "",
    "The broker was unreachable, restarting or overloaded.",
);
const CLOSED: &[Suspect] = &[UNREACHABLE, Socket];
/// The cause of the retriable error with which sizegate answers a batch that it cannot write.
const FAILED_WRITE: Suspect = ours(
    ANY_FAILED_WRITE,
    "sizegate could not write a large record to its object store or side topic, and asked the client to retry. Its \
     page lists such failed writes. To name the failure, give the topic or the client id to a running proxy.",
);
const TIMED_OUT: &[Suspect] = &[UNREACHABLE, Socket, FAILED_WRITE];
pub(super) const TOO_FEW_REPLICAS: &[Suspect] = &[
    Fixed(
        By::Broker,
        MIN_IN_SYNC_REPLICAS,
        "The partition has fewer in-sync replicas than the topic's min.insync.replicas. Restore its brokers.",
    ),
    FAILED_WRITE,
];
const PYTHON: &[Library] = &[KafkaPython, Aiokafka];
const SARAMA: &[Library] = &[Sarama, OtelCollector];
const FRANZ: &[Library] = &[FranzGo, OtelCollector];

#[rustfmt::skip]
pub(super) const TABLE: &[(&str, Means)] = &[
    // sizegate
    // A long name ends with an ellipsis, and is whole only in the fields.
    (r"sizegate refused ((?<topic>TOPIC)|TOPIC\xE2\x80\xA6)-#:", Error(&[Refusal], &[])),
    (r"sizegate forwarded a batch for (?<topic>TOPIC)-#, but the broker refused it(?<forwarded>)", Error(&[Refusal], &[])),
    (
        r"sizegate (refused|(?<observed>would refuse)) (the configs of|to create|this topic too)",
        Error(&[ours("topic_config",
            "The change of a configuration violates a rule or a family. Test a value with sizegate \
             explain TOPIC --set KEY=VALUE.")], &[]),
    ),
    (r"sizegate: there is not enough free memory|sizegate: the batch is too large to be checked", Error(&[MEMORY], &[])),
    (
        r"a message must be buffered, and is too large for the memory limit|object store in time \(NoMemory\)",
        Error(&[MEMORY], &[]),
    ),
    (
        r"its values could not be written to the object store|x-claim-check cannot be verified at the moment",
        Error(&[ours("claim_check",
            "The claim check is unavailable, and the client may retry. Run sizegate claim doctor. No \
             limit needs to change.")], &[]),
    ),
    (
        r"has the header x-claim-check but is not a valid ticket",
        Error(&[ours("claim_check",
            "A record has an invalid ticket. Remove its x-claim-check header, or trust its origin. No \
             limit needs to change.")], &[]),
    ),
    (
        r"sizegate: this (compacted)? topic keeps large values in an object store",
        Error(&[ours("claim_check",
            "A share group may not read this topic's tickets. The message names the setting. No limit \
             needs to change.")], &[]),
    ),
    (
        r"sizegate: the request exceeds the broker's socket.request.max.bytes; retry",
        Error(&[ours("", "The client's retry is sent in parts. No limit needs to change.")], &[]),
    ),
    (
        r"sizegate: an earlier batch of this producer",
        Error(&[ours("", "The batch waits for the retry of an earlier one. If that fails, explain its error.")], &[]),
    ),
    (
        r"sizegate: the (topic's name|topic with this id) is not known|sizegate: the batch violates a rule, and the broker",
        Error(&[ours("",
            "The topic or partition is not known yet, and the client may retry. Check that it exists, \
             and see /readyz.")], &[]),
    ),
    (
        r"sizegate: the request holds no records",
        Error(&[ours("", "The client sent a partition without records. No limit needs to change.")], &[]),
    ),
    (
        r"a request other than Produce exceeded listener.frame_bytes",
        Error(&[ours("listener.frame_bytes",
            "A request other than Produce is too large. Raise listener.frame_bytes, and keep any \
             memory.budget at least as large.")], &[]),
    ),
    (
        concat!(
            r"sizegate (?<observed>would (also)?)? (refuse|(?<offloaded>offload)|(?<diverted>divert(ed)? from)) ",
            r"((?<topic>TOPIC)|TOPIC\xE2\x80\xA6)-#:",
        ),
        Error(&[Refusal], &[]),
    ),
    (r"gate=[a-z]+? ,? (size|at_least)_bytes=", Error(&[Refusal], &[])),
    (
        r"a Produce request with acks=0 was refused",
        Error(&[ours("", "A batch with acks=0 has failed. If a \"sizegate refused\" line precedes this one, explain \
             that line. Otherwise, check that the topic exists and that the client may write to it.")], &[]),
    ),
    (r"socket.request.max.bytes and was sent in parts(?<delivered>)", Error(&[Requests], &[])),
    (r"(record (?<record>#)|batch) of (?<records>#) (is|record)", Sentence),
    (
        r"(at least (?<at_least_bytes>#)|<size>) bytes [^0-9]{1,80} # more than the (?<gate>[a-z]+) limit of(?<exceeds>)",
        Sentence,
    ),
    (r"action=((?<observed>observe)|(?<diverted>divert))", Logged),
    (r"client_id=(?<client_id>.{0,200}?) ,? (software=(?<software>.{0,200}?) ,?)? address=", Logged),
    // Consumers
    (r"RecordTooLargeError.{0,400}? larger than the fetch size <limit>?", Error(&[Fetch], PYTHON)),
    (r"larger than the fetch size <limit>?", Error(&[Fetch], &[Java, KafkaPython, Aiokafka])),
    (
        r"kafka\.common\.MessageSizeTooLargeException:? Found a message",
        Error(&[Fixed(By::Consumer, "fetch.message.max.bytes",
            "A record exceeds the Scala consumer's fetch.message.max.bytes. Raise it to the topic's \
             max.message.bytes.")], &[]),
    ),
    (
        r"maximum fetch size of this consumer.{0,600}?kafka-node",
        Error(&[Fixed(By::Consumer, "fetchMaxBytes",
            "A record exceeds kafka-node's fetchMaxBytes. Raise it to the topic's max.message.bytes.")], &[]),
    ),
    (
        r"larger than the maximum fetch size of this consumer",
        Error(&[Fixed(By::Consumer, "",
            "A record exceeds the consumer's fetch size. Raise that to the topic's max.message.bytes.")], &[]),
    ),
    (r"Invalid (response|message) size (?<size_bytes>-?#) \(0\.\.<limit>\)", Error(&[Response], &[Librdkafka])),
    (r"increase receive.message.max.bytes", Error(&[Response], &[Librdkafka])),
    (r"might be too large to fetch|consumption error: MessageSizeTooLarge", Error(&[NO_RECORD], &[Librdkafka])),
    (r"(ConsumeException|Consumer? error):? Broker: Message size too large", Error(&[NO_RECORD], &[Librdkafka])),
    (r"Invalid frame length: (?<size_bytes>-?#)", Error(&[Response], PYTHON)),
    (r"message of length (?<size_bytes>-?#) too large or too small", Error(&[Overfetch], SARAMA)),
    (r"message is larger than Consumer.Fetch.Max", Error(&[Fetch], SARAMA)),
    (r"invalid large response size <size> > limit <limit>", Error(&[Response], FRANZ)),
    (r"Message too large, limit is <limit> bytes but got <size>", Error(&[Response], &[Rskafka])),
    (r"RecordTooLargeError|ConsumerFetchSizeTooSmall", Error(&[Fetch], PYTHON)),
    (r"MessageTooLargeToRead", Error(&[Fetch], &[])),
    (
        r"decompressed record batch is larger than the configured limit|(than|exceed) MaxDecompressBatchBytes",
        Error(&[Fixed(By::Consumer, "",
            "A decompressed batch is too large. Raise sarama's MaxDecompressedBatchSize or franz-go's \
             MaxDecompressBatchBytes.")], &[]),
    ),
    (
        r"(fetch|receive.message).max.bytes.? must be >=",
        Error(&[Fixed(By::Consumer, "fetch.max.bytes",
            "librdkafka needs message.max.bytes <= fetch.max.bytes <= receive.message.max.bytes - 512. \
             Raise the later settings.")], &[]),
    ),
    (
        r"No such configuration property:? [a-z._-]{0,32}?(max|message|request)[a-z._-]{0,24}?(size|bytes)(?<misspelt>)",
        Error(&[Fixed(By::Client, "message.max.bytes",
            "librdkafka's limit for a record and for a request is called message.max.bytes. Set that \
             instead.")], &[Librdkafka]),
    ),
    // A producer's own limit
    (r"(is <size>)? bytes when serialized which is larger than the total [a-z]+ buffer_memory", Error(&[Buffer], PYTHON)),
    (r"(is <size>)? bytes when serialized which is larger than the total memory", Error(&[Buffer], &[Java])),
    (r"Attempt to allocate <size> bytes, but there is a hard limit of <limit>", Error(&[Buffer], &[Java])),
    (r"(is <size>)? bytes when serialized which is larger than [a-z]+ max_request_size", Error(&[Producer], PYTHON)),
    (
        r"(is <size>)? bytes when serialized which is larger than (<limit>,)? .{0,64}? max\.request",
        Error(&[Producer], &[Java]),
    ),
    (
        r"(is <size>)? bytes when serialized ,? which is larger( than <limit>(,|$))?",
        Error(&[Producer], &[Java, KafkaPython, Aiokafka]),
    ),
    (r"(value of|configured with) the max.request.size configuration", Error(&[Producer], &[Java, KafkaPython, Aiokafka])),
    (
        r"larger than configured Producer.MaxMessageBytes(: <size> > <limit>)?|dropping message as it exceeds max_me",
        Error(&[Producer], SARAMA),
    ),
    (r"will accept\.? \(uncompressed_bytes=(?<payload>#)\)", Error(&[Producer], FRANZ)),
    (
        r"(Unable to produce message|Failed to produce message \((?<payload>#) bytes\)): Broker: Message size too large",
        Error(&[Producer], &[Librdkafka]),
    ),
    (
        r"(%|omkafka:) Failed to produce to topic '?(?<topic>TOPIC)[:'].{0,100}? Broker: Message size too large",
        Error(&[Producer], &[Librdkafka]),
    ),
    (
        r"invalid request size \(#\)",
        Error(&[Fixed(By::Client, "MaxRequestSize",
            "The request exceeds sarama.MaxRequestSize. Raise it, up to the broker's \
             socket.request.max.bytes.")], SARAMA),
    ),
    (
        r"record size exceeds max_send_limit_bytes",
        Error(&[Fixed(By::Client, "max_send_limit_bytes",
            "Fluentd dropped an event above its max_send_limit_bytes. Raise that option, up to the \
             topic's limit.")], &[]),
    ),
    (
        r"too large for aggregator",
        Error(&[Fixed(By::Client, "max_batch_size", "Raise the max_batch_size of the RecordAggregator.")], &[Rskafka]),
    ),
    // The broker
    (
        r"Appending (metadata|offset) message for group .{0,400}? Record(Batch)?TooLarge|in the append to __consumer_offsets",
        Error(&[OFFSETS], &[]),
    ),
    (r"INVALID_?COMMIT_?OFFSET_?SIZE|commit(ting)? offset data size is not valid", Error(&[OFFSETS], &[])),
    (
        r"OFFSET_?METADATA_?(string)? TOO_?LARGE|metadata field of the offset request was too large",
        Error(&[Fixed(By::Broker, "offset.metadata.max.bytes",
            "The metadata of a committed offset exceeds the broker's offset.metadata.max.bytes.")], &[]),
    ),
    (
        r"message that is greater than replica.fetch.max.bytes",
        Error(&[Fixed(By::Broker, "replica.fetch.max.bytes",
            "A follower cannot fetch a batch. Raise the brokers' replica.fetch.max.bytes to the \
             topic's max.message.bytes.")], &[]),
    ),
    (
        r"log contains a message larger than maximum allowable size",
        Error(&[Fixed(By::Broker, "max.message.bytes",
            "The log cleaner cannot read a stored batch. Restore the topic's earlier \
             max.message.bytes.")], &[]),
    ),
    (
        concat!(
            r"<size> bytes (in append to partition (?<topic>TOPIC)-#,)? which exceeds the maximum configured segment ",
            r"size of <limit>",
        ),
        Error(&[SEGMENT], &[]),
    ),
    (
        r"in the append to (?<topic>TOPIC)-# is <size> bytes which exceeds the maximum configured value of <limit>",
        Error(&[MESSAGE], &[]),
    ),
    (
        concat!(
            r"<size> bytes (in append to partition (?<topic>TOPIC)-#)? which exceeds the maximum configured (message)? ",
            r"size of <limit>",
        ),
        Error(&[MESSAGE], &[]),
    ),
    (
        r"MessageSizeTooLargeError: None|Kafka write errors .{0,32} Message Size Too Large: [a-z]+? this maximum\]",
        Error(&[MESSAGE, Batch], &[]),
    ),
    (r"batch larger than (the )? configured (server )? segment size|Record_?List_?Too_?Large", Error(&[SEGMENT], &[])),
    (r"Invalid receive \(size = (<size>|.{0,24}?) larger than (?<limit_bytes>524288)\)", Error(&[Sasl], &[])),
    (r"Failing SASL authentication due to invalid receive size", Error(&[Sasl], &[])),
    (r"Invalid receive \(size = (?<size_bytes>-?#) (larger than <limit>)?\)", Error(&[Socket, Requests], &[])),
    // An error code without a message
    (r"\(uncompressed_bytes=(?<encoded>#), compressed_bytes=(?<compressed>#)\)", Error(SERVER, FRANZ)),
    (
        r"(record size|actual_message_bytes=) (?<payload>#) (exceeds max|,? max_message_bytes=) <limit>",
        Error(ANYONE, &[OtelCollector]),
    ),
    (r"dropping too large message (of size (?<payload>#))?", Error(ANYONE, &[Sarama])),
    (r"Message was too large, server rejected it", Error(ANYONE, SARAMA)),
    (r"(str=|Delivery failed (for message)?:) Broker: Message size too large", Error(SERVER, &[Librdkafka])),
    // Java prints this sentence only for a server's error, and a log may have other lines before
    // it.
    (r"RecordTooLargeException .{0,400}? The request included a message larger", Error(&[MESSAGE, OLD_JAVA], &[Java])),
    (r"splitting (batch)? and retrying", Error(&[Batch, MESSAGE, RULE], &[Java, KafkaPython])),
    (
        concat!(
            r"Server error MessageTooLarge|\[Error 10\] MessageSizeTooLargeError|Kafka::MessageSizeTooLarge|",
            r"Kafka write errors .{0,32} Message Size Too",
        ),
        Error(SERVER, &[]),
    ),
    (r"Broker: Message size too large|MSG_SIZE_TOO_LARGE", Error(ANYONE, &[Librdkafka])),
    (r"(?-i:Message [sS]ize [tT]oo [lL]arge|MESSAGE_TOO_LARGE|\WMessageTooLarge)", Error(ANYONE, &[])),
    // Only franz-go also uses the broker's sentence for its own limit.
    (r"larger than the max message size", Error(&[MESSAGE, Batch, RULE, Producer], &[])),
    (r"RecordBatchTooLarge", Error(&[SEGMENT, Batch, RULE], &[Java])),
    (r"(?-i:RecordTooLarge)", Error(&[Producer, MESSAGE, RULE, Fetch], &[Java])),
    // Any other sentence about size, except for gRPC's
    (r"grpc: (received|trying to send) message larger than max", Error(&[], &[])),
    (
        concat!(
            r"(message|msg|record|event|row|batch|payload|request|line|entry|value|",
            r"size)[a-z0-9_.:,=()'\[\]-]{0,48}? too_?(large|big)",
        ),
        Error(UNKNOWN, &[]),
    ),
    (
        concat!(
            r"(exceed(s|ed|ing)?|(larger|bigger|greater) than)[a-z0-9_.:,=()'-]{0,48}?(max|",
            r"limit)[a-z0-9_.:,=()'-]{0,32}?(size|bytes)",
        ),
        Error(UNKNOWN, &[]),
    ),
    (
        r"(size|bytes)[a-z0-9_.:,=()'-]{0,48}?(exceed|(larger|bigger|greater) than)|oversized? (message|record|event)",
        Error(UNKNOWN, &[]),
    ),
    // Errors that may have nothing to do with size
    (
        concat!(
            r"Invalid_?Record_?State|cannot accept message without key|Timestamp # of message|is corrupt|checksum|",
            r"minimum record overhead",
        ),
        Error(&[], &[]),
    ),
    (
        r"Policy_?Violation|do not satisfy the configured policy",
        Error(&[ours("",
            "sizegate refused it, because a rule requires another codec or has error_code: \
             POLICY_VIOLATION."), Fixed(By::Other, "", "The broker or the managed service has a policy of its own.")], &[]),
    ),
    (
        r"(?-i:InvalidRecord|INVALID_RECORD)|failed (the )? validation on (the )? broker|Broker failed to validate record",
        Error(&[Fixed(By::Other, "",
            "The record is invalid, for example because it has no key and the topic is compacted."), ours("",
            "sizegate refused it, because the client kept resending an oversized batch or a rule has \
             error_code: INVALID_RECORD."), Topic(TopicKey::Decompressed)], &[]),
    ),
    (
        r"Expiring # record\(s\) for (?<topic>TOPIC)-#(:|$)|Message timed out|KafkaTimeoutError|records have timed out",
        Error(TIMED_OUT, &[]),
    ),
    (
        concat!(
            r"Network_?Exception|server disconnected before a response|broker disconnected instead of answering|",
            r"ConnectionClosedError|KafkaConnectionError",
        ),
        Error(CLOSED, &[]),
    ),
    (r"NetworkError: Connection closed|Produce: unexpected EOF|^EOF$|broken pipe|connection reset by peer", Error(CLOSED, &[])),
    (r"Not_?Enough_?Replicas_?After_?Append", Error(&[], &[])),
    (r"Not_?Enough_?(in-sync)? Replicas|rejected since there are fewer in-sync replicas", Error(TOO_FEW_REPLICAS, &[])),
    // Topics
    (r"Dead-letter publication to (?<topic>TOPIC) failed", Context),
    // The name ends Connect's sentence, so only the rest of the log line or the exception shows
    // where it ends.
    (
        concat!(
            r"Could not produce message to dead letter queue\. topic=(?<topic>TOPIC) ([^a-z0-9._-]|$|org\.apache\.kafka\.|",
            r"Caused by|RecordTooLargeException|The (message|request)|sizegate refused)",
        ),
        Context,
    ),
    (
        concat!(
            r"((sending record|[')]) to topic|send record to|(produce( message)?|exporting) to topic) (?<topic>TOPIC) ([:=]|",
            r"for task|due to|and partition)",
        ),
        Context,
    ),
    (r"(ProducerRecord|Kafka) \(topic=(?<topic>TOPIC)[,)]", Context),
    (r"\(topic: (?<topic>TOPIC)\)", Context),
    (r"was not sent to Kafka topic '(?<topic>TOPIC)'", Context),
    (r"on topic-partition (?<topic>TOPIC)-#,", Context),
    (r"Partition\((?<topic>TOPIC), #\)", Context),
    (r"name: '(?<topic>TOPIC)', partitionResponses", Context),
    // Log shippers, frameworks, and then the libraries that they use
    (r"(file|metric|winlog|lib)beat|Kafka \(topic=|dropping too large message|max_mesage_bytes", Client("filebeat")),
    (r"fluent-?bit|\[out_kafka\]|\[output:kafka:", Client("fluent-bit")),
    (
        r"fluentd|error_class=|fluent-plugin|/fluent/|td-agent|Send exception occurred|failed to flush the buffer|\[warn\]:.0",
        Client("fluentd"),
    ),
    (
        r"fluentd|error_class=|fluent-plugin|/fluent/|td-agent|Send exception occurred|failed to flush the buffer|\[warn\]:.0",
        Client("fluentd-rdkafka"),
    ),
    (r"component_type=kafka|vector(_common|_core)?::", Client("vector")),
    (
        concat!(
            r"logstash\.(out|in)puts|logstash-(core|output|integration)|KafkaProducer.send\(\) failed|:exception=>|",
            r"Java::OrgApacheKafka",
        ),
        Client("logstash"),
    ),
    (
        r"otel-?col|kafkaexporter|exporterhelper|Exporting failed\.|Failed to deliver # messages due to|error exporting to topic",
        Client("otel-collector"),
    ),
    (r"MirrorSourceConnector|kafka\.connect\.mirror", Client("mirrormaker2")),
    (r"Kafka(Schema|Database)History|-schemahistory", Client("debezium-schema-history")),
    (r"io\.debezium", Client("debezium")),
    (r"kafka\.connect\.|connector-(dlq-)?producer-|WorkerSourceTask", Client("connect")),
    (r"kafka\.streams\.|-StreamThread-", Client("streams")),
    (r"org\.apache\.spark|SparkException|pyspark|TaskSetManager", Client("spark")),
    (r"io\.confluent\.kafkarest", Client("rest-proxy")),
    (r"org\.springframework|o\.s\.k\.", Client("spring")),
    (
        concat!(
            r"rdkafka|KafkaError\{|Broker: (Message|Policy|Broker|Not enough)|Local: Message",
            r"|confluent[_-]kafka|(?-i:Confluent\.Kafka)"
        ),
        Client("librdkafka"),
    ),
    (r"org\.apache\.kafka\.(clients|common\.errors)|apache-kafka-java", Client("java")),
    (r"aiokafka", Client("aiokafka")),
    (r"kafka\.errors\.|kafka-python|max_request_size", Client("kafka-python")),
    (r"kafkajs", Client("kafkajs")),
    (r"PLT_KFK_|platformatic", Client("platformatic")),
    (r"Kafka write errors|\[#\] Message Size Too Large|kafka-go", Client("kafka-go")),
    (r"(?-i:kafka server:)|sarama", Client("sarama")),
    (r"(?-i:(TOO_LARGE|POLICY_VIOLATION|INVALID_RECORD): [TR])|records have timed out|software=kgo", Client("franz-go")),
    (r"Server error [a-z]+ with message|rskafka", Client("rskafka")),
    // By default, only kafka-go reports neither a client id nor its software.
    (r"client_id=,? (software=,?)? address=", Client("kafka-go")),
];
