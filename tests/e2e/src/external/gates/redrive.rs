//! Tests that `divert list` and `divert redrive` find diverted records and send each one back
//! exactly once.

mod order;
mod reading;
mod releases;
mod repeats;
mod selection;
mod sequences;
mod uncertain;

use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};
use sizegate_test_support::batch::Codec;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch, command, eventually,
    programs,
};

/// The default record timestamp, 2020-09-13T12:26:40Z.
const TIME: i64 = 1_600_000_000_000;
/// Topic settings that keep a record for 36,500 days.
const KEPT: [(&str, &str); 1] = [("retention.ms", "3153600000000")];
const LOW: &str = "limits: {record_bytes: 1000}";
const HIGH: &str = "limits: {record_bytes: 1MiB}";

fn kafka() -> &'static Kafka {
    Kafka::shared(LATEST_KAFKA)
}

/// A topic whose oversized records are diverted (the origin topic), and the side topic that
/// receives them.
struct Topics {
    main: Topic,
    side: Topic,
}

impl Topics {
    fn new(configs: &[(&str, &str)]) -> Self {
        Self {
            main: kafka().topic("origin", 2, configs),
            side: kafka().topic("side", 1, &KEPT),
        }
    }

    fn rules(&self, settings: &str) -> String {
        let side = &self.side.name;
        format!(
            "rules:\n- {{name: logs, topics: ['origin*'], action: divert, divert: {{topic: {side}}}, {settings}}}\n"
        )
    }

    fn yaml(&self, settings: &str) -> String {
        format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n{}",
            kafka().bootstrap(),
            self.rules(settings)
        )
    }

    /// Sends records to partition 1 of the origin topic, through a proxy that diverts records above
    /// the [`LOW`] limit.
    fn divert(&self, records: impl IntoIterator<Item = Record>) {
        let proxy = Sizegate::start(kafka(), &self.rules(LOW));
        send(
            &proxy.node(1),
            &self.main,
            1,
            batch(records).base_timestamp(TIME).build(),
        );
    }

    /// Runs a `divert` command, checks its exit code and returns its JSON.
    #[track_caller]
    fn run(&self, line: &str, settings: &str, code: i32) -> Value {
        let line = format!("divert {line} {} --output=json", self.main.name);
        let ran = command::sizegate(&Vec::from_iter(line.split(' ')), &self.yaml(settings));
        assert_eq!(ran.code, code, "{ran:?}");
        ran.json()
    }

    /// Runs a `divert` command, checks its exit code and returns its text output joined into one
    /// line.
    #[track_caller]
    fn text(&self, line: &str, code: i32) -> String {
        let line = format!("divert {line} {}", self.main.name);
        let ran = command::sizegate(&Vec::from_iter(line.split(' ')), &self.yaml(HIGH));
        assert_eq!(ran.code, code, "{ran:?}");
        Vec::from_iter(ran.out.split_whitespace()).join(" ")
    }

    /// Asserts that `divert list` and `divert redrive` both withhold this many records, in JSON and
    /// in text output. Returns the flag that they suggest for sending the records anyway.
    #[track_caller]
    fn assert_withheld(&self, records: u64, reason: &str, code: i32) -> String {
        let listed = &self.run("list", HIGH, code)["topics"][0];
        let applied = self.run("redrive --apply", HIGH, code);
        assert_eq!(listed["withheld_reasons"], applied["withheld_reasons"]);
        assert_eq!([&listed["waiting"], &applied["back"]], [0, 0]);
        assert_eq!([&listed["withheld"], &applied["withheld"]], [records; 2]);
        let entry = &listed["withheld_reasons"][0];
        assert!(
            entry["reason"] == reason && entry["records"] == records,
            "{entry}"
        );
        let [why, flag] = ["why", "flag"].map(|field| entry[field].as_str().unwrap());
        for text in ["list", "redrive"].map(|name| self.text(name, code)) {
            let words = [&format!("withheld: {records} record"), why, flag];
            assert!(words.iter().all(|words| text.contains(words)), "{text}");
        }
        flag.to_owned()
    }

    fn proxy(&self) -> Sizegate {
        Sizegate::start(kafka(), &self.rules(LOW))
    }

    /// Sends records with this timestamp to partition 0 of the origin topic.
    fn send_at(&self, address: &str, timestamp_ms: i64, records: impl IntoIterator<Item = Record>) {
        send(
            address,
            &self.main,
            0,
            batch(records).base_timestamp(timestamp_ms).build(),
        );
    }

    /// Reads the origin topic with kcat.
    fn stored(&self) -> Vec<Value> {
        let output = Command::new(programs::script("install/debian.sh", &["kcat"]))
            .args(["-CeqJ", "-Xcheck.crcs=true", "-Xfetch.wait.max.ms=10"])
            .args(["-b", &kafka().bootstrap(), "-t", &self.main.name])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let lines = String::from_utf8(output.stdout).unwrap();
        lines
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    /// Adds the headers that a record gets when it is redriven from this offset of the side topic.
    fn as_redriven(&self, record: Record, offset: i64) -> Record {
        record
            .header("sizegate.original_timestamp", TIME.to_string())
            .header(
                "sizegate.redriven_from",
                format!("{}/0/{offset}", self.side.name),
            )
    }
}

fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

/// Returns a record that exceeds the [`LOW`] limit and is therefore diverted.
fn large(key: impl ToString) -> Record {
    Record::filled(2_000).key(key.to_string())
}

fn send(address: &str, topic: &Topic, partition: i32, batch: bytes::Bytes) {
    let part = Part::at(topic, partition, batch);
    let response = Connection::open(address).produce(9, -1, &[part]).remove(0);
    assert_eq!(response.code, 0, "{response:?}");
}

#[test]
fn the_reported_limits_include_the_added_headers_and_are_sufficient() {
    let topics = Topics::new(&[("max.message.bytes", "2000")]);
    topics.divert([Record::filled(3_000), Record::filled(1_100)]);
    let bytes = topics.as_redriven(Record::filled(3_000), 0).encode(0).len();
    assert_eq!(
        topics.run("redrive", LOW, 1)["needed"],
        json!([
            {"of": "rule logs", "key": "record_bytes", "value": bytes},
            {"of": format!("topic {}", topics.main.name), "key": "max.message.bytes", "value": bytes + 61},
        ])
    );
    kafka().alter_topic_config(
        &topics.main.name,
        &[("max.message.bytes", Some(&(bytes + 61).to_string()))],
    );
    let limit = |bytes: usize| format!("limits: {{record_bytes: {bytes}}}");
    assert_eq!(
        topics.run("redrive --apply", &limit(bytes - 1), 1)["back"],
        1
    );
    assert_eq!(topics.run("redrive", &limit(bytes + 1), 1)["ready"], 1);
    assert_eq!(topics.run("redrive --apply", &limit(bytes), 0)["back"], 1);
}

#[test]
fn a_flag_lets_a_record_exceed_its_rule_but_not_its_topics_limit() {
    let topics = Topics::new(&[("max.message.bytes", "2000")]);
    topics.divert([Record::filled(3_000), Record::filled(1_100)]);
    let advised = command::sizegate(&["divert", "redrive", &topics.main.name], &topics.yaml(LOW));
    assert!(advised.out.contains("add --exceed-rule"), "{advised:?}");
    let applied = topics.run("redrive --apply --exceed-rule", LOW, 1);
    assert_eq!([&applied["back"], &applied["not"]], [1, 1]);
    assert_eq!(applied["needed"].as_array().unwrap().len(), 1);
    assert_eq!(applied["needed"][0]["key"], "max.message.bytes");
}

#[test]
fn list_without_a_topic_covers_every_topic_that_a_rule_diverts() {
    // The command would also list the default side topics of other tests.
    let kafka = Kafka::start(LATEST_KAFKA, sizegate_test_support::KafkaOptions::default());
    let mut topics = Topics {
        main: kafka.topic("origin", 2, &[]),
        side: kafka.topic("side", 1, &KEPT),
    };
    let prefix = topics.main.name.clone();
    let proxy = Sizegate::start(&kafka, &topics.rules(LOW));
    let list = |topics: &Topics, pattern: &str| {
        let rules = topics.rules(LOW).replace("origin*", pattern);
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n{rules}",
            kafka.bootstrap()
        );
        command::sizegate(&["divert", "list", "--output=json"], &yaml)
    };
    assert_eq!(list(&topics, &prefix).code, 0);
    send(&proxy.node(1), &topics.main, 1, batch([large(0)]).build());
    topics.main = kafka.create_topic(&format!("{prefix}-eu"), 2, 1, &[]);
    send(
        &proxy.node(1),
        &topics.main,
        1,
        batch([large(1), large(2)]).build(),
    );
    let listed = list(&topics, &format!("{prefix}*"));
    let found = listed.json()["topics"].as_array().unwrap().clone();
    let found = Vec::from_iter(
        found
            .iter()
            .map(|entry| json!([entry["topic"], entry["waiting"]])),
    );
    assert_eq!(
        (listed.code, found),
        (1, vec![json!([prefix, 1]), json!([topics.main.name, 2])])
    );
    assert_eq!(list(&topics, "no-such-topic").code, 2);
}

#[test]
fn redrive_and_the_proxy_agree_at_every_gate() {
    let topics = Topics::new(&[]);
    let record = || Record::filled(1_100_000).key("key");
    let proxy = Sizegate::start(kafka(), &topics.rules(LOW));
    send(
        &proxy.node(1),
        &topics.main,
        1,
        batch([record()]).codec(Codec::Gzip).build(),
    );
    let settings = |value: &dyn Fn(&str) -> u64| {
        let keys = "batch_bytes uncompressed_bytes record_bytes estimate_bytes key_bytes value_bytes headers_bytes ratio";
        let limits = Vec::from_iter(keys.split(' ').map(|key| format!("{key}: {}", value(key))));
        format!("limits: {{{}}}", limits.join(", "))
    };
    let lowest = settings(&|key| if key == "key_bytes" { 1 } else { 68 });
    let needed = topics.run("redrive", &lowest, 1)["needed"].clone();
    let needed = needed.as_array().unwrap();
    let value = |key: &str| {
        needed.iter().find(|limit| limit["key"] == key).unwrap()["value"]
            .as_u64()
            .unwrap()
    };
    let by_codec = topics.run("redrive", "codecs: {allow: [zstd], above: 1000}", 1);
    assert_eq!(by_codec["needed"][0]["key"], "codecs.above");
    assert_eq!(
        topics.run("redrive --apply", &settings(&value), 0)["back"],
        1
    );

    // `scan` applies the same checks as the proxy, so it shows whether the proxy would accept the
    // redriven batch.
    let scan = |settings: &str| {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n{settings}",
            kafka().bootstrap()
        );
        command::sizegate(&["scan", &topics.main.name], &yaml).code
    };
    assert_eq!(scan(&settings(&value)), 0);
    for limit in needed {
        assert_eq!(
            scan(&settings(&|key| value(key) - u64::from(limit["key"] == key))),
            1,
            "{limit}"
        );
    }
}

/// Adds the nine headers that mark a record as a diverted copy. They name `alice` as the sender.
fn with_trailer(record: Record, topic: &str, partition: &str) -> Record {
    let names =
        "topic partition client_id gate size_bytes limit_bytes principal address refusal_id";
    let values = [
        topic,
        partition,
        "app\x1b[2J",
        "record",
        "2009",
        "1000",
        "alice",
        "127.0.0.1:4000",
        "00c0de",
    ];
    let headers = names.split(' ').zip(values);
    headers.fold(record, |record, (name, value)| {
        record.header(&format!("sizegate.{name}"), value)
    })
}

#[test]
fn headers_from_a_client_neither_redirect_nor_suppress_a_record() {
    let topics = Topics::new(&KEPT);
    let other = Topics {
        main: kafka().topic("origin", 2, &[]),
        side: topics.side.clone(),
    };
    topics.divert([
        with_trailer(Record::filled(2_000), &other.main.name, "0"),
        topics.as_redriven(Record::value("small"), 0),
        topics.as_redriven(Record::filled(2_000), 7),
    ]);
    assert_eq!(other.run("redrive --apply", HIGH, 0)["records"], json!([]));
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 2);
    assert_eq!(kafka().latest_offset(&topics.main.name, 1), 3);
    let headers = &topics.stored()[2]["headers"];
    assert_eq!(
        headers.as_array().unwrap().len(),
        4,
        "headers must not accumulate: {headers}"
    );
}

#[test]
fn the_senders_rule_applies_and_other_records_of_the_side_topic_are_left_alone() {
    let topics = Topics::new(&[]);
    let copy = |partition| with_trailer(Record::filled(2_000), &topics.main.name, partition);
    let records = [
        copy("0"),
        copy("2"),
        copy("-1"),
        copy("x"),
        copy("0").header("later", ""),
        Record::default(),
    ];
    send(
        &kafka().bootstrap(),
        &topics.side,
        0,
        batch(records).build(),
    );
    let text = command::sizegate(&["divert", "list", &topics.main.name], &topics.yaml(LOW)).out;
    assert!(
        text.contains("[2J\", principal alice, at 127.0.0.1: 3 records") && !text.contains('\x1b'),
        "{text}"
    );
    for (principal, back) in [("alice", 0), ("bob", 1)] {
        let settings = format!("clients: {{principals: [{principal}]}}, {LOW}");
        let ran = topics.run("redrive --apply", &settings, 1);
        assert_eq!(ran["back"], back, "{ran}");
        assert!(
            ran["records"][1]["why"]
                .as_str()
                .unwrap()
                .ends_with("no longer exists")
        );
    }
}

#[test]
fn a_compacted_origin_is_skipped() {
    let topics = Topics::new(&[]);
    topics.divert([Record::filled(2_000).key("k")]);
    kafka().alter_topic_config(&topics.main.name, &[("cleanup.policy", Some("compact"))]);
    let ran = topics.run("redrive --apply", HIGH, 1);
    assert!(
        ran["records"][0]["why"]
            .as_str()
            .unwrap()
            .contains("is compacted")
    );
    assert_eq!(topics.stored().len(), 0);
}

#[test]
fn a_run_after_a_kill_sends_exactly_the_remaining_records() {
    let topics = Topics::new(&[]);
    topics.divert((0..500).map(|index| Record::filled(1_100).key(index.to_string())));
    let (_dir, file) = sizegate_test_support::fixtures::cli::file(&topics.yaml(HIGH));
    let mut first = Command::new(sizegate_test_support::sizegate::program())
        .args(["divert", "redrive", &topics.main.name, "--apply", "-c"])
        .arg(file)
        .spawn()
        .unwrap();
    eventually(
        Duration::from_mins(2),
        "the first record is redriven",
        || (kafka().latest_offset(&topics.main.name, 1) > 0).then_some(()),
    );
    first.kill().unwrap();
    first.wait().unwrap();
    topics.run("redrive --apply", HIGH, 0);
    let keys = topics
        .stored()
        .into_iter()
        .map(|record| record["key"].clone());
    assert!(keys.eq((0..500).map(|index| index.to_string())));
}

#[test]
fn a_missing_topic_is_an_error() {
    let topics = Topics::new(&[]);
    for (topic, error) in [
        ("origin-absent", "there is no topic"),
        (&topics.side.name, "name the original topic"),
    ] {
        for name in ["list", "redrive"] {
            let ran = command::sizegate(&["divert", name, topic], &topics.yaml(LOW));
            assert!(ran.code == 2 && ran.err.contains(error), "{ran:?}");
        }
    }
}
