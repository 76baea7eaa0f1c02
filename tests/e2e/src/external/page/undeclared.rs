//! Tests that the advice for a family that is only detected by name unblocks the consumer of an
//! older, larger record.

use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::command::sizegate;
use sizegate_test_support::fixtures::tickets::values;
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate, Topic, batch,
};

use crate::external::claim::deployment::cluster;
use crate::external::families::limits::known;

fn send(address: &str, topic: &Topic, record: Record) -> i16 {
    let parts = [Part::new(topic, batch([record]).build())];
    Connection::open(address).produce(9, -1, &parts)[0].code
}

/// Starts a proxy, and waits until it knows the family of `orders`.
fn start(kafka: &Kafka, yaml: &str) -> Sizegate {
    let proxy = Sizegate::start(kafka, yaml);
    known(&proxy, "orders", "orders-dlt");
    proxy
}

/// Returns the fixes that the page shows.
fn advice_of_page(proxy: &Sizegate) -> String {
    let browser = Program::browser("fixes.mjs").arg("url", format!("http://{}", proxy.admin()));
    let lines = browser.run().lines;
    assert!(
        lines.iter().all(|line| line["error"].is_null()),
        "{lines:?}"
    );
    lines[0]["fixes"].as_str().unwrap().to_owned()
}

#[test]
fn the_dead_letter_of_an_older_record_is_stored_after_the_advice_of_check_or_of_the_page() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    // The older record is above the room for dead letters.
    let larger = [("max.message.bytes", "2000000")];
    let [main, member] =
        ["orders", "orders-dlt"].map(|name| kafka.create_topic(name, 1, 1, &larger));
    assert_eq!(
        send(&kafka.bootstrap(), &main, Record::random(1_300_000, 1)),
        0
    );
    let older = values(&fetch_stored(&kafka.bootstrap(), &main.name, 0, 1 << 20)).remove(0);
    let dead_letter = || Record::value(older.clone()).header("stacktrace", vec![b'x'; 10_000]);
    let check = |yaml: &str| {
        sizegate(
            &[
                "check",
                "--cluster",
                "--ignore",
                "override_above_broker",
                "--ignore",
                "replica_fetch_below_limit",
                "--output",
                "json",
            ],
            &(cluster(&kafka) + yaml),
        )
    };
    for yaml in [
        "limits: {record_bytes: 128KiB}",
        "rules: [{name: both, topics: ['orders*'], limits: {record_bytes: 128KiB}}]",
    ] {
        let proxy = start(&kafka, yaml);
        assert_eq!(send(&proxy.bootstrap(), &member, dead_letter()), 10);
        let by_check = check(yaml).json()["findings"][0]["fix"].to_string();
        for advice in [by_check, advice_of_page(&proxy)] {
            assert!(advice.contains("again before you deploy"), "{advice}");
            let entry = &advice[advice.find('{').unwrap()..=advice.find('}').unwrap()];
            let declared = format!("{yaml}\nfamilies: {{members: [{entry}]}}");
            let checked = check(&declared);
            assert_eq!(checked.code, 0, "{checked:?}");
            let proxy = start(&kafka, &declared);
            assert_eq!(send(&proxy.bootstrap(), &member, dead_letter()), 0);
            // The main topic keeps its limit.
            let codes = [131_000, 132_000]
                .map(|bytes| send(&proxy.bootstrap(), &main, Record::filled(bytes)));
            assert_eq!(codes, [0, 10]);
        }
    }
    assert_eq!(kafka.latest_offset(&member.name, 0), 4);
}
