//! Tests `claim erase`, and how consumers and the other commands treat an erased value.

use std::fs;
use std::sync::{Arc, Once};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use sizegate_test_support::stores::{Bucket, Server, Store, all_files_below};
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, LATEST_KAFKA, Record, Sizegate, batch, eventually, unique,
};

use super::{
    assert_holds, consume, deploy, digest, in_trash, object_of, read, rules, send, stored, value,
};
use crate::external::claim::deployment::{
    KEYS, assert_mentions, claim, claim_text, cluster, diagnosed, folder_of, set_modified,
};
use crate::external::claim::maintenance::gateway;
use crate::external::gates::batch::Transactions;

/// Returns the topic and offset of each record in a list from the JSON output of `claim erase`.
fn positions(list: &Value) -> Vec<(&str, i64)> {
    let records = list["first"].as_array().unwrap().iter();
    records
        .map(|of| {
            (
                of["topic"].as_str().unwrap(),
                of["offset"].as_i64().unwrap(),
            )
        })
        .collect()
}

#[test]
fn a_consumer_of_a_compacted_topic_moves_past_an_erased_value() {
    let deployment = deploy();
    let proxy = deployment.proxy();
    let yaml = deployment.yaml();
    let topic = deployment.topic("ref", &[("cleanup.policy", "compact")]);
    let name = topic.name.as_str();
    for (key, seed) in [("a", 1), ("b", 2), ("c", 2), ("d", 3)] {
        deployment.produce(&topic, key, seed);
    }
    // Reading puts the value into the replica's cache.
    assert_eq!(read(&proxy.bootstrap(), &topic, 0).len(), 4);
    let object = object_of(&deployment.reference, 2);
    fs::copy(&object, in_trash(&object)).unwrap();

    let plan = claim_text(&yaml, &["erase", name, "0", "1"], 1).out;
    println!("{plan}");
    for words in [
        "present, with a copy in the trash",
        &format!("shared with 1 record:\n  {name}-0 at offset 2"),
        "--include-shared",
        "Dry run",
    ] {
        assert_mentions(&plan, words);
    }
    assert_holds(&deployment.reference, &[1, 2, 3], &[2]);

    // Both records are their key's latest.
    let erased = claim(
        &yaml,
        &["erase", name, "0", "1", "--apply", "--include-shared"],
        1,
    );
    assert_eq!(erased["tombstones"]["needed"].as_array().unwrap().len(), 2);
    let flags = ["erased", "had_object", "had_trash_copy", "already_erased"];
    assert_eq!(flags.map(|flag| &erased[flag]), [true, true, true, false]);
    assert_eq!(positions(&erased["shared_with"]), [(name, 2)]);
    assert_holds(&deployment.reference, &[1, 3], &[]);
    let again = claim(&yaml, &["erase", name, "0", "1", "--apply"], 1);
    assert_eq!(flags.map(|flag| &again[flag]), [true, false, false, true]);

    eventually(HANG_TIMEOUT, "the cached value expires", || {
        std::thread::sleep(Duration::from_secs(1));
        (read(&proxy.bootstrap(), &topic, 0).len() == 2).then_some(())
    });
    assert_eq!(consume(proxy, &topic, 2), [(0, digest(1)), (3, digest(3))]);

    let records = eventually(HANG_TIMEOUT, "the fallback records", || {
        let listed = claim(&yaml, &["fallback", name], 0);
        let records = listed["topics"][0]["records"].as_array().unwrap().clone();
        (records.len() == 2).then_some(records)
    });
    assert!(records.iter().all(|record| record["class"] == "erased"));
    for flags in [&[][..], &["--sizes-only"]] {
        let counts = &claim(&yaml, &[&["verify", name], flags].concat(), 0)["counts"];
        let counts = ["sound", "erased", "missing"].map(|kind| &counts[kind]);
        assert_eq!(counts, [2, 2, 0]);
    }
    let inspected = claim(&yaml, &["inspect", name, "0", "2"], 1);
    assert_eq!(inspected["object"], json!({"there": false, "erased": true}));
    let redeemed = claim_text(&yaml, &["redeem", name, "0", "2"], 1);
    assert_mentions(&redeemed.err, "was erased");

    // An erased record is not redriven, even if its object is restored from a backup.
    fs::write(&object, value(2)).unwrap();
    let redriven = claim(&yaml, &["redrive", name, "--apply"], 0);
    assert_eq!([&redriven["erased"], &redriven["back"]], [2, 0]);
    assert_eq!(deployment.kafka.latest_offset(name, 0), 4);
    claim(&yaml, &["erase", name, "0", "1"], 1);
}

#[test]
fn a_lost_value_that_is_erased_through_its_fallback_record_is_never_redriven() {
    let deployment = deploy();
    let topic = deployment.topic("age", &[]);
    let yaml = deployment.yaml();
    deployment.produce(&topic, "key", 1);
    let mut copy = topic.clone();
    copy.name.push_str(".claim.missing");
    let record = stored(deployment.kafka, &topic, 0)
        .header("x-claim-error", "missing")
        .header("x-original-topic", topic.name.as_str())
        .header("x-original-partition", "0")
        .header("x-original-offset", "0");
    send(&deployment.kafka.bootstrap(), &copy, record);
    assert_eq!(claim(&yaml, &["redrive", &topic.name], 1)["ready"], 1);

    let erased = claim(&yaml, &["erase", &copy.name, "0", "0", "--apply"], 0);
    assert_eq!(
        positions(&erased["shared_with"]),
        [(topic.name.as_str(), 0)]
    );
    assert_mentions(&diagnosed(&yaml, "tickets")[0]["said"], "was erased");
    let redriven = claim(&yaml, &["redrive", &topic.name, "--apply"], 0);
    assert_eq!([&redriven["erased"], &redriven["not"]], [1, 0]);
}

#[test]
fn a_record_without_a_valid_ticket_erases_nothing() {
    let deployment = deploy();
    let kafka = deployment.kafka;
    let yaml = deployment.yaml();
    let [owner, other] = ["age", "age2"].map(|name| deployment.topic(name, &[]));
    deployment.produce(&owner, "key", 1);
    let genuine = stored(kafka, &owner, 0);
    let unsigned = Record::value(genuine.value.clone().unwrap());
    let missigned = unsigned
        .clone()
        .header("x-claim-check", "1;k1;AAAAAAAAAAAAAAAAAAAAAA");
    let posing_as_fallback = genuine
        .clone()
        .header("x-original-topic", owner.name.as_str())
        .header("x-original-partition", "0")
        .header("x-original-offset", "0");
    let files = || {
        let mut files = all_files_below(folder_of(&deployment.store));
        files.retain(|file| file.contains("erased") || file.ends_with(&digest(1)));
        files
    };
    let before = files();
    for (topic, record, expected) in [
        (&other, genuine, "has no valid ticket"),
        (&other, posing_as_fallback, "has no valid ticket"),
        (&owner, missigned, "has no valid ticket"),
        (&owner, unsigned, "has no ticket"),
    ] {
        let offset = kafka.latest_offset(&topic.name, 0).to_string();
        send(&kafka.bootstrap(), topic, record);
        let refused = claim(&yaml, &["erase", &topic.name, "0", &offset, "--apply"], 2);
        assert_mentions(&refused["error"], expected);
        assert_eq!(files(), before);
    }
    let refused = claim(&yaml, &["erase", &owner.name, "0", "9", "--apply"], 2);
    assert_mentions(&refused["error"], "out of range");
}

#[test]
fn gc_restores_a_value_that_was_produced_again_but_never_an_erased_one() {
    let deployment = deploy();
    let topic = deployment.topic("ref", &[]);
    let yaml = deployment.yaml();
    deployment.produce(&topic, "key", 1);
    let object = object_of(&deployment.reference, 1);
    claim(&yaml, &["erase", &topic.name, "0", "0", "--apply"], 0);

    for flags in [&[][..], &["--restore"]] {
        // If `gc` races with an erasure and is killed, it can leave a copy of the object in the
        // trash. Simulate that copy.
        fs::write(in_trash(&object), value(1)).unwrap();
        let plan = claim(&yaml, &[&["gc"], flags].concat(), 1);
        assert_holds(&deployment.reference, &[], &[1]);
        let report = claim(&yaml, &[&["gc", "--apply"], flags].concat(), 0);
        for counts in [&plan["topics"][0], &report["topics"][0]] {
            assert_eq!([&counts["erased"], &counts["restored"]], [1, 0]);
        }
        assert_holds(&deployment.reference, &[], &[]);
    }
    let verified = claim(&yaml, &["verify", &topic.name], 0);
    assert_eq!(verified["counts"]["erased"], 1);

    // A replica of release 0.2.0 can write an erased object key again. Simulate such an object,
    // which was moved to the trash two days after the erasure. `gc` must restore it.
    fs::write(in_trash(&object), value(1)).unwrap();
    let later = SystemTime::now() + Duration::from_hours(2 * 24);
    set_modified(&in_trash(&object), later);
    claim(&yaml, &["gc", "--apply"], 0);
    assert_holds(&deployment.reference, &[1], &[]);
}

#[test]
fn a_restore_that_races_with_an_erasure_deletes_its_copy() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let stem = unique("erase");
    let store = Arc::new(Store::bucket(Server::Moto));
    let topic = kafka.create_topic(&format!("{stem}-age"), 1, 1, &[]);
    let section = |store: &str| {
        format!(
            "rules: [{{name: age, topics: [{stem}-age], limits: {{record_bytes: 64KiB}}, action: offload}}]\n\
             claim_check:\n{store}  keys: {KEYS}\n  layout: content\n"
        )
    };
    let proxy = Sizegate::start(kafka, &section(&store.yaml()));
    let text = "x".repeat(70_000);
    send(&proxy.bootstrap(), &topic, Record::value(text.as_str()));
    let key = store.keys().remove(0);
    let (prefix, name) = key.rsplit_once('/').unwrap();
    let trashed = format!("{prefix}/trash/{name}");
    store.rename(&key, &trashed);

    let direct = cluster(kafka) + &section(&store.yaml());
    let shared = Arc::clone(&store);
    let once = Once::new();
    let racing = gateway::before(&store.yaml(), move |request| {
        if request.contains("x-amz-copy-source") {
            once.call_once(|| {
                claim(&direct, &["erase", &topic.name, "0", "0", "--apply"], 0);
                // Recreate the trashed object, so that the pending copy request succeeds as if the
                // store had read the object before the erasure.
                shared.put(&trashed, &text);
            });
        }
        None
    });
    let report = claim(&(cluster(kafka) + &section(&racing)), &["gc", "--apply"], 0);
    let counts = &report["topics"][0];
    assert_eq!([&counts["erased"], &counts["restored"]], [1, 0]);
    assert_eq!(store.keys(), [""; 0]);
}

#[test]
fn erase_reports_old_versions_and_other_copies_of_the_value() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let stem = unique("erase");
    let bucket = Bucket::new(Server::Moto);
    let topic = kafka.create_topic(&format!("{stem}-age"), 1, 1, &[]);
    let dead_letters = kafka.create_topic(&format!("{stem}-age-dlt"), 1, 1, &[]);
    let section = |layout: &str| {
        format!(
            "{}claim_check:\n{}  reference_store: s3://{}/kept\n  keys: {KEYS}\n  layout: {layout}\n",
            rules(&stem),
            bucket.yaml(),
            bucket.name
        )
    };
    let record = |seed| Record::value(value(seed));
    for layout in ["day", "content"] {
        let proxy = Sizegate::start(kafka, &section(layout));
        send(&proxy.bootstrap(), &topic, record(1));
    }
    send(&kafka.bootstrap(), &dead_letters, record(1));
    send(&kafka.bootstrap(), &dead_letters, record(2));
    let yaml = cluster(kafka) + &section("day");

    let erased = claim(&yaml, &["erase", &topic.name, "0", "0", "--apply"], 0);
    let remaining = &erased["not_erased"];
    assert_eq!(erased["shared_with"]["count"], 0);
    assert_eq!(remaining["old_versions"], false);
    let expected = [(topic.name.as_str(), 1), (dead_letters.name.as_str(), 0)];
    assert_eq!(positions(&remaining["records"]), expected);
    let [object] = &bucket.objects()[..] else {
        panic!("{:?}", bucket.objects());
    };
    let uri = format!("s3://{}/{}", bucket.name, object.key);
    assert_eq!(remaining["objects"]["first"], json!([uri]));

    bucket.enable_versioning();
    let proxy = Sizegate::start(kafka, &section("day"));
    send(&proxy.bootstrap(), &topic, record(3));
    let erased = claim_text(&yaml, &["erase", &topic.name, "0", "2", "--apply"], 0);
    assert_mentions(&erased.out, "old versions or soft-deleted copies");
}

#[test]
fn only_a_committed_record_replaces_an_erased_one_of_its_key() {
    let deployment = deploy();
    let topic = deployment.topic("ref", &[("cleanup.policy", "compact")]);
    deployment.produce(&topic, "a", 1);
    let needed = |code| {
        let erased = claim(
            &deployment.yaml(),
            &["erase", &topic.name, "0", "0", "--apply"],
            code,
        );
        erased["tombstones"]["needed"].as_array().unwrap().len()
    };
    let mut transactions = Transactions::begin(deployment.proxy(), 9, topic.clone());
    for commits in [false, true] {
        assert_eq!(
            transactions
                .send(batch([Record::value("new").key("a")]), 1)
                .code,
            0
        );
        assert_eq!(needed(1), 1, "the transaction is open");
        let end = deployment.kafka.latest_offset(&topic.name, 0);
        transactions.end(commits);
        eventually(HANG_TIMEOUT, "the marker is written", || {
            (deployment.kafka.latest_offset(&topic.name, 0) > end).then_some(())
        });
        assert_eq!(needed((!commits).into()), usize::from(!commits));
    }
}
