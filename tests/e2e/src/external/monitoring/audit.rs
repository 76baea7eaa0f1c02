//! Compares the size metrics with what the broker has stored, as Kafka's own reader parses it.

use std::path::Path;

use bytes::Bytes;
use serde_json::Value;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::inspect::make;
use sizegate_test_support::programs::parse_with_kafka;
use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Random, Sizegate, admin};

const LARGE_VALUES: [usize; 3] = [900_000, 3_000_000, 9_000_000];
/// A burst is smaller than 32 KiB, so at most one of its batches gets an extra sample. A proxy
/// receives 24 bursts and three large records, which its allowances cover however slowly or quickly
/// they arrive.
const BURSTS: usize = 8;
const BURST_RECORDS: usize = 30;

/// One topic's stored batches, and the sizes that the proxy reports for it.
struct Audit {
    topic: String,
    batches: Vec<Bytes>,
    /// The count, sum and maximum of the record sizes.
    reported: [u64; 3],
    /// The largest record that the page reads from the API.
    shown_bytes: Option<u64>,
}

/// Sends one large record among small ones to each of three new topics.
fn produce(
    proxy: &Sizegate,
    client: &str,
    codec: Codec,
    file: &Path,
    random: &mut Random,
) -> [Audit; 3] {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let mut bursts = Vec::new();
    let topics = LARGE_VALUES.map(|bytes| {
        let stem = format!("audit-{client}-{codec}-{bytes}");
        let topic = kafka
            .topic(&stem, 1, &[("max.message.bytes", "16777216")])
            .name;
        for _ in 0..BURSTS {
            let sizes = [(); BURST_RECORDS].map(|()| random.between(200, 1_000).to_string());
            bursts.push(format!("{topic}:{}", sizes.join(",")));
        }
        bursts.insert(
            bursts.len() - random.index(BURSTS),
            format!("{topic}:{bytes}"),
        );
        topic
    });
    let program = match client {
        "java" => Program::java("Workload", LATEST_KAFKA),
        _ => Program::python("workload.py"),
    };
    program
        .arg("bootstrap", proxy.bootstrap())
        .arg("codec", codec)
        .arg("file", file.display())
        .arg("bursts", bursts.join("/"))
        .run();
    let metrics = proxy.metrics();
    topics.map(|topic| {
        let label = ("topic", &*topic);
        let row = &proxy.json(&format!("/api/v1/topics?topic={topic}"))["topics"][0];
        let batches = batches(&admin::fetch_stored(
            &kafka.bootstrap(),
            &topic,
            0,
            16 << 20,
        ));
        let largest = batches.iter().max_by_key(|batch| batch.len()).unwrap();
        assert!(largest.len() > 16 * 1024, "{topic}");
        assert_eq!(
            Codec::from_attributes(largest[22].into()),
            Some(codec),
            "{topic}"
        );
        Audit {
            reported: [
                metrics.sum("record_bytes_count", &[label]) as u64,
                metrics.sum("record_bytes_sum", &[label]) as u64,
                metrics.sum("largest_bytes", &[label, ("gate", "record")]) as u64,
            ],
            shown_bytes: row["largest"]["record_bytes"].as_u64(),
            batches,
            topic,
        }
    })
}

/// Audits both clients in every codec, without a memory limit and with that of the example sidecar.
/// `is_right` compares the reported count, sum and maximum with the true ones.
fn audit(yaml: &str, is_right: fn([u64; 3], [u64; 3]) -> bool) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, make::text(1, 14_000_000)).unwrap();
    let random = &mut Random(1);
    let mut wrong = Vec::new();
    for memory in ["", "memory: {limit: 128MiB}"] {
        let mut audits = Vec::new();
        for client in ["java", "librdkafka"] {
            for &codec in Codec::ALL {
                let proxy = Sizegate::builder(&kafka.bootstrap())
                    .listener("max_connections: 150")
                    .yaml(&format!("{yaml}\n{memory}"))
                    .start();
                audits.extend(produce(&proxy, client, codec, file.path(), random));
            }
        }
        let batches = Vec::from_iter(audits.iter().flat_map(|audit| &audit.batches));
        let mut parsed = parse_with_kafka::<Value>(LATEST_KAFKA, &batches).into_iter();
        for Audit {
            topic,
            batches,
            reported,
            shown_bytes,
        } in audits
        {
            let own = parsed.by_ref().take(batches.len());
            let records = own.flat_map(|batch| batch["records"].as_array().unwrap().clone());
            let sizes = Vec::from_iter(records.map(|record| record[0].as_u64().unwrap()));
            assert_eq!(sizes.len(), BURSTS * BURST_RECORDS + 1, "{topic}");
            let truth = [
                sizes.len() as u64,
                sizes.iter().sum(),
                *sizes.iter().max().unwrap(),
            ];
            if !is_right(reported, truth) || shown_bytes != Some(reported[2]) {
                wrong.push(format!("{topic} {memory}: {reported:?} and {shown_bytes:?}, but the broker has {truth:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn by_default_the_largest_record_is_within_one_percent_and_never_too_large() {
    audit("", |[.., largest], [.., truth]| {
        (truth - truth / 100..=truth).contains(&largest)
    });
}

#[test]
fn with_decode_always_the_count_sum_and_maximum_of_the_records_are_exact() {
    audit("inspection: {decode: always}", |reported, truth| {
        reported == truth
    });
}
