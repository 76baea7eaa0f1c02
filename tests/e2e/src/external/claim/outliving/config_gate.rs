//! Tests the `config` gate where a topic's retention, or the brokers' default, exceeds that of the
//! stored objects.

use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::relay::{Configs, Relay};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Sizegate, Topic, command,
};

use super::{Deployment, MONTH, assert_mentions, both_stores, deploy, is_acknowledged, objects};
use crate::external::claim::deployment::cluster;
use crate::external::security::without_login;
use crate::governed::{create, set};

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const POLICY_VIOLATION: i16 = 44;
/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

#[test]
fn a_retention_that_already_outlives_the_objects_may_grow() {
    let mut deployment = deploy();
    deployment.stores = both_stores(&deployment.store, &deployment.reference);
    let topic = deployment.create_topic("", 1, &[MONTH]);
    let two_months = "5184000000";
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

#[test]
fn a_compacted_topic_is_created_without_describe_configs_if_there_is_a_reference_store() {
    let mut deployment = deploy();
    deployment.stores = both_stores(&deployment.store, &deployment.reference);
    let relay = Relay::start(&deployment.kafka.bootstrap());
    relay.set_configs(Configs::Failing(TOPIC_AUTHORIZATION_FAILED));
    let proxy = Sizegate::builder(&relay.bootstrap())
        .yaml(&deployment.policy())
        .start();
    let configs = [("cleanup.policy", Some("compact"))];
    let connection = &mut Connection::open(proxy.bootstrap());
    let (code, said) = create(connection, 7, &[(&deployment.stem, &configs)]).remove(0);
    assert_eq!(code, 0, "{said}");
    let topic = Topic {
        name: deployment.stem.clone(),
        id: Default::default(),
    };
    assert!(is_acknowledged(&proxy, &topic));
    assert_eq!(objects(&deployment), [0, 1]);
}

#[test]
fn a_replica_with_a_stale_password_refuses_to_delete_a_retention() {
    let mut deployment = deploy();
    let (topic, _) = without_login::topic_and_leader("stale", &[("retention.ms", "86400000")]);
    deployment.rules = deployment.rules.replace(&deployment.stem, &topic.name);
    let (user, _) = PLAIN_USER;
    let proxy = Sizegate::builder(&without_login::sasl_address(1))
        .cluster(&format!(
            "admin: {{sasl: {{mechanism: PLAIN, username: {user}, password: stale}}}}"
        ))
        .yaml(&deployment.policy())
        .start();
    let connection = &mut without_login::logged_in(&proxy.bootstrap());
    let (code, said) = set(connection, &topic.name, &[(DELETE, "retention.ms", None)]);
    assert_eq!(code, POLICY_VIOLATION, "{said}");
    assert_mentions(&said, "Set retention.ms explicitly");
    let week = [(SET, "retention.ms", Some("604800000"))];
    assert_eq!(set(connection, &topic.name, &week).0, 0);
}
