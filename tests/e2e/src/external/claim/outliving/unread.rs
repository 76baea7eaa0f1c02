//! Tests large records for topics whose settings cannot be read, or only slowly.

use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::relay::{Configs, Relay};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Part, Program, Record, Sizegate, Topic, batch, eventually,
};

use super::{
    COMPACTED, Deployment, OVERSIZED_BYTES, WEEK, assert_mentions, both_stores, deploy,
    is_acknowledged, objects, producer, succeeds,
};
use crate::external::security::without_login;

const REQUEST_TIMED_OUT: i16 = 7;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

/// Starts a proxy behind a relay that applies `configs` to every DescribeConfigs response.
fn behind_relay(deployment: &Deployment, configs: Configs) -> (Relay, Sizegate) {
    let relay = Relay::start(&deployment.kafka.bootstrap());
    relay.set_configs(configs);
    let proxy = Sizegate::builder(&relay.bootstrap()).yaml(&deployment.policy());
    (relay, proxy.start())
}

#[test]
fn a_large_record_is_retried_until_the_settings_are_read() {
    for (action, configs, is_stored) in [
        ("offload", &WEEK[..], true),
        ("offload", &[COMPACTED], false),
        ("divert", &WEEK, true),
        ("divert", &[COMPACTED], false),
    ] {
        let mut deployment = deploy();
        if action == "divert" {
            deployment.rules = deployment
                .rules
                .replace("offload, offload: {above: 16KiB}", action);
        }
        let topic = deployment.create_topic("", 1, configs);
        let side = deployment.create_topic(".oversized", 1, &[]);
        let (relay, proxy) = behind_relay(&deployment, Configs::Failing(REQUEST_TIMED_OUT));
        let moved =
            || objects(&deployment)[0] as i64 + deployment.kafka.latest_offset(&side.name, 0);
        let part = Part::new(
            &topic,
            batch([Record::filled(OVERSIZED_BYTES).key("k")]).build(),
        );
        let response = Connection::open(proxy.bootstrap())
            .produce(9, -1, &[part])
            .remove(0);
        assert_eq!(response.code, 19, "{action}: {response:?}");
        assert_mentions(
            &response.text.unwrap(),
            &format!("the settings of {}", topic.name),
        );

        let patient = producer(&proxy, &topic, OVERSIZED_BYTES).arg("c.message.timeout.ms", 50_000);
        let sending = patient.spawn();
        let labels = [("verdict", "refused")];
        eventually(HANG_TIMEOUT, "librdkafka has retried", || {
            (proxy.metrics().sum("produce_batches_total", &labels) >= 3.0).then_some(())
        });
        assert_eq!(moved(), 0);
        relay.set_configs(Configs::Healthy);
        let acknowledged = sending.finish().lines_where("ok", true).len();
        assert_eq!(
            (acknowledged == 1, moved() == 1),
            (is_stored, is_stored),
            "{action} {configs:?}"
        );
    }
}

#[test]
fn unknown_settings_choose_the_reference_store_and_a_denial_warns_once() {
    for (code, warnings) in [(REQUEST_TIMED_OUT, 0), (TOPIC_AUTHORIZATION_FAILED, 1)] {
        let mut deployment = deploy();
        deployment.stores = both_stores(&deployment.store, &deployment.reference);
        let topic = deployment.create_topic("", 1, &WEEK);
        let (relay, proxy) = behind_relay(&deployment, Configs::Failing(code));
        let sent = producer(&proxy, &topic, "100000,100001").run();
        assert_eq!(sent.lines_where("ok", true).len(), 2);
        assert_eq!(objects(&deployment), [0, 2]);
        let log = proxy.log();
        let is_warning =
            |line: &&str| line.contains("DescribeConfigs") && line.contains("claim gc");
        assert_eq!(log.lines().filter(is_warning).count(), warnings, "{log}");

        // Follow the warning's advice, which is to grant the permission.
        relay.set_configs(Configs::Healthy);
        let permitted = Sizegate::builder(&relay.bootstrap()).yaml(&deployment.policy());
        assert!(is_acknowledged(&permitted.start(), &topic));
        assert_eq!(objects(&deployment), [1, 2]);
    }
}

#[test]
fn a_share_group_reads_a_topic_that_is_in_the_reference_store_only_because_of_a_denial() {
    let mut deployment = deploy();
    deployment.stores = both_stores(&deployment.store, &deployment.reference);
    let topic = deployment.create_topic("", 1, &WEEK);
    let (_relay, proxy) = behind_relay(&deployment, Configs::Failing(TOPIC_AUTHORIZATION_FAILED));
    assert!(is_acknowledged(&proxy, &topic));
    assert_eq!(objects(&deployment), [0, 1]);
    let consumer = Program::java_with("ShareTopics", deployment.kafka.version(), "kafka4")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topics", &topic.name)
        .spawn();
    let first = consumer.line("a record or a refusal", |_| true);
    assert_eq!(first["offset"], 0, "{first}");
}

#[test]
fn a_replica_with_a_stale_password_makes_only_members_and_acks_0_offload_by_age() {
    let kafka = without_login::kafka();
    let mut deployment = deploy();
    deployment.rules = deployment.rules.replace("], limits", "*], limits");
    let create = |suffix, config| {
        kafka.create_topic(&format!("{}{suffix}", deployment.stem), 1, 1, &[config])
    };
    let table = create("", COMPACTED);
    let dead_letters = create("-dlq", WEEK[0]);
    let (user, password) = PLAIN_USER;
    let start = |deployment: &Deployment| {
        Sizegate::builder(&without_login::sasl_address(1))
            .cluster(&format!(
                "admin: {{sasl: {{mechanism: PLAIN, username: {user}, password: stale}}}}"
            ))
            .yaml(&deployment.policy())
            .start()
    };
    let logged_in = |proxy: &Sizegate, topic: &Topic| {
        producer(proxy, topic, OVERSIZED_BYTES)
            .arg("c.security.protocol", "SASL_PLAINTEXT")
            .arg("c.sasl.mechanism", "PLAIN")
            .arg("c.sasl.username", user)
            .arg("c.sasl.password", password)
    };
    let proxy = start(&deployment);
    let sent = logged_in(&proxy, &table).arg("c.retries", 2).run();
    assert_mentions(&sent.only("ok", false)["text"], "NOT_ENOUGH_REPLICAS");
    proxy.log_line(&["the settings of", &table.name, "cluster.admin"]);
    assert_eq!(objects(&deployment), [0, 0]);
    assert!(succeeds(logged_in(&proxy, &dead_letters)));
    logged_in(&proxy, &table).arg("acks", 0).run();
    eventually(HANG_TIMEOUT, "the batch with acks=0 is stored", || {
        (objects(&deployment) == [2, 0]).then_some(())
    });

    deployment.stores = both_stores(&deployment.store, &deployment.reference);
    assert!(succeeds(logged_in(&start(&deployment), &table)));
    assert_eq!(objects(&deployment), [2, 1]);
}

#[test]
fn a_request_for_a_hundred_partitions_waits_for_slow_settings_once() {
    let deployment = deploy();
    let topic = deployment.create_topic("", 100, &WEEK);
    let (relay, proxy) = behind_relay(&deployment, Configs::Healthy);
    assert!(is_acknowledged(&proxy, &topic));
    relay.set_configs(Configs::Slow(Duration::from_mins(1)));
    let described_bytes = relay.response_bytes(ApiKey::DescribeConfigs);
    // Let the cached settings become old enough to be read again.
    std::thread::sleep(Duration::from_secs(1));
    let parts = Vec::from_iter((0..100).map(|partition| {
        Part::at(
            &topic,
            partition,
            batch([Record::random(20_000, partition as u64)]).build(),
        )
    }));
    // A wait of 250 ms for each batch would exceed the request's timeout.
    let responses = Connection::open(proxy.bootstrap()).produce(9, -1, &parts);
    assert!(responses.iter().all(|it| it.code == 0), "{responses:?}");
    assert!(relay.response_bytes(ApiKey::DescribeConfigs) > described_bytes);
    assert_eq!(objects(&deployment), [101, 0]);
}
