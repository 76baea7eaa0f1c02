//! Tests the reference store, and stores whose address has changed.

use std::fs;

use sizegate_test_support::stores::{Bucket, Server, Store};
use sizegate_test_support::{Kafka, LATEST_KAFKA};

use super::{BY_REFERENCE, StoredTicket, as_reference, folder_of, wait_for_listings};
use crate::external::claim::delivery::{
    Replica, assert_held, claim_check, offloading, produce, read, rule, values,
};

#[test]
fn tickets_of_earlier_buckets_are_redeemed_from_the_new_ones() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("claims", 1, &[]);
    let buckets = || [(); 2].map(|()| Bucket::new(Server::S3sFs));
    let lines = |[age, reference]: &[Bucket; 2]| age.yaml() + &as_reference(&reference.yaml());
    let old = buckets();
    let new = buckets();
    let values = values(3, 100_000);
    let mut proxy = Replica::start(kafka, &offloading(&lines(&old)));
    let mut sent = produce(&proxy, &topic, 0, &values[..1]);
    proxy.reload(&(offloading(&lines(&old)) + BY_REFERENCE));
    sent.extend(produce(&proxy, &topic, 0, &values[1..2]));

    let file = tempfile::NamedTempFile::new().unwrap();
    for ((old, new), value) in old.iter().zip(&new).zip(&values) {
        let [object] = &old.objects()[..] else {
            panic!("{:?}", old.objects());
        };
        fs::write(file.path(), value).unwrap();
        new.upload(&object.key, file.path());
        old.delete(&object.key);
    }
    proxy.replace(&offloading(&lines(&new)));
    let [age, reference] = old
        .each_ref()
        .map(|bucket| format!("s3://{}/all", bucket.name));
    assert_held(&proxy, &topic, &["claim_check.earlier_stores", &age]);

    let earlier =
        format!("  earlier_stores: ['{age}']\n  earlier_reference_stores: ['{reference}']\n");
    proxy.reload(&offloading(&(lines(&new) + &earlier)));
    sent.extend(produce(&proxy, &topic, 0, &values[2..]));
    assert_eq!(read(&proxy, &topic, 3), sent);
    let uri = StoredTicket::at(kafka, &topic, 2).ticket.uri;
    assert!(uri.starts_with(&format!("s3://{}/", new[0].name)), "{uri}");
}

#[test]
fn a_by_reference_topic_outlives_everything_in_the_expiring_store() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("claims", 1, &[("cleanup.policy", "compact")]);
    let age = Store::folder();
    let reference = Store::folder();
    let lines = age.yaml() + &as_reference(&reference.yaml());
    let mut proxy = Replica::start(kafka, &(offloading(&lines) + BY_REFERENCE));
    let sent = produce(&proxy, &topic, 0, &values(1, 100_000));
    assert_eq!((age.keys().len(), reference.keys().len()), (0, 1));
    let object = format!(
        "file://{}/{}",
        folder_of(&reference).display(),
        reference.keys()[0]
    );
    assert_eq!(StoredTicket::at(kafka, &topic, 0).ticket.uri, object);

    // A replica that has neither the reference store nor the topic's rule withholds the ticket. A
    // reload cannot add the reference store, so the log asks for a restart.
    let other_rule = rule("other*", "offload");
    proxy.replace(&(claim_check(&age.yaml()) + &other_rule));
    wait_for_listings(&proxy);
    assert_held(&proxy, &topic, &["claim_check.reference_store"]);
    proxy.write(&(offloading(&lines) + BY_REFERENCE));
    proxy.process().signal("HUP");
    proxy.log_line(&["offload.lifetime", "restart sizegate"]);

    // Simulate a bucket lifecycle rule that expires every marker while no replica is running.
    proxy.stop_with_signal("KILL");
    fs::remove_dir_all(folder_of(&age)).unwrap();
    proxy.write(&(claim_check(&lines) + &other_rule));
    proxy.restart();
    wait_for_listings(&proxy);
    assert_eq!(read(&proxy, &topic, 1), sent);

    let without_key = claim_check(&lines).replace("id: k1", "id: k2");
    proxy.reload(&format!("{without_key}  retention: 1s\n{other_rule}"));
    proxy.log_line(&[
        "is no longer in claim_check.keys",
        "claim_check.reference_store",
        "=keys/k1.",
    ]);
}
