//! Tests that the tickets and objects written by commit 615bc8d stay readable.
//! `tests/data/claims-v1/README.md` describes them.

use std::fs;

use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::programs::repo;
use sizegate_test_support::stores::{Bucket, Server, files_below};
use sizegate_test_support::{Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part};

use super::{Replica, SECRET, read};
use crate::external::claim::redeem::sha256;

const CLUSTER_ID: &str = "c2l6ZWdhdGUgdGVzdHMuLg";
const RECORDS: usize = 7;

fn original(offset: usize) -> String {
    format!("record {offset} of format version 1\n").repeat(70)
}

#[test]
fn every_layout_and_encoding_is_redeemed_without_a_rule_or_a_marker() {
    let fixture = repo().join("tests/data/claims-v1");
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default().cluster_id(CLUSTER_ID));
    let topic = kafka.create_topic("scans", 1, 1, &[("retention.ms", "-1")]);
    let mut direct = Connection::open(kafka.bootstrap());
    for stored in batches(&fs::read(fixture.join("scans-0.log")).unwrap().into()) {
        // Reset the base offset to 0, as in a batch from a producer.
        let sent = [&[0; 8], &stored[8..]].concat();
        assert_eq!(
            direct.produce(9, -1, &[Part::new(&topic, sent.into())])[0].code,
            0
        );
    }
    let bucket = Bucket::named(Server::S3sFs, "claims-v1");
    let objects = files_below(&fixture.join("objects"));
    assert_eq!(objects.len(), RECORDS);
    for key in objects {
        bucket.upload(&format!("all/{key}"), &fixture.join("objects").join(&key));
    }
    let keys = format!("[{{id: k1, secret: '{SECRET}'}}, {{id: k2, secret: '{SECRET}'}}]");
    let proxy = Replica::start(
        &kafka,
        &format!("claim_check:\n{}  keys: {keys}\n", bucket.yaml()),
    );
    let expected = (0..RECORDS).map(|offset| (offset as i64, sha256(original(offset).as_bytes())));
    assert_eq!(read(&proxy, &topic, RECORDS), expected.collect());
}
