//! Tests the `claim` commands with tickets that were copied to another topic, and with objects that
//! were moved to another store.

use std::fs;

use sizegate_test_support::admin;
use sizegate_test_support::stores::Store;

use super::{assert_holds, deploy, read, send, stored, value};
use crate::external::claim::deployment::{
    address, assert_mentions, claim, claim_text, diagnosed, folder_of,
};

#[test]
fn tickets_in_trusting_topics_keep_their_objects_after_the_original_topic_is_deleted() {
    let deployment = deploy();
    let kafka = deployment.kafka;
    let stem = &deployment.stem;
    let main = deployment.topic("ref", &[]);
    let [renamed, parked] = ["renamed", "parked"].map(|name| deployment.topic(name, &[]));
    for seed in 1..=5 {
        deployment.produce(&main, "key", seed);
    }
    let copy = |offset, to: &str| {
        let mut topic = main.clone();
        to.clone_into(&mut topic.name);
        send(&kafka.bootstrap(), &topic, stored(kafka, &main, offset));
    };
    copy(0, &renamed.name);
    copy(1, &parked.name);
    copy(2, &format!("{}.claim.missing", renamed.name));
    copy(3, &format!("{}.claim.missing", parked.name));
    kafka.delete_topic(&main.name);

    let untrusting = deployment.yaml();
    let report = claim(&untrusting, &["verify", &renamed.name], 1);
    let counts = &report["counts"];
    assert_eq!([&counts["untrusted_origin"], &counts["forged"]], [1, 0]);
    assert_mentions(&report["findings"], "claim_check.trusted_origins");

    let yaml = format!(
        "{untrusting}  trusted_origins: [{{topics: [{stem}-ref], copied_to: {stem}-renamed}}]\n\
         families: {{members: [{{main: {stem}-ref, dead_letter: [{stem}-parked], trust_tickets: true}}]}}\n"
    );
    deployment.collect(&yaml, &["--gone-topics"]);
    assert_holds(&deployment.reference, &[1, 2, 3, 4], &[5]);
    for topic in [&renamed, &parked] {
        let verified = claim(&yaml, &["verify", &topic.name], 0);
        assert_eq!(verified["counts"]["sound"], 1);
        let inspected = claim(&yaml, &["inspect", &topic.name, "0", "0"], 0);
        assert_eq!(inspected["location"]["origin"]["topic"], *main.name);
    }
}

#[test]
fn after_a_move_the_commands_use_the_new_stores() {
    let deployment = deploy();
    let broker = deployment.kafka.bootstrap();
    let topics = ["age", "ref"].map(|name| deployment.topic(name, &[]));
    for topic in &topics {
        deployment.produce(topic, "key", 1);
        deployment.produce(topic, "key", 2);
        admin::delete_records(&broker, &topic.name, 1);
    }
    deployment.age_by_days(30);
    let old = [&deployment.store, &deployment.reference];
    let new = [Store::folder(), Store::folder()];
    let mut moved = deployment.yaml();
    for (old, new) in old.iter().zip(&new) {
        fs::rename(folder_of(old), folder_of(new)).unwrap();
        moved = moved.replace(&address(old), &address(new));
    }

    let report = claim(&moved, &["verify", &topics[0].name], 1);
    let counts = &report["counts"];
    assert_eq!([&counts["unknown_store"], &counts["forged"]], [1, 0]);
    assert_mentions(&report["findings"], "claim_check.earlier_stores");
    claim(&moved, &["gc", "--apply"], 2);

    let yaml = format!(
        "{moved}  earlier_stores: ['{}']\n  earlier_reference_stores: ['{}']\n",
        address(old[0]),
        address(old[1])
    );
    claim(&yaml, &["gc", "--apply"], 0);
    assert_eq!(diagnosed(&yaml, "tickets")[0]["verdict"], "fine");
    for ((topic, old), new) in topics.iter().zip(old).zip(&new) {
        assert_holds(new, &[2], &[1]);
        let verified = claim(&yaml, &["verify", &topic.name], 0);
        assert_eq!(verified["counts"]["sound"], 1);
        let inspected = claim(&yaml, &["inspect", &topic.name, "0", "1"], 0);
        assert_mentions(&inspected["ticket"]["claimUri"], &address(old));
        assert_mentions(&inspected["location"]["uri"], &address(new));

        let out = folder_of(new).join("redeemed");
        let arguments = ["redeem", &topic.name, "0", "1", "--out"];
        claim_text(
            &yaml,
            &[&arguments[..], &[out.to_str().unwrap()]].concat(),
            0,
        );
        assert!(fs::read(&out).unwrap() == value(2));
        fs::remove_file(out).unwrap();

        let erased = claim(&yaml, &["erase", &topic.name, "0", "1", "--apply"], 0);
        let remaining = &erased["not_erased"]["other_stores"];
        assert_eq!(remaining[0], inspected["ticket"]["claimUri"]);
        assert_holds(new, &[], &[1]);
        assert_eq!(read(&broker, topic, 1).len(), 1);
    }
}
