//! Tests that `sizegate suggest` derives rules from a running proxy's metrics, and that `check`
//! accepts those rules.

use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Record, Sizegate, batch, batch_of_bytes, eventually,
};

use crate::suggest::{check, sizegate, stdout};

#[test]
fn limits_suggested_from_a_running_proxy_accept_the_traffic_that_it_measured() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate_ = Sizegate::start(kafka, "inspection: {decode: always}");
    let topic = kafka.topic("suggested", 1, &[("retention.ms", "-1")]);
    let mut connection = Connection::open(sizegate_.bootstrap());
    let mut send = |records| connection.produce(12, -1, &[Part::new(&topic, records)])[0].code;
    for n in 0..200 {
        assert_eq!(
            send(batch((0..10).map(|_| Record::random(700, n))).build()),
            0
        );
    }
    assert_eq!(send(batch_of_bytes(40_000).build()), 0);
    let from = format!("http://{}", sizegate_.admin());
    let yaml = eventually(
        std::time::Duration::from_mins(1),
        "the proxy has measured the records",
        || {
            let output = sizegate(&["suggest", "--from", &from, "--topic", &topic.name]);
            output.status.success().then(|| stdout(&output))
        },
    );
    assert!(yaml.contains("record_bytes: 128KiB   # refuses none of 2001 records; p99.9 + 25%: 16KiB, refuses 1 of 2001"), "{yaml}");
    assert!(
        yaml.contains("batch_bytes: inherit   # 201 batches, none above 64KiB"),
        "{yaml}"
    );
    let brokers = &check(&yaml)["config"]["cluster"]["bootstrap_servers"];
    assert_eq!(
        *brokers,
        serde_json::Value::from_iter(kafka.bootstrap().split(',')),
        "{yaml}"
    );
    // When the suggested rules are enforced, the same traffic passes, and a record just above the
    // limit is refused.
    let rules = &yaml[yaml.find("rules:").unwrap()..];
    let enforced = Sizegate::start(kafka, rules);
    let mut connection = Connection::open(enforced.bootstrap());
    let mut send = |records| connection.produce(12, -1, &[Part::new(&topic, records)])[0].code;
    assert_eq!(send(batch_of_bytes(40_000).build()), 0);
    assert_eq!(send(batch([Record::filled(65_530)]).build()), 0);
    // The accepted batches are far enough below the suggested limits that `near_limit_total` does
    // not count them.
    let near = [("topic", &*topic.name)];
    assert_eq!(enforced.metrics().sum("near_limit_total", &near), 0.0);
    assert_eq!(send(batch([Record::filled(131_066)]).build()), 10);
}

#[test]
fn refused_and_diverted_traffic_is_disclosed_and_keeps_the_current_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    for (action, disclosure) in [
        ("reject", "2 refused batches"),
        ("divert", "2 diverted records"),
    ] {
        let topic = kafka.topic("excluded", 1, &[]);
        kafka.create_topic(&format!("{}.oversized", topic.name), 1, 1, &[]);
        let rule = format!(
            "{{name: r, topics: [{}], limits: {{record_bytes: 200KiB}}, action: {action}}}",
            topic.name
        );
        let proxy = Sizegate::start(
            kafka,
            &format!("inspection: {{decode: always}}\nrules: [{rule}]"),
        );
        let mut connection = Connection::open(proxy.bootstrap());
        let mut send = |count, bytes| {
            let records = batch((0..count).map(|_| Record::filled(bytes))).build();
            connection.produce(9, -1, &[Part::new(&topic, records)]);
        };
        let suggest = |path: &str| {
            let yaml = stdout(&sizegate(&[
                "suggest",
                "--from",
                &format!("http://{}{path}", proxy.admin()),
            ]));
            // Drop the first line, which contains the source URL.
            yaml.split_once('\n').unwrap().1.to_owned()
        };
        send(100, 9_000);
        assert!(suggest("").contains("record_bytes: 32KiB"));
        assert_eq!(suggest("/metrics"), suggest(""));
        send(1, 400_000);
        send(1, 400_000);
        let yaml = suggest("");
        assert!(
            yaml.contains(disclosure) && yaml.contains("record_bytes: 200KiB"),
            "{yaml}"
        );
        check(&yaml);
    }
}
