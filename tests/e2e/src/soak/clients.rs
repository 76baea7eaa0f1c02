//! The producers and consumers of the soak test.

use sizegate_test_support::{LATEST_KAFKA, Program};

use super::{DIVERTING, LEARNED, REPLACING, RULED, TOPICS};

/// Value sizes around and between the two limits.
const SPECIALS: [usize; 7] = [5_999, 6_000, 6_001, 9_000, 11_999, 12_000, 12_001];
/// Value sizes for the diverting topics. The last is large enough to need a reservation from the
/// memory budget.
const DIVERTIBLE: [usize; 7] = [5_999, 6_000, 6_001, 11_999, 12_000, 12_001, 200_000];
/// Value sizes within both limits.
const WITHIN: [usize; 2] = [5_999, 6_000];

/// The settings of one producer.
pub struct Writer {
    pub name: &'static str,
    pub client: Client,
    pub topic: &'static str,
    /// Whether the producer guarantees that a record is stored at most once.
    pub is_once: bool,
    /// The value sizes of the producer's occasional large records.
    pub specials: &'static [usize],
    pub args: &'static [(&'static str, &'static str)],
}

impl Writer {
    /// Returns whether the producer has `acks=0`, in which case it reports every record as
    /// delivered.
    pub fn is_unawaited(&self) -> bool {
        self.args.contains(&("p.acks", "0"))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client {
    Java,
    Confluent,
    KafkaPython,
    Franz,
    Sarama,
}

impl Client {
    /// Returns the topics that this client's consumer reads. kafka-python has only gzip built in,
    /// so it reads only the uncompressed topic.
    pub fn topics(self) -> &'static [&'static str] {
        match self {
            Client::KafkaPython => &[LEARNED],
            _ => &TOPICS,
        }
    }

    pub fn program(self) -> Program {
        let named = |program: Program, name: &str| program.arg("client", name);
        match self {
            Client::Java => Program::java_with("Soak", LATEST_KAFKA, "soak"),
            Client::Confluent => named(Program::python("soak.py"), "confluent"),
            Client::KafkaPython => named(Program::python("soak.py"), "kafka-python"),
            Client::Franz => named(Program::go_soak(), "franz"),
            Client::Sarama => named(Program::go_soak(), "sarama"),
        }
    }
}

/// The producers of the soak test.
///
/// The idempotent librdkafka producer sends only records within the limits. After a refusal and a
/// connection failure, it could resend records under a new epoch, which would duplicate them.
///
/// The producers of the diverting topic are not idempotent, because diverting without placeholders
/// requires that.
pub const WRITERS: [Writer; 12] = [
    Writer {
        name: "java",
        client: Client::Java,
        topic: RULED,
        is_once: true,
        specials: &SPECIALS,
        args: &[("p.compression.type", "lz4")],
    },
    Writer {
        name: "java-learned",
        client: Client::Java,
        topic: LEARNED,
        is_once: true,
        specials: &SPECIALS,
        args: &[("single", "true")],
    },
    Writer {
        name: "confluent-within",
        client: Client::Confluent,
        topic: RULED,
        is_once: true,
        specials: &WITHIN,
        args: &[("codec", "zstd"), ("idempotent", "true")],
    },
    Writer {
        name: "confluent-learned",
        client: Client::Confluent,
        topic: LEARNED,
        is_once: false,
        specials: &SPECIALS,
        args: &[("single", "true"), ("idempotent", "false")],
    },
    Writer {
        name: "kafka-python",
        client: Client::KafkaPython,
        topic: RULED,
        is_once: true,
        specials: &SPECIALS,
        args: &[("codec", "gzip"), ("idempotent", "true")],
    },
    Writer {
        name: "franz",
        client: Client::Franz,
        topic: RULED,
        is_once: true,
        specials: &SPECIALS,
        args: &[],
    },
    Writer {
        name: "franz-learned",
        client: Client::Franz,
        topic: LEARNED,
        is_once: true,
        specials: &SPECIALS,
        args: &[("single", "true")],
    },
    Writer {
        name: "sarama",
        client: Client::Sarama,
        topic: RULED,
        is_once: true,
        specials: &SPECIALS,
        args: &[],
    },
    Writer {
        name: "java-diverting",
        client: Client::Java,
        topic: DIVERTING,
        is_once: false,
        specials: &DIVERTIBLE,
        args: &[
            ("mixed", "true"),
            ("p.enable.idempotence", "false"),
            ("p.linger.ms", "2000"),
            ("p.batch.size", "500000"),
        ],
    },
    Writer {
        name: "confluent-diverting",
        client: Client::Confluent,
        topic: DIVERTING,
        is_once: false,
        specials: &DIVERTIBLE,
        args: &[
            ("mixed", "true"),
            ("codec", "zstd"),
            ("idempotent", "false"),
        ],
    },
    Writer {
        name: "java-replacing",
        client: Client::Java,
        topic: REPLACING,
        is_once: true,
        specials: &DIVERTIBLE,
        args: &[
            ("mixed", "true"),
            ("p.linger.ms", "500"),
            ("p.batch.size", "500000"),
            ("p.compression.type", "lz4"),
        ],
    },
    Writer {
        name: "java-without-acks",
        client: Client::Java,
        topic: RULED,
        is_once: true,
        specials: &SPECIALS,
        args: &[
            ("p.acks", "0"),
            ("p.enable.idempotence", "false"),
            ("period_ms", "50"),
        ],
    },
];

pub const READERS: [(&str, Client); 5] = [
    ("group-java", Client::Java),
    ("group-confluent", Client::Confluent),
    ("group-kafka-python", Client::KafkaPython),
    ("group-franz", Client::Franz),
    ("group-sarama", Client::Sarama),
];
