//! A share consumer gets an error for topics that hold tickets, and records from all others.

use sizegate_test_support::admin::delete_records;
use sizegate_test_support::programs::Running;
use sizegate_test_support::store_link::Condition;
use sizegate_test_support::stores::{Bucket, Server, Store};
use sizegate_test_support::{Kafka, Program, Topic};

use super::{Replica, claim_check, offloading, produce, values};

fn share_consumer(proxy: &Replica, topics: [&Topic; 2]) -> Running {
    Program::java_with("ShareTopics", "4.4.0", "kafka4")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topics", topics.map(|topic| topic.name.as_str()).join(","))
        .spawn()
}

fn wait_for_record(consumer: &Running, topic: &Topic, value: &str) {
    consumer.line(value, |line| {
        line["topic"] == *topic.name && line["value"] == value
    });
}

fn wait_for_refusal(consumer: &Running, topic: &Topic) {
    consumer.line("the refusal", |line| line["unauthorized"] == *topic.name);
}

fn assert_no_ticket(consumer: &Running) {
    let lines = consumer.lines();
    let mut values = lines.iter().filter_map(|line| line["value"].as_str());
    assert!(!values.any(|value| value.contains("claimUri")), "{lines:?}");
}

#[test]
fn a_java_share_consumer_reads_its_other_topics_even_when_one_starts_to_hold_tickets() {
    let kafka = Kafka::shared("4.4.0");
    let store = Store::folder();
    let (topic, ordinary) = (kafka.topic("claims", 1, &[]), kafka.topic("plain", 1, &[]));
    let writer = Replica::start(kafka, &offloading(&store.yaml()));
    let without_rule = Replica::start(kafka, &claim_check(&store.yaml()));
    produce(&writer, &topic, 0, &["small".into()]);
    produce(&writer, &ordinary, 0, &["first".into()]);
    let consumers =
        [&writer, &without_rule].map(|proxy| share_consumer(proxy, [&topic, &ordinary]));
    wait_for_refusal(&consumers[0], &topic);
    wait_for_record(&consumers[1], &topic, "small");

    produce(&writer, &topic, 0, &values(1, 100_000));
    wait_for_refusal(&consumers[1], &topic);
    produce(&writer, &ordinary, 0, &["second".into()]);
    for consumer in &consumers {
        wait_for_record(consumer, &ordinary, "first");
        wait_for_record(consumer, &ordinary, "second");
        assert_no_ticket(consumer);
    }
}

#[test]
fn a_rule_that_redeems_for_nobody_opens_a_former_ticket_topic_to_share_groups() {
    let kafka = Kafka::shared("4.4.0");
    let store = Store::folder();
    let (topic, ordinary) = (kafka.topic("claims", 1, &[]), kafka.topic("plain", 1, &[]));
    let mut proxy = Replica::start(kafka, &offloading(&store.yaml()));
    produce(&proxy, &topic, 0, &values(1, 100_000));
    produce(&proxy, &topic, 0, &["small".into()]);
    delete_records(&kafka.bootstrap(), &topic.name, 1);
    let rule = "rules: [{name: r, topics: ['claims*'], action: redeem, offload: {redeem: false}}]";
    proxy.replace(&(claim_check(&store.yaml()) + rule));
    let consumer = share_consumer(&proxy, [&topic, &ordinary]);
    wait_for_record(&consumer, &topic, "small");
    assert_no_ticket(&consumer);
}

#[test]
fn a_replica_that_cannot_list_the_store_gives_a_share_consumer_no_ticket() {
    let kafka = Kafka::shared("4.4.0");
    let bucket = Bucket::new(Server::S3sFs);
    let (link, store) = bucket.behind_link();
    let (topic, ordinary) = (kafka.topic("claims", 1, &[]), kafka.topic("plain", 1, &[]));
    let writer = Replica::start(kafka, &offloading(&bucket.yaml()));
    produce(&writer, &topic, 0, &values(1, 100_000));
    produce(&writer, &ordinary, 0, &["first".into()]);
    link.set(Condition::Down);
    let proxy = Replica::start(kafka, &claim_check(&store));
    let consumer = share_consumer(&proxy, [&topic, &ordinary]);
    wait_for_refusal(&consumer, &topic);
    wait_for_record(&consumer, &ordinary, "first");
    assert_no_ticket(&consumer);
}
