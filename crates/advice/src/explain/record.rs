//! Computes the sizes of a hypothetical record as Kafka does for message format 2.

use serde::Serialize;
use sizegate_protocol::batch::{RecordSizes, estimate, varint_bytes};
use sizegate_protocol::inspect::RecordSummary;
use sizegate_protocol::vocabulary::{Codec, Gate, Size};

use super::Question;
use super::clients::request_overhead_bytes;
use sizegate_policy::BatchFacts;

/// The size of a record batch's header.
pub(super) const BATCH_HEADER_BYTES: u64 = sizegate_protocol::batch::BATCH_HEADER_BYTES as u64;

/// The sizes of a record, or of a batch of identical records, in every form that some party
/// compares with a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct EstimatedRecord {
    /// The size of the value; `None` for a null value.
    pub value_bytes: Option<u64>,
    /// The size of the key; `None` for a null key.
    pub key_bytes: Option<u64>,
    /// The total size of the header names and values.
    pub headers_bytes: u64,
    /// The number of headers.
    pub headers: u32,
    /// The number of records in the batch.
    pub records: u32,
    /// The Java producer's estimate for one uncompressed record, which it compares with
    /// `max.request.size`.
    pub estimate_bytes: u64,
    /// The encoded size of one record.
    pub record_bytes: u64,
    /// The encoded size without the length prefix, which the broker compares with
    /// `max.decompressed.message.bytes`.
    pub body_bytes: u64,
    /// The uncompressed size of the batch.
    pub uncompressed_bytes: u64,
    /// The size of the batch on the wire.
    pub batch_bytes: u64,
    /// The size of the client's request with only this batch. Brokers do not count the length
    /// prefix, so it is excluded.
    pub request_bytes: u64,
    /// Whether the batch is compressed.
    pub is_compressed: bool,
    /// The codec; `None` if the batch is compressed with an unknown one.
    #[serde(skip)]
    pub(super) codec: Option<Codec>,
    /// The size of an uncompressed batch with only one such record.
    #[serde(skip)]
    pub(super) single_batch_bytes: u64,
    /// The size of the smallest request that a client can build for the batch.
    #[serde(skip)]
    pub(super) min_request_bytes: u64,
    /// The encoded size of the headers, excluding their count.
    #[serde(skip)]
    pub(super) encoded_headers_bytes: u64,
    /// The amount by which one record may be smaller, because the split of the header bytes between
    /// names and values is unknown.
    #[serde(skip)]
    pub(super) spread_bytes: u64,
}

impl EstimatedRecord {
    /// Returns the size that a gate compares. For the `ratio` gate, that is the uncompressed size.
    pub(super) fn size_at(&self, gate: Gate) -> u64 {
        match gate {
            Gate::Batch | Gate::Frame => self.batch_bytes,
            Gate::Uncompressed | Gate::Ratio | Gate::Codec => self.uncompressed_bytes,
            Gate::Record => self.record_bytes,
            Gate::Estimate => self.estimate_bytes,
            Gate::Key => self.key_bytes.unwrap_or(0),
            Gate::Value => self.value_bytes.unwrap_or(0),
            Gate::Headers => self.headers_bytes,
            // This gate does not apply to records.
            Gate::Config => 0,
        }
    }

    /// Computes the sizes for a question, assuming equal timestamps and headers of equal size.
    pub(super) fn of(question: &Question) -> Self {
        let records = question.records.unwrap_or(1);
        let headers_bytes = question.headers_bytes.unwrap_or(0);
        let headers = question.headers.unwrap_or(u32::from(headers_bytes > 0));
        let (encoded_headers_bytes, spread_bytes) = encoded_headers(headers, headers_bytes);
        let content = nullable_bytes(question.key_bytes)
            .saturating_add(nullable_bytes(question.value_bytes))
            .saturating_add(varint(headers.into()))
            .saturating_add(encoded_headers_bytes);
        // Attributes, and a timestamp delta of 0.
        let body_without_offset = content.saturating_add(2);
        let record = |offset_delta: u64| {
            let body = body_without_offset.saturating_add(varint(offset_delta));
            (body, body.saturating_add(varint(body)))
        };
        let (body_bytes, record_bytes) = record(u64::from(records.saturating_sub(1)));
        let uncompressed_bytes =
            BATCH_HEADER_BYTES.saturating_add(total_record_bytes(records, record));
        let batch_bytes = question.compressed_bytes.unwrap_or(uncompressed_bytes);
        let request_bytes_for = |client_id| {
            request_overhead_bytes(question.library(), client_id, &question.topic, batch_bytes)
                .saturating_add(batch_bytes)
        };
        Self {
            value_bytes: question.value_bytes,
            key_bytes: question.key_bytes,
            headers_bytes,
            headers,
            records,
            estimate_bytes: estimate(content),
            record_bytes,
            body_bytes,
            uncompressed_bytes,
            batch_bytes,
            request_bytes: request_bytes_for(question.client_id.as_deref()),
            is_compressed: question.compressed_bytes.is_some(),
            codec: question.compressed_bytes.is_none().then_some(Codec::None),
            single_batch_bytes: BATCH_HEADER_BYTES.saturating_add(record(0).1),
            min_request_bytes: request_bytes_for(Some(
                question.client_id.as_deref().unwrap_or_default(),
            )),
            encoded_headers_bytes,
            spread_bytes,
        }
    }

    /// Returns the amount by which the size at a gate may be smaller.
    pub(super) fn spread_at(&self, gate: Gate) -> u64 {
        match gate {
            Gate::Key | Gate::Value | Gate::Headers => 0,
            Gate::Batch | Gate::Frame if self.is_compressed => 0,
            Gate::Record | Gate::Estimate => self.spread_bytes,
            _ => self.spread_bytes.saturating_mul(self.records.into()),
        }
    }

    /// Returns the sizes that the proxy would measure in each record.
    pub(super) fn sizes(&self) -> RecordSizes {
        RecordSizes {
            record_bytes: self.record_bytes,
            estimate_bytes: self.estimate_bytes,
            key_bytes: self.size_at(Gate::Key),
            value_bytes: self.size_at(Gate::Value),
            headers_bytes: self.headers_bytes,
            timestamp_delta: 0,
        }
    }

    /// Returns the facts that the proxy would measure in the batch. An unknown codec counts as the
    /// one that may grow most.
    pub(super) fn facts(&self) -> BatchFacts {
        BatchFacts {
            wire_bytes: self.batch_bytes,
            uncompressed: Some(Size::Exact(self.uncompressed_bytes)),
            codec: self.codec.or(Some(Codec::Snappy)),
            records: i32::try_from(self.records).unwrap_or(i32::MAX),
            largest: Some(RecordSummary::of(0, &self.sizes())),
            seen: None,
        }
    }

    /// Returns the wire size of a batch with some of the records, assuming that they compress
    /// equally well.
    fn share_bytes(&self, records: u32) -> u64 {
        let bytes = self
            .batch_bytes
            .saturating_sub(BATCH_HEADER_BYTES)
            .saturating_mul(records.into());
        bytes
            .div_ceil(self.records.max(1).into())
            .saturating_add(BATCH_HEADER_BYTES)
    }

    /// Returns the size at a gate of one record in a batch of its own.
    pub(super) fn alone_at(&self, gate: Gate) -> u64 {
        match gate {
            Gate::Batch if self.is_compressed => self.share_bytes(1),
            Gate::Batch | Gate::Uncompressed => self.single_batch_bytes,
            _ => self.size_at(gate),
        }
    }

    /// Restates this batch's question for some of its records.
    pub(super) fn with_records(&self, question: &Question, records: u32) -> Question {
        let compressed_bytes = question.compressed_bytes.map(|_| self.share_bytes(records));
        Question {
            records: Some(records),
            compressed_bytes,
            ..question.clone()
        }
    }
}

/// Returns the smallest number for which `is_enough` holds, or `max` if no smaller one does.
pub(super) fn smallest(max: u64, mut is_enough: impl FnMut(u64) -> bool) -> u64 {
    let mut low = 0_u64;
    let mut high = max;
    while low < high {
        let middle = low.midpoint(high);
        if is_enough(middle) {
            high = middle;
        } else {
            low = middle.saturating_add(1);
        }
    }
    low
}

/// Sums the record sizes over the offset deltas `0..records`, in ranges whose varints have the same
/// length.
fn total_record_bytes(records: u32, record: impl Fn(u64) -> (u64, u64)) -> u64 {
    let mut sum = 0u64;
    let mut from = 0u64;
    for to in [1u64 << 6, 1 << 13, 1 << 20, 1 << 27, 1 << 34] {
        let to = to.min(records.into());
        let count = to.saturating_sub(from);
        sum = sum.saturating_add(record(from).1.saturating_mul(count));
        from = from.max(to);
    }
    sum
}

fn nullable_bytes(bytes: Option<u64>) -> u64 {
    bytes.map_or(1, |bytes| varint(bytes).saturating_add(bytes))
}

/// Returns the encoded size of headers that share `bytes` evenly, including the length fields, and
/// the amount by which it may be smaller because the names' share is unknown. Each name is assumed
/// to have at most 63 bytes.
fn encoded_headers(headers: u32, bytes: u64) -> (u64, u64) {
    let Some(share) = bytes.checked_div(headers.into()) else {
        return (0, 0);
    };
    let larger = bytes.checked_rem(headers.into()).unwrap_or(0);
    let others = u64::from(headers).saturating_sub(larger);
    let lengths = |share: u64| varint(share).saturating_add(1);
    let spread = |share: u64| {
        varint(share).saturating_sub(varint(share.saturating_sub(MAX_SHORT_NAME_BYTES)))
    };
    let sum_headers = |of: &dyn Fn(u64) -> u64| {
        let larger_bytes = larger.saturating_mul(of(share.saturating_add(1)));
        larger_bytes.saturating_add(others.saturating_mul(of(share)))
    };
    (
        bytes.saturating_add(sum_headers(&lengths)),
        sum_headers(&spread),
    )
}

/// The longest header name whose length fits into one byte.
const MAX_SHORT_NAME_BYTES: u64 = 63;

fn varint(n: u64) -> u64 {
    varint_bytes(u32::try_from(n).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(value: Option<u64>, key: Option<u64>, records: u32) -> EstimatedRecord {
        EstimatedRecord::of(&Question {
            topic: "t".to_owned(),
            value_bytes: value,
            key_bytes: key,
            records: Some(records),
            ..Question::default()
        })
    }

    #[test]
    fn computed_sizes_match_those_measured_with_kafka() {
        // Key, value, estimate and batch sizes, measured with a real producer and broker.
        for (key, value, estimate, batch) in [
            (Some(7), 65_536, 65_630, 65_615),
            (Some(9), 1_048_576, 1_048_673, 1_048_659),
            (None, 1_048_490, 1_048_577, 1_048_562),
            (None, 1_048_516, 1_048_603, 1_048_588),
            (None, 2_000_000, 2_000_088, 2_000_074),
            (None, 1_930, 2_016, 2_000),
            (None, 442, 528, 512),
        ] {
            let sizes = of(Some(value), key, 1);
            assert_eq!(
                (sizes.estimate_bytes, sizes.batch_bytes),
                (estimate, batch),
                "{key:?} {value}"
            );
        }
    }

    #[test]
    fn batch_size_is_the_header_plus_the_sum_of_the_record_sizes() {
        for records in [1, 2, 63, 64, 65, 100, 8_192, 8_193, 20_000] {
            let sum: u64 = (0..records)
                .map(|delta| {
                    let body = 2 + varint(delta.into()) + 1 + varint(1_000) + 1_000 + 1;
                    body + varint(body)
                })
                .sum();
            assert_eq!(
                of(Some(1_000), None, records).uncompressed_bytes,
                61 + sum,
                "{records}"
            );
        }
    }

    #[test]
    fn null_and_empty_values_have_the_same_record_size() {
        assert_eq!(
            of(None, Some(3), 1).record_bytes,
            of(Some(0), Some(3), 1).record_bytes
        );
    }
}
