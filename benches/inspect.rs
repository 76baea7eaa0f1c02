//! Measures the cost of inspecting a batch: `cargo bench --bench inspect`.
//!
//! * `walk`: parsing uncompressed records of about 100 bytes each (goal: 80 million per second).
//! * `decode`: an inspection that measures exact sizes, compared with only decompressing the same
//!   payload (goal: at most 1.2 times as long).
//! * `ladder`: checking JSON batches of 16 and 64 KiB against two limits. The first is
//!   `uncompressed_bytes: 4MiB`. The second is a record limit, which can only be checked by parsing
//!   the records.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::string_slice,
    clippy::unreachable,
    clippy::todo,
    unreachable_pub,
    reason = "a bench"
)]
#![allow(missing_docs)] // criterion_group! makes a public function
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::hint::black_box;
use std::io::Read;
use std::ops::ControlFlow;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader, walk_records};
use sizegate_protocol::inspect::{ContentLimits, InspectOptions, InspectVerdict, Scratch, inspect};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::inspect::make;

fn json_batch(codec: Codec, bytes: usize) -> Vec<u8> {
    let content: Vec<_> = (0..bytes / 1024)
        .map(|i| make::value(make::text(i as u64, 1_000)))
        .collect();
    make::batch(codec, &content)
}

fn walk(c: &mut Criterion) {
    let mut group = c.benchmark_group("walk");
    // A value of 90 bytes gives a record of about 100 bytes.
    let content: Vec<_> = (0..10_000)
        .map(|i| make::value(make::random_bytes(i, 90)))
        .collect();
    let records = make::records(&content);
    group.throughput(Throughput::Elements(10_000));
    group.bench_function("100-byte records", |b| {
        b.iter(|| {
            let mut largest = 0;
            let walked = walk_records(black_box(&records), 10_000, |sizes| {
                largest = largest.max(sizes.record_bytes);
                ControlFlow::Continue(())
            });
            assert!(walked.is_ok());
            largest
        });
    });
    let batch = make::batch(Codec::None, &content);
    let header = BatchHeader::read(&batch).unwrap();
    let limits = ContentLimits {
        record_bytes: Some(1_000),
        ..ContentLimits::NONE
    };
    let mut scratch = Scratch::new();
    for (name, effort) in [
        ("verdict", InspectOptions::VERDICT),
        ("measures", InspectOptions::MEASURES),
    ] {
        group.bench_function(format!("inspect for {name}"), |b| {
            b.iter(|| inspect(&header, black_box(&batch), &limits, effort, &mut scratch));
        });
    }
    group.finish();
}

/// Decompresses `payload` into a preallocated buffer with the codec's library alone. The zstd
/// context is reused.
fn bare(
    codec: Codec,
    payload: &[u8],
    out: &mut Vec<u8>,
    zstd: &mut zstd::bulk::Decompressor<'_>,
) -> usize {
    match codec {
        Codec::None => payload.len(),
        Codec::Gzip => {
            out.clear();
            flate2::read::MultiGzDecoder::new(payload)
                .read_to_end(out)
                .unwrap()
        }
        Codec::Snappy => snap::raw::Decoder::new().decompress(payload, out).unwrap(),
        Codec::Lz4 => {
            out.clear();
            lz4_flex::frame::FrameDecoder::new(payload)
                .read_to_end(out)
                .unwrap()
        }
        Codec::Zstd => zstd
            .decompress_to_buffer(payload, out.as_mut_slice())
            .unwrap(),
    }
}

fn decode(c: &mut Criterion) {
    let mut group = c.benchmark_group("decode");
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        for kib in [16, 64, 512] {
            let batch = json_batch(codec, kib * 1024);
            let header = BatchHeader::read(&batch).unwrap();
            let payload = &batch[BATCH_HEADER_BYTES..];
            let mut scratch = Scratch::new();
            let found = inspect(
                &header,
                &batch,
                &ContentLimits::NONE,
                InspectOptions::MEASURES,
                &mut scratch,
            );
            assert!(found.records.is_some());
            let size = found.uncompressed.unwrap().bytes();
            group.throughput(Throughput::Bytes(size));
            group.bench_function(BenchmarkId::new(format!("{codec} exact"), kib), |b| {
                b.iter(|| {
                    inspect(
                        &header,
                        black_box(&batch),
                        &ContentLimits::NONE,
                        InspectOptions::MEASURES,
                        &mut scratch,
                    )
                });
            });
            let mut out = vec![0; size as usize];
            let mut zstd = zstd::bulk::Decompressor::new().unwrap();
            group.bench_function(BenchmarkId::new(format!("{codec} bare"), kib), |b| {
                b.iter(|| bare(codec, black_box(payload), &mut out, &mut zstd));
            });
        }
    }
    group.finish();
}

fn ladder(c: &mut Criterion) {
    let mut group = c.benchmark_group("ladder");
    for (name, limits) in [
        (
            "uncompressed",
            ContentLimits {
                uncompressed_bytes: Some(4 << 20),
                ..ContentLimits::NONE
            },
        ),
        (
            "record",
            ContentLimits {
                record_bytes: Some(10_000),
                ..ContentLimits::NONE
            },
        ),
    ] {
        for &codec in Codec::ALL {
            for kib in [16, 64] {
                let batch = json_batch(codec, kib * 1024);
                let header = BatchHeader::read(&batch).unwrap();
                let mut scratch = Scratch::new();
                let found = inspect(
                    &header,
                    &batch,
                    &limits,
                    InspectOptions::VERDICT,
                    &mut scratch,
                );
                assert_eq!(found.finding, InspectVerdict::Within);
                let label = format!("{name} {codec} by {}", found.proof.label());
                group.throughput(Throughput::Bytes(batch.len() as u64));
                group.bench_function(BenchmarkId::new(label, kib), |b| {
                    b.iter(|| {
                        inspect(
                            &header,
                            black_box(&batch),
                            &limits,
                            InspectOptions::VERDICT,
                            &mut scratch,
                        )
                    });
                });
            }
        }
    }
    group.finish();
}

criterion_group!(benches, walk, decode, ladder);
criterion_main!(benches);
