//! Compares batch inspection with Kafka's own reader: sizegate must decode every batch that a
//! broker accepts, and the sizes must match. The corpus has valid, truncated, corrupted, spliced
//! and misdeclared batches, all with valid CRCs.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::fmt::Write as _;
use std::fs;
use std::ops::ControlFlow;

use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader, RecordStream, walk_records};
use sizegate_protocol::codec::{DecodeOutcome, DecodeSink, Decoders, scanned_bound, upper_bound};
use sizegate_protocol::inspect::{ContentLimits, InspectOptions, InspectVerdict, Scratch, inspect};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::inspect::make::{
    COMPRESSED, Record, XERIAL_HEADER, batch_of, compress, gzip, lz4, lz4_with,
    lz4_with_declared_size, random_bytes, records, snappy_raw, text, update_crc, value, varint,
    xerial, xerial_chunk, zstd, zstd_sized,
};
use sizegate_test_support::programs::parse_with_kafka;

/// The output of `Reference.java` for one batch.
#[derive(Debug, serde::Deserialize)]
struct Kafka {
    broker: Option<String>,
    walked: Option<Vec<[u64; 2]>>,
    records: Option<Vec<[u64; 4]>>,
    estimate: Option<Vec<u64>>,
}

/// The sizes that sizegate reads from each record: record, key, value, headers and estimate.
type Sizes = Vec<[u64; 5]>;

struct Ours {
    stream: RecordStream,
    sizes: Sizes,
    error: Option<String>,
}

impl Ours {
    fn note(&mut self, result: Result<(), impl std::fmt::Display>) -> ControlFlow<()> {
        match result {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => {
                self.error = Some(error.to_string());
                ControlFlow::Break(())
            }
        }
    }
}

impl DecodeSink for Ours {
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        let sizes = &mut self.sizes;
        let fed = self.stream.feed(bytes, |record| {
            sizes.push([
                record.record_bytes,
                record.key_bytes,
                record.value_bytes,
                record.headers_bytes,
                record.estimate_bytes,
            ]);
            ControlFlow::Continue(())
        });
        self.note(fed.map(|_| ()))
    }

    fn seam(&mut self) -> ControlFlow<()> {
        if self.stream.is_complete() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    fn false_end(&mut self) -> ControlFlow<()> {
        self.seam()?;
        let result = self.stream.feed_false_end();
        self.note(result)
    }
}

fn ours(batch: &[u8], decoders: &mut Decoders) -> Result<Sizes, String> {
    let header = BatchHeader::read(batch).map_err(|e| e.to_string())?;
    let payload = batch
        .get(BATCH_HEADER_BYTES..header.wire_bytes() as usize)
        .ok_or("cut")?;
    let count = u32::try_from(header.records_count).map_err(|_| "negative count")?;
    let codec = header.codec().ok_or("unknown codec")?;
    let mut out = Ours {
        stream: RecordStream::new(count),
        sizes: Vec::new(),
        error: None,
    };
    if codec == Codec::None {
        let sizes = &mut out.sizes;
        return walk_records(payload, count, |r| {
            sizes.push([
                r.record_bytes,
                r.key_bytes,
                r.value_bytes,
                r.headers_bytes,
                r.estimate_bytes,
            ]);
            ControlFlow::Continue(())
        })
        .map(|_| out.sizes)
        .map_err(|e| e.to_string());
    }
    let end = decoders
        .decoder(codec, u64::MAX)
        .decode(payload, &mut out)
        .map_err(|e| e.to_string())?;
    match (out.error, end) {
        (Some(error), _) => Err(error),
        (None, DecodeOutcome::Complete | DecodeOutcome::Stopped) => out
            .stream
            .finish()
            .map(|()| out.sizes)
            .map_err(|e| e.to_string()),
        (None, DecodeOutcome::OverCap) => Err("over cap".into()),
    }
}

/// A deterministic pseudorandom number generator (xorshift).
struct Dice(u64);

impl Dice {
    fn below(&mut self, n: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) as usize % n.max(1)
    }
}

/// Encodes `bytes` in every layout that encoders produce, and returns one well-formed payload for
/// each layout.
fn payloads(bytes: &[u8]) -> Vec<(Codec, Vec<u8>)> {
    use lz4_flex::frame::{BlockMode, BlockSize, FrameInfo};
    let (a, b) = bytes.split_at(bytes.len() / 3);
    let info = |size| FrameInfo::new().block_size(size);
    vec![
        (Codec::None, bytes.to_vec()),
        (Codec::Gzip, gzip(bytes)),
        (Codec::Gzip, [gzip(a), gzip(b)].concat()),
        (Codec::Gzip, [gzip(a), gzip(b), gzip(b"")].concat()),
        (Codec::Snappy, snappy_raw(bytes)),
        (Codec::Snappy, xerial(bytes)),
        (Codec::Snappy, [xerial(a), xerial(b)].concat()),
        (
            Codec::Snappy,
            [&XERIAL_HEADER[..], &xerial_chunk(b""), &xerial_chunk(bytes)].concat(),
        ),
        (Codec::Lz4, lz4(bytes)),
        (
            Codec::Lz4,
            lz4_with(bytes, info(BlockSize::Max4MB).content_checksum(true)),
        ),
        (
            Codec::Lz4,
            lz4_with_declared_size(bytes, info(BlockSize::Max256KB).block_checksums(true), 7),
        ),
        (
            Codec::Lz4,
            lz4_with(
                bytes,
                info(BlockSize::Max64KB).block_mode(BlockMode::Linked),
            ),
        ),
        (Codec::Zstd, zstd(bytes)),
        (Codec::Zstd, zstd_sized(bytes)),
        (Codec::Zstd, [zstd(a), zstd_sized(b)].concat()),
    ]
}

fn contents() -> Vec<Vec<Record>> {
    let header = |name: &[u8], value: Option<&[u8]>| (name.to_vec(), value.map(<[u8]>::to_vec));
    vec![
        vec![value("x")],
        vec![
            Record::default(),
            Record {
                key: Some(vec![]),
                value: Some(vec![]),
                headers: vec![header(b"", None)],
            },
        ],
        (0..40)
            .map(|i| value(text(i, 50 + i as usize * 7)))
            .collect(),
        vec![Record {
            key: Some(random_bytes(1, 70)),
            value: Some(text(1, 9_000)),
            headers: vec![
                header(b"a", Some(b"b")),
                header(b"longer", Some(&random_bytes(2, 200))),
                header(b"null", None),
            ],
        }],
        vec![value(text(3, 90_000)), value(random_bytes(4, 70_000))],
        (0..300).map(|i| value(random_bytes(i, 3))).collect(),
    ]
}

/// Corrupts a payload at random: truncates or extends it, removes or inserts a byte, or flips a
/// bit.
fn damage(payload: &mut Vec<u8>, dice: &mut Dice) {
    if payload.is_empty() {
        return;
    }
    let near_an_end = |dice: &mut Dice, len: usize| match dice.below(3) {
        0 => dice.below(len.min(40)),
        1 => len - 1 - dice.below(len.min(20)),
        _ => dice.below(len),
    };
    match dice.below(8) {
        0 => payload.truncate(payload.len() - 1 - dice.below(payload.len().min(12))),
        1 => payload.truncate(dice.below(payload.len())),
        2 => payload.extend(random_bytes(dice.0, 1 + dice.below(40))),
        3 => payload.extend(vec![0; 1 + dice.below(40)]),
        4 => {
            let at = dice.below(payload.len());
            let copied = payload[at..].to_vec();
            payload.extend(copied);
        }
        5 => {
            let at = near_an_end(dice, payload.len());
            payload.remove(at);
        }
        6 => {
            let at = near_an_end(dice, payload.len());
            payload.insert(at, dice.below(256) as u8);
        }
        _ => {
            let at = near_an_end(dice, payload.len());
            payload[at] ^= 1 << dice.below(8);
        }
    }
}

/// Returns batches that are constructed to cover edge cases.
fn corners() -> Vec<Vec<u8>> {
    let mut out = Vec::new();
    let content = [value("one"), value(text(2, 500))];
    let bytes = records(&content);
    for &codec in Codec::ALL {
        for count in [-1, 0, 1, 3, i32::MAX] {
            out.push(batch_of(codec, &compress(codec, &bytes), count));
        }
        // Add records with wrong declared lengths, overlong varints and negative lengths.
        let body = sizegate_test_support::inspect::make::body(&value("five!"), 0);
        for declared in [-5, 0, body.len() as i64 - 1, body.len() as i64 + 1, 1 << 20] {
            out.push(batch_of(
                codec,
                &compress(codec, &[varint(declared), body.clone()].concat()),
                1,
            ));
        }
        for (at, replaced) in [
            (3usize, vec![0x81, 0x00]),
            (1, vec![0x80, 0x80, 0x00]),
            (4, vec![0x8a, 0x80, 0x80, 0x00]),
        ] {
            let mut long = body.clone();
            long.splice(at..=at, replaced);
            out.push(batch_of(
                codec,
                &compress(codec, &[varint(long.len() as i64), long].concat()),
                1,
            ));
        }
        for (at, length) in [(3usize, -2i64), (3, -1000), (4, -7), (4, 1 << 30)] {
            let mut negative = body.clone();
            negative.splice(at..=at, varint(length));
            out.push(batch_of(
                codec,
                &compress(codec, &[varint(negative.len() as i64), negative].concat()),
                1,
            ));
        }
        let mut headers = body.clone();
        headers.pop();
        for count in [-1, 1, i64::from(i32::MAX)] {
            let many = [headers.clone(), varint(count)].concat();
            out.push(batch_of(
                codec,
                &compress(codec, &[varint(many.len() as i64), many].concat()),
                1,
            ));
        }
        let mut ids = batch_of(codec, &compress(codec, &bytes), 2);
        for id in 0..8 {
            ids[22] = id;
            update_crc(&mut ids);
            out.push(ids.clone());
        }
    }
    // Insert empty lz4 blocks after the last record, within a value, and before a varint.
    let block =
        |bytes: &[u8]| [&(bytes.len() as u32 | 0x8000_0000).to_le_bytes()[..], bytes].concat();
    let nothing = [1u8, 0, 0, 0, 0];
    let head = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
    for cut in 1..=bytes.len() {
        let (a, b) = bytes.split_at(cut);
        for empties in 1..=2 {
            let mut frame = [&head[..], &block(a), &nothing.repeat(empties)].concat();
            if !b.is_empty() {
                frame.extend(block(b));
            }
            frame.extend([0; 4]);
            if cut < 20 || cut == bytes.len() {
                out.push(batch_of(Codec::Lz4, &frame, 2));
            }
        }
    }
    // If an empty block follows the last record, any data after that block is never read.
    let behind = [
        &head[..],
        &block(&bytes),
        &nothing,
        &block(b"more"),
        &[0; 4],
    ]
    .concat();
    out.push(batch_of(Codec::Lz4, &behind, 2));
    // Insert invalid headers between xerial chunks: before a varint, within a value, and after the
    // last record. Kafka's 2 KiB buffer is full at some of these positions and not at others.
    let broken = b"\x82SNAPPY\x01\0\0\0\x01\0\0\0\x01";
    let long = records(&[value(text(3, 2_030)), value(text(4, 5_000))]);
    for cut in (2_030..2_060).chain([4_095, 4_096, 4_097]) {
        for headers in 1..=3 {
            let (a, b) = long.split_at(cut);
            let payload = [xerial(a), broken.repeat(headers), xerial_chunk(b)].concat();
            out.push(batch_of(Codec::Snappy, &payload, 2));
        }
    }
    out.push(batch_of(
        Codec::Snappy,
        &[xerial(&bytes), broken.to_vec()].concat(),
        2,
    ));
    out.push(batch_of(
        Codec::Snappy,
        &[xerial(&bytes), broken.to_vec(), xerial_chunk(b"more")].concat(),
        2,
    ));
    // Append a truncated zstd frame to a complete one. Kafka reads 131,075 bytes at a time. If both
    // frames are in the same read, it treats the truncated frame as the end of the data.
    let next = sizegate_test_support::inspect::make::encode(&value(random_bytes(7, 300)), 1);
    for len in [10].into_iter().chain(131_044..131_058) {
        let first = zstd(&records(&[value(random_bytes(8, len))]));
        let next = zstd(&next);
        let empty = zstd(b"");
        for cut in [
            &next[..next.len() - 3],
            &next[..2],
            &empty[..empty.len() - 1],
        ] {
            for count in [1, 2] {
                out.push(batch_of(Codec::Zstd, &[&first, cut].concat(), count));
            }
        }
        let skippable = [0x50u8, 0x2a, 0x4d, 0x18, 0xff, 0, 0, 0, 1];
        out.push(batch_of(Codec::Zstd, &[&first[..], &skippable].concat(), 1));
    }
    // Vary the length of the first gzip member, so that it ends at each position near the end of
    // Java's 8 KiB buffer.
    for len in 8_050..8_200 {
        let a = records(&[value(random_bytes(1, len))]);
        let b = sizegate_test_support::inspect::make::encode(&value("second"), 1);
        out.push(batch_of(Codec::Gzip, &[gzip(&a), gzip(&b)].concat(), 2));
        out.push(batch_of(Codec::Gzip, &[gzip(&a), gzip(&b)].concat(), 1));
    }
    // The last four bytes of a gzip payload normally give its uncompressed size. Each payload below
    // ends in a wrong size, which is placed in the gzip trailer, in trailing garbage, or in the
    // trailer of a second gzip member.
    let content = [value(text(5, 30_000)), value("end")];
    let sound = gzip(&records(&content));
    for claim in [0u32, 1, 30_000, u32::MAX] {
        let mut lying = sound.clone();
        let size_at = lying.len() - 4;
        lying[size_at..].copy_from_slice(&claim.to_le_bytes());
        let small = claim.to_le_bytes();
        for payload in [
            lying.clone(),
            [&sound[..], &small].concat(),
            [
                &sound[..],
                b"rubbish of many bytes, more than a header",
                &small,
            ]
            .concat(),
            [&sound[..], &gzip(b"")].concat(),
            [&lying[..], &gzip(b"")].concat(),
        ] {
            out.push(batch_of(Codec::Gzip, &payload, 2));
        }
    }
    out
}

/// Returns the batches that were captured from ten real clients, each with five codecs.
fn clients() -> Vec<Vec<u8>> {
    let folder = sizegate_test_support::programs::repo().join("tests/data/batches");
    let files = fs::read_dir(folder)
        .unwrap()
        .map(|file| file.unwrap().path());
    let mut files: Vec<_> = files
        .filter(|path| path.extension().is_some_and(|extension| extension == "bin"))
        .collect();
    files.sort();
    files.iter().map(|path| fs::read(path).unwrap()).collect()
}

fn corpus() -> Vec<Vec<u8>> {
    let mut dice = Dice(0x5127_e9a7);
    let mut out = corners();
    out.extend(clients());
    for content in contents() {
        let bytes = records(&content);
        for (codec, payload) in payloads(&bytes) {
            out.push(batch_of(codec, &payload, content.len() as i32));
            let rounds = if bytes.len() > 50_000 { 12 } else { 60 };
            for _ in 0..rounds {
                let mut damaged = payload.clone();
                for _ in 0..=dice.below(2) {
                    damage(&mut damaged, &mut dice);
                }
                out.push(batch_of(codec, &damaged, content.len() as i32));
            }
            // Corrupt the records before compression too, which gives valid payloads that hold
            // invalid records.
            for _ in 0..rounds / 4 {
                let mut damaged = bytes.clone();
                damage(&mut damaged, &mut dice);
                out.push(batch_of(
                    codec,
                    &compress(codec, &damaged),
                    content.len() as i32,
                ));
            }
        }
    }
    for codec in COMPRESSED {
        for seed in 0..50 {
            out.push(batch_of(
                codec,
                &random_bytes(seed, 1 + seed as usize * 3),
                1,
            ));
        }
    }
    out
}

#[test]
fn every_batch_that_kafka_accepts_is_decoded_with_the_same_sizes() {
    let corpus = corpus();
    for version in sizegate_test_support::KAFKA_VERSIONS {
        let lines = parse_with_kafka(version, &corpus);
        compare(version, &corpus, &lines);
    }
}

fn compare(version: &str, corpus: &[Vec<u8>], lines: &[Kafka]) {
    let mut decoders = Decoders::new();
    let mut scratch = Scratch::new();
    let mut differences = String::new();
    let mut accepted = 0;
    let mut refused = 0;
    let mut lenient = 0;
    for (index, (batch, kafka)) in corpus.iter().zip(lines).enumerate() {
        let codec = BatchHeader::read(batch).unwrap().codec();
        let ours = ours(batch, &mut decoders);
        let mut differ = |what: &str| {
            writeln!(
                differences,
                "{index} {codec:?} {what}\n  ours {ours:?}\n  kafka {kafka:?}"
            )
            .unwrap();
        };
        match (&kafka.broker, &ours) {
            (None, Err(_)) => differ("the broker accepts it, but sizegate cannot decode it"),
            (None, Ok(sizes)) => {
                accepted += 1;
                let walked: Vec<_> = sizes
                    .iter()
                    .map(|[_, key, value, ..]| [*key, *value])
                    .collect();
                if kafka.walked.as_ref() != Some(&walked) {
                    differ("the broker reads different key or value sizes");
                }
                let records_bytes: u64 = sizes.iter().map(|[record, ..]| record).sum();
                if let Some(bound) = false_bound(batch, records_bytes) {
                    differ(&format!("the upper bound {bound} is too low"));
                }
                // Check verdicts only for small batches, because large ones are slow in a debug
                // build.
                if records_bytes < 20_000
                    && let Some(wrong) = wrong_verdict(batch, sizes, &mut scratch)
                {
                    differ(&wrong);
                }
            }
            (Some(_), Ok(_)) => lenient += 1,
            (Some(_), Err(_)) => refused += 1,
        }
        if let (Some(records), Ok(sizes)) = (&kafka.records, &ours)
            && !is_same_to_a_consumer(sizes, records, kafka.estimate.as_deref().unwrap())
        {
            differ("a consumer reads different sizes");
        }
        // sizegate must decode every batch that a consumer can read, with two exceptions. The first
        // is a batch that declares no records: a consumer ignores its payload, and the broker
        // refuses it. The second is a batch whose records the broker cannot parse, because it never
        // reaches a consumer.
        let is_read = kafka
            .records
            .as_ref()
            .is_some_and(|records| !records.is_empty());
        if is_read && kafka.walked.is_some() && ours.is_err() {
            differ("a consumer reads it, but sizegate cannot decode it");
        }
    }
    println!(
        "Kafka {version}: {accepted} accepted, {refused} refused by both, {lenient} only refused by the broker"
    );
    assert!(differences.is_empty(), "Kafka {version}\n{differences}");
    assert!(
        accepted > 500 && refused > 1_000,
        "{accepted} {refused} {lenient}"
    );
}

/// Computes the upper bounds on the size of the batch's records, and returns the first that is
/// wrongly below `records_bytes`. Such a bound would let an oversized batch pass.
fn false_bound(batch: &[u8], records_bytes: u64) -> Option<u64> {
    let codec = BatchHeader::read(batch).unwrap().codec().unwrap();
    let payload = &batch[BATCH_HEADER_BYTES..];
    [
        upper_bound(codec, payload),
        scanned_bound(codec, payload, u64::MAX),
        scanned_bound(codec, payload, records_bytes),
        scanned_bound(codec, payload, records_bytes.saturating_sub(1)),
    ]
    .into_iter()
    .flatten()
    .map(|bound| bound.at_most)
    .find(|at_most| *at_most < records_bytes)
}

/// Tests each gate separately with limits of size − 1, size and size + 1. Only the first limit
/// should cause a violation. Returns a description of the first wrong verdict.
fn wrong_verdict(batch: &[u8], sizes: &Sizes, scratch: &mut Scratch) -> Option<String> {
    let header = BatchHeader::read(batch).unwrap();
    let largest = |at: usize| sizes.iter().map(|sizes| sizes[at]).max().unwrap_or(0);
    let uncompressed = 61 + sizes.iter().map(|sizes| sizes[0]).sum::<u64>();
    type Set = fn(&mut ContentLimits) -> &mut Option<u64>;
    let limits: [(u64, Set); 6] = [
        (uncompressed, |limits| &mut limits.uncompressed_bytes),
        (largest(0), |limits| &mut limits.record_bytes),
        (largest(1), |limits| &mut limits.key_bytes),
        (largest(2), |limits| &mut limits.value_bytes),
        (largest(3), |limits| &mut limits.headers_bytes),
        (largest(4), |limits| &mut limits.estimate_bytes),
    ];
    limits
        .into_iter()
        .enumerate()
        .find_map(|(gate, (size, set))| {
            (size.saturating_sub(1)..=size + 1).find_map(|limit| {
                let mut limits = ContentLimits::NONE;
                *set(&mut limits) = Some(limit);
                let found =
                    inspect(&header, batch, &limits, InspectOptions::VERDICT, scratch).finding;
                let is_right = match found {
                    InspectVerdict::Over(over) => size > limit && over.size.bytes() <= size,
                    InspectVerdict::Within => size <= limit,
                    _ => false,
                };
                (!is_right).then(|| format!("gate {gate}, {size} at a limit of {limit}: {found:?}"))
            })
        })
}

/// Returns whether sizegate's sizes match those that a consumer reads. A record's size may differ
/// if its length varint is longer than necessary, because Kafka assumes the shortest encoding.
/// sizegate counts the actual bytes, so that the record sizes add up to the total.
fn is_same_to_a_consumer(ours: &Sizes, records: &[[u64; 4]], estimates: &[u64]) -> bool {
    ours.len() == records.len()
        && ours.len() == estimates.len()
        && ours
            .iter()
            .zip(records)
            .zip(estimates)
            .all(|((ours, kafka), estimated)| {
                let [record, key, value, headers, estimate] = ours;
                let surplus = record.checked_sub(kafka[0]);
                surplus.is_some_and(|surplus| surplus <= 3)
                    && [key, value, headers, estimate]
                        == [&kafka[1], &kafka[2], &kafka[3], estimated]
            })
}
