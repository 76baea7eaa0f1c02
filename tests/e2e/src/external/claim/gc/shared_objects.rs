//! Tests the effects that records have on each other through a shared object or a shared key.

use std::fs;

use serde_json::{Value, json};
use sizegate_test_support::Record;

use super::{assert_holds, consume, deploy, digest, object_of, send, value};
use crate::external::claim::deployment::{assert_mentions, claim, claim_text};

#[test]
fn a_value_that_another_record_has_too_is_erased_only_with_consent() {
    let deployment = deploy();
    let topic = deployment.topic("age", &[]);
    let yaml = deployment.yaml();
    for customer in ["first", "second"] {
        deployment.produce(&topic, customer, 1);
    }
    let erase = |flags: &[&'static str]| [&["erase", &topic.name, "0", "0"], flags].concat();
    for flags in [&[][..], &["--apply"]] {
        let text = claim_text(&yaml, &erase(flags), 1).out;
        assert_mentions(&text, "--include-shared");
        assert_mentions(&text, &format!("{}-0 at offset 1", topic.name));
        let report = claim(&yaml, &erase(flags), 1);
        assert_eq!([&report["applied"], &report["erased"]], [false, false]);
        assert_holds(&deployment.store, &[1], &[]);
    }
    claim(&yaml, &erase(&["--apply", "--include-shared"]), 0);
    assert_holds(&deployment.store, &[], &[]);
    // The object is gone, as when a restore repeats its erasures.
    claim(&yaml, &erase(&["--apply"]), 0);
}

#[test]
fn erasing_a_keys_latest_value_is_unfinished_until_the_key_has_a_tombstone() {
    let deployment = deploy();
    let topic = deployment.topic("ref", &[("cleanup.policy", "compact")]);
    for (key, seed) in [("a", 1), ("a", 2), ("a", 3), ("b", 4)] {
        deployment.produce(&topic, key, seed);
    }
    let erase = |offset, code| {
        let report = deployment.json(&["erase", &topic.name, "0", offset, "--apply"], code);
        assert_eq!(report["erased"], true);
        report["tombstones"]["needed"].clone()
    };
    assert_eq!(erase("1", 0), json!([] as [Value; 0]));
    assert_eq!(
        erase("2", 1),
        json!([{"topic": topic.name, "partition": 0, "offset": 2}])
    );
    assert_holds(&deployment.reference, &[1, 4], &[]);

    send(
        &deployment.proxy().bootstrap(),
        &topic,
        Record::default().key("a"),
    );
    assert_eq!(erase("2", 0), json!([] as [Value; 0]));
}

#[test]
fn a_corrupt_object_is_repaired_when_its_value_is_produced_again() {
    let deployment = deploy();
    let topic = deployment.topic("age", &[]);
    deployment.produce(&topic, "first", 1);
    let mut corrupt = value(1);
    *corrupt.last_mut().unwrap() ^= 1;
    fs::write(object_of(&deployment.store, 1), corrupt).unwrap();

    deployment.produce(&topic, "second", 1);
    assert!(fs::read(object_of(&deployment.store, 1)).unwrap() == value(1));
    assert_eq!(
        consume(deployment.proxy(), &topic, 2),
        [(0, digest(1)), (1, digest(1))]
    );
}
