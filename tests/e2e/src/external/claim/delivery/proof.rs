//! Tests that a record is skipped only if the correct store confirms that its object is missing.

use std::fs;
use std::path::Path;
use std::time::Duration;

use sizegate_test_support::store_link::Condition;
use sizegate_test_support::stores::{Bucket, Server, Store};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, admin, batch, eventually,
};

use super::{Replica, assert_held, claim_check, offloading, produce, read, rule, values};
use crate::external::claim::redeem::{fallen, with_fallback};

#[test]
fn a_web_server_in_the_stores_place_holds_the_partition() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let bucket = Bucket::new(Server::S3sFs);
    let (link, store) = bucket.behind_link();
    let topic = with_fallback(kafka, &[]);
    let mut proxy = Replica::start(kafka, &offloading(&store));
    let sent = produce(&proxy, &topic, 0, &values(2, 100_000));
    for (status, body) in [
        ("404 Not Found", "404 page not found\n"),
        ("200 OK", "<html><body>Welcome to nginx!</body></html>"),
    ] {
        link.set(Condition::Responds(status, body));
        proxy.replace(&offloading(&store));
        assert_held(&proxy, &topic, &["wait"]);
        link.set(Condition::Up);
        assert_eq!(read(&proxy, &topic, 2), sent, "{status}");
    }
    assert_eq!(fallen(kafka, &topic), []);
}

#[test]
fn an_unmounted_volume_holds_the_partition_even_after_new_values_are_written() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let elsewhere = Store::folder();
    let (Store::Folder(folder), Store::Folder(volume)) = (&store, &elsewhere) else {
        unreachable!()
    };
    let topic = with_fallback(kafka, &[]);
    let yaml = offloading(&store.yaml());
    let mut proxy = Replica::start(kafka, &yaml);
    let sent = produce(&proxy, &topic, 0, &values(1, 100_000));
    proxy.stop_with_signal("KILL");
    fs::rename(folder, volume).unwrap();
    proxy.restart();
    assert_held(&proxy, &topic, &["NoTraceInStore"]);
    produce(&proxy, &topic, 0, &values(1, 200_000));
    proxy.replace(&yaml);
    assert_held(&proxy, &topic, &["NoTraceInStore"]);
    assert_eq!(fallen(kafka, &topic), []);

    let key = &elsewhere.keys()[0];
    fs::copy(volume.join(key), folder.join(key)).unwrap();
    assert_eq!(read(&proxy, &topic, 2)[&0], sent[&0]);
}

#[test]
fn an_empty_store_holds_the_tickets_of_topics_that_have_no_rule() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let right = Store::folder();
    let wrong = Store::folder();
    let (Store::Folder(folder), Store::Folder(volume)) = (&right, &wrong) else {
        unreachable!()
    };
    let topics = [with_fallback(kafka, &[]), with_fallback(kafka, &[])];
    let mut proxy = Replica::start(kafka, &offloading(&right.yaml()));
    let sent = topics
        .each_ref()
        .map(|topic| produce(&proxy, topic, 0, &values(1, 100_000)));
    proxy.stop_with_signal("KILL");
    fs::rename(folder, volume).unwrap();
    proxy.restart();
    let without_rules = claim_check(&right.yaml());
    for topic in &topics {
        proxy.replace(&without_rules);
        proxy.log_line(&["level=warn", "the object store is empty"]);
        assert_held(&proxy, topic, &["NoTraceInStore"]);
    }

    // Only the first topic has a rule. The store has no trace of that topic's ticket, so the proxy
    // suspects that the store is the wrong one. It then inspects all topics for tickets, including
    // the second.
    proxy.replace(&(without_rules + &rule(&topics[0].name, "redeem")));
    assert_held(&proxy, &topics[0], &["NoTraceInStore"]);
    proxy.log_line(&["level=warn", "may be the wrong one"]);
    // The proxy trusts its last listing of the store for one second. No log line or metric shows
    // when that second ends, so the test has to sleep.
    std::thread::sleep(Duration::from_secs(1));
    assert_held(&proxy, &topics[1], &["NoTraceInStore"]);

    fs::rename(volume, folder).unwrap();
    for (topic, sent) in topics.iter().zip(sent) {
        assert_eq!(read(&proxy, topic, 1), sent);
    }
}

#[test]
fn following_the_advice_for_an_empty_store_sends_its_records_to_the_fallback_topic() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let Store::Folder(folder) = &store else {
        unreachable!()
    };
    let topic = with_fallback(kafka, &[]);
    let proxy = Replica::start(kafka, &offloading(&store.yaml()));
    produce(&proxy, &topic, 0, &values(1, 100_000));
    fs::remove_dir_all(folder).unwrap();
    let line = assert_held(&proxy, &topic, &["NoTraceInStore"]);
    let (_, advice) = line.split_once("write an empty object to file://").unwrap();
    let marker = Path::new(advice.split([' ', '"']).next().unwrap());
    fs::create_dir_all(marker.parent().unwrap()).unwrap();
    fs::write(marker, "").unwrap();
    assert_eq!(read(&proxy, &topic, 1).len(), 0);
    assert_eq!(fallen(kafka, &topic).len(), 1);
}

#[test]
fn only_a_ticket_younger_than_grace_waits_for_its_object() {
    use sizegate_ticket::{Keys, SigningKey, Ticket};

    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = with_fallback(kafka, &[]);
    let section = claim_check(&store.yaml()).replace("grace: 1s", "grace: 1h");
    let yaml = section + &rule("claims*", "offload");
    let mut proxy = Replica::start(kafka, &yaml);
    produce(&proxy, &topic, 0, &values(1, 100_000));
    let key = store.keys().remove(0);
    store.delete(&key);
    assert_held(&proxy, &topic, &["missing"]);

    // Backdate the ticket by two hours. The topic marker shows that the topic has used this store
    // for longer than that.
    let stored = admin::fetch_stored(&kafka.bootstrap(), &topic.name, 0, 1 << 20);
    let mut ticket =
        Ticket::from_json(&sizegate_test_support::fixtures::tickets::values(&stored)[0]).unwrap();
    let two_hours = Duration::from_hours(2).as_millis() as u64;
    ticket.at_ms = ticket.at_ms.map(|at| at - two_hours);
    let (cluster, _) = key.split_once('/').unwrap();
    store.put(&format!("{cluster}/{}/=topic", topic.name), "");
    let keys = Keys::new([SigningKey::new("k1", super::SECRET.as_bytes()).unwrap()]).unwrap();
    let signature = keys.sign(cluster, &topic.name, &ticket);
    let old = Record::value(ticket.to_json())
        .key("k")
        .header("x-claim-check", signature);
    // The backdated tickets refer to the same object as the recent ticket, so they would share its
    // grace period. Restart the proxy to clear that grace period.
    proxy.replace(&yaml);
    let mut connection = Connection::open(proxy.bootstrap());
    let part = Part::new(&topic, batch(vec![old; 3]).build());
    assert_eq!(connection.produce(9, -1, &[part])[0].code, 0);
    let mut next = 1;
    eventually(HANG_TIMEOUT, "the old tickets are skipped", || {
        (_, next) = super::fetch(&mut connection, &topic, next);
        (next == 4).then_some(())
    });
    let offsets: Vec<i64> = fallen(kafka, &topic).iter().map(|of| of.at.2).collect();
    assert_eq!(offsets, [1, 2, 3]);
}
