//! Evaluates a batch under a diverting rule, and plans its diversion as the proxy does. Every
//! record must be either copied to the side topic or kept, without being changed or reordered. The
//! batches of kept records must be within the rule's limits.
#![no_main]

use std::cell::RefCell;
use std::fmt::Write as _;

use libfuzzer_sys::fuzz_target;
use sizegate_fuzz::batch::{Batch, HEADER_BYTES, Header, Record};
use sizegate_fuzz::input::open_batch;
use sizegate_protocol::batch::Headers;
use sizegate_protocol::vocabulary::Codec;
use sizegate_proxy::DryRun;
use sizegate_proxy::fuzzing::plan_diversion;
use sizegate_ticket::{OpenBatch, Replacement, Subset, restamp};

thread_local! {
    static PROXY: RefCell<DryRun> = RefCell::new(proxy());
}

/// The limits of one of 256 rules. Rule `n` applies to the topic `t{n}`.
struct Rule {
    batch_bytes: Option<u64>,
    uncompressed_bytes: Option<u64>,
    record_bytes: Option<u64>,
    /// The size above which a batch must use zstd.
    codec_bytes: Option<u64>,
}

impl Rule {
    fn new(number: u8) -> Self {
        let choose = |shift: u8, sizes: [u64; 4]| {
            Some(sizes[usize::from(number >> shift & 3)]).filter(|bytes| *bytes > 0)
        };
        let uncompressed_bytes = choose(2, [0, 2_500, 10_000, 60_000]);
        // The configuration is invalid unless the codec threshold is below the limit on
        // uncompressed bytes.
        let is_reachable = |bytes: &u64| uncompressed_bytes.is_none_or(|limit| *bytes < limit);
        Self {
            batch_bytes: choose(0, [0, 2_500, 8_000, 40_000]),
            uncompressed_bytes,
            record_bytes: choose(4, [0, 200, 1_500, 20_000]),
            codec_bytes: choose(6, [0, 0, 2_000, 20_000]).filter(is_reachable),
        }
    }
}

/// Returns a proxy with all rules. It never connects to its cluster.
fn proxy() -> DryRun {
    let mut yaml = "cluster: {bootstrap_servers: ['127.0.0.1:1']}\nrules:\n".to_owned();
    for number in 0..=u8::MAX {
        let rule = Rule::new(number);
        let limits = [
            ("batch_bytes", rule.batch_bytes),
            ("uncompressed_bytes", rule.uncompressed_bytes),
            ("record_bytes", rule.record_bytes),
        ];
        let limits: Vec<_> = limits
            .iter()
            .filter_map(|(key, bytes)| Some(format!("{key}: {}", (*bytes)?)))
            .collect();
        let codecs = rule.codec_bytes.map_or(String::new(), |bytes| {
            format!(", codecs: {{allow: [zstd], above: {bytes}, unless_incompressible: false}}")
        });
        let limits = limits.join(", ");
        writeln!(yaml, "  - {{name: t{number}, topics: [t{number}], action: divert, limits: {{{limits}}}{codecs}}}").unwrap();
    }
    let file = std::env::temp_dir().join(format!("sizegate-fuzz-{}.yaml", std::process::id()));
    std::fs::write(&file, yaml).unwrap();
    let config = sizegate_config::load(
        Some(&file),
        &Default::default(),
        &Default::default(),
        |_, key| Some(key.to_owned()),
    );
    std::fs::remove_file(&file).unwrap();
    DryRun::new(
        sizegate_proxy::build(&config.unwrap()).unwrap(),
        Default::default(),
    )
}

const ADDED: (&str, &str) = ("origin", "orders");

/// Checks that `part` contains the next records of `expected`, with offset deltas that start at
/// zero. Also checks that the batch header matches those records.
fn check_part(part: &Batch, original: Header, expected: &mut impl Iterator<Item = Record>) {
    for (offset_delta, record) in (0..).zip(&part.records) {
        assert_eq!(
            *record,
            Record {
                offset_delta,
                ..expected.next().expect("a record was added")
            }
        );
    }
    let latest = part
        .records
        .iter()
        .map(|record| record.timestamp_delta)
        .max();
    let header = Header {
        last_offset_delta: part.records.len() as i64 - 1,
        max_timestamp: original.base_timestamp.wrapping_add(latest.unwrap()),
        ..original
    };
    assert_eq!(part.header, header);
}

fn with_added_header(record: &Record) -> Record {
    let mut record = record.clone();
    record.headers.push((ADDED.0.into(), Some(ADDED.1.into())));
    record
}

/// Checks the copies of the removed records, which gain one header and lose any headers named
/// `trace`.
fn check_copies(open: &OpenBatch, original: &Batch, removed: &[u32]) {
    let (mut subset, mut expected) = (Subset::new(open), Vec::new());
    for (index, parts) in open
        .parts()
        .filter(|(index, _)| removed.binary_search(index).is_ok())
    {
        let dropped: Vec<_> = Headers::of(&parts, open.records())
            .filter(|header| open.records()[header.name.clone()] == *b"trace")
            .map(|header| header.header)
            .collect();
        subset
            .push_without(&parts, &dropped, dropped.len(), &[ADDED])
            .unwrap();
        let mut record = with_added_header(&original.records[index as usize]);
        record.headers.retain(|(name, _)| name != b"trace");
        expected.push(record);
    }
    let mut expected = expected.into_iter();
    if let Some(pieces) = subset.finish().unwrap() {
        check_part(&Batch::decode(&pieces), original.header, &mut expected);
    }
    assert_eq!(expected.next(), None, "a copy was lost");
}

/// Replaces every record with a placeholder, and checks the result. The placeholders cycle through
/// three forms: with the key and headers, with only the key, and with neither.
fn check_placeholders(open: &OpenBatch, original: &Batch) {
    let (mut subset, mut expected) = (Subset::new(open), Vec::new());
    for ((index, parts), record) in open.parts().zip(&original.records) {
        let (mut replacement, mut record) = (Replacement::of(b"{}"), record.clone());
        record.value = Some(b"{}".to_vec());
        if index % 3 > 0 {
            (replacement, record.headers) = (replacement.without_headers(), Vec::new());
        }
        if index % 3 > 1 {
            (replacement, record.key) = (replacement.without_key(), None);
        }
        subset.push_replaced(&parts, replacement, &[ADDED]).unwrap();
        expected.push(with_added_header(&record));
    }
    if let Some(pieces) = subset.finish().unwrap() {
        check_part(
            &Batch::decode(&pieces),
            original.header,
            &mut expected.into_iter(),
        );
    }
}

/// Checks the single-record batch that `redrive` builds for the record at `index`.
fn check_redrive(open: &OpenBatch, original: &Batch, index: usize) {
    let (_, parts) = open.parts().nth(index).unwrap();
    let batch = Batch::decode(&[restamp(open, &parts, &[ADDED], 7).unwrap()]);
    let expected = Record {
        attributes: 0,
        timestamp_delta: 0,
        offset_delta: 0,
        ..with_added_header(&original.records[index])
    };
    assert_eq!(batch.records, [expected]);
    assert_eq!(
        (batch.header.base_timestamp, batch.header.producer),
        (7, [-1; 3])
    );
}

/// Checks the diversion plan, if the batch exceeds the limits of rule `number`.
fn check_plan(open: &OpenBatch, original: &Batch, number: u8) {
    let planned = PROXY
        .with_borrow_mut(|proxy| plan_diversion(proxy, &format!("t{number}"), &original.bytes));
    let (rule, is_zstd) = (
        Rule::new(number),
        open.header().codec() == Some(Codec::Zstd),
    );
    let is_within = |size: u64, limit: Option<u64>| limit.is_none_or(|limit| size <= limit);
    let sizes: Vec<u64> = open
        .parts()
        .map(|(_, parts)| parts.record.len() as u64)
        .collect();
    let plan = match planned {
        None => return,
        Some(Ok(plan)) => plan,
        Some(Err(obstacle)) => {
            // Planning may fail in only three cases: the batch may violate the codec rule, it has
            // more than 4,096 records, or the broker would rewrite its records' offset or timestamp
            // deltas.
            let is_regular = (0..)
                .zip(&original.records)
                .all(|(index, record)| (record.offset_delta, record.timestamp_delta) == (index, 0));
            assert!(
                !is_regular || sizes.len() > 4096 || (rule.codec_bytes.is_some() && !is_zstd),
                "{obstacle}"
            );
            return;
        }
    };
    let is_copied = |index: &usize| plan.removed.contains(&(*index as u32));
    let (copied, kept): (Vec<usize>, Vec<usize>) = (0..sizes.len()).partition(is_copied);
    assert!(
        kept.iter()
            .all(|index| is_within(sizes[*index], rule.record_bytes))
    );
    let mut expected = kept.iter().map(|index| original.records[*index].clone());
    for part in plan.parts.iter().map(|pieces| Batch::decode(pieces)) {
        check_part(&part, original.header, &mut expected);
        assert!(is_within(part.wire_bytes, rule.batch_bytes));
        assert!(is_within(part.uncompressed_bytes, rule.uncompressed_bytes));
        assert!(is_zstd || is_within(part.uncompressed_bytes, rule.codec_bytes));
    }
    assert_eq!(expected.next(), None, "a record was lost");
    let content = |record: &Record| {
        (
            record.timestamp_delta,
            record.key.clone(),
            record.value.clone(),
        )
    };
    let copies = plan
        .copies
        .iter()
        .flat_map(|pieces| Batch::decode(pieces).records);
    assert!(
        copies.map(|copy| content(&copy)).eq(copied
            .iter()
            .map(|index| content(&original.records[*index]))),
        "a copy differs"
    );
}

fuzz_target!(|input: (u8, u8, &[u8])| {
    let (removed_mask, rule, mut bytes) = (input.0, input.1, input.2.to_vec());
    // A batch is diverted only if it has base offset 0, is not transactional and has no producer
    // id.
    if let Some(header) = bytes.get_mut(1..=HEADER_BYTES) {
        header[..8].fill(0);
        header[22] &= !0x10;
        header[43..51].fill(0xff);
    }
    let Some((open, original)) = open_batch(&bytes) else {
        return;
    };
    let is_removed = |index: &u32| removed_mask >> (index % 8) & 1 == 1;
    let removed: Vec<u32> = (0..original.records.len() as u32)
        .filter(is_removed)
        .collect();
    check_copies(&open, &original, &removed);
    check_placeholders(&open, &original);
    if let Some(index) = removed.last() {
        check_redrive(&open, &original, *index as usize);
    }
    check_plan(&open, &original, rule);
});
