//! Tests the reports and the advice for records that are much larger than their compressed batches
//! or their tickets.

use std::fs;
use std::process::Command;

use bytes::Bytes;
use serde_json::{Value, json};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::fixtures::advice::merge;
use sizegate_test_support::inspect::make;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Program, Record, Sizegate, Topic, batch, command,
};

use crate::suggest::stdout;

const VALUE_BYTES: usize = 9_000_000;
/// The batch header, the record's fields before its value, and the value.
const BOUND: &str = "uncompressed_at_least_bytes=9000073 ";
/// The ways in which a topic limits the uncompressed size to 4 MiB.
const BROKER_LIMITS: [(&str, &str); 2] = [
    ("compression.type", "uncompressed"),
    ("max.decompressed.message.bytes", "4194304"),
];

/// Starts a proxy with this rule, and with the memory and connections of the example sidecar.
pub(super) fn sidecar(kafka: &Kafka, rule: &Value) -> Sizegate {
    Sizegate::builder(&kafka.bootstrap())
        .listener("max_connections: 150")
        .yaml(&format!("memory: {{limit: 128MiB}}\nrules: [{rule}]"))
        .start()
}

pub(super) fn zstd(records: impl IntoIterator<Item = Record>) -> Bytes {
    batch(records).codec(Codec::Zstd).build()
}

pub(super) fn json_record(seed: u64, bytes: usize) -> Record {
    Record::value(make::text(seed, bytes))
}

/// Sends a batch, and returns the message if it is refused.
pub(super) fn send(proxy: &Sizegate, topic: &Topic, records: &Bytes) -> Option<String> {
    let result = Connection::open(proxy.node(1))
        .produce(9, -1, &[Part::new(topic, records.clone())])
        .remove(0);
    (result.code != 0).then(|| result.text.unwrap())
}

pub(super) fn explain(proxy: &Sizegate, error: &str, more: &[&str]) -> String {
    let url = format!("http://{}", proxy.admin());
    let mut command = Command::new(program());
    command.args(["explain", "--proxy", &url, "--error", error]);
    String::from_utf8(command.args(more).output().unwrap().stdout).unwrap()
}

pub(super) fn answer(proxy: &Sizegate, error: &str, more: &[&str]) -> Value {
    serde_json::from_str(&explain(proxy, error, &[more, &["--output=json"]].concat())).unwrap()
}

/// Runs the printed commands, and pastes the printed settings into the rule.
pub(super) fn follow(answer: &Value, rule: &mut Value) {
    for change in answer["changes"].as_array().unwrap() {
        let paste = change["paste"].as_str().unwrap();
        match change["kind"].as_str().unwrap() {
            "topic" => drop(command::kafka_tool(paste)),
            "rule" => merge(rule, paste),
            _ => panic!("{answer:#}"),
        }
    }
}

/// Sends 9 MB of JSON, explains the text that `error_of` selects, follows the steps once, and sends
/// it again.
fn assert_delivered_after_one_round(
    producer: impl Fn() -> Program,
    error_of: impl Fn(&Sizegate, &Value) -> String,
) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("large-json", 1, &[]).name;
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, make::text(1, VALUE_BYTES)).unwrap();
    let produce = |proxy: &Sizegate| {
        let sent = producer()
            .arg("bootstrap", proxy.bootstrap())
            .arg("topic", &topic)
            .arg("file", file.path().display())
            .arg("values", VALUE_BYTES)
            .run();
        sent.only("record", 0).clone()
    };
    let limits = json!({"record_bytes": "512KiB", "uncompressed_bytes": "2MiB"});
    let mut rule = json!({"name": "r", "topics": [topic], "limits": limits});
    let proxy = sidecar(kafka, &rule);
    let error = error_of(&proxy, &produce(&proxy));
    assert!(error.contains("gate=batch "), "{error}");
    let answer = answer(&proxy, &error, &[]);
    follow(&answer, &mut rule);
    let sent = produce(&sidecar(kafka, &rule));
    assert_eq!(sent["ok"], true, "{sent}\n{error}\n{rule}");
    assert_eq!(kafka.latest_offset(&topic, 0), 1);
    assert!(error.contains(BOUND), "{error}");
    assert_eq!(answer["diagnosis"]["missing"][0], "exact size");
}

#[test]
fn one_round_of_steps_for_javas_exception_delivers_9_mb_of_json() {
    assert_delivered_after_one_round(
        || {
            Program::java("SendSizes", LATEST_KAFKA)
                .arg("p.compression.type", "zstd")
                .arg("p.max.request.size", 16 << 20)
        },
        |_, sent| {
            ["exception", "text"]
                .map(|key| sent[key].as_str().unwrap())
                .join(": ")
        },
    );
}

#[test]
fn one_round_of_steps_for_the_log_line_delivers_librdkafkas_9_mb_of_json() {
    assert_delivered_after_one_round(
        || {
            Program::python("produce.py")
                .arg("client", "confluent")
                .arg("codec", "zstd")
        },
        |proxy, _| proxy.log_line(&["sizegate refused"]),
    );
}

/// Has the broker refuse a batch that a new proxy samples, and returns the explanation.
fn refused_by_broker(config: (&str, &str), records: &Bytes) -> (Sizegate, Topic, String) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("stored", 1, &[("max.message.bytes", "4194304"), config]);
    let proxy = Sizegate::start(kafka, "");
    let error = send(&proxy, &topic, records).unwrap();
    assert!(error.contains("refused_by=broker"), "{error}");
    (proxy, topic, error)
}

#[test]
fn the_brokers_refusal_of_a_sampled_record_has_its_size_and_the_steps_deliver_it() {
    let [stored, decompressed] = BROKER_LIMITS;
    for (config, small_records) in [(stored, 0), (decompressed, 0), (decompressed, 20)] {
        let small = vec![Record::filled(100); small_records];
        let records = zstd([json_record(1, VALUE_BYTES)].into_iter().chain(small));
        let (proxy, topic, error) = refused_by_broker(config, &records);
        assert!(error.contains(BOUND), "{error}");
        let answer = answer(&proxy, &error, &[]);
        let offline = answer["diagnosis"]["causes"][0]["change"]["paste"].as_str();
        assert!(offline.unwrap().ends_with("bytes=10485760"), "{answer:#}");
        follow(&answer, &mut Value::Null);
        assert_eq!(send(&proxy, &topic, &records), None);
        // The sample stopped inside the record, and its declared length is no measurement.
        let metrics = proxy.metrics();
        for name in ["uncompressed_bytes_total", "record_bytes_sum"] {
            assert_eq!(metrics.sum(name, &[("topic", &topic.name)]), 0.0, "{name}");
        }
    }
}

#[test]
fn a_bound_within_the_brokers_limit_is_not_called_accepted_and_lowers_no_limit() {
    let small = (2..32).map(|seed| json_record(seed, 100_000));
    let large = json_record(1, VALUE_BYTES);
    let records = zstd(small.chain([large.clone()]));
    for config in BROKER_LIMITS {
        let (proxy, topic, error) = refused_by_broker(config, &records);
        let text = explain(&proxy, &error, &[]).replace('\n', " ");
        assert!(
            text.contains("cannot tell") && text.contains("--value-bytes"),
            "{text}"
        );
        assert!(
            !text.contains("accepts") && !text.contains("--add-config"),
            "{text}"
        );
        assert_eq!(answer(&proxy, &error, &[])["passes"], Value::Null);
        // The size also completes a refusal that the proxy looks up.
        let sized = [&*topic.name, "--value-bytes=9000000"];
        let looked_up = answer(&proxy, "Broker: Message size too large", &sized);
        follow(&looked_up, &mut Value::Null);
        assert_eq!(send(&proxy, &topic, &zstd([large.clone()])), None);
    }
}

#[test]
fn a_limit_that_is_suggested_from_observed_violations_accepts_them() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("observed", 1, &[]);
    let limits = json!({"uncompressed_bytes": "1MiB"});
    let rule = json!({"name": "r", "topics": [topic.name], "limits": limits, "action": "observe"});
    let proxy = sidecar(kafka, &rule);
    let records = zstd((0..1_000).map(|seed| json_record(seed, 5_000)));
    for _ in 0..3 {
        assert_eq!(send(&proxy, &topic, &records), None);
    }
    let from = format!("--from=http://{}", proxy.admin());
    let yaml = stdout(&crate::suggest::sizegate(&[
        "suggest",
        &from,
        "--at-least=1",
    ]));
    assert!(yaml.contains("uncompressed_bytes: 16MiB"), "{yaml}");
    let enforcing = Sizegate::start(kafka, &yaml[yaml.find("rules:").unwrap()..]);
    assert_eq!(send(&enforcing, &topic, &records), None);
}

#[test]
fn scan_suggests_no_limit_from_the_sizes_of_tickets() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = tempfile::tempdir().unwrap();
    let [plain, zipped, small] = [(); 3].map(|()| kafka.topic("scan-tickets", 1, &[]));
    let yaml = format!(
        "claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: '{}'}}]}}\n\
         rules: [{{name: r, topics: ['scan-tickets*'], action: offload}}]",
        store.path().display(),
        "s".repeat(32)
    );
    let proxy = Sizegate::start(kafka, &yaml);
    let cluster = format!("cluster: {{bootstrap_servers: ['{}']}}", kafka.bootstrap());
    for (topic, codec, large_bytes, sample) in [
        (&plain, Codec::None, 400_000, "--sample=2"),
        (&zipped, Codec::Zstd, 400_000, "--sample=1"),
        (&small, Codec::Zstd, 300, "--sample=1"),
    ] {
        // The name of the ticket header in a key does not make a ticket.
        let ordinary = vec![Record::filled(300).key("x-claim-check"); 196];
        for records in [ordinary, vec![Record::filled(large_bytes); 4]] {
            assert_eq!(
                send(&proxy, topic, &batch(records).codec(codec).build()),
                None
            );
        }
        for config in [cluster.clone(), format!("{cluster}\n{yaml}")] {
            let text = command::sizegate(&["scan", &topic.name, sample], &config).out;
            let has_tickets = large_bytes > 300;
            assert_eq!(
                text.contains("tickets were measured"),
                has_tickets,
                "{text}"
            );
            assert_eq!(text.contains("refuses none"), !has_tickets, "{text}");
        }
    }
}
