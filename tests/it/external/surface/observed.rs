//! Checks the parts of the public surface that need a running proxy: JSON fields, exit codes and
//! the fields of refusal messages.
//!
//! A single scenario runs on a dedicated cluster. It populates every list and optional object, so
//! that every run finds the same fields.

use std::net::SocketAddr;
use std::process::Command;

use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use regex::Regex;
use serde_json::{Value, json};
use sizegate::cli::Cli;
use sizegate_protocol::vocabulary::Codec;
use sizegate_telemetry::{FetchSetting, OversizedFetch, Peer, StuckConsumer};
use sizegate_test_support::certs::Certs;
use sizegate_test_support::claims::{Claims, MISSING_OBJECTS_TOPIC, REDEEMED_TOPIC};
use sizegate_test_support::client::text;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, admin,
    batch, batch_of_bytes, eventually, http,
};
use tokio_util::sync::CancellationToken;

use crate::surface::snapshot;
use crate::surface::snapshot::Entries;

const SETTINGS: &str = "
inspection: {decode: always}
telemetry: {log: json}
refusals: {topic: refusals, record_key: hash}
ignore: [{finding: override_above_broker, topic: wide, reason: intended}]
families: {members: [{main: main, retry: ['{main}-retry'], dead_letter: ['{main}-dlt'], alignment: enforce}]}
rules:
  - {name: some, topics: [orders], clients: {client_ids: [other], principals: [other], software: [other]}, limits: {record_bytes: 9000}}
  - name: orders
    topics: [orders]
    limits: {record_bytes: 1000, uncompressed_bytes: 1MiB, estimate_bytes: 2000, key_bytes: 100, value_bytes: 1000, headers_bytes: 100, ratio: 1000}
    topic_config: {max_message_bytes: {min: 64KiB, max: 10MiB}, segment_bytes: {min: 16MiB}, compression_type: [producer], brokers: true}
    remedy: Send less.
  - {name: zipped, topics: [zipped], limits: {uncompressed_bytes: 2000}}
  - {name: coded, topics: [coded], codecs: {allow: [zstd], above: 1000, unless_incompressible: false}}
  - {name: free, topics: [free], limits: {batch_bytes: none}}
  - {name: logs, topics: [logs], limits: {record_bytes: 1000}, action: divert}
";

/// The `GET` routes that return JSON, covering every query parameter.
const ROUTES: [&str; 13] = [
    "status",
    "topics",
    "topics?topic=orders",
    "sizes?topic=orders",
    "refusals",
    "refusals?topic=orders&gate=record&id=&limit=1",
    "refusals/recent",
    "families",
    "clients",
    "lingering",
    "fetch",
    "claims",
    "config",
];

/// The commands that take `--output json` and `--config`. Their order matters, because some
/// commands change the state that later ones report.
const COMMANDS: [&str; 31] = [
    "check",
    "check --no-secrets",
    "check --cluster",
    "explain orders --value-bytes 2000 --key-bytes 10",
    "explain loans --value-bytes 100000",
    "explain logs --value-bytes 2000 --client librdkafka",
    "explain orders --set max.message.bytes=1",
    "explain no-such-topic",
    "scan orders loans main",
    "scan no-such-topic",
    "probe",
    "align --ceiling 1MiB",
    "align",
    "align --apply",
    "divert list logs",
    "divert list no-such-topic",
    "divert redrive logs",
    "divert redrive logs --apply",
    "claim doctor",
    "claim inspect loans 0 0",
    "claim inspect returns 0 0",
    "claim verify returns",
    "claim orphans loans",
    "claim fallback returns",
    "claim redrive returns",
    "claim redrive returns --apply",
    "claim retention-check",
    "claim gc loans",
    "claim gc loans --apply",
    "claim gc loans --restore",
    "claim erase loans 0 0",
];

/// The JSON objects whose keys are data rather than field names. For example, the keys of
/// `outcomes` are request outcomes.
const MAPS: [&str; 4] = [
    "outcomes",
    "fallback_records",
    "redeem_failures",
    "store_options",
];

/// Lists the path of every field in `value`, in the notation of `jq`.
fn list_fields(value: &Value, path: &str, entries: &mut Entries) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                let path = format!("{path}.{name}");
                if !MAPS.contains(&name.as_str()) {
                    list_fields(field, &path, entries);
                }
                entries.insert(path);
            }
        }
        Value::Array(items) => {
            for item in items {
                list_fields(item, &format!("{path}[]"), entries);
            }
        }
        _ => {}
    }
}

fn list_json(text: &str, origin: &str, entries: &mut Entries) {
    let value =
        serde_json::from_str(text).unwrap_or_else(|error| panic!("{origin}: {error}: {text}"));
    list_fields(&value, &format!("{origin}: "), entries);
}

fn list_route(address: SocketAddr, route: &str, entries: &mut Entries) {
    let (status, body) = http::get(address, route).unwrap();
    entries.insert(format!("GET {route} answers {status}"));
    if route.starts_with("/api/") {
        list_json(&body, &format!("GET {route}"), entries);
    }
}

/// Lists the `[name=value …]` fields that end a refusal message.
fn list_refusal(case: &str, message: Option<&str>, entries: &mut Entries) {
    let message = message.unwrap_or_else(|| panic!("{case}: not refused"));
    let (_, fields) = message
        .rsplit_once(" [")
        .unwrap_or_else(|| panic!("{case}: {message}"));
    let name = Regex::new(r"(?:^| )(\w+)=").unwrap();
    entries.extend(
        name.captures_iter(fields)
            .map(|name| format!("{case}: {}", &name[1])),
    );
}

/// Triggers every form of Produce refusal and lists the fields of its message.
fn refuse_batches(kafka: &Kafka, sizegate: &Sizegate, entries: &mut Entries) {
    let zeros = |bytes| batch([Record::filled(bytes)]).codec(Codec::Gzip);
    let garbage = || {
        batch([Record::filled(10)])
            .codec(Codec::Gzip)
            .payload(vec![7; 200])
    };
    let mut connection = Connection::open(sizegate.node(1).as_str());
    connection.api_versions("apache-kafka-java", "4.3.0");
    for (case, topic, records) in [
        (
            "record",
            "orders",
            batch([Record::filled(10), Record::filled(2_000).key("k")]),
        ),
        ("uncompressed", "zipped", zeros(10_000_000)),
        ("undecodable", "zipped", garbage()),
        ("codec", "coded", batch_of_bytes(2_000)),
        ("codec, not decoded to the end", "coded", zeros(10_000_000)),
        ("codec, undecodable", "coded", garbage()),
        ("family", "main", batch_of_bytes(1_000_000)),
        ("batch", "narrow", batch_of_bytes(3_000)),
        ("frame", "wide", batch_of_bytes(3_000_000)),
        ("by the broker", "free", batch_of_bytes(3_000)),
        (
            "stopped producer",
            "orders",
            batch([Record::filled(2_000)]).producer(7, 0, 0),
        ),
    ] {
        if case == "stopped producer" {
            connection = Connection::open(sizegate.node(1).as_str());
            connection.api_versions("kafka-python", "3.0.12");
        }
        let known = admin::metadata(&mut Connection::open(kafka.bootstrap()), &[topic]);
        let topic = sizegate_test_support::Topic {
            name: topic.to_owned(),
            id: known.topics[0].topic_id,
        };
        let part = Part::new(&topic, records.base_timestamp(-1).build());
        let response = connection.produce(9, 1, &[part]).remove(0);
        if case == "by the broker" {
            assert_eq!(response.code, 10, "{response:?}");
        } else {
            list_refusal(case, response.text.as_deref(), entries);
        }
    }
}

/// Sends a batch with one small and one oversized record to `topic`, posing as a client that never
/// splits batches. Returns the message that the admin server shows for the batch.
fn send_mixed_batch(kafka: &Kafka, sizegate: &Sizegate, topic: &str) -> Option<String> {
    let known = admin::metadata(&mut Connection::open(kafka.bootstrap()), &[topic]);
    let topic = sizegate_test_support::Topic {
        name: topic.to_owned(),
        id: known.topics[0].topic_id,
    };
    let records = batch([Record::filled(10), Record::filled(2_000)]).base_timestamp(-1);
    let mut connection = Connection::open(sizegate.node(1).as_str());
    connection.api_versions("librdkafka", "2.12.0");
    let parts = [Part::new(&topic, records.build())];
    connection.produce(9, 1, &parts);
    let refusals = sizegate.json(&format!("/api/v1/refusals?topic={}&limit=1", topic.name));
    refusals["refusals"][0]["text"].as_str().map(str::to_owned)
}

/// Triggers every form of refusal for a config change and lists the fields of its message.
fn refuse_configs(sizegate: &Sizegate, entries: &mut Entries) {
    const TOPIC: i8 = 2;
    const BROKER: i8 = 4;
    let mut connection = Connection::open(sizegate.node(1).as_str());
    for (case, kind, name, key, value) in [
        (
            "config, bound",
            TOPIC,
            "orders",
            "max.message.bytes",
            "1000",
        ),
        (
            "config, not allowed",
            TOPIC,
            "orders",
            "compression.type",
            "gzip",
        ),
        ("config, broker", BROKER, "1", "message.max.bytes", "1000"),
        (
            "config, main topic",
            TOPIC,
            "main",
            "max.message.bytes",
            "2000000",
        ),
        (
            "config, family member",
            TOPIC,
            "main-dlt",
            "max.message.bytes",
            "100000",
        ),
        (
            "config, retention",
            TOPIC,
            "loans",
            "retention.ms",
            "99999999999",
        ),
    ] {
        let config = AlterableConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)));
        let resource = AlterConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(true);
        let response = connection.ask(&request, 1).responses.remove(0);
        list_refusal(case, response.error_message.as_deref(), entries);
    }
}

/// Lists a proxy's routes, and the fields of its log lines and refusal records.
fn list_proxy(kafka: &Kafka, sizegate: &Sizegate) -> Entries {
    let mut entries = Entries::new();
    for route in [
        "/",
        "/livez",
        "/readyz",
        "/metrics",
        "/metrics?histograms=all",
        "/api/v1/no-such-route",
    ] {
        list_route(sizegate.admin(), route, &mut entries);
    }
    for route in ROUTES {
        list_route(sizegate.admin(), &format!("/api/v1/{route}"), &mut entries);
    }
    for route in [
        "status",
        "topics",
        "refusals",
        "refusals/recent",
        "clients",
        "lingering",
        "claims",
    ] {
        list_route(
            sizegate.admin(),
            &format!("/api/v1/{route}?peers=1"),
            &mut entries,
        );
    }
    for topic in ["orders", "loans", "logs"] {
        let question = json!({
            "topic": topic, "value_bytes": 100_000, "key_bytes": 1, "headers_bytes": 10, "headers": 1, "compressed_bytes": 90_000,
            "max_request_size": 1_000_000, "buffer_memory": 1_000_000, "client": "java", "client_id": "app", "records": 1,
        });
        let (status, body) = http::request(
            sizegate.admin(),
            "POST",
            "/api/v1/explain",
            &question.to_string(),
        )
        .unwrap();
        assert_eq!(status, 200, "{body}");
        list_json(&body, "POST /api/v1/explain", &mut entries);
        list_fields(&question, "POST /api/v1/explain accepts ", &mut entries);
    }
    let process_metrics = Regex::new(r"(?m)^# TYPE (process_.*)$").unwrap();
    let metrics = sizegate.get("/metrics").1;
    entries.extend(
        process_metrics
            .captures_iter(&metrics)
            .map(|name| format!("GET /metrics: {}", &name[1])),
    );
    list_json(
        &sizegate.log_line(&[r#""gate":"record""#]),
        "log line of a refusal",
        &mut entries,
    );
    let record = eventually(HANG_TIMEOUT, "the first refusal record", || {
        let stored = admin::fetch_stored(&kafka.bootstrap(), "refusals", 0, 1 << 20);
        let stored = String::from_utf8_lossy(&stored).into_owned();
        let mut values = stored.match_indices("{\"").map(|(at, _)| {
            serde_json::Deserializer::from_str(&stored[at..])
                .into_iter::<Value>()
                .next()?
                .ok()
        });
        values.find_map(|value| value.filter(|value| value["gate"] == "record"))
    });
    list_fields(&record, "record in refusals.topic: ", &mut entries);
    entries
}

/// Lists the fields that appear only after clients have misbehaved for a while. To avoid that wait,
/// starts an admin server with prepared state.
fn list_observations(entries: &mut Entries) {
    let state = crate::external::page::crowd::crowd();
    let topic = "orders".to_owned();
    let consumer = Peer::new("app", "java", "10.0.0.7:1");
    state.observed.oversized.record(OversizedFetch {
        topic: topic.clone(),
        partition: 0,
        offset: 0,
        consumer: consumer.clone(),
        batch_bytes: 2,
        largest_bytes: 2,
        setting: FetchSetting::Whole,
        setting_bytes: 1,
        note: "",
    });
    state.observed.stuck.record(StuckConsumer {
        topic,
        partition: 0,
        offset: 0,
        batch_offset: 0,
        consumer,
        batch_bytes: 2,
        served: 3,
        note: "",
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let shutdown = CancellationToken::new();
    let bound = sizegate::admin::serve(([127, 0, 0, 1], 0).into(), state, shutdown.clone());
    let (address, serving) = runtime.block_on(bound).unwrap();
    let server = std::thread::spawn(move || runtime.block_on(serving));
    for route in [
        "claims",
        "lingering",
        "fetch",
        "claims?peers=1",
        "lingering?peers=1",
        "fetch?peers=1",
    ] {
        list_route(address, &format!("/api/v1/{route}"), entries);
    }
    let question = r#"{"topic": "orders"}"#;
    let (_, explained) = http::request(address, "POST", "/api/v1/explain", question).unwrap();
    list_json(&explained, "POST /api/v1/explain", entries);
    shutdown.cancel();
    server.join().unwrap();
}

/// Runs a command with `--output json`, and lists its exit code and its fields.
fn list_command(line: &str, more: &[&str], entries: &mut Entries) {
    let output = Command::new(program())
        .args(line.split(' '))
        .args(more)
        .arg("--output=json")
        .output()
        .unwrap();
    entries.insert(format!("{line} exits {}", output.status.code().unwrap()));
    list_json(&String::from_utf8(output.stdout).unwrap(), line, entries);
}

fn assert_all_commands_are_run(command: &clap::Command, path: &str, entries: &Entries) {
    if command
        .get_arguments()
        .any(|arg| arg.get_long() == Some("output"))
    {
        let is_run = entries.iter().any(|entry| entry.starts_with(path));
        assert!(is_run, "add `{path}` to COMMANDS in {}", file!());
    }
    for subcommand in command.get_subcommands() {
        assert_all_commands_are_run(
            subcommand,
            &format!("{path}{} ", subcommand.get_name()),
            entries,
        );
    }
}

/// Runs the commands that need no cluster, with input files that make them print their optional
/// fields.
fn list_offline_commands(entries: &mut Entries) {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, content: &str| {
        let file = dir.path().join(name);
        std::fs::write(&file, content).unwrap();
        file.display().to_string()
    };
    // A few large records account for most of the bytes, so `suggest` recommends both a tighter
    // limit and offloading.
    let buckets = [
        ("256", 9_999),
        ("512", 9_999),
        ("4194304", 9_999),
        ("8388608", 10_000),
        ("+Inf", 10_000),
    ]
    .map(|(le, count)| {
        format!("sizegate_record_bytes_bucket{{topic=\"t\",le=\"{le}\"}} {count}\n")
    });
    list_command(
        "suggest",
        &["--from", &write("metrics.txt", &buckets.concat())],
        entries,
    );

    let [old, new] = [("old.yaml", 2), ("new.yaml", 1)].map(|(name, mib)| {
        write(name, &format!("cluster: {{bootstrap_servers: [localhost:9092]}}\nlimits: {{record_bytes: {mib}MiB}}"))
    });
    list_command(
        "check --no-secrets",
        &["--config", &new, "--against", &old],
        entries,
    );

    let certs = Certs::generate(dir.path());
    let ca = certs.ca();
    let cert = certs.cert("server");
    let key = certs.key("server");
    let secured = json!({
        "cluster": {
            "bootstrap_servers": ["localhost:9092"],
            "tls": {"ca_file": ca, "cert_file": cert, "key_file": key, "server_name": "localhost"},
            "admin": {"sasl": {"mechanism": "PLAIN", "username": "admin", "password": "secret"}},
        },
        "listener": {
            "bind": "127.0.0.1:19092",
            "tls": {"cert_file": cert, "key_file": key, "client_ca_file": ca},
            "sni": {"bootstrap": "kafka.example", "node": "b{node_id}.kafka.example", "advertised_port": 443},
        },
    });
    list_command(
        "check",
        &["--config", &write("secured.yaml", &secured.to_string())],
        entries,
    );
}

fn list_commands(sizegate: &mut Sizegate) -> Entries {
    let mut entries = Entries::new();
    let from = format!("http://{}", sizegate.admin());
    list_command("suggest --at-least 1", &["--from", &from], &mut entries);
    list_command(
        "claim capacity --events-per-day 1000 --value-bytes 300000 --kafka-gb-month 1 --store-gb-month 1",
        &[],
        &mut entries,
    );
    list_command("check --bootstrap-servers no-port", &[], &mut entries);
    list_offline_commands(&mut entries);
    let config = sizegate.process().dir().join("sizegate.yaml");
    for line in COMMANDS {
        list_command(line, &["--config", config.to_str().unwrap()], &mut entries);
    }
    let lagging = ["--config", config.to_str().unwrap(), "--lag", "30d"];
    list_command("claim retention-check", &lagging, &mut entries);
    assert_all_commands_are_run(&Cli::definition(), "", &entries);
    entries
}

#[test]
fn json_fields_exit_codes_and_refusal_fields() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let claims = Claims::new(&kafka);
    kafka.alter_topic_config(REDEEMED_TOPIC, &[("retention.ms", Some("86400000"))]);
    for name in [
        "zipped",
        "coded",
        "main",
        "main-dlt",
        "refusals",
        "logs",
        "logs.oversized",
    ] {
        kafka.create_topic(name, 1, 1, &[]);
    }
    for (name, bytes) in [("narrow", "2000"), ("free", "2000"), ("wide", "5000000")] {
        kafka.create_topic(name, 1, 1, &[("max.message.bytes", bytes)]);
    }
    let orders = kafka.create_topic("orders", 1, 1, &[]);
    let store = |address: &str, bytes| {
        let part = Part::new(
            &orders,
            batch([Record::filled(bytes)]).base_timestamp(-1).build(),
        );
        assert_eq!(Connection::open(address).produce(9, 1, &[part])[0].code, 0);
    };
    // This record bypasses the proxy, so that `scan` finds a violation.
    store(&kafka.bootstrap(), 2_000);
    let mut sizegate = Sizegate::builder(&kafka.bootstrap())
        .listener("frame_bytes: 2MiB")
        .yaml(&format!("{SETTINGS}{}{}", claims.rule(), claims.section()))
        .start();
    store(&sizegate.node(1), 900);
    claims.run_round(&sizegate, 0);

    let mut refusals = Entries::new();
    refuse_batches(&kafka, &sizegate, &mut refusals);
    for (case, topic) in [("record", "orders"), ("diverted", "logs")] {
        let message = send_mixed_batch(&kafka, &sizegate, topic);
        list_refusal(case, message.as_deref(), &mut refusals);
    }
    // Divert the same record twice. The `divert` commands detect the second copy as a repeat and
    // withhold it.
    let logs = sizegate_test_support::Topic {
        name: "logs".to_owned(),
        id: Default::default(),
    };
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let retried = [Part::new(
        &logs,
        batch([Record::filled(2_000)])
            .base_timestamp(now_ms)
            .build(),
    )];
    for _ in 0..2 {
        assert_eq!(
            Connection::open(sizegate.node(1)).produce(9, 1, &retried)[0].code,
            0
        );
    }
    // A large record with an old timestamp is listed as an unconfirmed wait.
    let late_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - 1_000;
    let late = Part::new(
        &orders,
        batch([Record::filled(20_000)])
            .base_timestamp(late_ms)
            .build(),
    );
    assert_eq!(
        Connection::open(sizegate.node(1)).produce(9, 1, &[late])[0].code,
        10
    );
    refuse_configs(&sizegate, &mut refusals);

    sizegate.process().signal("HUP");
    eventually(
        HANG_TIMEOUT,
        "a reload, and a record in the fallback topic",
        || {
            admin::fetch_stored(&sizegate.bootstrap(), MISSING_OBJECTS_TOPIC, 0, 1 << 20);
            let is_reloaded = sizegate.json("/api/v1/status")["reload"].is_object();
            (is_reloaded
                && kafka.latest_offset(&format!("{MISSING_OBJECTS_TOPIC}.claim.missing"), 0) > 0)
                .then_some(())
        },
    );
    eventually(HANG_TIMEOUT, "a missing fallback topic is noticed", || {
        (sizegate.json("/api/v1/claims")["missing_fallback_topics"] != json!([])).then_some(())
    });
    let mut api = list_proxy(&kafka, &sizegate);
    list_observations(&mut api);
    let outputs = list_commands(&mut sizegate);

    snapshot::check_all(&[
        ("refusals", &refusals),
        ("http", &api),
        ("outputs", &outputs),
    ]);
}
