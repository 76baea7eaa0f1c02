//! Tests the list of changes that `explain` advises. The proxy must allow the changes when they are
//! applied one at a time, in order. Afterwards, a real client must be able to deliver the record
//! and its dead letter, and an aligned family must still be aligned. The proxy crate's
//! `predictions` test covers many more cases without real clients.

use serde_json::{Value, json};
use sizegate_test_support::random::Random;
use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Sizegate, Topic, admin, command};

const CASES: usize = 10;

/// The clients under test. Each entry has the client's name, its default size limit, and the text
/// that precedes the new limit in the advice from `explain`.
const CLIENTS: [(&str, u64, &str); 5] = [
    ("java", 1_048_576, "max.request.size="),
    ("librdkafka", 1_000_000, "message.max.bytes="),
    ("kafka-python", 1_048_576, "max_request_size="),
    ("aiokafka", 1_048_576, "max_request_size="),
    ("sarama", 1_048_576, "config.Producer.MaxMessageBytes = "),
];

struct Case {
    topic: Topic,
    config: Value,
    client: (&'static str, u64, &'static str),
    value_bytes: usize,
    /// The `max.request.size` of the producer that writes dead letters.
    writer_bytes: u64,
}

fn limits(random: &mut Random) -> Value {
    let keys = [
        "batch_bytes",
        "uncompressed_bytes",
        "record_bytes",
        "estimate_bytes",
        "value_bytes",
    ];
    let chosen: Vec<_> = keys.into_iter().filter(|_| random.one_in(3)).collect();
    Value::Object(
        chosen
            .into_iter()
            .map(|key| (key.to_owned(), random.between(100_000, 2_000_000).into()))
            .collect(),
    )
}

fn topic(kafka: &Kafka, random: &mut Random) -> Topic {
    let bytes = random.between(200_000, 3_000_000).to_string();
    let configs = [("max.message.bytes", &*bytes), ("segment.bytes", "1500000")];
    let configs: Vec<_> = configs.into_iter().filter(|_| random.one_in(2)).collect();
    kafka.topic("advised", 1, &configs)
}

fn case(kafka: &Kafka, random: &mut Random, index: usize) -> Case {
    let main = topic(kafka, random);
    let mut config = json!({"limits": limits(random), "rules": []});
    let mut ruled = vec![main.name.clone()];
    if random.one_in(2) {
        let member = topic(kafka, random).name;
        config["families"] = json!({"members": [{"main": main.name, "dead_letter": [member], "alignment": "enforce"}]});
        ruled.push(member);
    }
    for name in ruled {
        if !random.one_in(3) {
            let mut rule =
                json!({"name": format!("of-{name}"), "topics": [name], "limits": limits(random)});
            if random.one_in(3) {
                rule["topic_config"] = json!({"max_message_bytes": {"max": 3_000_000}});
            }
            config["rules"].as_array_mut().unwrap().push(rule);
        }
    }
    config["listener"] = json!({"frame_bytes": random.choose(&[2_100_000, 100_000_000])});
    if config["listener"]["frame_bytes"] == 2_100_000 {
        config["memory"] = json!({"budget": "4MiB"});
    }
    Case {
        topic: main,
        config,
        client: CLIENTS[index % CLIENTS.len()],
        value_bytes: random.between(300_000, 6_000_000),
        writer_bytes: 1_048_576,
    }
}

/// Returns a case with an aligned family and a rule that restricts `max.message.bytes` on both
/// topics. Order matters in this case: the proxy would refuse the advised changes in most other
/// orders.
fn aligned_family(kafka: &Kafka, limits: &Value, writer_bytes: u64) -> Case {
    let main = kafka.topic("advised", 1, &[]);
    let member = kafka
        .create_topic(
            &format!("{}-dlt", main.name),
            1,
            1,
            &[("max.message.bytes", "1114124")],
        )
        .name;
    let config = json!({
        "listener": {"frame_bytes": 100_000_000},
        "rules": [{"name": "bounds", "topics": [main.name, member], "limits": limits, "topic_config": {"max_message_bytes": {"max": "2MiB"}}}],
        "families": {"members": [{"main": main.name, "dead_letter": [member], "alignment": "enforce", "writer_max_request_size": writer_bytes}]},
    });
    Case {
        topic: main,
        config,
        client: CLIENTS[0],
        value_bytes: 2_000_000,
        writer_bytes,
    }
}

/// Merges an advised YAML snippet into `section`.
pub fn merge(section: &mut Value, yaml: &str) {
    let mut path: Vec<&str> = Vec::new();
    for line in yaml.lines() {
        let (key, value) = line.split_once(':').unwrap();
        path.truncate((key.len() - key.trim_start().len()) / 2);
        path.push(key.trim());
        if !value.is_empty() {
            *path.iter().fold(&mut *section, |at, key| &mut at[*key]) =
                serde_json::from_str(value).unwrap_or_else(|_| value.trim().into());
        }
    }
}

fn entry<'a>(list: &'a mut Value, key: &str, name: &Value) -> &'a mut Value {
    list.as_array_mut()
        .unwrap()
        .iter_mut()
        .find(|entry| entry[key] == *name)
        .unwrap()
}

/// Applies the changes one at a time. The proxy must start with each intermediate configuration,
/// and must allow each change to a topic's config.
fn apply(kafka: &Kafka, case: &mut Case, changes: &[Value]) {
    for change in changes {
        let sizegate = start(kafka, case);
        let paste = change["paste"].as_str().unwrap();
        let name = &change["name"];
        let config = &mut case.config;
        match change["kind"].as_str().unwrap() {
            "topic" => {
                let (_, configs) = paste.split_once("--add-config ").unwrap();
                let configs = configs
                    .split(',')
                    .map(|config| config.split_once('=').unwrap());
                let configs: Vec<_> = configs.map(|(key, value)| (key, Some(value))).collect();
                admin::alter_topic_config(&sizegate.bootstrap(), name.as_str().unwrap(), &configs);
            }
            "config" => merge(config, paste),
            "rule" => merge(entry(&mut config["rules"], "name", name), paste),
            "family" => merge(
                entry(&mut config["families"]["members"], "main", name),
                paste,
            ),
            "new_rule" => {
                let mut rule = json!({});
                merge(&mut rule, &paste[2..].replace("\n  ", "\n"));
                config["rules"].as_array_mut().unwrap().push(rule);
            }
            "producer" => {
                let limit = paste.strip_prefix(case.client.2);
                case.client.1 = limit.unwrap().parse().unwrap();
            }
            "member_producer" => {
                case.writer_bytes = paste
                    .strip_prefix("max.request.size=")
                    .unwrap()
                    .parse()
                    .unwrap()
            }
            _ => panic!("{change}"),
        }
    }
}

fn start(kafka: &Kafka, case: &Case) -> Sizegate {
    let mut sections = case.config.as_object().unwrap().clone();
    let frame_bytes = sections.remove("listener").unwrap()["frame_bytes"].take();
    let yaml: String = sections
        .iter()
        .map(|(key, value)| format!("{key}: {value}\n"))
        .collect();
    Sizegate::builder(&kafka.bootstrap())
        .listener(&format!("frame_bytes: {frame_bytes}"))
        .yaml(&yaml)
        .start()
}

fn is_delivered(kafka: &Kafka, case: &Case) -> bool {
    let sizegate = start(kafka, case);
    let (client, limit, _) = case.client;
    let program = match client {
        "java" => Program::java("SendSizes", kafka.version()).arg("p.max.request.size", limit),
        "sarama" => Program::go("sarama").arg("max", limit),
        _ => Program::python("produce.py")
            .arg("client", client.replace("librdkafka", "confluent"))
            .arg("max", limit),
    };
    let sent = program
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &case.topic.name)
        .arg("values", case.value_bytes)
        .run();
    if let Some(member) = case.config["families"]["members"][0]["dead_letter"][0].as_str() {
        let dead_letter = format!(
            "{member}|{}||1x5:60000|1|random|max.request.size={}",
            case.value_bytes, case.writer_bytes
        );
        let sent = Program::java("SendCases", kafka.version())
            .arg("bootstrap", sizegate.bootstrap())
            .arg("case.0", dead_letter)
            .run();
        assert_eq!(
            sent.only("case", 0)["ok"],
            true,
            "{}: {sent:?}",
            case.config
        );
    }
    !sent.lines_where("ok", true).is_empty() && kafka.latest_offset(&case.topic.name, 0) == 1
}

fn run(kafka: &Kafka, case: &Case, arguments: &[&str]) -> command::CommandOutput {
    let mut config = case.config.clone();
    config["cluster"] = json!({"bootstrap_servers": [kafka.bootstrap()]});
    command::sizegate(arguments, &config.to_string())
}

#[track_caller]
fn assert_aligned(kafka: &Kafka, case: &Case) {
    let ran = run(kafka, case, &["align"]);
    assert_eq!(ran.code, 0, "{}: {ran:?}", case.config);
}

#[test]
fn a_record_is_delivered_after_exactly_the_advised_changes() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let mut random = Random(43);
    let explain = |case: &Case, output: &str| {
        let value = case.value_bytes.to_string();
        let limit = case.client.1.to_string();
        let arguments = [
            "explain",
            &case.topic.name,
            "--client",
            case.client.0,
            "--value-bytes",
            &value,
            "--max-request-size",
            &limit,
            "--output",
            output,
        ];
        run(kafka, case, &arguments)
    };
    let mut cases: Vec<Case> = (0..CASES)
        .map(|index| case(kafka, &mut random, index))
        .collect();
    cases.push(aligned_family(kafka, &json!({}), 1_200_000));
    cases.push(aligned_family(
        kafka,
        &json!({"record_bytes": "256KiB"}),
        1_048_576,
    ));
    cases[CASES..]
        .iter()
        .for_each(|case| assert_aligned(kafka, case));
    let mut kinds = std::collections::BTreeSet::new();
    for case in &mut cases {
        let text = explain(case, "table").out;
        assert!(
            text.lines().all(|line| line.chars().count() <= 80),
            "{text}"
        );
        let found = explain(case, "json").json();
        let changes = found["changes"].as_array().unwrap();
        assert_eq!(changes.is_empty(), found["passes"] == true, "{text}");
        kinds.extend(changes.iter().map(|change| change["kind"].to_string()));
        apply(kafka, case, changes);
    }
    assert_eq!(
        kinds.len(),
        7,
        "the cases must cover every kind of change: {kinds:?}"
    );
    cases[CASES..]
        .iter()
        .for_each(|case| assert_aligned(kafka, case));
    // In the last case a rule explicitly allows the record, so `check` flags none of the new
    // limits.
    let ruled = cases.last().unwrap();
    let found = run(kafka, ruled, &["check", "--cluster", "--output=json"]).json();
    for finding in found["findings"].as_array().unwrap() {
        assert!(
            !finding["topics"].to_string().contains(&ruled.topic.name),
            "{finding:#}"
        );
    }
    for case in &cases {
        assert!(
            is_delivered(kafka, case),
            "{} {:?}: {:?}",
            case.config,
            case.client,
            explain(case, "table")
        );
    }
}
