//! Tests that an object with `lifetime: reference` is kept for as long as a ticket refers to it.

use serde_json::json;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{HANG_TIMEOUT, Record, admin, eventually};

use super::{assert_holds, consume, deploy, digest, read, send};
use crate::external::claim::deployment::{address, assert_mentions, claim, claim_text, diagnosed};

#[test]
fn overwritten_and_tombstoned_values_are_collected_after_the_log_cleaner_removes_them() {
    let deployment = deploy();
    let broker = deployment.kafka.bootstrap();
    let yaml = deployment.yaml();
    let table = deployment.topic(
        "ref",
        &[
            ("cleanup.policy", "compact"),
            ("segment.ms", "100"),
            ("min.cleanable.dirty.ratio", "0"),
            ("min.compaction.lag.ms", "3600000"),
        ],
    );
    deployment.produce(&table, "overwritten", 1);
    deployment.produce(&table, "deleted", 2);
    deployment.produce(&table, "kept", 3);
    // This record shares its object with the record `kept`, which survives compaction.
    deployment.produce(&table, "overwritten", 3);
    deployment.produce(&table, "overwritten", 4);
    send(&broker, &table, Record::default().key("deleted"));

    // The topic is not compacted yet, so consumers can still read the old values and `gc` must keep
    // them.
    deployment.collect(&yaml, &[]);
    assert_holds(&deployment.reference, &[1, 2, 3, 4], &[]);

    let lag = [("min.compaction.lag.ms", Some("0"))];
    deployment.kafka.alter_topic_config(&table.name, &lag);
    eventually(
        HANG_TIMEOUT,
        "the log cleaner removes the overwritten records",
        || {
            // The log cleaner skips the active segment, and the broker rolls a segment only on a
            // write.
            send(&broker, &table, Record::value("x").key("filler"));
            let offsets = read(&broker, &table, 0).into_iter().map(|(at, _)| at);
            offsets.take(2).eq([2, 4]).then_some(())
        },
    );
    let orphans = &claim(&yaml, &["orphans"], 1)["topics"][0];
    let counts = ["store", "orphans", "past_retention"].map(|name| &orphans[name]);
    assert_eq!(counts, [&json!("reference"), &json!(2), &json!(0)]);
    assert_mentions(&claim_text(&yaml, &["gc"], 1).out, "(reference store)");
    assert_holds(&deployment.reference, &[1, 2, 3, 4], &[]);

    deployment.collect(&yaml, &[]);
    assert_holds(&deployment.reference, &[3, 4], &[1, 2]);
    let report = deployment.collect(&yaml, &[]);
    assert_eq!(report["topics"][0]["removed"], 2, "{report:#}");
    assert_holds(&deployment.reference, &[3, 4], &[]);

    let live = consume(deployment.proxy(), &table, 2);
    assert_eq!(live, [(2, digest(3)), (4, digest(4))]);
    let counts = &claim(&yaml, &["verify", &table.name], 0)["counts"];
    assert_eq!([&counts["tickets"], &counts["sound"]], [2, 2]);
    let inspected = claim_text(&yaml, &["inspect", &table.name, "0", "2"], 0);
    assert_mentions(&inspected.out, "retained while a ticket references it");
}

#[test]
fn a_large_inline_value_does_not_stop_collection_after_the_last_ticket_is_gone() {
    let deployment = deploy();
    let broker = deployment.kafka.bootstrap();
    let topic = deployment.topic("ref", &[("retention.ms", "-1")]);
    deployment.produce(&topic, "offloaded", 1);
    send(&broker, &topic, Record::value(super::value(2)));
    admin::delete_records(&broker, &topic.name, 1);
    deployment.collect(&deployment.yaml(), &[]);
    assert_holds(&deployment.reference, &[], &[1]);
}

#[test]
fn a_wrong_reference_store_protects_only_its_own_objects() {
    let deployment = deploy();
    let yaml = deployment.yaml();
    let by_age = deployment.topic("age", &[]);
    let by_reference = deployment.topic("ref", &[("retention.ms", "-1")]);
    for (topic, seeds) in [(&by_age, [1, 2]), (&by_reference, [3, 4])] {
        for seed in seeds {
            deployment.produce(topic, "key", seed);
        }
        admin::delete_records(&deployment.kafka.bootstrap(), &topic.name, 1);
    }
    deployment.age_by_days(30);

    let reference = address(&deployment.reference);
    let other = Store::folder();
    let moved = yaml.replace(&reference, &address(&other));
    let report = claim(&moved, &["gc", "--apply"], 2);
    assert_mentions(&report["doubts"], "claim_check.earlier_reference_stores");
    let not_copied = format!("{moved}  earlier_reference_stores: ['{reference}']\n");
    let report = claim(&not_copied, &["gc", "--apply"], 2);
    assert_mentions(&report["doubts"], "claim_check.reference_store is wrong");
    assert_holds(&deployment.store, &[2], &[1]);
    assert_holds(&deployment.reference, &[3, 4], &[]);

    claim(&yaml, &["gc", "--apply"], 0);
    assert_holds(&deployment.store, &[2], &[1]);
    assert_holds(&deployment.reference, &[4], &[3]);
    claim(&yaml, &["gc", "--restore", "--apply"], 0);
    assert_holds(&deployment.store, &[1, 2], &[]);
    assert_holds(&deployment.reference, &[3, 4], &[]);

    let writes = diagnosed(&yaml, "write");
    let stores: Vec<_> = writes.iter().map(|check| &check["store"]).collect();
    assert_eq!(stores, ["age", "reference"]);
    assert_mentions(&writes[1]["said"], &reference);
}
