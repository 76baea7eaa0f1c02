//! Tests that librdkafka passes many lost values without an error, and that a redrive returns them in order.

use std::process::Command;

use sizegate_test_support::stores::Store;
use sizegate_test_support::{Kafka, LATEST_KAFKA, command, programs};

use super::{Replica, offloading, produce};
use crate::external::claim::redeem::sha256;

/// librdkafka reports an error for the tenth response without a record, unless that has a control batch.
const VALUES: usize = 24;

#[test]
fn librdkafka_passes_many_lost_values_without_an_error_and_receives_them_in_order_after_a_redrive()
{
    let (kafka, store) = (Kafka::shared(LATEST_KAFKA), Store::folder());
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
    let read = || {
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
    assert_eq!(read(), [""; 0]);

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
    // The original records may be redeemed again too, so only the last ones of each partition are the redriven.
    let read = read();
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
