//! Passes the log line of a refused batch to `explain --error`, and applies exactly the changes
//! that the answer lists.

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use data_encoding::HEXLOWER;
use serde_json::{Value, json};
use sizegate_test_support::batch::random;
use sizegate_test_support::command::{self, kafka_tool};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::store_link::Condition;
use sizegate_test_support::stores::{Bucket, Server, Store, is_marker};
use sizegate_test_support::{HANG_TIMEOUT, Kafka, LATEST_KAFKA, Sizegate, Topic, eventually};

use super::clients::{Client, Endpoint, Security};
use crate::external::advice::explain::changes::merge;
use crate::external::claim::delivery::{claim_check, read};
use crate::external::claim::redeem::sha256;

const SMALL_RECORDS: usize = 15_000;
const LARGE_BYTES: usize = 5_000_000;
const UPLOAD: Duration = Duration::from_secs(12);

/// Returns producer settings that raise the client's own size limit and let the client fill its
/// batches. The linger must outlast the reading of the backlog on a busy machine. librdkafka ends
/// its linger when the program flushes.
fn raised(client: Client) -> &'static str {
    match client {
        Client::FranzGo => {
            "kgo.ProducerBatchMaxBytes(10000000),\nkgo.ProducerLinger(5 * time.Second),\n"
        }
        Client::Sarama => {
            "config.Producer.MaxMessageBytes = 10000000\nconfig.Producer.Flush.Frequency = 5 * time.Second\n"
        }
        Client::KafkaGo => {
            "writer.BatchBytes = 10000000\nwriter.BatchSize = 100000\nwriter.BatchTimeout = 5 * time.Second\n"
        }
        Client::Librdkafka => {
            "message.max.bytes=10000000\nbatch.size=10000000\nbatch.num.messages=100000\nlinger.ms=120000\n"
        }
        Client::Java => unreachable!("the Java client's size limit does not set its batch size"),
    }
}

/// A topic and a producer whose batches exceed the topic's limits.
struct Case {
    kafka: &'static Kafka,
    client: Client,
    topic: Topic,
    dir: PathBuf,
}

impl Case {
    fn new(client: Client) -> Self {
        let kafka = Kafka::shared(LATEST_KAFKA);
        Self {
            kafka,
            client,
            topic: kafka.topic("pasted", 1, &[("retention.ms", "604800000")]),
            dir: new_dir("pasted"),
        }
    }

    /// Sends the `large` value, if any, and then many records that are smaller than a ticket.
    /// Returns whether the client reports no failure.
    fn send(&self, sizegate: &Sizegate, settings: &str, large: Option<&[u8]>) -> bool {
        let small = Vec::from_iter((0..SMALL_RECORDS).map(|index| random(200, index as u64)));
        let mut backlog = String::new();
        for value in large.into_iter().chain(small.iter().map(Vec::as_slice)) {
            writeln!(
                backlog,
                "{} 0 {} :",
                self.topic.name,
                HEXLOWER.encode(value)
            )
            .unwrap();
        }
        let file = self.dir.join("backlog");
        fs::write(&file, backlog).unwrap();
        let to = Endpoint {
            bootstrap: sizegate.bootstrap(),
            security: Security::None,
        };
        self.client.send(&to, settings, &file).is_empty()
    }

    /// Causes a refusal and passes its log line to `explain`. Returns two values: the full answer,
    /// and the change that `explain` suggests from the log line alone, without using the
    /// configuration.
    fn explain_refusal(&self, yaml: &str, large: Option<&[u8]>) -> (Value, Value) {
        let sizegate = Sizegate::start(self.kafka, yaml);
        self.send(&sizegate, raised(self.client), large);
        let line = sizegate.log_line(&["sizegate refused", &self.topic.name]);
        let arguments = ["explain", "--error", &line, "--output=json"];
        let cluster = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n",
            self.kafka.bootstrap()
        );
        let answer = command::sizegate(&arguments, &(cluster + yaml)).json();
        assert_eq!(answer["passes"], false, "{answer:#}");
        let admin = sizegate.admin().to_string();
        let of_proxy =
            command::sizegate(&[&arguments[..], &["--proxy", &admin]].concat(), "").json();
        let pastes = |answer: &Value| {
            let changes = answer["changes"].as_array().unwrap().iter();
            Vec::from_iter(
                changes
                    .filter(|change| change["kind"] != "topic")
                    .map(|change| change["paste"].clone()),
            )
        };
        assert_eq!(pastes(&of_proxy), pastes(&answer));
        let alone = answer["diagnosis"]["causes"][0]["change"].clone();
        (answer, alone)
    }
}

fn follow_the_answer(client: Client) {
    let case = Case::new(client);
    let bucket = Bucket::new(Server::S3sFs);
    let (link, store) = bucket.behind_link();
    let mut rule = json!({
        "name": "scans", "topics": [case.topic.name], "limits": {"record_bytes": "64KiB", "uncompressed_bytes": "2MiB"},
        "action": "offload", "offload": {"above": "64KiB"},
    });
    let yaml = |rule: &Value| format!("{}rules: [{rule}]\n", claim_check(&store));
    let (answer, alone) = case.explain_refusal(&yaml(&rule), Some(&random(3_000_000, 1)));
    if client != Client::Librdkafka {
        let (of_small_records, _) = case.explain_refusal(&yaml(&rule), None);
        assert_eq!(of_small_records["changes"], answer["changes"]);
    }
    let (producer, earlier) = answer["changes"].as_array().unwrap().split_last().unwrap();
    assert_eq!(alone["paste"], producer["paste"]);
    for change in earlier {
        let paste = change["paste"].as_str().unwrap();
        match change["kind"].as_str().unwrap() {
            "rule" => merge(&mut rule, paste),
            "topic" => drop(kafka_tool(paste)),
            _ => panic!("{change}"),
        }
    }

    let sizegate = Sizegate::start(case.kafka, &yaml(&rule));
    let values = || {
        bucket
            .objects()
            .iter()
            .filter(|object| !is_marker(&object.key))
            .count()
    };
    let first = case.kafka.latest_offset(&case.topic.name, 0);
    let objects = values();
    link.set(Condition::Throttled(LARGE_BYTES as u64 / UPLOAD.as_secs()));
    let large = random(LARGE_BYTES, 2);
    let start = Instant::now();
    let settings = raised(client).to_owned() + producer["paste"].as_str().unwrap();
    assert!(
        case.send(&sizegate, &settings, Some(&large)),
        "{}",
        sizegate.log()
    );
    assert!(start.elapsed() >= UPLOAD, "the link was not throttled");
    assert_eq!(
        case.kafka.latest_offset(&case.topic.name, 0) - first,
        SMALL_RECORDS as i64 + 1
    );
    assert_eq!(values() - objects, 1);

    link.set(Condition::Up);
    let digests = read(&sizegate, &case.topic, first as usize + SMALL_RECORDS + 1);
    assert_eq!(
        digests[&first],
        sha256(&[&large[..], b":"].concat()),
        "{client:?}\n{}",
        sizegate.log()
    );
}

#[test]
fn the_answer_to_a_refused_batch_delivers_every_record_during_a_slow_upload() {
    std::thread::scope(|scope| {
        for client in [
            Client::FranzGo,
            Client::Sarama,
            Client::KafkaGo,
            Client::Librdkafka,
        ] {
            scope.spawn(move || follow_the_answer(client));
        }
    });
}

#[test]
fn a_refusal_by_the_broker_or_with_the_rules_own_remedy_gives_the_same_advice() {
    for (limit, start, end) in [
        ("none", "the broker refused it", "for that topic alone."),
        (
            "inherit",
            "sizegate refused",
            "for that topic alone. Ask the platform team.",
        ),
    ] {
        let case = Case::new(Client::Sarama);
        let store = Store::folder();
        let rule = json!({
            "name": "scans", "topics": [case.topic.name], "limits": {"batch_bytes": limit}, "action": "offload",
            "remedy": "Ask the platform team.",
        });
        let sizegate = Sizegate::start(
            case.kafka,
            &format!("{}rules: [{rule}]", claim_check(&store.yaml())),
        );
        assert!(!case.send(&sizegate, raised(case.client), None));
        let line = sizegate.log_line(&[start]);
        assert!(
            line.contains(end) && !line.contains("Flush.MaxMessages"),
            "{line}"
        );
    }
}

#[test]
fn without_offloading_the_answer_is_to_make_the_batches_smaller() {
    for client in [Client::FranzGo, Client::Sarama, Client::KafkaGo] {
        let case = Case::new(client);
        let (answer, _) = case.explain_refusal("", None);
        let [change] = &answer["changes"].as_array().unwrap()[..] else {
            panic!("{answer:#}");
        };
        let first = case.kafka.latest_offset(&case.topic.name, 0);
        let sizegate = Sizegate::start(case.kafka, "");
        let settings = raised(client).to_owned() + change["paste"].as_str().unwrap();
        assert!(case.send(&sizegate, &settings, None), "{change}");
        eventually(HANG_TIMEOUT, "every record is stored", || {
            (case.kafka.latest_offset(&case.topic.name, 0) - first == SMALL_RECORDS as i64)
                .then_some(())
        });
    }
}
