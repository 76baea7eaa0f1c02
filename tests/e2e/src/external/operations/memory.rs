//! Tests that sizegate stays within its memory limit. A request that can never fit is refused with
//! a message that names the limit. All other requests are served.

mod batches;
pub(super) mod footprint;
mod large_requests;
mod stress;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::client::{produce_request, responses, text};
use sizegate_test_support::scripted_s3::{Fault, S3};
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch, command,
};

use self::batches::MIB;

fn fetch(topic: &Topic, partitions: i32, offset: i64) -> FetchRequest {
    let partitions = (0..partitions).map(|index| {
        FetchPartition::default()
            .with_partition(index)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1 << 20)
    });
    let topic = FetchTopic::default()
        .with_topic(TopicName(text(&topic.name)))
        .with_partitions(partitions.collect());
    FetchRequest::default()
        .with_max_bytes(50 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

/// Returns a rule that offloads these topics, followed by the `claim_check` section.
fn offloading(store: &S3, topics: &[&Topic], above: &str) -> String {
    let topics: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    format!(
        "- {{name: o, topics: {topics:?}, action: offload, offload: {{above: {above}}}}}\n\
         claim_check:\n{}  keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]\n",
        store.yaml()
    )
}

#[test]
fn a_batch_too_large_for_the_memory_limit_names_the_setting_and_passes_once_it_is_raised() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("never-fits", 1, &[("max.message.bytes", "50000000")]);
    let window = batches::zstd_window(27, 130);
    let large = batches::ordinary(Codec::None, 30_000_000);
    // The second configuration must keep working, because the documentation of release 0.2.0
    // contains it.
    for (memory, fits) in [
        ("limit: 64MiB", false),
        ("limit: 256MiB, budget: 128MiB", true),
    ] {
        let yaml = format!("memory: {{{memory}}}\nlimits: {{record_bytes: 64KiB}}");
        let mut proxy = Sizegate::start(kafka, &yaml);
        let mut connection = Connection::open(proxy.bootstrap());
        for batch in [&window, &window, &large] {
            connection.send_produce(9, -1, &[Part::new(&topic, batch.clone())]);
        }
        for _ in 0..3 {
            let response = connection.receive_produce(9).unwrap().1.remove(0);
            let names_setting = response
                .text
                .as_ref()
                .is_some_and(|text| text.contains("memory.limit"));
            assert_eq!(
                (response.code == 0, names_setting),
                (fits, !fits),
                "{response:?}"
            );
        }
        let limit_mib = if fits { 256 } else { 64 };
        assert!(proxy.process().peak_rss_bytes() < (limit_mib * MIB) as u64);
    }
}

#[test]
fn a_request_above_the_budget_is_still_streamed() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("streamed", 2, &[("max.message.bytes", "50000000")]);
    let part =
        |partition, bytes| Part::at(&topic, partition, batch([Record::filled(bytes)]).build());
    for rules in [
        "",
        "limits: {batch_bytes: 45MB}\ninspection: {decode: always}",
    ] {
        let proxy = Sizegate::start(kafka, &format!("memory: {{limit: 64MiB}}\n{rules}"));
        let mut connection = Connection::open(proxy.bootstrap());
        for parts in [
            vec![part(0, 10)],
            vec![part(0, 30_000_000)],
            vec![part(0, 100_000), part(1, 30_000_000)],
        ] {
            let responses = connection.produce(9, -1, &parts);
            assert!(
                responses.iter().all(|response| response.code == 0),
                "{responses:?}"
            );
        }
    }
}

#[test]
fn two_hundred_consumers_of_an_offloading_topic_are_all_served_within_the_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = S3::start();
    let topic = kafka.topic("consumers", 8, &[("retention.ms", "3600000")]);
    let yaml = format!(
        "memory: {{limit: 256MiB}}\nrules:\n{}",
        offloading(&store, &[&topic], "256KiB")
    );
    let mut proxy = Sizegate::start(kafka, &yaml);
    let stored = batches::ordinary(Codec::None, 1_000_000);
    let parts: Vec<Part> = (0..8)
        .map(|partition| Part::at(&topic, partition, stored.clone()))
        .collect();
    Connection::open(proxy.bootstrap()).produce(9, -1, &parts);
    let address = &proxy.bootstrap();
    let request = &fetch(&topic, 8, 0);
    std::thread::scope(|scope| {
        for _ in 0..200 {
            scope.spawn(|| {
                let mut consumer = Connection::open(address);
                for _ in 0..2 {
                    let response: FetchResponse = consumer.ask(request, 12);
                    let records = response.responses[0].partitions[0].records.as_ref();
                    assert_eq!(records.map(|records| records.len()), Some(stored.len()));
                }
            });
        }
    });
    assert!(proxy.process().peak_rss_bytes() < 256 * MIB as u64);
}

#[test]
fn retries_finish_an_offload_that_takes_longer_than_the_request_timeout() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = S3::start();
    let topic = kafka.topic("slow-store", 1, &[("retention.ms", "3600000")]);
    let proxy = Sizegate::start(
        kafka,
        &format!("rules:\n{}", offloading(&store, &[&topic], "1024")),
    );
    let mut connection = Connection::open(proxy.bootstrap());
    let values = |seeds: std::ops::Range<u64>| {
        let records = batch(seeds.map(|seed| Record::random(1_100, seed)));
        [Part::new(&topic, records.build())]
    };
    assert_eq!(connection.produce(9, -1, &values(0..1))[0].code, 0);
    // 128 uploads run at a time, and each takes a second.
    store.set_persistent_fault("PUT", Some(Fault::Delayed));
    let request = produce_request(None, -1, &values(1..401)).with_timeout_ms(1_500);
    let puts = || {
        proxy
            .metrics()
            .sum("claim_store_requests_total", &[("operation", "put")])
    };
    let before = puts();
    let failures = (0..20).position(|_| responses(&connection.ask(&request, 9), 9)[0].code == 0);
    assert!(
        failures.is_some_and(|failures| failures > 0),
        "{failures:?}"
    );
    assert_eq!((store.objects(), puts() - before), (401, 400.0));
}

#[test]
fn check_and_the_log_state_the_limits_and_warn_about_a_budget_that_cannot_fit() {
    let memory = "memory: {limit: 256MiB, budget: 512MiB}\n";
    let checked = command::sizegate(
        &["check"],
        &format!("cluster: {{bootstrap_servers: ['localhost:9092']}}\n{memory}"),
    );
    let proxy = Sizegate::start(Kafka::shared(LATEST_KAFKA), memory);
    for text in [&checked.out, &proxy.log()] {
        assert!(
            text.contains("256MiB (memory.limit), with a budget of 512MiB"),
            "{text}"
        );
        assert!(
            text.contains("memory.budget (512MiB) does not fit"),
            "{text}"
        );
    }
}
