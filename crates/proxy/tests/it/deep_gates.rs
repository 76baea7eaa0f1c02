//! Tests the content gates from a client's side: boundaries, decompression bombs and undecodable
//! batches.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::inspect::make::{
    COMPRESSED, Record, batch_of, compress, records, text, update_crc, value,
};
use sizegate_test_support::scripted::Broker;
use sizegate_test_support::{Connection, Part, Response};

use crate::inside::Inside;

const TOPICS: [(&str, i32, u64); 3] = [
    ("deep", 4, 200_000_000),
    ("free", 4, 200_000_000),
    ("bombed", 4, 200_000_000),
];

fn part(broker: &Broker, topic: &str, batch: Vec<u8>) -> Part {
    Part::new(&broker.topic(topic), Bytes::from(batch))
}

fn send(connection: &mut Connection, broker: &Broker, topic: &str, batch: Vec<u8>) -> Response {
    connection
        .produce(9, -1, &[part(broker, topic, batch)])
        .remove(0)
}

/// A guard that sets a flag when it is dropped.
struct OnDrop<'a>(&'a AtomicBool);

impl Drop for OnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Asserts that the response is `MESSAGE_TOO_LARGE (10)` and that its message contains `words`.
fn assert_refused(response: &Response, words: &str) {
    let text = response.text.as_deref().unwrap_or_default();
    assert_eq!(response.code, 10, "{response:?}");
    assert!(text.contains(words), "{words}: {text}");
}

#[test]
fn every_content_gate_passes_at_its_limit_and_refuses_one_byte_more_with_the_sizes() {
    let broker = Broker::healthy(&TOPICS);
    let header = |value: usize| vec![(b"name".to_vec(), Some(text(9, value)))];
    let record = |key: usize, value: usize, headers: usize| Record {
        key: Some(text(1, key)),
        value: Some(text(2, value)),
        headers: header(headers),
    };
    let at = |grown: [usize; 3]| record(100 + grown[0], 1_000 + grown[1], 50 + grown[2]);
    let limited = [value("first"), at([0, 0, 0]), value("last")];
    let bytes = sizegate_test_support::inspect::make::encode(&limited[1], 1).len();
    let whole = records(&limited).len() + 61;
    // The Java client's estimate: a 61-byte batch header, 21 bytes of record overhead, and the key,
    // value and headers with their length prefixes.
    let estimate = 61 + 21 + (2 + 100) + (2 + 1_000) + 1 + (1 + 4 + 1 + 50);
    for (gate, limit, grown) in [
        ("record", bytes, [0, 1, 0]),
        ("estimate", estimate, [0, 1, 0]),
        ("key", 100, [1, 0, 0]),
        ("value", 1_000, [0, 1, 0]),
        ("headers", 54, [0, 0, 1]),
        ("uncompressed", whole, [0, 1, 0]),
    ] {
        let yaml = format!(
            "rules: [{{name: r, topics: [deep], error_code: MESSAGE_TOO_LARGE, limits: {{{gate}_bytes: {limit}}}}}]"
        );
        let proxy = Inside::start(&broker, &[], &yaml);
        let mut connection = proxy.connect();
        let over = [value("first"), at(grown), value("last")];
        for &codec in Codec::ALL {
            let response = send(
                &mut connection,
                &broker,
                "deep",
                sizegate_test_support::inspect::make::batch(codec, &limited),
            );
            assert_eq!(response.code, 0, "{gate} {codec}: {response:?}");
            let response = send(
                &mut connection,
                &broker,
                "deep",
                sizegate_test_support::inspect::make::batch(codec, &over),
            );
            let numbers = format!(
                "[gate={gate} size_bytes={} limit_bytes={limit} source=rule",
                limit + 1
            );
            assert_refused(&response, &numbers);
            if gate != "uncompressed" {
                assert_refused(&response, " 2 of 3 ");
                assert_refused(&response, " record=2 ");
            }
            let response = send(
                &mut connection,
                &broker,
                "free",
                sizegate_test_support::inspect::make::batch(codec, &over),
            );
            assert_eq!(response.code, 0, "{gate} {codec}: {response:?}");
        }
    }
}

/// Returns a batch with one record of zeros, whose uncompressed size is exactly `uncompressed`
/// bytes.
fn zeros(codec: Codec, uncompressed: usize) -> Vec<u8> {
    // The length varints grow with the value, so measure the overhead with a value of almost the
    // final size.
    let near = uncompressed - 80;
    let around = 61 + records(&[value(vec![0; near])]).len() - near;
    let content = [value(vec![0; uncompressed - around])];
    assert_eq!(61 + records(&content).len(), uncompressed);
    sizegate_test_support::inspect::make::batch(codec, &content)
}

#[test]
fn the_ratio_gate_refuses_one_byte_over_its_limit_and_exempts_small_batches() {
    let broker = Broker::healthy(&TOPICS);
    for codec in COMPRESSED {
        // Find two consecutive uncompressed sizes that have the same wire size.
        let same = |bytes: &usize| zeros(codec, *bytes).len() == zeros(codec, bytes + 1).len();
        let bytes = (2_000_000..2_000_100)
            .find(same)
            .expect("no two sizes have the same wire size");
        let wire = zeros(codec, bytes).len();
        // The limit is halfway between the ratios of the two sizes, so rounding its last digit
        // cannot change either verdict.
        let limit = format!("{:.6}", (bytes as f64 + 0.5) / wire as f64);
        let yaml = format!("rules: [{{name: r, topics: [deep], limits: {{ratio: {limit}}}}}]");
        let proxy = Inside::start(&broker, &[], &yaml);
        let mut connection = proxy.connect();
        let mut sent = |bytes| send(&mut connection, &broker, "deep", zeros(codec, bytes));
        let response = sent(bytes);
        assert_eq!(response.code, 0, "{codec} {bytes} {limit}: {response:?}");
        let response = sent(bytes + 1);
        assert_refused(&response, "[gate=ratio ");
        assert_refused(&response, &format!(" codec={codec} records=1 "));
        // The ratio limit does not apply to batches of up to 1 MiB, however well they compress.
        let yaml = "rules: [{name: r, topics: [deep], limits: {ratio: 2}}]";
        let proxy = Inside::start(&broker, &[], yaml);
        let mut connection = proxy.connect();
        let mut sent = |bytes| send(&mut connection, &broker, "deep", zeros(codec, bytes));
        assert_eq!(sent(1 << 20).code, 0, "{codec}");
        assert_refused(&sent((1 << 20) + 1), "[gate=ratio ");
    }
}

#[test]
fn batches_too_large_to_decode_inline_are_evaluated_and_answered_in_order() {
    let broker = Broker::healthy(&TOPICS);
    let yaml = "rules: [{name: r, topics: [deep], error_code: MESSAGE_TOO_LARGE, limits: {record_bytes: 100000}}]";
    let proxy = Inside::start(&broker, &[], yaml);
    let mut connection = proxy.connect();
    let content: Vec<Record> = (0..40).map(|n| value(text(n, 99_000))).collect();
    let mut over = content.clone();
    over[37] = value(text(7, 100_001));
    for codec in COMPRESSED {
        for _ in 0..2 {
            let response = send(
                &mut connection,
                &broker,
                "deep",
                sizegate_test_support::inspect::make::batch(codec, &content),
            );
            assert_eq!(response.code, 0, "{codec}: {response:?}");
            let response = send(
                &mut connection,
                &broker,
                "deep",
                sizegate_test_support::inspect::make::batch(codec, &over),
            );
            assert_refused(&response, "record 38 of 40 is 100,0");
        }
    }
    // Responses must arrive in request order, although some batches take longer to decode.
    let sent: Vec<i32> = (0..20)
        .map(|n| {
            let batch = match n % 3 {
                0 => sizegate_test_support::inspect::make::batch(Codec::Gzip, &content),
                1 => sizegate_test_support::inspect::make::batch(Codec::Zstd, &over),
                _ => sizegate_test_support::inspect::make::batch(Codec::None, &[value("small")]),
            };
            connection.send_produce(9, -1, &[part(&broker, "deep", batch)])
        })
        .collect();
    for (n, correlation) in sent.into_iter().enumerate() {
        let (answered, responses) = connection.receive_produce(9).unwrap();
        assert_eq!(answered, correlation);
        assert_eq!(responses[0].code, if n % 3 == 1 { 10 } else { 0 }, "{n}");
    }
}

#[test]
fn concurrent_decompression_bombs_are_refused_while_another_client_is_served() {
    const BUDGET: usize = 64 << 20;
    let broker = Broker::healthy(&TOPICS);
    let yaml = "memory: {budget: 64MiB}\n\
        rules: [{name: r, topics: [bombed], limits: {uncompressed_bytes: 16MiB}}]";
    let proxy = Inside::start(&broker, &["frame_bytes: 60MiB"], yaml);
    let bombs = sizegate_test_support::inspect::bomb::small_bombs()
        .map(|(codec, payload)| (codec, batch_of(codec, &payload, 1)));
    let is_over = AtomicBool::new(false);
    let explode = |codec: Codec, batch: &[u8]| {
        let mut connection = proxy.connect();
        let response = send(&mut connection, &broker, "bombed", batch.to_vec());
        assert_refused(&response, "[gate=uncompressed at_least_bytes=");
        assert_refused(&response, " limit_bytes=16777216 source=rule rule=r ");
        assert_refused(&response, &format!(" codec={codec} records=1 "));
        // The connection is still usable after the refusal.
        let small = sizegate_test_support::inspect::make::batch(Codec::None, &[value("small")]);
        assert_eq!(send(&mut connection, &broker, "bombed", small).code, 0);
    };
    thread::scope(|scope| {
        let neighbour = scope.spawn(|| {
            let mut connection = proxy.connect();
            let mut served = 0;
            let mut held = 0;
            // Send at least ten requests, even if all bombs are refused before this thread starts.
            while !is_over.load(Ordering::Relaxed) || served < 10 {
                let batch = sizegate_test_support::inspect::make::batch(
                    Codec::Lz4,
                    &[value(text(served, 5_000))],
                );
                // If this client is starved, its read times out and the test fails. The benchmarks
                // measure latency.
                assert_eq!(send(&mut connection, &broker, "bombed", batch).code, 0);
                served += 1;
                held = held.max(proxy.shared.budget.held_bytes());
                thread::sleep(Duration::from_millis(2));
            }
            held
        });
        // The guard stops the neighbour thread even if an assertion fails.
        let neighbour_ends = OnDrop(&is_over);
        let explode = &explode;
        let bombs = &bombs;
        thread::scope(|scope| {
            for n in 0..64 {
                // Most bombs use zstd, because it gives the smallest requests. With the other
                // codecs, a bomb is a megabyte or more on the wire.
                let (codec, batch) = &bombs[if n % 8 == 0 { n / 8 % 3 } else { 1 }];
                scope.spawn(move || explode(*codec, batch));
            }
        });
        drop(neighbour_ends);
        let held = neighbour.join().unwrap();
        assert!(held <= 2 * BUDGET, "{held} bytes held");
    });
    proxy.wait_until_nothing_is_held();
}

#[test]
fn undecodable_batches_are_refused_under_a_content_limit_unless_the_crc_is_wrong() {
    let broker = Broker::healthy(&TOPICS);
    let yaml = "rules: [{name: r, topics: [deep], limits: {record_bytes: 1000}}]";
    let proxy = Inside::start(&broker, &[], yaml);
    let mut connection = proxy.connect();
    let content = records(&[value(text(1, 5_000))]);
    for codec in COMPRESSED {
        let mut payload = compress(codec, &content);
        let half = payload.len() / 2;
        payload.truncate(half);
        let cut = batch_of(codec, &payload, 1);
        let response = send(&mut connection, &broker, "deep", cut.clone());
        let text = response.text.clone().unwrap_or_default();
        // The proxy may decode enough of the truncated batch to refuse its record as too large.
        // Otherwise, the error is `INVALID_RECORD (87)`.
        if response.code == 87 {
            assert!(
                text.contains("cannot be decoded (codec="),
                "{codec}: {text}"
            );
            assert_eq!(response.record_errors, [(0, None)], "{codec}");
        } else {
            assert_refused(&response, "[gate=record at_least_bytes=");
        }
        assert_eq!(
            send(&mut connection, &broker, "free", cut.clone()).code,
            0,
            "{codec}"
        );
        // A batch with a wrong CRC is forwarded for the broker to reject. The scripted broker
        // accepts every batch.
        let mut wrong = cut;
        wrong[17] ^= 1;
        assert_eq!(
            send(&mut connection, &broker, "deep", wrong).code,
            0,
            "{codec}"
        );
    }
    let mut unknown = sizegate_test_support::inspect::make::batch(Codec::None, &[value("x")]);
    for id in 5..=7 {
        unknown[22] = id;
        update_crc(&mut unknown);
        let response = send(&mut connection, &broker, "deep", unknown.clone());
        assert_eq!(response.code, 87, "{response:?}");
        assert_eq!(
            send(&mut connection, &broker, "free", unknown.clone()).code,
            0
        );
    }
    let rubbish = batch_of(Codec::Zstd, b"rubbish", 1);
    assert_eq!(send(&mut connection, &broker, "deep", rubbish).code, 87);
}
