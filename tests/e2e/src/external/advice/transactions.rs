//! Tests that a message reports a failed transaction exactly if the refusal is final.

use sizegate_test_support::client::produce_request;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Program, Record, Sizegate, batch,
};

/// Lists the proxy's messages that report a failed transaction, and checks that exactly these have
/// the field, once.
fn reports(proxy: &Sizegate) -> Vec<String> {
    let refusals = proxy.json("/api/v1/refusals");
    let texts = refusals["refusals"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["text"].as_str().unwrap().to_owned());
    Vec::from_iter(texts.filter(|text| {
        let is_report = text.contains("The whole transaction ");
        assert_eq!(
            text.matches("producer_stops=1").count(),
            usize::from(is_report),
            "{text}"
        );
        is_report
    }))
}

#[test]
fn observing_and_enforcing_report_the_transactions_that_java_cannot_commit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = tempfile::tempdir().unwrap();
    let claim_check = format!(
        "claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: '{}'}}]}}",
        store.path().display(),
        "s".repeat(32)
    );
    // Hex digits compress to half their size, so the large record fits 64 KiB alone, but not with
    // the others.
    for (rule, codec, content, fails) in [
        ("limits: {record_bytes: 64KiB}", "none", "hex", true),
        ("limits: {batch_bytes: 64KiB}", "zstd", "random", true),
        ("limits: {batch_bytes: 64KiB}", "zstd", "hex", false),
        (
            "limits: {batch_bytes: 64KiB, record_bytes: 60KiB}",
            "zstd",
            "hex",
            true,
        ),
        (
            "limits: {batch_bytes: 64KiB}, error_code: INVALID_RECORD",
            "zstd",
            "hex",
            true,
        ),
        ("limits: {uncompressed_bytes: 128KiB}", "none", "hex", false),
        (
            "limits: {record_bytes: 64KiB}, action: offload",
            "none",
            "hex",
            false,
        ),
    ] {
        for (mode, words) in [
            ("observe", "transaction would fail."),
            ("enforce", "transaction fails."),
        ] {
            let topic = kafka.topic("transaction", 1, &[]).name;
            let case = format!("{mode} {rule} {content}");
            let rule = format!("{{name: r, topics: [{topic}], remedy: 'Send a link.', {rule}}}");
            let proxy = Sizegate::start(
                kafka,
                &format!("mode: {mode}\n{claim_check}\nrules: [{rule}]"),
            );
            let sent = Program::java("SendSizes", LATEST_KAFKA)
                .arg("bootstrap", proxy.bootstrap())
                .arg("topic", &topic)
                .arg("values", "500,".repeat(99) + "100000")
                .arg("content", content)
                .arg("together", true)
                .arg("p.compression.type", codec)
                .arg("p.transactional.id", &topic)
                .run();
            assert_eq!(
                sent.only("transaction", "commit")["ok"],
                !fails || mode == "observe",
                "{case}"
            );
            let metrics = proxy.metrics();
            assert!(
                metrics.has("violations_total") || metrics.has("claim_offloaded_records_total"),
                "{case}"
            );
            let reports = reports(&proxy);
            assert_eq!(!reports.is_empty(), fails, "{case}: {reports:?}");
            assert!(
                reports
                    .iter()
                    .all(|text| text.contains(words) && text.contains("Send a link.")),
                "{reports:?}"
            );
            let recent = proxy.get("/api/v1/refusals/recent").1;
            assert_eq!(
                recent.contains("\"producer_stops\":true"),
                fails,
                "{case}: {recent}"
            );
        }
    }
}

#[test]
fn a_producer_that_also_stops_and_a_request_above_the_frame_limit_get_the_field_once() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("transaction", 1, &[]);
    let proxy = Sizegate::builder(&kafka.bootstrap())
        .listener("frame_bytes: 256KiB")
        .yaml("limits: {record_bytes: 64KiB}")
        .start();
    for (software, bytes) in [
        ("kgo", 100_000),
        ("kafka-python", 100_000),
        ("librdkafka", 300_000),
    ] {
        let mut connection = Connection::open(proxy.node(1));
        connection.api_versions(software, "3.0.0");
        let records = batch([Record::filled(100), Record::filled(bytes)])
            .producer(7, 0, 0)
            .transactional();
        connection.ask(
            &produce_request(Some("id"), -1, &[Part::new(&topic, records.build())]),
            9,
        );
    }
    assert_eq!(reports(&proxy).len(), 3);
}

#[test]
fn a_request_above_the_frame_limit_fails_javas_transaction_only_if_its_batch_cannot_be_split() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    for (values, fails) in [("100000,100000,100000", false), ("300000", true)] {
        let topic = kafka.topic("transaction", 1, &[]).name;
        let proxy = Sizegate::builder(&kafka.bootstrap())
            .listener("frame_bytes: 256KiB")
            .start();
        let sent = Program::java("SendSizes", LATEST_KAFKA)
            .arg("bootstrap", proxy.bootstrap())
            .arg("topic", &topic)
            .arg("values", values)
            .arg("together", true)
            .arg("p.transactional.id", &topic)
            .run();
        assert_eq!(sent.only("transaction", "commit")["ok"], !fails, "{values}");
        assert!(
            proxy.metrics().sum("frames_refused_total", &[]) >= 1.0,
            "{values}"
        );
        assert_eq!(reports(&proxy).len(), usize::from(fails), "{values}");
    }
}
