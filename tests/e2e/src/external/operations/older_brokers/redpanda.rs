//! Tests a service that omits a limit from its configs, or reports one that it does not enforce, as
//! Redpanda does.

use kafka_protocol::messages::ApiKey;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Sizegate, batch_of_bytes, command,
};

use super::relay::{OldBrokers, Versions};

const VERSIONS: Versions = &[
    (ApiKey::Produce, 7),
    (ApiKey::Metadata, 8),
    (ApiKey::DescribeConfigs, 2),
];

#[test]
fn check_says_that_it_could_not_compare_an_omitted_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    kafka.topic("omitted", 1, &[]);
    for omitted in [
        &[("message.max.bytes", None)],
        &[("max.message.bytes", None)],
    ] {
        let relay = OldBrokers::start(&[kafka.bootstrap()], VERSIONS);
        relay.configs.set(omitted).unwrap();
        let yaml = format!("cluster: {{bootstrap_servers: ['{}']}}", relay.address(1));
        let report = command::sizegate(&["check", "--cluster", "--output=json"], &yaml).json();
        let mut advice = report["advice"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it.as_str().unwrap());
        assert!(
            advice.any(|it| it.starts_with("not checked: ") && it.contains(omitted[0].0)),
            "{report}"
        );
    }
}

#[test]
fn redpanda_has_no_segment_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("segments", 1, &[]);
    for (cluster_id, has_limit) in [("redpanda.5f1c", false), ("other", true)] {
        let relay = OldBrokers::start(&[kafka.bootstrap()], VERSIONS);
        relay.cluster_id.set(cluster_id).unwrap();
        relay
            .configs
            .set(&[("segment.bytes", Some("100000"))])
            .unwrap();
        let sizegate = Sizegate::builder(&relay.address(1)).start();
        let part = Part::new(&topic, batch_of_bytes(200_000).build());
        let response = Connection::open(sizegate.node(1))
            .produce(7, -1, &[part])
            .remove(0);
        assert_eq!(response.code != 0, has_limit, "{cluster_id}: {response:?}");
        let yaml = format!("cluster: {{bootstrap_servers: ['{}']}}", relay.address(1));
        let ran = command::sizegate(&["explain", &topic.name, "--value-bytes", "200000"], &yaml);
        assert_eq!(ran.code, i32::from(has_limit), "{ran:?}");
    }
}
