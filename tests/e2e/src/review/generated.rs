//! Compares the review of generated pairs of files with what two running proxies do with the same
//! records.

use std::fs;

use serde_json::{Value, json};
use sizegate_test_support::batch::Codec;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::random::Random;
use sizegate_test_support::scripted::{Broker, ScriptedTopic};
use sizegate_test_support::{Connection, Part, Record, Sizegate, Topic, batch, command};

use super::{against, check};

const PAIRS: u64 = 24;
const PATTERNS: [&str; 9] = [
    "a*",
    "*b",
    "*",
    "a?",
    "*.*",
    "/[ab]{2}/",
    "/b.+a/",
    "ab",
    "a",
];
const TOPICS: [&str; 15] = [
    "a",
    "b",
    "c",
    "ab",
    "ba",
    "ac",
    "a.b",
    "b.a",
    "bca",
    "a-dlt",
    "c-dlt",
    "ab.dlq",
    "bca-retry-0",
    "b_errors",
    "dlq.a",
];
const CLIENT_IDS: [&str; 4] = ["app", "job", "job-1", "other-1"];

/// Returns a rule, in which any key may be set.
fn rule(random: &mut Random, name: usize) -> Value {
    let mut rule = json!({"name": format!("r{name}"), "topics": [random.choose(&PATTERNS)]});
    for _ in 0..3 {
        change(random, &mut rule);
    }
    rule
}

fn change(random: &mut Random, rule: &mut Value) {
    let bytes = random.choose(&[3_000, 12_000, 48_000]);
    match random.below(10) {
        0..=2 => {
            let key = random.choose(&[
                "batch",
                "uncompressed",
                "record",
                "estimate",
                "key",
                "value",
                "headers",
            ]);
            rule["limits"][format!("{key}_bytes")] = bytes.into();
        }
        3 => rule["limits"]["ratio"] = random.choose(&[5, 5_000]).into(),
        4 => rule["clients"] = json!({"client_ids": [random.choose(&["job*", "*-1", "app"])]}),
        5 => rule["codecs"] = json!({"allow": [random.choose(&["zstd", "lz4"])], "above": bytes}),
        6 => {
            rule["topics"] = json!([
                random.choose(&PATTERNS),
                random.choose(&["cc", "c*t", "*-dlt"])
            ])
        }
        7 => {
            rule["topic_config"] = json!({"max_message_bytes": {"max": bytes * 100}});
            (rule["remedy"], rule["error_code"]) =
                (format!("Ask {bytes}.").into(), "POLICY_VIOLATION".into());
        }
        _ => {
            let fields = rule.as_object_mut().unwrap();
            fields.retain(|key, _| key != "offload" && key != "divert");
            let action = random.choose(&["reject", "observe", "offload", "divert", "redeem"]);
            rule["action"] = action.into();
            match action {
                "offload" => {
                    rule["offload"] =
                        json!({"above": 2_048, "max_bytes": bytes, "redeem": random.one_in(2)})
                }
                "divert" => {
                    rule["divert"] =
                        json!({"topic": "side", "placeholder": random.choose(&["none", "gone"])})
                }
                _ => {}
            }
        }
    }
}

/// Returns two valid files that differ in a few places.
fn pair(random: &mut Random, store: &str) -> [String; 2] {
    loop {
        let old = Vec::from_iter((0..random.between(1, 4)).map(|name| rule(random, name)));
        let mut new = old.clone();
        for name in 4..random.between(5, 6) {
            let at = random.index(new.len());
            let other = random.index(new.len());
            match random.below(5) {
                0 => new.insert(at, rule(random, name)),
                1 if new.len() > 1 => drop(new.remove(at)),
                2 => new.swap(at, other),
                _ => change(random, &mut new[at]),
            }
        }
        let default_bytes = random.choose(&[6_000, 200_000]);
        let has_family = random.one_in(3);
        let files = [old, new].map(|rules| {
            let family =
                json!({"main": "a", "dead_letter": ["a-dlt"], "writer_max_request_size": "none"});
            let members = Vec::from_iter((has_family != random.one_in(8)).then_some(family));
            let default_bytes = if random.one_in(8) {
                24_000
            } else {
                default_bytes
            };
            let headroom_bytes = if random.one_in(4) { 1_000 } else { 25_000 };
            let detect = !random.one_in(6);
            format!(
                "{store}limits: {{record_bytes: {default_bytes}}}\nrules: {}\nfamilies: {}\n",
                json!(rules),
                json!({"detect": detect, "headroom": headroom_bytes, "members": members})
            )
        });
        if check(&files[0], &files[1], &[]).code == 0 {
            return files;
        }
    }
}

fn batches() -> Vec<bytes::Bytes> {
    let sized = [2_000, 8_000, 30_000, 90_000]
        .into_iter()
        .flat_map(|bytes| {
            [
                batch([Record::filled(bytes)]),
                batch([Record::filled(bytes)]).codec(Codec::Zstd),
                batch([Record::filled(1).key(vec![1; bytes])]).codec(Codec::Lz4),
                batch([Record::filled(1).header("h", vec![1; bytes])]).codec(Codec::Zstd),
                batch((0..bytes / 500).map(|_| Record::filled(500))),
            ]
        });
    sized.map(|batch| batch.build()).collect()
}

/// Returns whether each batch reaches each topic, without a diverted record.
fn accepted(broker: &Broker, proxy: &Sizegate, client_id: &str) -> Vec<(&'static str, bool)> {
    let mut connection = Connection::open(proxy.bootstrap());
    connection.client_id = Some(client_id.to_owned());
    let verdicts = batches().into_iter().flat_map(|batch| {
        let parts = TOPICS.map(|topic| Part::new(&broker.topic(topic), batch.clone()));
        let responses = connection.produce(9, -1, &parts);
        TOPICS.map(|topic| {
            let response = responses
                .iter()
                .find(|response| response.topic == topic)
                .unwrap();
            (topic, response.code == 0)
        })
    });
    verdicts.collect()
}

fn add_topic(broker: &Broker, name: &str) {
    broker.update(|cluster| {
        if cluster.topics.iter().all(|known| known.topic.name != name) {
            cluster.topics.push(ScriptedTopic {
                topic: Topic {
                    name: name.to_owned(),
                    id: uuid::Uuid::new_v4(),
                },
                partitions: 1,
                max_message_bytes: None,
            });
        }
    });
}

fn groups(review: &Value) -> impl Iterator<Item = &Value> {
    review["groups"].as_array().unwrap().iter()
}

fn lists(group: &Value, topic: &str) -> bool {
    group["topics"].as_array().unwrap().contains(&topic.into())
}

#[test]
fn whatever_only_the_new_file_refuses_is_in_a_stricter_group_and_every_example_is_real() {
    let first: u64 = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse().unwrap());
    let mut refusals = 0;
    let mut examples = 0;
    for seed in first..first + PAIRS {
        let dir = new_dir("review");
        let store = format!(
            "claim_check: {{store: 'file://{}', keys: [{{id: k, secret: '{}'}}]}}\n",
            dir.display(),
            "ab".repeat(20)
        );
        let [old, new] = pair(&mut Random(seed), &store);
        let context = format!("seed {seed}\n{old}\n{new}");
        // The broker reports no limit, like a review without a cluster. It has no side topic, so a
        // diverted record is refused.
        let broker = Broker::healthy(&TOPICS.map(|topic| (topic, 1, 0)));
        broker.update(|cluster| cluster.forbids_configs = true);
        let [before, after] =
            [&old, &new].map(|file| Sizegate::builder(&broker.bootstrap()).yaml(file).start());
        let mut stopped = Vec::new();
        for client_id in CLIENT_IDS {
            let verdicts = accepted(&broker, &before, client_id)
                .into_iter()
                .zip(accepted(&broker, &after, client_id));
            stopped.extend(
                verdicts
                    .filter(|((_, old), (_, new))| *old && !new)
                    .map(|((topic, _), _)| topic),
            );
        }

        let offline = against(&old, &new);
        let invented = || groups(&offline).filter(|group| group["is_example"] == true);
        invented().for_each(|group| add_topic(&broker, group["topics"][0].as_str().unwrap()));
        let cluster = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n",
            broker.bootstrap()
        );
        let old_file = dir.join("old.yaml");
        fs::write(&old_file, format!("{cluster}{old}")).unwrap();
        let arguments = [
            "check",
            "--cluster",
            "--ignore=internal_topic",
            "--output=json",
            "--against",
            old_file.to_str().unwrap(),
        ];
        let by_topic =
            command::sizegate(&arguments, &format!("{cluster}{new}")).json()["against"].clone();
        assert_eq!(by_topic["settings"], offline["settings"], "{context}");

        let is_alike = |one: &Value, other: &Value| {
            (&one["changes"], &one["is_stricter"]) == (&other["changes"], &other["is_stricter"])
        };
        for topic in stopped {
            refusals += 1;
            let stricter = Vec::from_iter(
                groups(&by_topic)
                    .filter(|group| group["is_stricter"] == true && lists(group, topic)),
            );
            assert!(!stricter.is_empty(), "{topic} in {by_topic}\n{context}");
            for group in stricter {
                assert!(
                    groups(&offline).any(|other| is_alike(group, other)),
                    "{group} in {offline}\n{context}"
                );
            }
        }
        for example in invented() {
            examples += 1;
            let name = example["topics"][0].as_str().unwrap();
            assert!(
                groups(&by_topic).any(|group| lists(group, name) && is_alike(group, example)),
                "{example} in {by_topic}\n{context}"
            );
        }
        assert_eq!(against(&new, &new)["groups"], json!([]), "{context}");
    }
    assert!(
        refusals > 0 && examples > 0,
        "{refusals} refusals, {examples} examples"
    );
}
