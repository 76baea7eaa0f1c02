//! Tests that `claim verify` reports the erased values that a restore has brought back.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU16, AtomicUsize};

use serde_json::json;
use sizegate_test_support::stores::{Server, Store, all_files_below};
use sizegate_test_support::{Kafka, LATEST_KAFKA, Record};

use super::{deploy, object_of, rules, send, stored, value};
use crate::external::claim::deployment::{
    Deployment, assert_mentions, claim, claim_text, folder_of,
};
use crate::external::claim::maintenance::gateway;

#[test]
fn each_record_of_a_restored_object_is_reported_with_the_command_that_erases_it() {
    let deployment = deploy();
    let topic = deployment.topic("age", &[]);
    let yaml = deployment.yaml();
    let name = topic.name.as_str();
    for seed in [1, 2, 2] {
        deployment.produce(&topic, "key", seed);
    }
    let object = object_of(&deployment.store, 2);
    claim(
        &yaml,
        &["erase", name, "0", "1", "--apply", "--include-shared"],
        0,
    );
    fs::write(&object, value(2)).unwrap();

    let counts = |flags: &[&str], code| {
        let report = claim(&yaml, &[&["verify", name], flags].concat(), code);
        json!(["sound", "erased", "erased_but_present"].map(|kind| &report["counts"][kind]))
    };
    assert_eq!(counts(&[], 1), json!([1, 0, 2]));
    assert_eq!(counts(&["--sizes-only"], 1), json!([1, 0, 2]));
    let text = claim_text(&yaml, &["verify", name], 1).out;
    let commands = text
        .lines()
        .filter_map(|line| line.strip_prefix("  sizegate claim "));
    let commands = Vec::from_iter(commands.map(|line| Vec::from_iter(line.split(' '))));
    assert_eq!(commands.len(), 2, "{text}");
    for (command, offset) in commands.iter().zip(["1", "2"]) {
        assert_eq!(command[..5], ["erase", name, "0", offset, "--config"]);
        claim(&yaml, &[&command[..4], &command[6..]].concat(), 0);
    }
    assert_eq!(counts(&[], 0), json!([1, 2, 0]));
}

#[test]
fn an_object_that_a_later_ticket_uses_is_not_reported() {
    let deployment = deploy();
    let topic = deployment.topic("age", &[]);
    let yaml = deployment.yaml();
    deployment.produce(&topic, "key", 1);
    let mut fallback = topic.clone();
    fallback.name.push_str(".claim.missing");
    let record = stored(deployment.kafka, &topic, 0)
        .header("x-claim-error", "erased")
        .header("x-original-topic", topic.name.as_str())
        .header("x-original-partition", "0")
        .header("x-original-offset", "0");
    send(&deployment.kafka.bootstrap(), &fallback, record);
    let object = object_of(&deployment.store, 1);
    claim(&yaml, &["erase", &topic.name, "0", "0", "--apply"], 0);

    // A replica that does not see the marker writes the erased key again, as release 0.2.0 does.
    let mut files = all_files_below(folder_of(&deployment.store)).into_iter();
    let marker = files.find(|file| file.contains("/erased/")).unwrap();
    deployment.store.rename(&marker, "elsewhere");
    let replica = deployment.start();
    send(&replica.bootstrap(), &topic, Record::value(value(1)));
    deployment.store.rename("elsewhere", &marker);
    assert!(object.exists());

    for name in [&topic.name, &fallback.name] {
        let report = claim(&yaml, &["verify", name], 0);
        assert_eq!(report["erase_commands"], json!([]));
    }
}

#[test]
fn the_markers_are_listed_once_and_a_failed_listing_is_reported() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::bucket(Server::Moto);
    let mut deployment = Deployment::new(kafka, "restored", store);
    deployment.rules = rules(&deployment.stem).replace(", offload: {lifetime: reference}", "");
    let deployment = deployment.started();
    let topic = deployment.topic("age", &[]);
    (1..=5).for_each(|seed| deployment.produce(&topic, "key", seed));

    let requests = Arc::new(AtomicUsize::new(0));
    let status = Arc::new(AtomicU16::new(200));
    let counted = Arc::clone(&requests);
    let injected = Arc::clone(&status);
    let store = gateway::before(&deployment.stores, move |request| {
        request.lines().next()?.find("erased")?;
        counted.fetch_add(1, Relaxed);
        match injected.load(Relaxed) {
            403 => Some((403, "AccessDenied")),
            503 => Some((503, "SlowDown")),
            _ => None,
        }
    });
    let yaml = deployment.with_store(&store).yaml();
    claim(&yaml, &["verify", &topic.name], 0);
    assert_eq!(requests.load(Relaxed), 1);
    for (injected, code) in [(403, 0), (503, 2)] {
        status.store(injected, Relaxed);
        let text = claim_text(&yaml, &["verify", &topic.name], code).out;
        assert_mentions(&text, "The erasure markers could not be read");
    }
}
