//! Builds batches whose records can be recognised wherever they are stored, and reads their ids
//! back.

use std::sync::LazyLock;

use bytes::Bytes;
use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::inspect::make;
use sizegate_test_support::{Record, batch};
use sizegate_ticket::OpenBatch;
use sizegate_ticket::fallback_record::headers;

use super::scenario::{BatchPlan, MIB};

/// The minimum size of a value. Every value starts with the batch's id, the record's index in that
/// batch and the value's length.
pub(super) const MIN_VALUE_BYTES: usize = 12;

/// The size of each batch that consumers fetch.
const FETCHED_BATCH_BYTES: usize = 100_000;

static TEXT: LazyLock<Vec<u8>> = LazyLock::new(|| make::text(1, 2 * MIB));
static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| make::random_bytes(1, 2 * MIB));

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordId {
    /// The index of the client's batch in the history.
    pub batch: usize,
    pub index: usize,
    /// Whether this is only the record's placeholder.
    pub is_placeholder: bool,
    /// Whether this is the record's ticket.
    pub is_ticket: bool,
}

/// The producer id, epoch and base sequence of an idempotent batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sequence {
    pub producer_id: i64,
    pub epoch: i16,
    pub base: i32,
}

/// A bit that is set in the first byte of every value. Without this bit, the proxy would mistake
/// the value for one with schema registry framing, and would not replace it with a placeholder.
const UNFRAMED: usize = 1 << 30;

/// Returns the values of the batch `id`. Each differs from every other value of the run.
pub(super) fn values(id: usize, plan: &BatchPlan) -> impl Iterator<Item = Vec<u8>> {
    let filler: &[u8] = if plan.is_compressible { &TEXT } else { &NOISE };
    let mut position = id * 7919;
    plan.values.iter().enumerate().map(move |(index, bytes)| {
        let mut value = Vec::with_capacity(*bytes);
        for field in [id | UNFRAMED, index, *bytes] {
            value.extend_from_slice(&(field as u32).to_be_bytes());
        }
        while value.len() < *bytes {
            position %= filler.len();
            let end = filler.len().min(position + bytes - value.len());
            value.extend_from_slice(&filler[position..end]);
            position = end;
        }
        value
    })
}

pub(super) fn build(id: usize, plan: &BatchPlan, sequence: Option<Sequence>) -> Bytes {
    let records = values(id, plan)
        .zip(0..)
        .map(|(value, timestamp_delta)| Record {
            timestamp_delta,
            ..Record::value(value)
        });
    // A placeholder or a ticket replaces the value, so the timestamps also encode the batch's id
    // and the record's index.
    let batch = batch(records).codec(plan.codec).base_timestamp(id as i64);
    match sequence {
        Some(sequence) => batch
            .producer(sequence.producer_id, sequence.epoch, sequence.base)
            .build(),
        None => batch.build(),
    }
}

/// A record as a broker or a consumer reads it.
pub(super) struct DecodedRecord {
    pub offset: i64,
    /// The id that the record's timestamp and form show.
    pub id: RecordId,
    pub value: Bytes,
    pub headers: Vec<(String, Option<Bytes>)>,
}

impl DecodedRecord {
    /// Returns the last header with this name.
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let (_, value) = self.headers.iter().rfind(|header| header.0 == name)?;
        str::from_utf8(value.as_ref()?).ok()
    }
}

/// Splits fetched bytes into batches, and ignores a partial batch at their end.
pub(super) fn whole_batches(fetched: &Bytes) -> impl Iterator<Item = Bytes> {
    let mut rest = fetched.clone();
    std::iter::from_fn(move || {
        let bytes = 12 + u32::from_be_bytes(*rest.get(8..)?.first_chunk()?) as usize;
        (bytes <= rest.len()).then(|| rest.split_to(bytes))
    })
}

/// Returns the records of a batch. Panics if the batch is damaged.
pub(super) fn decode(batch: &Bytes, decoders: &mut Decoders) -> Vec<DecodedRecord> {
    let open = OpenBatch::open(batch, u64::MAX, decoders).expect("a peer received a damaged batch");
    let records = open.parts().map(|(_, parts)| {
        let value = open.records().slice(parts.value.clone().unwrap_or(0..0));
        let headers = headers(&open, &parts);
        let id = RecordId {
            batch: open.header().base_timestamp_ms as usize,
            index: parts.sizes.timestamp_delta as usize,
            is_placeholder: value.is_empty(),
            is_ticket: headers.iter().any(|(name, _)| name == "x-claim-check"),
        };
        DecodedRecord {
            offset: open.offset(&parts).unwrap(),
            id,
            value,
            headers,
        }
    });
    records.collect()
}

/// Returns the id of a record that a client has produced. Panics if its value is damaged.
pub(super) fn read_id(record: &DecodedRecord) -> RecordId {
    let DecodedRecord { id, value, .. } = record;
    if id.is_placeholder || id.is_ticket {
        return *id;
    }
    let field = |at: usize| u32::from_be_bytes(value[at..at + 4].try_into().unwrap()) as usize;
    assert_eq!(field(8), value.len(), "a broker received a damaged value");
    RecordId {
        batch: field(0) & !UNFRAMED,
        index: field(4),
        ..*id
    }
}

/// Returns the stored size of a batch in a topic whose `compression.type` is `codec`.
pub(super) fn stored_bytes(batch: &Bytes, codec: Codec, decoders: &mut Decoders) -> usize {
    let open =
        OpenBatch::open(batch, u64::MAX, decoders).expect("a broker received a damaged batch");
    if open.header().codec() == Some(codec) {
        return batch.len();
    }
    BATCH_HEADER_BYTES + batch::compress(codec, open.records()).len()
}

/// Returns the batches that a Fetch request for `offset` receives. Each batch has one record, and
/// the log is infinite.
pub(super) fn fetched(offset: i64, max_bytes: usize) -> Bytes {
    static BATCH: LazyLock<Bytes> =
        LazyLock::new(|| sizegate_test_support::batch_of_bytes(FETCHED_BATCH_BYTES).build());
    let mut records = BATCH.repeat(fetched_count(max_bytes));
    for (batch, offset) in records.chunks_mut(FETCHED_BATCH_BYTES).zip(offset..) {
        batch[..8].copy_from_slice(&offset.to_be_bytes());
    }
    records.into()
}

pub(super) fn fetched_count(max_bytes: usize) -> usize {
    (max_bytes / FETCHED_BATCH_BYTES).max(1)
}
