//! Tests which batches the size metrics measure, and when they trust a declared length.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use serde_json::json;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::batch::{Batch, compress};
use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::inspect::make;
use sizegate_test_support::scripted::{Broker, Step, produce_response};
use sizegate_test_support::{Connection, HANG_TIMEOUT, Part, Record, Sizegate, batch, eventually};

use crate::suggest::{check, sizegate, stdout};

const ORDERS: (&str, &str) = ("topic", "orders");
const ALWAYS: &str = "inspection: {decode: always}";
/// The broker answers these partitions with `INVALID_RECORD (87)`, with
/// `NOT_LEADER_OR_FOLLOWER (6)`, and in two pieces.
const INVALID: i32 = 1;
const MOVED: i32 = 2;
const IN_PIECES: i32 = 3;

/// A proxy with one worker, and so with one set of allowances.
struct Rig {
    connection: Connection,
    proxy: Sizegate,
    broker: Broker,
}

impl Rig {
    fn start(yaml: &str) -> Self {
        let topics = ["orders", "other"].map(|name| (name, 4, 50_000_000));
        let broker = Broker::start(&topics, |request, _| {
            let asked = (request.api_key == ApiKey::Produce as i16).then(|| request.decode())?;
            let mut response = produce_response(&asked, request.version);
            let mut pause = Duration::ZERO;
            for result in &mut response.responses[0].partition_responses {
                match result.index {
                    INVALID => result.error_code = 87,
                    MOVED => result.error_code = 6,
                    IN_PIECES => pause = Duration::from_millis(200),
                    _ => {}
                }
            }
            let mut start = request.response(&response);
            let end = start.split_off(if pause.is_zero() { start.len() } else { 12 });
            (asked.acks != 0).then(|| vec![Step::Send(start), Step::Wait(pause), Step::Send(end)])
        });
        let proxy = Sizegate::builder(&broker.bootstrap())
            .arg("--workers=1")
            .yaml(yaml)
            .start();
        eventually(HANG_TIMEOUT, "the proxy knows the topics", || {
            proxy.json("/api/v1/topics")["topics"][1]["limits"]
                .get(0)
                .map(drop)
        });
        Self {
            connection: Connection::open(proxy.node(1)),
            proxy,
            broker,
        }
    }

    fn part(&self, topic: &str, partition: i32, records: &Bytes) -> Part {
        Part::at(&self.broker.topic(topic), partition, records.clone())
    }

    fn send(&mut self, topic: &str, records: &Bytes, times: usize) {
        let parts = [self.part(topic, 0, records)];
        for _ in 0..times {
            assert_eq!(self.connection.produce(9, -1, &parts)[0].code, 0);
        }
    }

    /// Sends a request except for its last byte, on a new connection. Returns a function that
    /// completes the request.
    fn upload(&self, topic: &str, records: &Bytes) -> impl FnOnce() + use<> {
        let request = produce_request(None, -1, &[self.part(topic, 0, records)]);
        let mut bytes = frame(&request, 9, 1, None);
        let last = bytes.split_off(bytes.len() - 1);
        let mut connection = Connection::open(self.proxy.node(1));
        connection.send_bytes(&bytes);
        move || {
            connection.send_bytes(&last);
            assert_eq!(connection.receive_produce(9).unwrap().1[0].code, 0);
        }
    }

    fn holds(&self, bytes: usize) -> bool {
        self.proxy.metrics().sum("held_bytes", &[]) >= bytes as f64
    }

    fn wait_until_held(&self, bytes: usize) {
        eventually(HANG_TIMEOUT, "the request is buffered", || {
            self.holds(bytes).then_some(())
        });
    }

    fn metric(&self, name: &str) -> f64 {
        self.proxy.metrics().sum(name, &[ORDERS])
    }

    fn largest(&self, gate: &str) -> f64 {
        self.proxy
            .metrics()
            .sum("largest_bytes", &[ORDERS, ("gate", gate)])
    }

    fn suggest(&self) -> String {
        stdout(&sizegate(&[
            "suggest",
            "--at-least=1",
            &format!("--from=http://{}", self.proxy.admin()),
        ]))
    }
}

/// Returns a batch with `count` JSON values of each size.
fn json(codec: Codec, values: &[(u64, usize)]) -> Batch {
    let records =
        |&(count, bytes)| (0..count).map(move |seed| Record::value(make::text(seed, bytes)));
    batch(values.iter().flat_map(records)).codec(codec)
}

#[test]
fn a_rare_large_record_is_measured_after_other_batches_have_used_up_their_allowance() {
    for codec in [Codec::Lz4, Codec::Zstd, Codec::Gzip] {
        let mut rig = Rig::start("");
        // The large record's batch is not the topic's largest.
        rig.send("orders", &json(codec, &[(1_500, 1_000)]).build(), 1);
        let large = json(codec, &[(1, 900_000), (99, 1_000)]).build();
        rig.send("orders", &json(codec, &[(100, 1_000)]).build(), 50);
        rig.send("orders", &large, 1);
        assert_eq!(rig.largest("record"), 900_011.0, "{codec}");
    }
}

#[test]
fn frequent_medium_records_do_not_hide_the_first_large_one_of_a_quiet_topic() {
    let mut rig = Rig::start("");
    let [small, medium, large] =
        [(20_000, 50), (1, 150_000), (1, 1_900_000)].map(|it| json(Codec::Zstd, &[it]).build());
    rig.send("other", &small, 1);
    rig.send("other", &medium, 60);
    rig.send("orders", &large, 1);
    assert_eq!(rig.metric("record_bytes_sum"), 1_900_013.0);
}

#[test]
fn an_ordinary_sample_covers_a_default_batch_that_compresses_to_almost_nothing() {
    let mut rig = Rig::start("");
    rig.send(
        "orders",
        &batch([Record::filled(900_000)]).codec(Codec::Zstd).build(),
        1,
    );
    assert_eq!(rig.metric("record_bytes_sum"), 900_011.0);
}

#[test]
fn a_batch_that_is_buffered_for_a_sample_has_its_token_and_no_other_upload_shares_it() {
    let mut rig = Rig::start("");
    let large = batch([Record::random(1_900_000, 1)])
        .codec(Codec::Lz4)
        .build();
    let finish = rig.upload("orders", &large);
    rig.wait_until_held(large.len());
    let mut others = Vec::new();
    let is_streaming = || rig.broker.partial_request_bytes() >= 1_000_000;
    while !is_streaming() {
        assert!(others.len() < 150, "every upload is buffered");
        others.push(rig.upload("other", &large));
        // An upload fits into the sockets' buffers, so sending it does not show that the proxy has
        // read it.
        eventually(HANG_TIMEOUT, "the upload is buffered or streamed", || {
            (is_streaming() || rig.holds((1 + others.len()) * large.len())).then_some(())
        });
    }
    rig.send("other", &large, 1);
    finish();
    assert_eq!(rig.metric("record_bytes_sum"), 1_900_013.0);
}

#[test]
fn a_request_is_streamed_and_counted_if_there_is_no_memory_for_its_sample() {
    for yaml in ["mode: observe", "limits: {batch_bytes: 40MiB}"] {
        let mut rig = Rig::start(&format!("memory: {{limit: 64MiB}}\n{yaml}"));
        let large = batch([Record::random(9_000_000, 1)])
            .codec(Codec::Lz4)
            .build();
        let _paused = rig.upload("other", &large);
        rig.wait_until_held(large.len());
        rig.send("orders", &large, 1);
        assert_eq!(rig.metric("records_total"), 1.0, "{yaml}");
        assert_eq!(
            rig.proxy.metrics().sum("memory_waits_total", &[]),
            0.0,
            "{yaml}"
        );
    }
}

#[test]
fn an_acknowledged_declared_length_raises_the_largest_sizes_and_no_histogram() {
    let [small, large] = [(1, 500), (1, 3_000_000)].map(|it| json(Codec::Zstd, &[it]).build());
    let rule = "rules: [{name: r, topics: [other], limits: {record_bytes: 100}}]";
    for (yaml, partition, sibling) in [
        ("", 0, None),
        ("limits: {record_bytes: 4MiB}", 0, None),
        ("", IN_PIECES, None),
        ("", 0, Some(("orders", INVALID))),
        (rule, 0, Some(("other", 0))),
    ] {
        let mut rig = Rig::start(yaml);
        let case = format!("{yaml} {partition} {sibling:?}");
        rig.send("orders", &small, 1);
        let mut parts = vec![rig.part("orders", partition, &large)];
        parts.extend(sibling.map(|(topic, partition)| rig.part(topic, partition, &small)));
        let results = rig.connection.produce(9, -1, &parts);
        assert_eq!(
            results.iter().filter(|it| it.code == 0).count(),
            1,
            "{case}"
        );
        // Only the byte that counts the record's headers is missing.
        assert_eq!(rig.largest("record"), 3_000_012.0, "{case}");
        assert_eq!(rig.largest("estimate"), 3_000_012.0, "{case}");
        assert_eq!(rig.largest("uncompressed"), 3_000_073.0, "{case}");
        assert_eq!(rig.metric("record_bytes_sum"), 509.0, "{case}");
        assert_eq!(rig.metric("uncompressed_bytes_total"), 570.0, "{case}");
        assert_eq!(rig.metric("unmeasured_max_bytes"), f64::INFINITY, "{case}");
        assert!(
            rig.suggest()
                .contains("some compressed batches were not measured"),
            "{case}"
        );
    }
}

#[test]
fn a_false_length_raises_no_size_without_an_acknowledgement() {
    let record = Record::value(make::text(1, 9_000_000)).encode(0);
    // The first payload ends inside its record. The second also declares more snappy data than it
    // has.
    let payloads = [
        (Codec::Zstd, compress(Codec::Zstd, &record[..3_000_000])),
        (
            Codec::Snappy,
            compress(Codec::Snappy, &record)[..100_000].to_vec(),
        ),
    ];
    for (codec, payload) in payloads {
        let mut rig = Rig::start("");
        let small = json(codec, &[(1, 500)]);
        let untrue = small.clone().payload(payload).build();
        rig.send("orders", &small.clone().build(), 1);
        for (acks, partition) in [(-1, INVALID), (-1, MOVED), (0, 0)] {
            let parts = [rig.part("orders", partition, &untrue)];
            rig.connection.send_produce(9, acks, &parts);
            if acks != 0 {
                assert_ne!(rig.connection.receive_produce(9).unwrap().1[0].code, 0);
            }
            rig.send("other", &small.clone().build(), 1);
            let sizes = [
                rig.largest("record"),
                rig.largest("uncompressed"),
                rig.metric("uncompressed_bytes_total"),
            ];
            assert_eq!(sizes, [509.0, 570.0, 570.0], "{codec} {acks} {partition}");
        }
    }
}

#[test]
fn a_decoded_batch_has_its_uncompressed_size_without_an_acknowledgement() {
    for &codec in Codec::ALL {
        let mut rig = Rig::start(ALWAYS);
        let records = json(codec, &[(1, 500)]).build();
        let parts = [rig.part("orders", 0, &records)];
        rig.connection.send_produce(9, 0, &parts);
        // The response to a later request shows that the proxy has forwarded this one.
        rig.send("other", &records, 1);
        let sizes = [
            rig.metric("uncompressed_bytes_total"),
            rig.metric("batch_uncompressed_bytes_sum"),
            rig.largest("uncompressed"),
        ];
        assert_eq!(sizes, [570.0; 3], "{codec}");
    }
}

#[test]
fn decode_always_measures_large_batches_with_a_cached_shape_or_an_observed_violation() {
    for (yaml, bytes) in [
        ("", 2_400_000),
        ("mode: observe\nlimits: {batch_bytes: 2KiB}", 9_000_000),
        (
            "mode: observe\nlimits: {batch_bytes: 2KiB, record_bytes: 1MiB}",
            9_000_000,
        ),
        (
            "mode: observe\nlimits: {batch_bytes: 2KiB, record_bytes: 20MiB}",
            9_000_000,
        ),
        (
            "rules: [{name: r, topics: [orders], action: observe, codecs: {allow: [lz4], above: 1KiB}}]",
            9_000_000,
        ),
    ] {
        let mut rig = Rig::start(&format!("{ALWAYS}\n{yaml}"));
        // The request is small enough to arrive in one read.
        let large = batch([Record::value(make::text(1, 20_000).repeat(bytes / 20_000))]);
        rig.send("orders", &json(Codec::Zstd, &[(1, 2_000)]).build(), 100);
        rig.send("orders", &large.codec(Codec::Zstd).build(), 5);
        assert_eq!(
            rig.metric("record_bytes_sum"),
            (100 * 2_009 + 5 * (bytes + 13)) as f64,
            "{yaml}"
        );
        assert!(!rig.suggest().contains("decode: always"), "{yaml}");
    }
}

#[test]
fn the_measured_bytes_give_the_compression_ratio_of_single_records_and_bursts() {
    let mut rig = Rig::start("");
    assert!(!rig.proxy.metrics().has("measured_wire_bytes_total"));
    let mut uncompressed_bytes = 0;
    let mut wire_bytes = 0;
    for (records, times) in [(1, 300), (4_000, 12), (1, 300), (4_000, 12)] {
        let batch = json(Codec::Lz4, &[(records, 200)]);
        uncompressed_bytes += times * batch.uncompressed_bytes();
        let batch = batch.build();
        wire_bytes += times * batch.len();
        rig.send("orders", &batch, times);
    }
    let measured_bytes = rig
        .proxy
        .metrics()
        .sum("measured_wire_bytes_total", &[ORDERS, ("codec", "lz4")]);
    let ratio = rig.metric("uncompressed_bytes_total") / measured_bytes;
    let truth = uncompressed_bytes as f64 / wire_bytes as f64;
    assert!((ratio / truth - 1.0).abs() < 0.1, "{ratio} {truth}");
}

#[test]
fn the_api_names_the_gates_whose_largest_size_is_a_lower_bound() {
    let mut rig = Rig::start("");
    let parts = ["estimate", "key", "value", "headers"];
    for (codec, bytes, expected) in [
        (Codec::Zstd, 500, json!([[], 0])),
        // The batch is streamed, and its header has the size of its only record.
        (Codec::None, 3_000_000, json!([parts, 1])),
        (
            Codec::Zstd,
            3_000_000,
            json!([([&["uncompressed", "record"], &parts[..]].concat()), 2]),
        ),
    ] {
        rig.send("orders", &json(codec, &[(1, bytes)]).build(), 1);
        let row = &rig.proxy.json("/api/v1/topics?topic=orders")["topics"][0];
        assert_eq!(
            json!([row["at_least_gates"], row["unmeasured_records"]]),
            expected
        );
    }
}

#[test]
fn suggest_warns_after_a_request_has_found_no_memory_in_observe_mode() {
    const WARNING: &str = "(sizegate_skipped_measurements_total)";
    let mut rig = Rig::start(&format!(
        "{ALWAYS}\nmode: observe\nmemory: {{limit: 64MiB}}"
    ));
    rig.send("orders", &json(Codec::None, &[(100, 500)]).build(), 1);
    assert!(!rig.suggest().contains(WARNING));
    let large = batch([Record::filled(9_000_000)]).build();
    let _paused = rig.upload("other", &large);
    rig.wait_until_held(large.len());
    rig.send("orders", &large, 1);
    let yaml = rig.suggest();
    assert!(
        yaml.contains("record_bytes: 16KiB") && yaml.contains(WARNING),
        "{yaml}"
    );
    assert_eq!(
        yaml.matches("must exceed the producers' batch.size")
            .count(),
        1,
        "{yaml}"
    );
    check(&yaml);

    // Prometheus adds labels and a timestamp, and JSON has no comments.
    let file = tempfile::NamedTempFile::new().unwrap();
    let saved = rig.proxy.get("/metrics").1.replace(
        "measurements_total 1",
        "measurements_total{pod=\"a b\"} 1 0",
    );
    std::fs::write(&file, saved).unwrap();
    let output = sizegate(&[
        "suggest",
        "--output=json",
        "--from",
        file.path().to_str().unwrap(),
    ]);
    assert!(String::from_utf8_lossy(&output.stderr).contains(WARNING));
}
