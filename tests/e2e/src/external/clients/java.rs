//! Tests each main feature with one real broker and Kafka's Java client. `make test` runs these
//! tests.

use serde_json::Value;
use sizegate_test_support::kafka::{SCRAM_256_USER, SCRAM_512_USER};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate, Topic, unique};

use crate::external::claim::delivery::{Replica, offloading};
use crate::external::claim::redeem::sha256;

/// The bytes that a record adds to a value of about 1,000 bytes, if its key is null. The record
/// length and the value length take two bytes each, and five other fields take one byte each.
const RECORD_FRAMING_BYTES: usize = 9;
const BATCH_HEADER_BYTES: usize = 61;
/// The bytes that the Java producer's size estimate adds to a value of about 1,000 bytes. These are
/// the batch header, `DefaultRecord.MAX_RECORD_OVERHEAD` (21), and 4 bytes for the key length, the
/// value length and the header count.
const ESTIMATE_OVERHEAD_BYTES: usize = BATCH_HEADER_BYTES + 21 + 4;

fn kafka() -> &'static Kafka {
    Kafka::shared(LATEST_KAFKA)
}

/// Creates a topic, and starts a proxy with one rule that applies these settings to the topic.
fn with_rule(settings: &str) -> (Sizegate, Topic) {
    let topic = kafka().topic("java", 1, &[]);
    let yaml = format!(
        "rules: [{{name: r, topics: ['{}'], {settings}}}]",
        topic.name
    );
    (Sizegate::start(kafka(), &yaml), topic)
}

fn list(sizes: &[usize]) -> String {
    Vec::from_iter(sizes.iter().map(usize::to_string)).join(",")
}

/// Returns a producer that sends compressible values of these sizes.
fn producer(proxy: &Sizegate, topic: &Topic, sizes: &[usize]) -> Program {
    Program::java("SendSizes", LATEST_KAFKA)
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &topic.name)
        .arg("content", "a")
        .arg("values", list(sizes))
}

/// Runs a producer and asserts that its first `accepted` records are stored, and that sizegate
/// refuses the next one.
fn assert_refused_after(accepted: usize, producer: Program, facts: &str) {
    let output = producer.run();
    for record in 0..accepted {
        assert_eq!(output.only("record", record)["ok"], true, "{output:?}");
    }
    let text = output.only("record", accepted)["text"].as_str();
    assert!(
        text.is_some_and(|text| text.starts_with("sizegate refused ") && text.contains(facts)),
        "{facts}: {output:?}"
    );
}

/// Consumes `count` records.
fn consume(bootstrap: &str, topic: &Topic, count: usize) -> Vec<Value> {
    let output = Program::java("Originals", LATEST_KAFKA)
        .arg("bootstrap", bootstrap)
        .arg("topic", &topic.name)
        .arg("records", count)
        .run();
    output
        .lines_where("partition", 0)
        .into_iter()
        .cloned()
        .collect()
}

/// Asserts that a consumer receives exactly the values that [`producer`] sends for these sizes.
fn assert_consumed(proxy: &Sizegate, topic: &Topic, sizes: &[usize]) {
    let records = consume(&proxy.bootstrap(), topic, sizes.len());
    assert_eq!(records.len(), sizes.len(), "{records:?}");
    for (record, size) in records.iter().zip(sizes) {
        assert_eq!(record["sha256"], sha256(&vec![b'A'; *size]), "{record}");
    }
}

#[test]
fn each_size_gate_accepts_its_limit_and_refuses_and_counts_one_byte_more() {
    let batch_bytes = BATCH_HEADER_BYTES + RECORD_FRAMING_BYTES;
    for (gate, part, overhead_bytes, codec) in [
        ("batch", "values", batch_bytes, "none"),
        ("uncompressed", "values", batch_bytes, "gzip"),
        ("record", "values", RECORD_FRAMING_BYTES, "lz4"),
        ("estimate", "values", ESTIMATE_OVERHEAD_BYTES, "snappy"),
        ("value", "values", 0, "zstd"),
        ("key", "keys", 0, "none"),
        ("headers", "headers", "h".len(), "none"),
    ] {
        let (proxy, topic) = with_rule(&format!("limits: {{{gate}_bytes: 1000}}"));
        let sizes = [999, 1_000, 1_001].map(|size| size - overhead_bytes);
        let producer = producer(&proxy, &topic, &[10; 3])
            .arg(part, list(&sizes))
            .arg("p.compression.type", codec);
        let facts = format!("[gate={gate} size_bytes=1001 limit_bytes=1000 ");
        assert_refused_after(2, producer, &facts);
        assert_eq!(kafka().latest_offset(&topic.name, 0), 2, "{gate}");
        let labels = [("topic", topic.name.as_str()), ("gate", gate)];
        assert_eq!(
            proxy.metrics().sum("violations_total", &labels),
            1.0,
            "{gate}"
        );
    }
}

#[test]
fn the_ratio_gate_refuses_a_large_batch_that_compresses_too_well() {
    let (proxy, topic) = with_rule("limits: {ratio: 100}");
    let producer = producer(&proxy, &topic, &[500_000, 2_000_000])
        .arg("p.compression.type", "zstd")
        .arg("p.max.request.size", 4_000_000);
    assert_refused_after(1, producer, "[gate=ratio ");
    assert_eq!(kafka().latest_offset(&topic.name, 0), 1);
}

#[test]
fn the_frame_gate_refuses_a_request_that_the_topic_would_accept() {
    let topic = kafka().topic("java", 1, &[("max.message.bytes", "4000000")]);
    let proxy = Sizegate::builder(&kafka().bootstrap())
        .listener("frame_bytes: 2MiB")
        .start();
    let producer =
        producer(&proxy, &topic, &[2_000_000, 2_100_000]).arg("p.max.request.size", 4_000_000);
    assert_refused_after(1, producer, "[gate=frame ");
    assert_eq!(kafka().latest_offset(&topic.name, 0), 1);
}

#[test]
fn the_codec_gate_refuses_a_large_batch_until_the_producer_compresses_it() {
    let (proxy, topic) = with_rule("codecs: {allow: [zstd], above: 10000}");
    assert_refused_after(1, producer(&proxy, &topic, &[100, 20_000]), "[gate=codec ");
    let compressing = producer(&proxy, &topic, &[20_000]).arg("p.compression.type", "zstd");
    compressing.run().only("ok", true);
    assert_consumed(&proxy, &topic, &[100, 20_000]);
}

#[test]
fn the_config_gate_refuses_a_topic_limit_above_the_rules_maximum() {
    let (proxy, topic) = with_rule("topic_config: {max_message_bytes: {max: 2000000}}");
    let steps =
        [2_000_000, 2_000_001].map(|bytes| format!("set:{}:max.message.bytes:{bytes}", topic.name));
    let output = Program::java("Configs", LATEST_KAFKA)
        .arg("bootstrap", proxy.bootstrap())
        .arg("steps", steps.join(","))
        .run();
    assert_eq!(output.only("ok", true)["step"], steps[0]);
    let refusal = output.only("exception", "PolicyViolationException");
    assert!(
        refusal["text"].as_str().unwrap().contains("[gate=config "),
        "{refusal}"
    );
}

#[test]
fn a_family_refuses_a_record_that_its_dead_letter_topic_could_not_store() {
    let main = unique("java");
    let topic = kafka().create_topic(&main, 1, 1, &[]);
    // Subtracting the default headroom of 65,536 bytes leaves a limit of 1,000 bytes for the main
    // topic.
    kafka().create_topic(
        &format!("{main}-dlt"),
        1,
        1,
        &[("max.message.bytes", "66536")],
    );
    let yaml = format!("families: {{members: [{{main: {main}, dead_letter: [{main}-dlt]}}]}}");
    let proxy = Sizegate::start(kafka(), &yaml);
    let sizes = [999, 1_000, 1_001].map(|size| size - BATCH_HEADER_BYTES - RECORD_FRAMING_BYTES);
    let facts = format!("size_bytes=1001 limit_bytes=1000 source=family member={main}-dlt ");
    assert_refused_after(2, producer(&proxy, &topic, &sizes), &facts);
    assert_eq!(kafka().latest_offset(&main, 0), 2);
}

#[test]
fn diverting_moves_the_oversized_record_of_a_batch_to_the_side_topic() {
    let (proxy, topic) = with_rule("limits: {value_bytes: 1000}, action: divert");
    let side = kafka().create_topic(&format!("{}.oversized", topic.name), 1, 1, &[]);
    let output = producer(&proxy, &topic, &[999, 1_001, 1_000])
        .arg("together", true)
        .arg("p.enable.idempotence", false)
        .run();
    assert_eq!(output.lines_where("ok", true).len(), 3, "{output:?}");
    assert_consumed(&proxy, &topic, &[999, 1_000]);
    assert_consumed(&proxy, &side, &[1_001]);
}

#[test]
fn the_claim_check_stores_a_large_value_in_a_folder_and_returns_it_to_a_consumer() {
    let store = Store::folder();
    let topic = kafka().topic("claims", 1, &[]);
    let mut proxy = Replica::start(kafka(), &offloading(&store.yaml()));
    let sizes = [100, 2_000_000];
    let output = producer(&proxy, &topic, &sizes)
        .arg("p.max.request.size", 4_000_000)
        .run();
    assert_eq!(output.lines_where("ok", true).len(), 2, "{output:?}");
    assert_eq!(store.keys().len(), 1);
    let ticket = &consume(&kafka().bootstrap(), &topic, 2)[1];
    assert_eq!(ticket["headers"][0], "x-claim-check");
    // A new process has no cache, so it must read the value from the folder.
    proxy.replace(&offloading(&store.yaml()));
    assert_consumed(&proxy, &topic, &sizes);
}

#[test]
fn a_reload_changes_the_limit() {
    let topic = kafka().topic("java", 1, &[]);
    let mut proxy = Replica::start(kafka(), "limits: {value_bytes: 1000}");
    assert_refused_after(
        1,
        producer(&proxy, &topic, &[1_000, 2_000]),
        " limit_bytes=1000 ",
    );
    proxy.reload("limits: {value_bytes: 2000}");
    assert_refused_after(
        1,
        producer(&proxy, &topic, &[2_000, 2_001]),
        " limit_bytes=2000 ",
    );
}

#[test]
fn limits_apply_over_tls_with_sasl_and_a_wrong_password_is_rejected() {
    let options = KafkaOptions {
        tls: true,
        sasl: true,
        ..KafkaOptions::default()
    };
    let kafka = Kafka::start(LATEST_KAFKA, options);
    let topic = kafka.topic("java", 1, &[]);
    let certs = kafka.certs();
    let (user, password) = SCRAM_512_USER;
    let proxy = Sizegate::builder(&kafka.sasl_tls_bootstrap())
        .cluster(&format!("tls: {{ca_file: {}}}", certs.ca().display()))
        .cluster(&format!(
            "admin: {{sasl: {{mechanism: SCRAM-SHA-512, username: {user}, password: {password}}}}}"
        ))
        .listener(&format!(
            "tls: {{cert_file: {}, key_file: {}}}",
            certs.cert("server").display(),
            certs.key("server").display()
        ))
        .yaml("limits: {value_bytes: 1000}")
        .start();
    let (user, password) = SCRAM_256_USER;
    let login = |password: &str| {
        let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
        let jaas = format!("{module} required username=\"{user}\" password=\"{password}\";");
        producer(&proxy, &topic, &[1_000, 1_001])
            .arg("p.security.protocol", "SASL_SSL")
            .arg("p.ssl.truststore.type", "PEM")
            .arg("p.ssl.truststore.location", certs.ca().display())
            .arg("p.sasl.mechanism", "SCRAM-SHA-256")
            .arg("p.sasl.jaas.config", jaas)
    };
    assert_refused_after(1, login(password), "[gate=value size_bytes=1001 ");
    let rejected = login("wrong").run_unchecked();
    assert!(
        rejected.stderr.contains("SaslAuthenticationException"),
        "{rejected:?}"
    );
    assert_eq!(kafka.latest_offset(&topic.name, 0), 1);
}
