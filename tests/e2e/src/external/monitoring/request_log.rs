//! Tests the log lines that follow one client's connections and requests.

use std::fs;

use kafka_protocol::messages::{ApiKey, SaslHandshakeRequest};
use serde_json::{Value, json};
use sizegate_test_support::client::{frame, produce_request, text};
use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, Topic,
    admin, batch, eventually,
};

use crate::external::claim::delivery::{Replica, claim_check};
use crate::external::claim::redeem::Ask;

const TRACE: &str = "telemetry: {log: json, log_level: trace}\n";
const COUNTS: [&str; 4] = ["forwarded", "refused", "diverted", "offloaded"];

/// Returns the lines with this target about a connection.
fn lines(proxy: &Sizegate, target: &str, client: &str) -> Vec<Value> {
    let log = proxy.log();
    let lines = log
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let target = format!("sizegate::proxy::{target}");
    lines
        .filter(|line| line["target"] == *target && line["client"] == client)
        .collect()
}

fn address(connection: &Connection) -> String {
    connection.stream().local_addr().unwrap().to_string()
}

/// Waits for `count` lines about a connection's requests, and asserts that there are no more.
fn requests(proxy: &Sizegate, client: &str, count: usize) -> Vec<Value> {
    let found = eventually(
        HANG_TIMEOUT,
        &format!("{count} requests are logged"),
        || Some(lines(proxy, "request", client)).filter(|lines| lines.len() >= count),
    );
    assert_eq!(found.len(), count, "{found:#?}");
    found
}

fn part(topic: &Topic, partition: i32, bytes: usize) -> Part {
    let record = Record::filled(bytes)
        .key("secret-key")
        .header("secret-name", "secret-value");
    Part::at(topic, partition, batch([record]).build())
}

#[test]
fn each_request_has_one_line_with_its_sizes_and_verdicts_however_it_is_forwarded() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let [plain, small, logs, scans] =
        ["plain", "small", "logs", "scans"].map(|stem| kafka.topic(stem, 2, &[]));
    kafka.create_topic(&format!("{}.oversized", logs.name), 1, 1, &[]);
    let rules = "rules:\n\
        - {name: small, topics: ['small*'], limits: {record_bytes: 64KiB}}\n\
        - {name: logs, topics: ['logs*'], limits: {record_bytes: 64KiB}, action: divert}\n\
        - {name: scans, topics: ['scans*'], limits: {record_bytes: 64KiB}, action: offload}\n";
    let proxy = Sizegate::builder(&kafka.bootstrap())
        .listener("frame_bytes: 2MiB")
        .yaml(&format!("{TRACE}{}{rules}", claim_check(&store.yaml())))
        .start();
    let mixed = [
        (&plain, 10),
        (&small, 100_000),
        (&logs, 100_000),
        (&scans, 100_000),
    ];
    let produced = [
        (vec![part(&plain, 0, 10)], 1, [1, 0, 0, 0]),
        (vec![part(&plain, 0, 10)], 1, [1, 0, 0, 0]),
        (vec![part(&plain, 0, 10)], 0, [1, 0, 0, 0]),
        (vec![part(&small, 0, 100_000)], 0, [0, 1, 0, 0]),
        (
            mixed.map(|(topic, bytes)| part(topic, 0, bytes)).into(),
            -1,
            [1, 1, 1, 1],
        ),
        // These are streamed and spliced once the topic's histograms have their sample.
        (vec![part(&plain, 0, 900_000)], 1, [1, 0, 0, 0]),
        (vec![part(&plain, 0, 900_000)], 0, [1, 0, 0, 0]),
        (vec![part(&plain, 0, 900_000)], 1, [1, 0, 0, 0]),
        // This one exceeds the frame limit.
        (
            vec![part(&plain, 0, 2_000_000), part(&plain, 1, 200_000)],
            1,
            [0, 2, 0, 0],
        ),
    ];
    let mut connection = Connection::open(proxy.node(1));
    let client = address(&connection);
    let mut expected = Vec::new();
    let mut exchange = |bytes: Vec<u8>, has_response: bool, mut line: Value| {
        connection.send_bytes(&bytes);
        line["correlation_id"] = expected.len().into();
        line["request_bytes"] = (bytes.len() - 4).into();
        line["outcome"] = if has_response { "answered" } else { "no_acks" }.into();
        line["response_bytes"] = has_response
            .then(|| connection.read_frame().unwrap().len())
            .into();
        expected.push(line);
    };
    for (id, (parts, acks, counts)) in (0..).zip(&produced) {
        let mut line = json!({"api": "Produce", "api_version": 9});
        for (name, count) in COUNTS.into_iter().zip(counts) {
            line[name] = (*count).into();
        }
        exchange(
            frame(
                &produce_request(None, *acks, parts),
                9,
                id,
                Some("followed"),
            ),
            *acks != 0,
            line,
        );
    }
    for (id, topic) in (produced.len() as i32..).zip([&plain, &scans]) {
        let line = json!({"api": "Fetch", "api_version": 12, "forwarded": null});
        exchange(
            frame(&Ask::at(12, 0).request(topic), 12, id, Some("followed")),
            true,
            line,
        );
    }

    let mut logged = requests(&proxy, &client, expected.len());
    logged.sort_by_key(|line| line["correlation_id"].as_i64());
    for (line, expected) in logged.iter().zip(&expected) {
        for (field, value) in expected.as_object().unwrap() {
            assert_eq!(&line[field], value, "{field}: {line}");
        }
        assert!(
            line["client_id"] == "followed" && line["duration_us"].is_u64(),
            "{line}"
        );
    }
    let connected = lines(&proxy, "connected", &client);
    assert_eq!(connected.len(), 1);
    for line in connected.iter().chain(&logged) {
        assert_eq!(
            (&line["node_id"], &line["broker"]),
            (&json!(1), &json!(kafka.node(1))),
            "{line}"
        );
        assert!(!line.to_string().contains("secret"), "{line}");
    }
}

#[test]
fn a_split_request_has_one_line_and_a_login_shows_no_size() {
    let options = KafkaOptions {
        sasl: true,
        ..KafkaOptions::default()
    };
    let kafka = Kafka::start(
        LATEST_KAFKA,
        options.property("socket.request.max.bytes", "500000"),
    );
    let (topic, (user, password)) = (kafka.topic("split", 2, &[]), PLAIN_USER);
    let proxy = Sizegate::builder(&kafka.sasl_bootstrap())
        .cluster(&format!(
            "admin: {{sasl: {{mechanism: PLAIN, username: {user}, password: {password}}}}}"
        ))
        .yaml(TRACE)
        .start();
    proxy.wait_for_request_limit(&topic.name);
    let mut connection = Connection::open(proxy.node(1));
    connection.sasl_plain(user, password);
    let parts = [0, 1].map(|partition| part(&topic, partition, 300_000));
    connection.send_produce(9, 0, &parts);
    assert!(
        connection
            .produce(9, 1, &parts)
            .iter()
            .all(|response| response.code == 0)
    );
    assert_eq!(proxy.metrics().sum("split_requests_total", &[]), 2.0);
    let mut raw = Connection::open(proxy.node(1));
    raw.ask(
        &SaslHandshakeRequest::default().with_mechanism(text("PLAIN")),
        0,
    );
    let token = format!("\0{user}\0{password}");
    raw.send_bytes(&[&(token.len() as u32).to_be_bytes(), token.as_bytes()].concat());
    raw.read_frame().unwrap();

    let logged = [
        requests(&proxy, &address(&connection), 4),
        requests(&proxy, &address(&raw), 2),
    ]
    .concat();
    let summary = logged.iter().map(|line| {
        let has_size = !line["request_bytes"].is_null() || !line["response_bytes"].is_null();
        json!([line["api"], line["outcome"], line["forwarded"], has_size])
    });
    let expected = json!([
        ["SaslHandshake", "answered", null, false],
        ["SaslAuthenticate", "answered", null, false],
        ["Produce", "no_acks", 2, true],
        ["Produce", "answered", 2, true],
        ["SaslHandshake", "answered", null, false],
        ["unknown", "answered", null, false],
    ]);
    assert_eq!(Value::from_iter(summary), expected);
    assert!(!proxy.log().contains(password));
}

#[test]
fn requests_that_are_unanswered_or_incomplete_at_a_close_are_logged() {
    let broker = Broker::start(&[("orders", 1, 1_000_000)], |request, _| {
        (request.api_key == ApiKey::Produce as i16)
            .then(|| vec![Step::Wait(std::time::Duration::from_secs(1)), Step::Close])
    });
    let proxy = Sizegate::builder(&broker.bootstrap()).yaml(TRACE).start();
    let mut connection = Connection::open(proxy.node(1));
    let client = address(&connection);
    let request = produce_request(None, 1, &[part(&broker.topic("orders"), 0, 100)]);
    let frames = [7, 8, 9].map(|id| frame(&request, 9, id, None)).concat();
    connection.send_bytes(&frames[..frames.len() - 50]);
    assert!(connection.is_closed_within(HANG_TIMEOUT));
    let logged = requests(&proxy, &client, 3).into_iter();
    let summary =
        logged.map(|line| json!([line["correlation_id"], line["outcome"], line["forwarded"]]));
    let expected = json!([
        [7, "unanswered", 1],
        [8, "unanswered", 1],
        [9, "unanswered", null]
    ]);
    assert_eq!(Value::from_iter(summary), expected);
}

#[test]
fn the_guides_reload_switches_the_level_for_an_open_connection() {
    let guide =
        fs::read_to_string(sizegate_test_support::programs::repo().join("docs/troubleshooting.md"));
    assert!(guide.unwrap().contains("`telemetry.log_level: trace`"));
    let quiet = TRACE.replace("trace", "info");
    let mut proxy = Replica::start(Kafka::shared(LATEST_KAFKA), &quiet);
    let mut connection = Connection::open(proxy.bootstrap());
    for yaml in [TRACE, &quiet, TRACE] {
        admin::metadata(&mut connection, &[]);
        proxy.reload(yaml);
    }
    admin::metadata(&mut connection, &[]);
    let logged = requests(&proxy, &address(&connection), 2);
    let ids = Vec::from_iter(
        logged
            .iter()
            .map(|line| line["correlation_id"].as_i64().unwrap()),
    );
    assert_eq!(ids[1] - ids[0], 2);
    assert!(logged.iter().all(|line| line["api"] == "Metadata"));
}

#[test]
fn a_request_whose_client_gives_up_is_unanswered_although_the_broker_responds_later() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("idle", 1, &[]);
    let proxy = Sizegate::builder(&kafka.bootstrap()).yaml(TRACE).start();
    let mut connection = Connection::open(proxy.node(1));
    let client = address(&connection);
    let fetch = Ask::at(12, 0).request(&topic);
    let fetch = fetch.with_max_wait_ms(3_000).with_min_bytes(1);
    connection.send_bytes(&frame(&fetch, 12, 1, None));
    drop(connection);
    let line = &requests(&proxy, &client, 1)[0];
    assert_eq!(line["outcome"], "unanswered", "{line}");
    assert!(line["response_bytes"].is_null(), "{line}");
}

#[test]
fn a_reload_says_that_the_variable_overrides_a_new_level() {
    let config = Sizegate::builder(&Kafka::shared(LATEST_KAFKA).bootstrap())
        .env("SIZEGATE_LOG", "info")
        .yaml("telemetry: {log_level: info}\n");
    let mut proxy = config.start();
    let file = proxy.process().dir().join("sizegate.yaml");
    let yaml = fs::read_to_string(&file).unwrap();
    fs::write(&file, yaml.replace("log_level: info", "log_level: trace")).unwrap();
    proxy.process().signal("HUP");
    proxy.log_line(&["SIZEGATE_LOG overrides telemetry.log_level"]);
}
