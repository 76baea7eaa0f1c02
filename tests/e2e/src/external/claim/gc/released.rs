//! Tests that the data stored by release 0.2.0 (commit 8572810) stays readable.
//! `tests/data/claims-0.2.0/README.md` describes it.

use std::fs;
use std::process::Command;

use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::programs::repo;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Sizegate};

use super::{claim_check, read};
use crate::external::claim::deployment::{assert_mentions, claim, cluster, diagnosed, folder_of};

#[test]
fn both_lifetimes_the_markers_and_the_fallback_records_of_release_0_2_0_are_read() {
    let fixture = repo().join("tests/data/claims-0.2.0");
    let kafka = Kafka::start(
        LATEST_KAFKA,
        KafkaOptions::default().cluster_id("c2l6ZWdhdGUgdGVzdHMuLg"),
    );
    let mut direct = Connection::open(kafka.bootstrap());
    let [scans, table, _] = ["scans", "table", "scans.claim.missing"].map(|name| {
        let topic = kafka.create_topic(name, 1, 1, &[("retention.ms", "-1")]);
        for stored in batches(
            &fs::read(fixture.join(format!("{name}-0.log")))
                .unwrap()
                .into(),
        ) {
            // Reset the base offset to 0, as in a batch from a producer.
            let sent = [&[0; 8], &stored[8..]].concat();
            assert_eq!(
                direct.produce(9, -1, &[Part::new(&topic, sent.into())])[0].code,
                0
            );
        }
        topic
    });
    let [age, reference] = ["age", "reference"].map(|name| {
        let store = Store::folder();
        assert!(
            Command::new("cp")
                .arg("-R")
                .arg(fixture.join(name).join("."))
                .arg(folder_of(&store))
                .status()
                .unwrap()
                .success()
        );
        store
    });
    let policy = claim_check(&age, &reference)
        + "  earlier_stores: [file:///var/lib/sizegate/age]\n  earlier_reference_stores: [file:///var/lib/sizegate/reference]\n";
    let yaml = cluster(&kafka) + &policy;

    let counts = &claim(&yaml, &["verify", "scans"], 1)["counts"];
    assert_eq!(
        [&counts["sound"], &counts["erased"], &counts["missing"]],
        [1, 1, 1]
    );
    let records = &claim(&yaml, &["fallback", "scans"], 1)["topics"][0]["records"];
    let mut classes = [0, 1].map(|index| records[index]["class"].as_str().unwrap());
    classes.sort_unstable();
    assert_eq!(classes, ["erased", "missing"]);
    // The fallback records contain the topic id from the fixture's cluster. The new topic has a
    // different id, so `redrive` treats it as recreated.
    assert_mentions(
        &claim(&yaml, &["redrive", "scans", "--apply"], 1)["records"],
        "was deleted and created again",
    );
    assert_eq!(kafka.latest_offset("scans", 0), 3);
    // `doctor` detects from the key's marker that the tickets were signed with a different secret.
    let changed = yaml.replace("a secret of", "another secret of");
    assert!(
        diagnosed(&changed, "tickets")
            .iter()
            .any(|check| check["verdict"] != "fine")
    );

    // There is no rule, so the proxy can tell that the topics hold tickets only from their markers
    // and objects in the store.
    let proxy = Sizegate::start(&kafka, &policy);
    for topic in [scans, table] {
        let values: Vec<_> = read(&proxy.bootstrap(), &topic, 0)
            .into_iter()
            .map(|(offset, record)| (offset, record.value))
            .collect();
        assert_eq!(
            values,
            [(
                0,
                Some(
                    format!("{} 0 of release 0.2.0\n", topic.name)
                        .repeat(70)
                        .into_bytes()
                )
            )]
        );
    }
}
