//! Tests that `claim gc` keeps every object whose ticket it may have missed, and collects the
//! others.

use std::fs;

use serde_json::json;
use sizegate_test_support::command::sizegate;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, admin, batch, unique,
};

use super::{assert_holds, claim_check, cluster_id, deploy, object_of, rules, send, stored, value};
use crate::external::claim::deployment::{
    assert_mentions, claim, claim_text, cluster, set_modified,
};
use crate::external::claim::redeem::Folder;

#[test]
fn a_ticket_above_the_high_watermark_protects_its_object() {
    let mut kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default().apart([2]));
    let follower = kafka.add_broker();
    let mut topics = (0..)
        .map(|n| kafka.create_topic(&format!("t-age{n}"), 1, 2, &[("min.insync.replicas", "2")]));
    let topic = topics
        .find(|topic| admin::leader(&kafka.bootstrap(), &topic.name, 0) == kafka.node(1))
        .unwrap();
    let age = Store::folder();
    let reference = Store::folder();
    let yaml = rules("t").replace("t-age*", &topic.name) + &claim_check(&age, &reference);
    let proxy = Sizegate::start(&kafka, &yaml);
    kafka.kill(follower);
    let part = Part::new(&topic, batch([Record::value(value(1))]).build());
    assert_eq!(
        Connection::open(proxy.node(1)).produce(9, 1, &[part])[0].code,
        0
    );

    set_modified(&object_of(&age, 1), std::time::SystemTime::UNIX_EPOCH);
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{yaml}",
        kafka.node(1)
    );
    assert_mentions(
        &claim(&yaml, &["gc", "--apply"], 2)["doubts"],
        "the high watermark does not advance",
    );
    assert_holds(&age, &[1], &[]);
}

#[test]
fn gc_accepts_an_empty_store_and_skips_only_the_topic_that_it_cannot_verify() {
    let deployment = deploy();
    let address = deployment.kafka.bootstrap();
    let yaml = deployment.yaml();
    let [doubted, other] = ["age", "age2"].map(|name| deployment.topic(name, &[]));
    assert_eq!(deployment.collect(&yaml, &[])["doubts"], json!([]));

    for (topic, seed) in [(&doubted, 1), (&other, 2)] {
        deployment.produce(topic, "key", seed);
        admin::delete_records(&address, &topic.name, 1);
    }
    send(&address, &doubted, Record::value(value(3)));
    deployment.age_by_days(30);
    assert_mentions(
        &claim(&yaml, &["gc", "--apply"], 2)["doubts"],
        &doubted.name,
    );
    assert_holds(&deployment.store, &[1], &[2]);
}

#[test]
fn a_ticket_without_headers_in_a_share_groups_dead_letter_topic_protects_its_object() {
    let deployment = deploy();
    let kafka = deployment.kafka;
    let yaml = deployment.yaml();
    // A dead-letter topic causes a cluster-wide finding that would affect other tests, so this test
    // starts its own broker.
    let kafka = &Kafka::start(kafka.version(), KafkaOptions::default());
    let yaml = yaml.replace(&cluster(deployment.kafka), &cluster(kafka));
    let proxy = Sizegate::start(kafka, &yaml.replace(&cluster(kafka), ""));
    let topic = kafka.create_topic(&format!("{}-age", deployment.stem), 1, 1, &[]);
    let queue = kafka.create_topic(
        "rejected",
        1,
        1,
        &[("errors.deadletterqueue.group.enable", "true")],
    );
    for seed in [1, 2] {
        send(&proxy.bootstrap(), &topic, Record::value(value(seed)));
    }
    send(
        &kafka.bootstrap(),
        &queue,
        Record::value(stored(kafka, &topic, 0).value.unwrap()),
    );
    admin::delete_records(&kafka.bootstrap(), &topic.name, 2);

    deployment.collect(&yaml, &[]);
    assert_holds(&deployment.store, &[1], &[2]);
    let redeemed = claim_text(&yaml, &["redeem", &queue.name, "0", "0"], 1);
    assert_eq!(redeemed.out, "");
    assert_mentions(&redeemed.err, "header was removed");
    assert_mentions(
        &sizegate(&["check", "--cluster"], &yaml).out,
        "claim_share_dead_letters",
    );
}

#[test]
fn a_ticket_that_a_mirror_does_not_trust_protects_its_object() {
    let source = deploy();
    let topic = source.topic("age", &[]);
    (1..=2).for_each(|seed| source.produce(&topic, "key", seed));
    let target = super::mirror_cluster();
    let copy = target.create_topic(&unique("untrusted"), 1, 1, &[]);
    send(&target.bootstrap(), &copy, stored(source.kafka, &topic, 0));
    admin::delete_records(&source.kafka.bootstrap(), &topic.name, 2);

    let files = Folder::new();
    let file = files.0.join("mirror.yaml");
    let trust = format!(
        "  trusted_origins: [{{cluster_id: '{}', topics: [other]}}]\n",
        cluster_id(source.kafka)
    );
    fs::write(&file, cluster(target) + &source.claim_check() + &trust).unwrap();
    let mirrors = format!(
        "  mirrors: [{{cluster_id: '{}', config_file: '{}'}}]\n",
        cluster_id(target),
        file.display()
    );
    source.collect(&(source.yaml() + &mirrors), &[]);
    assert_holds(&source.store, &[1], &[2]);
}
