//! Tests the page while the store, a side topic or a replica is really failing. The checks are in
//! `tests/browser/outages.mjs`.

use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use sizegate_test_support::admin::move_partition;
use sizegate_test_support::store_link::{Condition, StoreLink};
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate, eventually,
};

use super::{BROWSING, assert_all_passed, connect, send};

fn check_page(sizegate: &Sizegate, phase: &str, checks: usize, arguments: &[(&str, &str)]) {
    let mut browser = Program::browser("outages.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("phase", phase);
    for (key, value) in arguments {
        browser = browser.arg(key, value);
    }
    if let Ok(folder) = std::env::var("SIZEGATE_SCREENSHOTS") {
        browser = browser.arg("folder", folder);
    }
    assert_all_passed(&browser.limit(BROWSING).run(), checks);
}

/// Sends a value that exceeds the topic's own limit, and returns the error code.
fn scan(sizegate: &Sizegate, topic: &str) -> i16 {
    send(
        &mut connect(sizegate, "scanner", "librdkafka", "2.16.1"),
        topic,
        &[2_000_000],
    )[0]
}

/// Checks the page while a producer keeps failing, because a failure counts for only a minute.
fn check_failing(sizegate: &Sizegate, phase: &str, topic: &str, place: &str) {
    let (done, waiting) = mpsc::channel::<()>();
    std::thread::scope(|threads| {
        threads.spawn(move || {
            while waiting.recv_timeout(Duration::from_secs(15)) == Err(RecvTimeoutError::Timeout) {
                assert_eq!(scan(sizegate, topic), 19);
            }
        });
        let _done = done;
        check_page(sizegate, phase, 10, &[("topic", topic), ("place", place)]);
    });
}

#[test]
fn a_broken_store_is_named_in_every_view_until_it_works_again() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let [topic, fallback] = ["documents", "fallback"].map(|stem| kafka.topic(stem, 1, &[]).name);
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    let away = folder.path().join("away");
    let place = format!("file://{}", store.display());
    let yaml = format!(
        "claim_check: {{store: '{place}', fallback: {{topic: {fallback}}}, keys: [{{id: k1, secret: '{}'}}]}}\n\
         rules: [{{name: documents, topics: [{topic}], action: offload, offload: {{above: 32KiB}}}}]",
        "s".repeat(32)
    );
    let sizegate = Sizegate::start(&kafka, &yaml);
    assert_eq!(
        send(
            &mut connect(&sizegate, "other", "librdkafka", "2.16.1"),
            &topic,
            &[100_000]
        ),
        [0]
    );
    fs::rename(&store, &away).unwrap();
    fs::write(&store, "").unwrap();
    assert_eq!(scan(&sizegate, &topic), 19);
    check_failing(&sizegate, "store", &topic, &place);
    fs::remove_file(&store).unwrap();
    fs::rename(&away, &store).unwrap();
    eventually(HANG_TIMEOUT, "the store works", || {
        (scan(&sizegate, &topic) == 0).then_some(())
    });
    eventually(HANG_TIMEOUT, "no operation fails", || {
        let status = sizegate.json("/api/v1/status");
        status["failures"]
            .as_array()?
            .iter()
            .all(|it| it["is_failing"] == false)
            .then_some(())
    });
    check_page(&sizegate, "recovered", 1, &[("topic", &topic)]);
}

#[test]
fn a_side_topic_without_a_leader_is_named_in_every_view_until_it_has_one() {
    let mut kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default().apart([2]));
    kafka.create_topic("logs", 1, 1, &[]);
    kafka.create_topic("oversized", 1, 1, &[("max.message.bytes", "8000000")]);
    let second = kafka.add_broker();
    move_partition(&kafka.bootstrap(), "oversized", 0, second);
    let yaml = "rules: [{name: logs, topics: [logs], limits: {record_bytes: 64KiB}, action: divert, divert: {topic: oversized}}]";
    let sizegate = Sizegate::start(&kafka, yaml);
    assert_eq!(scan(&sizegate, "logs"), 0);
    kafka.shut_down(second);
    assert_eq!(scan(&sizegate, "logs"), 19);
    check_failing(&sizegate, "side", "logs", "oversized");
    kafka.restart(second);
    eventually(HANG_TIMEOUT, "the side topic works", || {
        (scan(&sizegate, "logs") == 0).then_some(())
    });
    check_page(&sizegate, "recovered", 1, &[("topic", "logs")]);
}

#[test]
fn slow_and_killed_replicas_make_every_view_incomplete_and_a_slow_own_address_does_not() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let topic = kafka.topic("replicated", 1, &[]).name;
    let mut here = Sizegate::start(&kafka, "");
    let mut there = Sizegate::start(&kafka, "");
    let own = StoreLink::start(here.admin().port());
    let peer = there.admin().to_string();
    let config = here.process().dir().join("sizegate.yaml");
    let bind = format!("admin: {{bind: {}", here.admin());
    let peers = format!("{bind}, peers: [127.0.0.1:{}, {peer}]", own.port);
    fs::write(
        &config,
        fs::read_to_string(&config).unwrap().replace(&bind, &peers),
    )
    .unwrap();
    eventually(HANG_TIMEOUT, "both replicas are listed", || {
        let status = here.json("/api/v1/status?peers=1");
        (status["replicas"].as_array()?.len() == 2).then_some(())
    });
    own.set(Condition::Stalled);
    let _elsewhere = connect(&there, "elsewhere", "librdkafka", "2.16.1");
    check_page(&here, "ownAddress", 3, &[("topic", &topic)]);
    let pid = there.process().pid().to_string();
    let config = config.display().to_string();
    check_page(
        &here,
        "replicas",
        2,
        &[
            ("topic", &topic),
            ("peer", &peer),
            ("peerPid", &pid),
            ("config", &config),
        ],
    );
}
