//! Tests advice and warnings that need no real broker or client.

use std::fs;

use kafka_protocol::messages::ApiKey;
use kafka_protocol::messages::api_versions_response::{ApiVersion, ApiVersionsResponse};
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::{Connection, Part, Record, Sizegate, batch, command, fixtures};

use crate::check::unwrapped;

const CLUSTER: &str = "cluster: {bootstrap_servers: ['127.0.0.1:1']}\n";
const JAVA: (&str, &str) = ("apache-kafka-java", "4.3.0");
const JAVA_ERROR: &str = "The message is 2000088 bytes when serialized which is larger than 1048576, which is the value of \
                          the max.request.size";
const LIBRDKAFKA: (&str, &str) = ("librdkafka", "2.16.1");

/// Returns the output of `explain TOPIC --error TEXT --proxy`.
fn explain(sizegate: &Sizegate, topic: &str, error: &str) -> String {
    let proxy = format!("http://{}", sizegate.admin());
    let output = fixtures::cli::sizegate(
        &["explain", topic, "--error", error, "--proxy", &proxy],
        &[],
    );
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    unwrapped(&fixtures::cli::out(&output))
}

/// Sends a record that is refused, and returns the error message.
fn refuse(
    sizegate: &Sizegate,
    broker: &Broker,
    client_id: &str,
    software: (&str, &str),
) -> Option<String> {
    let (name, version) = software;
    let mut connection = Connection::open(sizegate.bootstrap());
    connection.client_id = Some(client_id.to_owned());
    connection.api_versions(name, version);
    let part = Part::new(
        &broker.topic("logs"),
        batch([Record::random(300_000, 1)]).build(),
    );
    let response = connection.produce(9, 1, &[part]).remove(0);
    assert_eq!(response.code, 10);
    response.text
}

#[test]
fn check_and_explain_agree_on_a_familys_limits_however_its_member_is_spelled() {
    let rule = |topics: &str, limit: &str| {
        format!("{{name: r{limit}, topics: [{topics}], limits: {{record_bytes: {limit}}}}}")
    };
    for (first, second, advice, limit_bytes) in [
        ("pay", rule("'*'", "128KiB"), None, 524_288),
        ("pay, 'pay-*'", rule("'*'", "64KiB"), None, 524_288),
        (
            "pay",
            rule("pay-dlt", "128KiB"),
            Some("record_bytes in effect for a record of `pay` is 64KiB"),
            65_536,
        ),
        (
            "pay",
            rule("pay-dlt", "64KiB"),
            Some("gives `pay-dlt` record_bytes: 64KiB, which leaves nothing"),
            524_288,
        ),
    ] {
        for member in ["pay-dlt", "{main}-dlt", "{main}-dl*"] {
            let yaml = format!(
                "{CLUSTER}rules: [{}, {second}]\nfamilies: {{members: [{{main: pay, dead_letter: ['{member}']}}]}}",
                rule(first, "512KiB")
            );
            let checked = command::sizegate(&["check"], &yaml);
            let text = unwrapped(&checked.out);
            assert_eq!(
                (checked.code, text.contains("advice:")),
                (0, advice.is_some()),
                "{yaml}\n{checked:?}"
            );
            assert!(
                advice.is_none_or(|words| text.contains(words)),
                "{yaml}\n{text}"
            );
            let explained =
                command::sizegate(&["explain", "pay", "--offline", "--output", "json"], &yaml)
                    .json();
            let record = explained["limits"]
                .as_array()
                .unwrap()
                .iter()
                .find(|limit| limit["gate"] == "record");
            assert_eq!(record.unwrap()["limit_bytes"], limit_bytes, "{yaml}");
        }
    }
}

#[test]
fn explain_fails_on_a_diversion_only_on_request() {
    for (limit, flag, code) in [
        ("12KiB", None, 0),
        ("12KiB", Some("--fail-on-divert"), 1),
        ("128KiB", Some("--fail-on-divert"), 0),
    ] {
        let yaml = format!(
            "{CLUSTER}rules: [{{name: logs, topics: [logs], limits: {{record_bytes: {limit}}}, action: divert}}]"
        );
        let mut arguments = vec![
            "explain",
            "logs",
            "--offline",
            "--value-bytes",
            "100000",
            "--client",
            "librdkafka",
        ];
        arguments.extend(flag);
        let ran = command::sizegate(&arguments, &yaml);
        assert_eq!(ran.code, code, "{ran:?}");
    }
}

#[test]
fn a_refusals_reason_outranks_the_clients_default() {
    let broker = Broker::healthy(&[("logs", 1, 1_000_000), ("logs.oversized", 1, 100_000)]);
    let rule =
        "rules: [{name: logs, topics: [logs], limits: {record_bytes: 256KiB}, action: divert}]";
    let sizegate = Sizegate::builder(&broker.bootstrap()).yaml(rule).start();
    let refusal = refuse(&sizegate, &broker, "producer-1", JAVA).unwrap();
    assert!(
        refusal.contains("the side topic logs.oversized is too small"),
        "{refusal}"
    );
    for error in [&refusal, "MESSAGE_TOO_LARGE"] {
        let text = explain(&sizegate, "logs", error);
        assert!(
            text.contains("1. Raise the limit of topic logs.oversized"),
            "{text}"
        );
        assert!(
            !text.contains("idempotent") && !text.contains("record_bytes"),
            "{text}"
        );
    }
}

#[test]
fn the_latest_refusal_is_the_newest_of_all_replicas_that_answer() {
    let broker = Broker::healthy(&[("logs", 1, 1_000_000)]);
    let replica = || Sizegate::builder(&broker.bootstrap()).yaml("limits: {record_bytes: 256KiB}");
    let mut peer = replica().start();
    let asked = replica()
        .env("SIZEGATE__ADMIN__PEERS", &peer.admin().to_string())
        .start();
    let assert_latest = |replica: &Sizegate, client: &str| {
        let refusals = replica.json("/api/v1/refusals");
        let address = refusals["refusals"][0]["address"].as_str().unwrap();
        let text = explain(&asked, "logs", "Broker: Message size too large");
        assert!(
            text.contains(&format!("from {address}, for client {client};")),
            "{text}"
        );
    };
    for (replica, client) in [(&peer, "first"), (&asked, "second"), (&peer, "third")] {
        refuse(replica, &broker, client, LIBRDKAFKA);
        assert_latest(replica, client);
    }
    peer.stop_with_signal("KILL");
    assert_latest(&asked, "second");
}

#[test]
fn the_latest_refusal_is_that_of_the_texts_library_or_else_of_any_client() {
    let broker = Broker::healthy(&[("logs", 1, 1_000_000)]);
    let sizegate = Sizegate::builder(&broker.bootstrap())
        .yaml("limits: {record_bytes: 256KiB}")
        .start();
    refuse(&sizegate, &broker, "first", JAVA);
    assert!(
        explain(&sizegate, "logs", "Broker: Message size too large")
            .contains("remembers no refusal")
    );
    refuse(&sizegate, &broker, "second", LIBRDKAFKA);
    refuse(&sizegate, &broker, "third", JAVA);
    for (error, client) in [
        ("Broker: Message size too large", "second"),
        ("[CDC:ErrMessageTooLarge]message is too large", "third"),
        ("the sink has stopped", "third"),
        (JAVA_ERROR, "third"),
    ] {
        let text = explain(&sizegate, "logs", error);
        assert!(
            text.contains(&format!("for client {client};")),
            "{error}: {text}"
        );
    }
}

#[test]
fn the_limit_of_a_new_topic_is_read_or_reported_as_unread() {
    for (is_forbidden, words) in [
        (false, "Raise the limit of topic new"),
        (true, "the limits of topic new have not been read"),
    ] {
        let broker = Broker::healthy(&[("logs", 1, 1_000_000)]);
        let sizegate = Sizegate::builder(&broker.bootstrap()).start();
        broker.update(|cluster| {
            cluster.topics.extend(
                sizegate_test_support::scripted::Cluster::new(&[("new", 1, 1_000_000)]).topics,
            );
            cluster.forbids_configs = is_forbidden;
        });
        sizegate_test_support::admin::metadata(
            &mut Connection::open(sizegate.bootstrap()),
            &["new"],
        );
        let text = explain(&sizegate, "new", JAVA_ERROR);
        assert!(text.contains(words), "{text}");
    }
}

#[test]
fn a_deleted_configuration_file_causes_a_warning() {
    let broker = Broker::healthy(&[]);
    let mut sizegate = Sizegate::builder(&broker.bootstrap()).start();
    fs::remove_file(sizegate.process().dir().join("sizegate.yaml")).unwrap();
    sizegate.log_line(&["level=warn", "the configuration file is missing"]);
}

#[test]
fn a_broker_with_a_newer_api_causes_one_warning() {
    for (api_key, warnings) in [(93, 0), (94, 0), (95, 1)] {
        let broker = Broker::start(&[], move |request, _| {
            let keys = vec![ApiVersion::default().with_api_key(api_key)];
            let response = || {
                vec![Step::Send(request.response(
                    &ApiVersionsResponse::default().with_api_keys(keys),
                ))]
            };
            (request.api_key == ApiKey::ApiVersions as i16).then(response)
        });
        let mut sizegate = Sizegate::builder(&broker.bootstrap()).start();
        for _ in 0..3 {
            assert_eq!(
                Connection::open(sizegate.bootstrap())
                    .api_versions(JAVA.0, JAVA.1)
                    .api_keys[0]
                    .api_key,
                api_key
            );
        }
        // The log is complete once the process has ended.
        sizegate.stop_with_signal("TERM");
        assert_eq!(
            sizegate.log().matches("sizegate does not know").count(),
            warnings,
            "{}",
            sizegate.log()
        );
    }
}
