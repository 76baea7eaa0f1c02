//! Surveys generated companies, and enforces the printed rules without editing them.

use std::collections::BTreeSet;

use serde_json::Value;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::random::Random;
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch,
};

use super::{rules, run, send, send_compressed};
use crate::external::claim::offload::Folder;

const TEAMS: [&str; 4] = ["ml", "shop", "pay", "misc"];
/// The largest value that the teams send after the survey.
const MAX_VALUE_BYTES: usize = 900 << 10;
const RAISED: &[(&str, &str)] = &[("max.message.bytes", "9000000")];
/// The topics that are empty during the survey, and whose producers cannot skip a refused record.
const UNLIMITED: [&str; 4] = [
    "app-changelog",
    "ocp.dlq",
    "dead.letter.queue",
    "mirrormaker2-cluster-offsets",
];

/// Returns the findings of `check --cluster`, each with one of its topics.
fn findings(kafka: &Kafka, yaml: &str) -> BTreeSet<String> {
    let checked = run(kafka, &["check", "--cluster", "--output", "json"], yaml).json();
    let findings = checked["findings"]
        .as_array()
        .unwrap_or_else(|| panic!("{checked}\n{yaml}"))
        .iter();
    let by_topic = findings.flat_map(|finding| {
        let topics = finding["topics"]
            .as_array()
            .unwrap()
            .iter()
            .map(ToString::to_string);
        topics
            .chain([String::new()])
            .map(|topic| format!("{} {} {topic}", finding["severity"], finding["rule"]))
    });
    by_topic.collect()
}

#[test]
fn the_printed_rules_add_no_finding_and_refuse_nothing_that_passed() {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse().unwrap());
    let kafka = &Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let folder = Folder::new();
    let random = &mut Random(seed);
    let create = |name: String, configs| kafka.create_topic(&name, 1, 1, configs);
    let (mut traffic, mut unlimited): (Vec<(Topic, usize)>, _) = (Vec::new(), Vec::new());
    let mut idle = Vec::new();
    for team in TEAMS {
        idle.push(create(format!("{team}.monthly"), &[]));
        for number in 0..4 {
            let bytes = random.choose(&[300, 20_000, 150_000]);
            traffic.push((create(format!("{team}.t{number}"), &[]), bytes));
            if number == 0 || random.one_in(3) {
                let ending = random.choose(&["-dlt", "-retry", ".DLT"]);
                unlimited.push(create(format!("{team}.t{number}{ending}"), &[]));
            }
        }
        unlimited.extend(UNLIMITED.map(|name| create(format!("{team}.{name}"), &[])));
    }
    traffic.push((create("ml.blob".to_owned(), RAISED), 6_000_000));
    traffic.push((create("pay.exports".to_owned(), RAISED), 1_500_000));
    traffic.push((create("shop.scans".to_owned(), &[]), 3_000_000));
    traffic.push((create("shop.logs".to_owned(), &[]), 600_000));
    create("shop.logs.oversized".to_owned(), &[]);
    let store = folder.yaml("").split_once("rules:").unwrap().0.to_owned();
    let kept = store
        + "rules:\n  - {name: scans, topics: [shop.scans], action: offload}\n  \
           - {name: logs, topics: [shop.logs], action: divert, limits: {record_bytes: 64KiB}}\n";
    let observing = Sizegate::start(kafka, &kept);
    for (topic, bytes) in &traffic {
        assert_eq!(
            send(&observing.bootstrap(), topic, &[*bytes]),
            0,
            "{}",
            topic.name
        );
    }
    let before = findings(kafka, &kept);

    let mut surveys = Vec::new();
    for patterns in [
        &["*", "ml.*", "ml.blo?", "shop.*", "pay.*"][..],
        &["ml.*", "pay.*", "*.t1", "*"],
        &["ml.*", "ml.blob", "shop.*", "pay.*", "*"],
    ] {
        let scanned = run(kafka, &[&["scan"], patterns].concat(), &kept);
        assert!(
            scanned.code == 0
                && scanned
                    .out
                    .contains("Keep your rules that offload or divert before these"),
            "{scanned:?}"
        );
        let suggested = rules(&scanned.out);
        let last = suggested.as_array().unwrap().last().unwrap();
        assert_eq!(
            (&last["topics"][0], &last["limits"]["batch_bytes"]),
            (&"*".into(), &"inherit".into())
        );
        // A team's unusually large records must not raise the catch-all rule's limit.
        assert!(
            last["limits"]["record_bytes"]
                .as_str()
                .unwrap()
                .ends_with("KiB"),
            "{last}"
        );

        let (_, printed) = scanned.out.split_once("\nrules:\n").unwrap();
        assert!(printed.contains("\nfamilies:"), "{printed}");
        assert!(printed.contains(r#"topics: ["ml.blob"]"#), "{printed}");
        assert_eq!(
            printed.contains(r#"name: "ml-blob""#),
            patterns.contains(&"ml.blob"),
            "{printed}"
        );
        let enforced = format!("{kept}{printed}");
        let after = findings(kafka, &enforced);
        let added = Vec::from_iter(after.difference(&before));
        assert!(added.is_empty(), "seed {seed}: {added:#?}\n{enforced}");
        let enforcing = Sizegate::start(kafka, &enforced);
        let objects = folder.objects().len();
        let others = unlimited.iter().map(|topic| (topic, 900_000));
        for (topic, bytes) in traffic
            .iter()
            .map(|(topic, bytes)| (topic, *bytes + objects))
            .chain(others)
        {
            assert_eq!(
                send(&enforcing.bootstrap(), topic, &[bytes]),
                0,
                "{}\n{enforced}",
                topic.name
            );
        }
        assert_eq!(folder.objects().len(), objects + 1);
        surveys.push((enforced, suggested));
    }

    // The survey has seen neither these topics nor any traffic on the idle ones.
    let mut later = idle;
    for team in TEAMS {
        let names = [
            "new",
            "t0.failed",
            "t1-dead",
            "app-STORE-0000000007-changelog",
        ];
        later.extend(names.map(|name| create(format!("{team}.{name}"), &[])));
    }
    later.extend(unlimited);
    for (enforced, suggested) in &surveys {
        let enforcing = Sizegate::start(kafka, enforced);
        let mut connection = Connection::open(enforcing.bootstrap());
        let mut produce = |topic: &Topic, records| {
            let response = connection.produce(9, -1, &[Part::new(topic, records)]);
            response.into_iter().next().unwrap()
        };
        for topic in &later {
            for records in default_batches(random) {
                let response = produce(topic, records);
                assert_eq!(response.code, 0, "seed {seed}: {response:?}\n{enforced}");
            }
        }
        let rules = suggested.as_array().unwrap().iter();
        for rule in rules.filter(|rule| rule["action"] == "reject") {
            let pattern = rule["topics"][0].as_str().unwrap();
            let name = match pattern.strip_suffix('*') {
                Some("") => "misc.new".to_owned(),
                Some(prefix) => format!("{prefix}new"),
                None => continue,
            };
            let topic = later.iter().find(|topic| topic.name == name).unwrap();
            let limit_bytes = size_bytes(rule["limits"]["record_bytes"].as_str().unwrap());
            let records = batch([Record::filled(limit_bytes)]).codec(Codec::Zstd);
            let response = produce(topic, records.build());
            let refusal = format!("limit_bytes={limit_bytes} source=rule");
            assert!(format!("{response:?}").contains(&refusal), "{response:?}");
        }
    }
}

/// Returns the limits that a survey of the whole cluster gives each topic, and its rules.
fn surveyed_limits(kafka: &Kafka, topics: &[Topic]) -> (Vec<Value>, String) {
    let scanned = run(kafka, &["scan", "*"], "").out;
    let suggested = rules(&scanned);
    let limits = topics.iter().map(|topic| {
        let matches = |rule: &&Value| {
            let patterns = rule["topics"].as_array().unwrap();
            patterns.iter().any(|it| *it == topic.name || it == "*")
        };
        suggested.as_array().unwrap().iter().find(matches).unwrap()["limits"].clone()
    });
    let printed = &scanned[scanned.find("\nrules:").unwrap()..];
    (limits.collect(), printed.to_owned())
}

#[test]
fn an_outlier_changes_no_other_topics_limit_and_keeps_its_dead_letters() {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse().unwrap());
    let kafka = &Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let random = &mut Random(seed);
    let create = |name: &str| kafka.create_topic(name, 1, 1, &[]);
    let queues = ["web.errors", "dlq-warehouse-sink"].map(create);
    let mut topics = Vec::new();
    let mut stored = Vec::new();
    // The company grows, and each outlier stays.
    for count in [3, 8, 40] {
        for number in topics.len()..count {
            let topic = create(&format!("{}.t{number}", random.choose(&TEAMS)));
            stored.push(random.choose(&[300, 20_000, 150_000, 700_000]));
            assert_eq!(send(&kafka.bootstrap(), &topic, &stored[number..]), 0);
            topics.push(topic);
        }
        let (mut expected, _) = surveyed_limits(kafka, &topics);
        let outlier = count - 1;
        stored[outlier] = random.between(1_000_000, 20_000_000);
        send_compressed(&kafka.bootstrap(), &topics[outlier], stored[outlier]);
        let (limits, printed) = surveyed_limits(kafka, &topics);
        expected[outlier] = limits[outlier].clone();
        assert_eq!(limits, expected, "seed {seed}{printed}");
        assert_eq!(limits[0]["record_bytes"], "950KiB", "seed {seed}{printed}");
        let found = findings(kafka, &printed);
        assert!(found.is_empty(), "seed {seed}: {found:#?}{printed}");

        let enforcing = Sizegate::start(kafka, &printed);
        let send = |topic, bytes| send_compressed(&enforcing.bootstrap(), topic, bytes);
        for (topic, bytes) in topics.iter().zip(&stored) {
            assert_eq!(send(topic, *bytes), 0, "seed {seed}{printed}");
        }
        assert_eq!(send(&topics[0], stored[outlier]), 10, "seed {seed}");
        for queue in &queues {
            assert_eq!(send(queue, stored[outlier] + 60_000), 0, "seed {seed}");
            assert_eq!(send(queue, 40_000_000), 10, "seed {seed}{printed}");
        }
    }
}

/// Returns batches that clients send with their default limits: the largest record, a dead letter
/// with a stack trace, and a full batch of small records that compress well.
fn default_batches(random: &mut Random) -> [bytes::Bytes; 3] {
    let codec = random.choose(&[Codec::None, Codec::Lz4, Codec::Zstd]);
    let dead_letter = Record::filled(random.between(1, MAX_VALUE_BYTES))
        .header("kafka_dlt-exception-stacktrace", vec![b'a'; 32_000]);
    let small = (0..random.between(1_000, 4_000)).map(|_| Record::filled(1_000));
    [
        batch([Record::filled(MAX_VALUE_BYTES)])
            .codec(codec)
            .build(),
        batch([dead_letter]).build(),
        batch(small).codec(Codec::Zstd).build(),
    ]
}

fn size_bytes(text: &str) -> usize {
    let (number, unit) = text.split_at(text.len() - "KiB".len());
    let shift = if unit == "MiB" { 20 } else { 10 };
    number.parse::<usize>().unwrap() << shift
}
