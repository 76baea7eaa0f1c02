//! `sizegate suggest`: from a file and from a running proxy, to rules that `check` accepts.

use sizegate_test_support::{
    Connection, Kafka, Part, Record, Sizegate, batch, batch_of_bytes, eventually,
};

use crate::suggest::{check, sizegate, stdout};

#[test]
fn limits_suggested_from_a_running_proxy_accept_the_traffic_that_it_measured() {
    let kafka = Kafka::shared("4.4.0");
    let sizegate_ = Sizegate::start(kafka, "inspection: {decode: always}");
    let topic = kafka.topic("suggested", 1, &[("retention.ms", "-1")]);
    let mut connection = Connection::open(sizegate_.bootstrap());
    let mut send = |records| connection.produce(12, -1, &[Part::new(&topic, records)])[0].code;
    for n in 0..200 {
        assert_eq!(
            send(batch((0..10).map(|_| Record::of_random(700, n))).build()),
            0
        );
    }
    assert_eq!(send(batch_of_bytes(40_000).build()), 0);
    let from = format!("http://{}", sizegate_.admin());
    let yaml = eventually(
        std::time::Duration::from_secs(60),
        "records measured",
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
    // In force, they let the same pass; one byte above, they do not.
    let rules = &yaml[yaml.find("rules:").unwrap()..];
    let enforced = Sizegate::start(kafka, rules);
    let mut connection = Connection::open(enforced.bootstrap());
    let mut send = |records| connection.produce(12, -1, &[Part::new(&topic, records)])[0].code;
    assert_eq!(send(batch_of_bytes(40_000).build()), 0);
    assert_eq!(send(batch([Record::of_a(65_530)]).build()), 0);
    // Nothing that was measured is near what is suggested.
    let near = [("topic", &*topic.name)];
    assert_eq!(enforced.metrics().sum("near_limit_total", &near), 0.0);
    assert_eq!(send(batch([Record::of_a(131_066)]).build()), 10);
}
