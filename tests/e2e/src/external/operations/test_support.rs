//! Tests the test support library against real brokers.

use std::time::Duration;

use sizegate_test_support::batch::{Codec, Record, batch, batch_of_bytes};
use sizegate_test_support::{
    Connection, KAFKA_VERSIONS, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, admin, eventually,
};

#[test]
fn a_broker_accepts_a_batch_at_its_limit_but_not_above_it_in_every_produce_version() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let topic = kafka.topic("limit", 1, &[("max.message.bytes", "20000")]);
        let mut connection = Connection::open(kafka.bootstrap());
        for version in 3..=13 {
            let codes = [19_999, 20_000, 20_001].map(|bytes| {
                connection.produce(
                    version,
                    -1,
                    &[Part::new(&topic, batch_of_bytes(bytes).build())],
                )[0]
                .code
            });
            assert_eq!(codes, [0, 0, 10], "Produce v{version}");
        }
        assert_eq!(kafka.latest_offset(&topic.name, 0), 22);
    }
}

#[test]
fn a_broker_stores_batches_of_every_codec() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let topic = kafka.topic("codecs", 1, &[]);
        let mut connection = Connection::open(kafka.bootstrap());
        for codec in Codec::ALL {
            let records = (0..5).map(|seed| Record::random(300, seed).key("k").header("h", "v"));
            let response = connection.produce(
                9,
                1,
                &[Part::new(&topic, batch(records).codec(*codec).build())],
            );
            assert_eq!(response[0].code, 0, "{codec}: {response:?}");
        }
        assert_eq!(kafka.latest_offset(&topic.name, 0), 25);
    }
}

#[test]
fn a_broker_rejects_a_wrong_crc_deduplicates_a_retry_and_applies_a_changed_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("judged", 1, &[]);
    let mut connection = Connection::open(kafka.bootstrap());
    let mut code = |records| connection.produce(11, -1, &[Part::new(&topic, records)])[0].code;

    assert_eq!(code(batch_of_bytes(200).invalid_crc().build()), 2);
    let (id, epoch) = admin::init_producer_id(&kafka.bootstrap());
    let first = || batch([Record::filled(10)]).producer(id, epoch, 0).build();
    assert_eq!((code(first()), code(first())), (0, 0));
    assert_eq!(
        kafka.latest_offset(&topic.name, 0),
        1,
        "the retried batch is stored once"
    );

    // Retry, because a broker acknowledges a config change before the change takes effect.
    for (limit, judged) in [(Some("100"), 10), (None, 0)] {
        kafka.alter_topic_config(&topic.name, &[("max.message.bytes", limit)]);
        eventually(Duration::from_mins(1), "the changed limit applies", || {
            (code(batch_of_bytes(101).build()) == judged).then_some(())
        });
    }
    kafka.delete_topic(&topic.name);
}

#[test]
fn with_acks_0_a_broker_stays_silent_on_success_and_closes_the_connection_on_error() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("acks0", 1, &[("max.message.bytes", "1000")]);
    let mut connection = Connection::open(kafka.bootstrap());
    connection.send_produce(9, 0, &[Part::new(&topic, batch_of_bytes(1_000).build())]);
    eventually(Duration::from_mins(1), "the batch is stored", || {
        (kafka.latest_offset(&topic.name, 0) == 1).then_some(())
    });
    assert!(!connection.is_closed_within(Duration::from_millis(300)));
    connection.send_produce(9, 0, &[Part::new(&topic, batch_of_bytes(1_001).build())]);
    assert!(connection.is_closed_within(Duration::from_secs(20)));
}

#[test]
fn a_killed_broker_restarts_with_its_data_and_another_can_join() {
    let mut kafka = Kafka::start(
        LATEST_KAFKA,
        KafkaOptions {
            sasl: true,
            tls: true,
            ..KafkaOptions::nodes(3).apart([2])
        },
    );
    let topic = kafka.create_topic("kept", 3, 3, &[("min.insync.replicas", "2")]);
    for partition in 0..3 {
        let leader = admin::leader(&kafka.bootstrap(), "kept", partition);
        let part = Part::at(&topic, partition, batch_of_bytes(500).build());
        assert_eq!(
            Connection::open(leader.as_str()).produce(13, -1, &[part])[0].code,
            0
        );
    }
    kafka.kill(2);
    for partition in 0..3 {
        assert_eq!(kafka.latest_offset("kept", partition), 1);
    }
    kafka.restart(2);
    let id = kafka.add_broker();
    let seen = eventually(Duration::from_mins(1), "four brokers in Metadata", || {
        let brokers = admin::metadata(&mut Connection::open(kafka.node(2)), &["kept"]).brokers;
        (brokers.len() == 4).then_some(brokers)
    });
    assert!(seen.iter().any(|broker| broker.node_id.0 == id));

    let sasl = kafka.sasl_bootstrap();
    let mut connection = Connection::open(sasl.split(',').next().unwrap());
    connection.sasl_plain(
        sizegate_test_support::kafka::PLAIN_USER.0,
        sizegate_test_support::kafka::PLAIN_USER.1,
    );
    assert_eq!(
        admin::metadata(&mut connection, &["kept"]).topics[0].error_code,
        0
    );
}

#[test]
fn a_topic_on_a_shared_broker_is_deleted_when_its_test_ends_not_when_a_helper_thread_does() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let made_by = |thread: std::thread::Builder| {
        let made = thread.spawn(|| kafka.topic("goes", 1, &[]).name);
        made.unwrap().join().unwrap()
    };
    let of_helper = made_by(std::thread::Builder::new());
    let of_test = made_by(std::thread::Builder::new().name("a test".into()));
    let mut connection = Connection::open(kafka.bootstrap());
    let mut code = |name: &str| admin::metadata(&mut connection, &[name]).topics[0].error_code;
    eventually(
        Duration::from_mins(1),
        "the test's topic is deleted",
        || (code(&of_test) == 3).then_some(()),
    );
    assert_eq!(code(&of_helper), 0);
}

#[test]
fn programs_that_share_a_jvm_have_separate_output_and_an_exception_is_a_failure() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("resident", 1, &[]);
    let program = || {
        Program::java("SendSizes", LATEST_KAFKA)
            .arg("bootstrap", kafka.bootstrap())
            .arg("topic", &topic.name)
    };
    for offset in 0..3 {
        let sent = program().arg("values", "10,2000000").run();
        assert_eq!(sent.only("record", 0)["offset"], offset);
        assert_eq!(sent.only("record", 1)["local"], true);
    }
    let failed = program().run_unchecked();
    assert_eq!((failed.code, failed.lines.len()), (1, 0), "{failed:?}");
    assert!(
        failed.stderr.contains("missing argument: values="),
        "{failed:?}"
    );
}
