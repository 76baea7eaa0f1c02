//! Tests that `sizegate probe` reports which layer refuses each size, both through the proxy and
//! bypassing it. The tests compute the expected results independently, and also cover missing
//! permissions and cleanup.

use serde_json::Value;
use sizegate_test_support::command::CommandOutput;
use sizegate_test_support::fixtures::secured::{WRITE, allow, secured_kafka};
use sizegate_test_support::kafka::ACL_TEST_USER;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Sizegate, admin, batch, command,
    eventually,
};

use crate::external::families::limits::known;

const RULES: &str = "rules: [{name: small, topics: ['*probe*'], limits: {record_bytes: 50000, value_bytes: 40000, key_bytes: 300, headers_bytes: 500}}]";

fn probe(bootstrap: &str, sizegate: &Sizegate, cluster: &str, more: &[&str]) -> CommandOutput {
    let yaml = format!("cluster: {{bootstrap_servers: [{bootstrap:?}]{cluster}}}\n{RULES}\n");
    let through = sizegate.bootstrap();
    let arguments: Vec<&str> = ["probe", "--through", &through, "--output", "json"]
        .iter()
        .chain(more)
        .copied()
        .collect();
    command::sizegate(&arguments, &yaml)
}

/// Asserts the result of each probed size: the rule's limits apply through sizegate, and only the
/// broker's limit applies when the proxy is bypassed.
fn assert_rungs(json: &Value, broker_limit: u64) {
    let rungs = json["rungs"].as_array().unwrap();
    let gates: std::collections::BTreeSet<_> = rungs
        .iter()
        .map(|rung| rung["gate"].as_str().unwrap())
        .collect();
    assert_eq!(
        gates.into_iter().collect::<Vec<_>>(),
        ["batch", "headers", "key", "record", "value"]
    );
    for rung in rungs {
        let size = rung["size_bytes"].as_u64().unwrap();
        let is_over = size > rung["limit_bytes"].as_u64().unwrap();
        let gate = rung["gate"].as_str().unwrap();
        let codec = rung["codec"].as_str().unwrap();
        // The rule's value limit is lower than its batch and record limits, so sizegate refuses
        // every record that probes those two.
        let is_refused_here = match gate {
            "batch" | "record" => true,
            _ => is_over,
        };
        let expected = if is_refused_here {
            "sizegate"
        } else {
            "nobody"
        };
        assert_eq!(rung["through"]["refused_by"], expected, "{rung}");
        let is_over_broker = gate == "batch" && codec == "none" && size > broker_limit;
        let expected = if is_over_broker { "broker" } else { "nobody" };
        assert_eq!(rung["past"]["refused_by"], expected, "{rung}");
        if is_refused_here {
            let text = rung["through"]["text"].as_str().unwrap();
            assert!(text.starts_with("sizegate refused "), "{text}");
        }
    }
}

fn topics(kafka: &Kafka) -> Vec<String> {
    let request = kafka_protocol::messages::MetadataRequest::default().with_topics(None);
    let response = Connection::open(kafka.bootstrap().split(',').next().unwrap()).ask(&request, 12);
    let names = response.topics.into_iter().filter_map(|topic| topic.name);
    names.map(|name| name.0.to_string()).collect()
}

#[test]
fn probe_reports_which_layer_refuses_each_size_and_deletes_its_temporary_topic() {
    for kafka in ["3.9.1", LATEST_KAFKA].map(Kafka::shared) {
        let sizegate = Sizegate::start(kafka, RULES);
        let ran = probe(&kafka.bootstrap(), &sizegate, "", &[]);
        assert_eq!(ran.code, 0, "{ran:?}");
        let json = ran.json();
        let name = json["topic"].as_str().unwrap().to_owned();
        assert!(name.starts_with("sizegate-probe-"));
        assert_eq!(json["is_deleted"], true);
        assert_rungs(&json, 1_048_588);
        eventually(HANG_TIMEOUT, "the topic is deleted", || {
            (!topics(kafka).contains(&name)).then_some(())
        });
    }
    // If the user names a topic, `probe` does not delete it, and the probe's records stay in it.
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, RULES);
    let topic = kafka
        .topic(
            "my-probe",
            1,
            &[("max.message.bytes", "100000"), ("retention.ms", "-1")],
        )
        .name;
    let ran = probe(&kafka.bootstrap(), &sizegate, "", &[&topic]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_rungs(&ran.json(), 100_000);
    assert!(admin::latest_offset(&kafka.bootstrap(), &topic, 0) > 10);
    let yaml = format!(
        "cluster: {{bootstrap_servers: [{:?}]}}\n{RULES}\n",
        kafka.bootstrap()
    );
    let table = command::sizegate(
        &["probe", &topic, "--yes", "--through", &sizegate.bootstrap()],
        &yaml,
    );
    for words in [
        "refused by sizegate (gate key)",
        "refused by broker",
        "accepted",
    ] {
        assert!(table.out.contains(words), "{words}: {table:?}");
    }
}

#[test]
fn probe_tolerates_unreachable_brokers_but_fails_on_an_unreachable_proxy() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, RULES);
    let closed = sizegate_test_support::ports::free_ports(1);
    let nowhere = format!("127.0.0.1:{closed}");
    let ran = probe(&nowhere, &sizegate, "", &[]);
    assert_eq!(ran.code, 0, "{ran:?}");
    for rung in ran.json()["rungs"].as_array().unwrap() {
        assert_eq!(rung["past"]["refused_by"], "unreachable", "{rung}");
        assert_ne!(rung["through"]["refused_by"], "unreachable", "{rung}");
    }
    let yaml = format!(
        "cluster: {{bootstrap_servers: [{:?}]}}
{RULES}
",
        kafka.bootstrap()
    );
    let ran = command::sizegate(&["probe", "--through", &nowhere], &yaml);
    assert_eq!(ran.code, 2, "{ran:?}");
    assert!(ran.err.contains(&nowhere), "{ran:?}");
    let ran = command::sizegate(&["probe", "--through", "nonsense"], &yaml);
    assert_eq!(ran.code, 64, "{ran:?}");
}

#[test]
fn probe_asks_for_an_existing_topic_if_it_lacks_permission_to_create_one() {
    let kafka = secured_kafka();
    let (user, password) = ACL_TEST_USER;
    let sasl = format!(
        ", admin: {{sasl: {{mechanism: SCRAM-SHA-256, username: {user}, password: {password}}}}}"
    );
    let sizegate = Sizegate::builder(&kafka.sasl_bootstrap())
        .cluster("admin: {refresh_interval: 300ms}")
        .yaml(RULES)
        .start_unready();
    let ran = probe(&kafka.sasl_bootstrap(), &sizegate, &sasl, &[]);
    assert_eq!(ran.code, 2, "{ran:?}");
    let error = ran.json()["error"].as_str().unwrap().to_owned();
    assert!(
        error.contains("AUTHORIZATION_FAILED") && error.contains("sizegate probe TOPIC"),
        "{error}"
    );
    assert!(
        !topics(kafka)
            .iter()
            .any(|name| name.starts_with("sizegate-probe-"))
    );
    // The user gets only Write permission on an existing topic. `probe` therefore cannot read the
    // topic's own limit, and tests only the rule's limits.
    let topic = kafka.topic("guarded-probe", 1, &[]).name;
    allow(kafka, &format!("User:{user}"), &topic, WRITE);
    let ran = probe(&kafka.sasl_bootstrap(), &sizegate, &sasl, &[&topic]);
    assert_eq!(ran.code, 0, "{ran:?}");
    let json = ran.json();
    let rungs = json["rungs"].as_array().unwrap();
    assert!(
        rungs
            .iter()
            .any(|rung| rung["through"]["refused_by"] == "sizegate"),
        "{json}"
    );
    assert!(
        rungs
            .iter()
            .any(|rung| rung["through"]["refused_by"] == "nobody"),
        "{json}"
    );
}

#[test]
fn a_gate_above_the_brokers_limit_is_hidden_if_lower_limits_refuse_all_of_its_steps() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("events", 1, &[]).name;
    let member = kafka.create_topic(&format!("{topic}-dlt"), 1, 1, &[]);
    let path = sizegate_test_support::programs::repo().join("config/libraryd.yaml");
    let example = std::fs::read_to_string(path).unwrap();
    let rules = example[example.find("\nrules:").unwrap()..].replace("library.events", &topic);
    let sizegate = Sizegate::start(kafka, &rules);
    known(&sizegate, &topic, &member.name);
    let ran = command::sizegate(
        &[
            "probe",
            "--like",
            &topic,
            "--through",
            &sizegate.bootstrap(),
        ],
        &(crate::external::claim::deployment::cluster(kafka) + &rules),
    );
    let rows_of = |gate| {
        ran.out
            .lines()
            .filter(|line| line.starts_with(gate))
            .count()
    };
    assert_eq!(
        [rows_of("uncompressed "), rows_of("value ")],
        [0, 3],
        "{ran:?}"
    );
    assert!(
        ran.out
            .contains("A lower limit hides these gates: batch, uncompressed."),
        "{ran:?}"
    );
}

#[test]
fn a_gate_that_refuses_only_compressed_records_is_shown() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("events", 1, &[]).name;
    let limits = "limits: {record_bytes: 1MiB}";
    let sizegate = Sizegate::start(kafka, limits);
    let ran = command::sizegate(
        &[
            "probe",
            "--like",
            &topic,
            "--through",
            &sizegate.bootstrap(),
        ],
        &(crate::external::claim::deployment::cluster(kafka) + limits),
    );
    let words = ["record  1,048,577", "zstd", "(gate record)"];
    let is_row = |line: &str| words.iter().all(|word| line.contains(word));
    assert!(ran.out.lines().any(is_row), "{ran:?}");
    assert!(!ran.out.contains("hides"), "{ran:?}");
}

#[test]
fn a_script_writes_to_a_live_topic_only_with_its_consent() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, RULES);
    let topic = kafka.topic("live", 1, &[]);
    let record = Part::new(&topic, batch([Record::value("order")]).build());
    Connection::open(kafka.bootstrap()).produce(9, -1, &[record]);

    let ran = probe(&kafka.bootstrap(), &sizegate, "", &[&topic.name]);
    assert!(ran.code == 2 && (ran.out + &ran.err).contains("confirm with --yes"));
    assert_eq!(kafka.latest_offset(&topic.name, 0), 1);
    let ran = probe(&kafka.bootstrap(), &sizegate, "", &[&topic.name, "--yes"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(kafka.latest_offset(&topic.name, 0) > 1);
}
