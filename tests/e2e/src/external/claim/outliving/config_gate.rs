//! Tests the `config` gate on a topic that outlives the objects, and on brokers whose default retention does.

use sizegate_test_support::stores::Store;
use sizegate_test_support::{Connection, Kafka, KafkaOptions, LATEST_KAFKA, Sizegate, command};

use super::{Deployment, MONTH, assert_mentions, both_stores, deploy};
use crate::external::claim::deployment::cluster;
use crate::governed::set;

const POLICY_VIOLATION: i16 = 44;
/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

#[test]
fn a_retention_that_already_outlives_the_objects_may_grow() {
    let mut deployment = deploy();
    deployment.stores = both_stores(&deployment.store, &deployment.reference);
    let (topic, two_months) = (deployment.create_topic("", 1, &[MONTH]), "5184000000");
    let explained = deployment.run(&[
        "explain",
        &topic.name,
        "--set",
        &format!("retention.ms={two_months}"),
    ]);
    assert_eq!(explained.code, 0, "{explained:?}");
    let proxy = deployment.start();
    let change = [(SET, MONTH.0, Some(two_months))];
    let (code, said) = set(
        &mut Connection::open(proxy.bootstrap()),
        &topic.name,
        &change,
    );
    assert_eq!(code, 0, "{said}");
}

#[test]
fn a_short_retention_may_be_deleted_only_if_the_brokers_default_is_short_too() {
    let long = KafkaOptions::default().property("log.retention.hours", "720");
    let long = Kafka::start(LATEST_KAFKA, long);
    let short = Kafka::shared(LATEST_KAFKA);
    let mut deployment = Deployment::new(short, "default", Store::folder());
    deployment.rules = deploy().rules.replace("topics: [", "topics: ['default*', ");
    for (kafka, expected) in [(short, 0), (&long, POLICY_VIOLATION)] {
        let topic = kafka.topic("default", 1, &[("retention.ms", "86400000")]);
        let yaml = cluster(kafka) + &deployment.policy();
        let explained =
            command::sizegate(&["explain", &topic.name, "--set", "retention.ms="], &yaml);
        assert_eq!(explained.code, i32::from(expected != 0), "{explained:?}");
        let proxy = Sizegate::start(kafka, &deployment.policy());
        let deletion = [(DELETE, "retention.ms", None)];
        let (code, said) = set(
            &mut Connection::open(proxy.bootstrap()),
            &topic.name,
            &deletion,
        );
        assert_eq!(code, expected, "{said}");
        if code != 0 {
            assert_mentions(&said, "would be needed for 38d");
        }
    }
}
