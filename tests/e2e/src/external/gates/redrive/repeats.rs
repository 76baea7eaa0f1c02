//! Tests that a record is redriven only once, even if its producer's retries diverted it several
//! times.

use std::process::Command;
use std::time::Duration;

use sizegate_test_support::kafka::KafkaOptions;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Program, Record, Sizegate, admin, batch, command,
    eventually, programs,
};

use super::{HIGH, KEPT, TIME, Topics, kafka, large};

#[test]
fn a_record_that_librdkafka_retried_during_an_outage_returns_once() {
    // Use two brokers, because Kafka caps `min.insync.replicas` at the number of replicas.
    let mut kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default().apart([2]));
    let follower = kafka.add_broker();
    let on_first_broker = |topic: &str| admin::leader(&kafka.node(1), topic, 0) == kafka.node(1);
    let create = |stem: &str, replicas, min_insync| {
        let configs = [("min.insync.replicas", min_insync)];
        let mut topics =
            (0..100).map(|n| kafka.create_topic(&format!("{stem}{n}"), 1, replicas, &configs));
        topics.find(|topic| on_first_broker(&topic.name)).unwrap()
    };
    let main = create("logs", 2, "2");
    let side = create("side", 1, "1");
    let rules = |limit: &str| {
        format!(
            "rules: [{{name: logs, topics: [{}], action: divert, divert: {{topic: {}}}, limits: {{record_bytes: {limit}}}}}]",
            main.name, side.name
        )
    };
    let proxy = Sizegate::builder(&kafka.node(1))
        .yaml(&rules("256KiB"))
        .start();
    kafka.kill(follower);
    let patience = Duration::from_mins(2);
    eventually(
        patience,
        "the broker returns NOT_ENOUGH_REPLICAS (19)",
        || {
            // The broker continues to accept these probe records until it notices that the follower
            // is down.
            let part = Part::new(&main, batch([Record::value("probe")]).build());
            (Connection::open(kafka.node(1)).produce(9, -1, &[part])[0].code == 19).then_some(())
        },
    );
    let producer = Program::python("produce.py")
        .arg("client", "confluent")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &main.name)
        .arg("values", "100,300000,100")
        .arg("together", true)
        .arg("c.message.timeout.ms", 120_000)
        .spawn();
    let end = |topic: &str| admin::latest_offset(&kafka.node(1), topic, 0);
    eventually(patience, "the producer has made five attempts", || {
        (end(&side.name) >= 5).then_some(())
    });
    admin::alter_topic_config(
        &kafka.node(1),
        &main.name,
        &[("min.insync.replicas", Some("1"))],
    );
    assert_eq!(producer.finish().lines_where("ok", true).len(), 3);

    let copies = end(&side.name);
    let before = end(&main.name);
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{}",
        kafka.node(1),
        rules("1MiB")
    );
    for back in [1, 0] {
        let ran = command::sizegate(
            &["divert", "redrive", &main.name, "--apply", "--output=json"],
            &yaml,
        );
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(
            [&ran.json()["back"], &ran.json()["withheld"]],
            [back, copies - 1]
        );
        assert_eq!(end(&main.name), before + 1);
    }
}

#[test]
fn equal_records_of_one_batch_all_return_and_their_repeats_only_on_request() {
    for timestamp_type in ["CreateTime", "LogAppendTime"] {
        let topics = Topics {
            main: kafka().topic("origin", 1, &[]),
            side: kafka().topic(
                "side",
                1,
                &[KEPT[0], ("message.timestamp.type", timestamp_type)],
            ),
        };
        let proxy = topics.proxy();
        let divert = |count| topics.send_at(&proxy.node(1), TIME, vec![large(0); count]);
        divert(1);
        assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 1);
        divert(3);
        divert(3);
        assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 2);
        topics.assert_withheld(4, "repeat", 0);

        // Simulate retention: delete the three copies that were redriven, and keep their repeats.
        admin::delete_records(&kafka().bootstrap(), &topics.side.name, 3);
        let flag = topics.assert_withheld(4, "repeat", 0);
        assert_eq!(topics.stored().len(), 3);
        for back in [4, 0] {
            assert_eq!(
                topics.run(&format!("redrive --apply {flag}"), HIGH, 0)["back"],
                back
            );
        }
    }
}

#[test]
fn copies_that_differ_in_one_field_or_have_no_timestamp_are_not_repeats() {
    let topics = Topics::new(&[]);
    let proxy = topics.proxy();
    let record = || Record::filled(2_000);
    let cases = [
        ("app", 0, TIME, record()),
        ("other", 0, TIME, record()),
        ("app", 1, TIME, record()),
        ("app", 0, TIME + 1, record()),
        ("app", 0, TIME, record().key("")),
        ("app", 0, TIME, Record::filled(2_001)),
        ("app", 0, TIME, record().header("trace", "1")),
        ("app", 0, TIME, record().header("trace", "2")),
        ("app", 0, -1, record()),
        ("app", 0, -1, record()),
    ];
    for (client_id, partition, timestamp_ms, record) in cases.clone() {
        let mut connection = Connection::open(proxy.node(1));
        connection.client_id = Some(client_id.to_owned());
        let part = Part::at(
            &topics.main,
            partition,
            batch([record]).base_timestamp(timestamp_ms).build(),
        );
        assert_eq!(connection.produce(9, -1, &[part])[0].code, 0);
    }
    for back in [cases.len(), 0] {
        assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], back);
    }
}

#[test]
fn only_attempts_with_the_same_timestamp_are_repeats() {
    let topics = Topics::new(&[]);
    let proxy = topics.proxy();
    for attempt_ms in [0, 0, 0, 1] {
        topics.send_at(&proxy.node(1), TIME + attempt_ms, [large("retried")]);
    }
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 2);
    let flag = topics.assert_withheld(2, "repeat", 0);
    assert_eq!(
        topics.run(&format!("redrive --apply {flag}"), HIGH, 0)["back"],
        2
    );
}

#[test]
fn equal_records_that_librdkafka_sends_one_after_another_all_return() {
    let topics = Topics::new(&[]);
    let proxy = topics.proxy();
    let trace = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&trace, "at com.example.Orders.place\n".repeat(100)).unwrap();
    for _ in 0..5 {
        Program::python("produce.py")
            .arg("client", "confluent")
            .arg("bootstrap", proxy.bootstrap())
            .arg("topic", &topics.main.name)
            .arg("file", trace.path().display())
            .arg("values", 2_000)
            .run();
    }
    assert_eq!(topics.run("list", HIGH, 1)["topics"][0]["waiting"], 5);
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 5);
    assert_eq!(topics.stored().len(), 5);
}

#[test]
fn equal_records_that_librdkafka_sends_in_a_loop_all_return() {
    let topics = Topics::new(&[]);
    let proxy = topics.proxy();
    let value = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&value, vec![b'v'; 300_000]).unwrap();
    let sent = Command::new(programs::script("install/debian.sh", &["kcat"]))
        .args([
            "-P",
            "-p0",
            "-b",
            &proxy.bootstrap(),
            "-t",
            &topics.main.name,
        ])
        .args([value.path(); 20])
        .status();
    assert!(sent.unwrap().success());
    let listed = &topics.run("list", HIGH, 1)["topics"][0];
    assert_eq!([&listed["waiting"], &listed["withheld"]], [20, 0]);
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 20);
}

#[test]
fn equal_batches_of_one_connection_are_repeats_only_after_an_error() {
    let topics = Topics::new(&[]);
    let proxy = topics.proxy();
    let mut connection = Connection::open(proxy.node(1));
    let mut send = |batch| connection.produce(9, -1, &[Part::new(&topics.main, batch)])[0].code;
    let equal = || batch([large(0)]).base_timestamp(TIME).build();
    assert_eq!([send(equal()), send(equal())], [0, 0]);
    // The broker refuses a timestamp that is far ahead.
    assert_ne!(
        send(
            batch([Record::value("a")])
                .base_timestamp(i64::MAX / 2)
                .build()
        ),
        0
    );
    assert_eq!(send(equal()), 0);
    assert_eq!(topics.run("redrive --apply", HIGH, 0)["back"], 2);
    topics.assert_withheld(1, "repeat", 0);
}
