//! Tests that the commands read many topics with few requests and connections, and that a topic's
//! failure does not affect the others of its group.

use kafka_protocol::messages::ApiKey;
use sizegate_test_support::command::{CommandOutput, sizegate};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, batch};

use super::taps::{Imitation, Taps, limit_connection_rate, limit_connections};
use crate::external::claim::delivery::{claim_check, rule};

const SCAN: &str = "scan many-* --output=json";

/// A broker with 50 topics and as many side topics, each with three records.
struct ManyTopics {
    kafka: Kafka,
    taps: Taps,
    yaml: String,
    _store: Store,
}

impl ManyTopics {
    fn start() -> Self {
        let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
        let mut connection = Connection::open(kafka.bootstrap());
        for name in (10..60).flat_map(|n| [format!("many-{n}"), format!("many-{n}.oversized")]) {
            let topic = kafka.create_topic(&name, 2, 1, &[]);
            let part = Part::new(&topic, batch([1, 2, 3].map(Record::filled)).build());
            assert_eq!(connection.produce(9, -1, &[part])[0].code, 0);
        }
        let taps = Taps::default();
        let store = Store::folder();
        let policy = claim_check(&store.yaml()) + &rule("many-*", "offload");
        Self {
            yaml: taps.cluster(&[kafka.node(1)]) + &policy,
            kafka,
            taps,
            _store: store,
        }
    }

    fn run(&self, command: &str) -> CommandOutput {
        self.taps.next_command();
        sizegate(&Vec::from_iter(command.split(' ')), &self.yaml)
    }

    /// Runs the commands that read all topics, and asserts that each is complete.
    fn read_all(&self, mut after_each: impl FnMut(&str)) {
        for (command, words) in [
            ("claim gc", "many-59.oversized"),
            (SCAN, "many-59.oversized"),
            ("divert list", "Checked 50 topics"),
            ("check --cluster --output=json", "\"unseen\": []"),
        ] {
            let output = self.run(command);
            let text = format!("{}{}", output.out, output.err);
            assert!(output.code < 2 && text.contains(words), "{output:?}");
            assert!(!text.contains("cannot be read"), "{output:?}");
            after_each(command);
        }
    }
}

#[test]
fn a_hundred_topics_need_few_requests_and_are_read_within_the_limits_on_connections() {
    let many = ManyTopics::start();
    many.read_all(|command| {
        let counts = many.taps.counts();
        // `gc` reads the log ends, the high watermarks, the starts and the ends.
        assert!(
            counts.requests(ApiKey::ListOffsets) <= 4,
            "{command}: {counts:?}"
        );
        assert!(
            counts.requests(ApiKey::Metadata) <= 12,
            "{command}: {counts:?}"
        );
        assert!(
            counts.requests(ApiKey::Fetch) <= 12,
            "{command}: {counts:?}"
        );
        assert!(counts.connections <= 16, "{command}: {counts:?}");
    });
    limit_connection_rate(&many.kafka, 5.0);
    many.read_all(|_| {});
    limit_connections(&many.kafka, 10);
    many.read_all(|_| {});

    limit_connections(&many.kafka, 0);
    let refused = many.run("claim gc");
    assert_eq!(refused.code, 2);
    for limit in ["max.connections.per.ip", "connection_creation_rate"] {
        assert!(refused.err.contains(limit), "{refused:?}");
    }
}

#[test]
fn a_failed_request_fails_only_the_topic_that_also_fails_alone() {
    let many = ManyTopics::start();
    let topics_and_gaps = |code| {
        let output = many.run(SCAN);
        assert_eq!(output.code, code, "{output:?}");
        let json = output.json();
        let topics = json["topics"].as_array().unwrap().iter();
        let complete = topics.filter(|topic| topic["batches"] == 1).count();
        (complete, json["incomplete"].as_array().unwrap().len())
    };
    for api in [ApiKey::ListOffsets, ApiKey::Fetch] {
        many.taps.imitate(Imitation::ClosedOnce(api));
        assert_eq!(topics_and_gaps(0), (100, 0), "{api:?}");
        many.taps
            .imitate(Imitation::Malformed(api, "many-33.oversized"));
        assert_eq!(topics_and_gaps(2), (99, 1), "{api:?}");
    }
}
