//! Tests that observe mode and `scan` predict the effect of enforcing a diverting rule, without
//! writing to the side topic.

use std::time::Duration;

use sizegate_test_support::{
    Connection, Kafka, Part, Record, Sizegate, batch, command, eventually,
};

use super::{RULE, VERSION, mixed, send, topics};

#[test]
fn observe_mode_predicts_whether_a_diversion_fails() {
    let kafka = Kafka::shared(VERSION);
    let observing = Sizegate::start(kafka, &format!("mode: observe\n{RULE}"));
    let enforcing = Sizegate::start(kafka, RULE);
    let default = Some(("cleanup.policy", "delete"));
    let second_too_large = batch([Record::filled(40_000), Record::filled(90_000)]);
    for (side_config, batch, obstacle) in [
        (default, mixed(), None),
        (None, mixed(), Some("does not exist")),
        (
            Some(("max.message.bytes", "60000")),
            second_too_large,
            Some("is too small"),
        ),
        (default, mixed().producer(7, 0, 0), Some("is idempotent")),
    ] {
        let main = kafka.topic("logs", 1, &[]);
        let batch = batch.build();
        let side = side_config
            .map(|config| kafka.create_topic(&format!("{}.oversized", main.name), 1, 1, &[config]));
        let text = eventually(Duration::from_mins(1), "the side topic is checked", || {
            assert_eq!(send(&observing, &main, batch.clone()).code, 0);
            let text = observing.json("/api/v1/refusals")["refusals"][0]["text"].to_string();
            (!text.contains("could not be checked in time")).then_some(text)
        });
        let expected = obstacle.map_or(vec!["would divert from"], |obstacle| {
            vec!["would refuse", "Nothing would be diverted", obstacle]
        });
        assert!(expected.iter().all(|words| text.contains(words)), "{text}");
        assert!(side.is_none_or(|side| kafka.latest_offset(&side.name, 0) == 0));
        assert_eq!(
            send(&enforcing, &main, batch).code,
            obstacle.map_or(0, |_| 10),
            "{text}"
        );
    }
}

#[test]
fn scan_concludes_with_the_diverted_batches_and_can_fail_for_them() {
    let kafka = Kafka::shared(VERSION);
    let (main, _side) = topics(kafka);
    let mut direct = Connection::open(kafka.bootstrap());
    for batch in [mixed(), mixed(), batch([Record::value("small")])] {
        assert_eq!(
            direct.produce(9, -1, &[Part::new(&main, batch.build())])[0].code,
            0
        );
    }
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{RULE}",
        kafka.bootstrap()
    );
    let scan = |flags: &[&str]| command::sizegate(&[&["scan", &main.name], flags].concat(), &yaml);
    let ran = scan(&[]);
    assert!(
        ran.out
            .contains("records of 2 of 3 batches would go to a side topic"),
        "{ran:?}"
    );
    assert!(
        ran.code == 0 && !ran.out.contains("nothing would be"),
        "{ran:?}"
    );
    assert_eq!(scan(&["--fail-on-divert"]).code, 1);
    assert_eq!(scan(&["--fail-on-divert", "--from", "6"]).code, 0);
}
