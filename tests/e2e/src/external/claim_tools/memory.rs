//! The memory formula of `docs/performance.md` holds when uploads stall, and the systemd unit follows it.

use std::io::Write as _;
use std::net::{Shutdown, TcpStream};

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use sizegate_test_support::client::{frame, produce_request, text};
use sizegate_test_support::scripted_s3::{Fault, S3};
use sizegate_test_support::{
    Connection, Kafka, Part, Record, Sizegate, Topic, batch, eventually, number_from,
};

use super::{KEYS, PATIENCE, rule, send};
use crate::claim_tools::memory::{MIB, formula_mib};

const CLIENTS: u64 = 24;
/// Enough requests to fill the budget.
const REQUESTS_PER_PRODUCER: usize = 3;

fn fetch(topic: &Topic, offset: u64) -> FetchRequest {
    let partition = FetchPartition::default()
        .with_fetch_offset(offset as i64)
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic(TopicName(text(&topic.name)))
        .with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_bytes(50 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

/// `CLAIM_BUDGET_MIB=512` runs it with the default budget and values of 16 MiB.
#[test]
fn stalled_uploads_and_slow_consumers_stay_within_the_formula() {
    let budget_mib = number_from("CLAIM_BUDGET_MIB", 128);
    let value_bytes = (budget_mib * MIB / 32) as usize;
    let kafka = Kafka::shared("4.4.0");
    let (store, topic) = (S3::start(), kafka.topic("memory", 1, &[]));
    let yaml = format!(
        "memory: {{budget: {budget_mib}MiB}}\nclaim_check:\n{}  keys: {KEYS}\n{}",
        store.yaml(),
        rule(&topic.name, "action: offload")
    );
    let mut proxy = Sizegate::start(kafka, &yaml);
    // Each consumer gets a value of its own.
    for seed in 0..CLIENTS {
        send(
            &proxy.bootstrap(),
            &topic,
            Record::of_random(value_bytes, seed),
        );
    }
    store.always("PUT", Some(Fault::Silence));
    let part = Part::new(
        &topic,
        batch([Record::of_random(value_bytes, CLIENTS)]).build(),
    );
    let request = frame(&produce_request(None, -1, &[part]), 9, 1, None);
    let producers: Vec<TcpStream> = (0..CLIENTS)
        .map(|_| TcpStream::connect(proxy.bootstrap()).unwrap())
        .collect();
    std::thread::scope(|scope| {
        for mut producer in &producers {
            let request = &request;
            scope.spawn(move || {
                (0..REQUESTS_PER_PRODUCER).try_for_each(|_| producer.write_all(request))
            });
        }
        eventually(PATIENCE, "the budget is spent", || {
            (proxy.metrics().sum("memory_waits_total", &[]) > 0.0).then_some(())
        });
        let mut consumers: Vec<Connection> = (0..CLIENTS)
            .map(|_| Connection::open(proxy.bootstrap()))
            .collect();
        // No consumer reads its response before all have asked.
        for _ in 0..3 {
            for (offset, consumer) in (0..).zip(&mut consumers) {
                consumer.send(&fetch(&topic, offset), 12);
            }
            for consumer in &mut consumers {
                consumer.read_frame_within(PATIENCE).unwrap();
            }
        }
        for producer in &producers {
            let _ = producer.shutdown(Shutdown::Both);
        }
    });
    let peak_mib = proxy.process().peak_rss_bytes() / MIB;
    println!("peak RSS: {peak_mib} MiB with a budget of {budget_mib} MiB");
    assert!(
        (budget_mib..=formula_mib(budget_mib)).contains(&peak_mib),
        "{peak_mib} MiB"
    );
}
