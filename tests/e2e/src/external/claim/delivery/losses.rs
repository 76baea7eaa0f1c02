//! Tests that librdkafka passes many lost values without an error, that a redrive returns them in
//! order, and that a restored value is delivered.

use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use sizegate_test_support::store_link::Condition;
use sizegate_test_support::stores::{Bucket, Server, Store};
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, LATEST_KAFKA, Program, command, eventually, programs,
};

use super::{Replica, offloading, produce, read};
use crate::external::claim::redeem::sha256;

/// The time after which a consumer stops waiting for records and exits.
const CONSUMER_RUN_TIME: Duration = Duration::from_mins(3);
/// librdkafka reports an error for the tenth response without a record, unless that has a control
/// batch.
const VALUES: usize = 24;
/// The longest time for which a response waits for the store, plus a second.
const MAX_RESPONSE_WAIT: Duration = Duration::from_secs(6);
/// The age at which sizegate looks for a lost value again, plus a second.
const LOSS_AGE: Duration = Duration::from_secs(11);

#[test]
fn librdkafka_passes_many_lost_values_without_an_error_and_receives_them_in_order_after_a_redrive()
{
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 2, &[]);
    kafka.create_topic(&format!("{}.claim.missing", topic.name), 3, 1, &[]);
    let yaml = offloading(&store.yaml());
    let proxy = Replica::start(kafka, &yaml);
    let sent = Vec::from_iter((0..VALUES).map(|extra| "v".repeat(70_000 + extra)));
    for (partition, values) in (0..).zip(sent.chunks(sent.len() / 2)) {
        produce(
            &proxy,
            &topic,
            partition,
            &Vec::from_iter(values.iter().map(|it| it.clone().into_bytes())),
        );
    }
    let keys = store.keys();
    keys.iter().for_each(|key| store.delete(key));
    // A response has room for one value, so each partition takes a filler for each.
    let read_sizes = || {
        let output = Command::new(programs::script("install/debian.sh", &["kcat"]))
            .args([
                "-Ce",
                "-Xcheck.crcs=true",
                "-Xfetch.max.bytes=100000",
                "-Xmessage.max.bytes=100000",
            ])
            .args(["-b", &proxy.bootstrap(), "-t", &topic.name, "-f", "%p %S\n"])
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && !errors.contains("ERROR"),
            "{errors}"
        );
        let mut lines = Vec::from_iter(
            String::from_utf8(output.stdout)
                .unwrap()
                .lines()
                .map(str::to_owned),
        );
        lines.sort_by_key(|line| line.starts_with('1'));
        lines
    };
    assert_eq!(read_sizes(), [""; 0]);

    for value in &sent {
        let key = keys
            .iter()
            .find(|key| key.ends_with(&sha256(value.as_bytes())));
        store.put(key.unwrap(), value);
    }
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{yaml}",
        kafka.bootstrap()
    );
    let redriven = command::sizegate(
        &["claim", "redrive", &topic.name, "--apply", "--output=json"],
        &yaml,
    );
    assert_eq!(redriven.json()["back"], VALUES, "{redriven:?}");
    // The original records may be redeemed again too, so only the last ones of each partition are
    // the redriven.
    let read = read_sizes();
    for (partition, values) in sent.chunks(sent.len() / 2).enumerate() {
        let expected = Vec::from_iter(
            values
                .iter()
                .map(|value| format!("{partition} {}", value.len())),
        );
        let own = read
            .iter()
            .filter(|line| line.starts_with(&partition.to_string()));
        assert!(
            Vec::from_iter(own.cloned()).ends_with(&expected),
            "{read:?}"
        );
    }
}

#[test]
fn a_value_that_is_restored_while_librdkafka_is_away_reaches_it_and_a_new_consumer() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let bucket = Bucket::new(Server::S3sFs);
    let (link, linked) = bucket.behind_link();
    let store = Store::Bucket(bucket);
    let topic = kafka.topic("claims", 1, &[]);
    kafka.create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[]);
    let proxy = Replica::start(kafka, &offloading(&linked));
    let value = "v".repeat(100_000);
    let expected = produce(
        &proxy,
        &topic,
        0,
        &[value.clone().into_bytes(), "small".into()],
    );
    let key = store.keys().remove(0);
    store.delete(&key);

    // sizegate sends the consumer's last response while reads from the store still fail.
    link.set(Condition::Down);
    let consumer = Program::python("originals.py")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &topic.name)
        .arg("seconds", CONSUMER_RUN_TIME.as_secs())
        .spawn();
    let failures = |class| {
        let labels = [("topic", topic.name.as_str()), ("class", class)];
        proxy.metrics().sum("claim_redeem_failures_total", &labels)
    };
    eventually(HANG_TIMEOUT, "a read fails", || {
        (failures("transient") > 0.0).then_some(())
    });
    consumer.signal("STOP");
    sleep(MAX_RESPONSE_WAIT);
    link.set(Condition::Up);
    eventually(HANG_TIMEOUT, "the value is lost", || {
        (failures("missing") >= 2.0).then_some(())
    });
    store.put(&key, &value);
    sleep(LOSS_AGE);
    consumer.signal("CONT");
    let first = consumer.line("a record", |_| true);
    assert_eq!(first["bytes"], value.len(), "{first}");
    assert_eq!(read(&proxy, &topic, 2), expected);
}
