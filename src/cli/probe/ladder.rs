//! Builds the probe's steps: for each effective limit, a record just within it and one just above
//! it.

use std::sync::Arc;

use bytes::Bytes;
use sizegate_cluster::{Lookup, Topic};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader, Checksum, put_varint};
use sizegate_protocol::codec::{Encoder, Encoding};
use sizegate_protocol::vocabulary::{Codec, Gate, Limit, LimitSource};
use sizegate_protocol::wire::record_batch::{ATTRIBUTES_AT, LOG_OVERHEAD_BYTES};
use sizegate_proxy::Shared;

use crate::cli::clock::now_ms;

/// The largest limit that is probed, because each step is sent several times.
const MAX_LIMIT_BYTES: u64 = 64 << 20;
/// The gates whose limits a single record can meet exactly.
const GATES: [Gate; 7] = [
    Gate::Batch,
    Gate::Uncompressed,
    Gate::Record,
    Gate::Estimate,
    Gate::Key,
    Gate::Value,
    Gate::Headers,
];

/// One step of the probe: a batch with a single record.
pub(super) struct Step {
    pub(super) gate: Gate,
    pub(super) size_bytes: u64,
    pub(super) limit_bytes: u64,
    pub(super) source: LimitSource,
    pub(super) codec: Codec,
    record: Record,
}

/// The sizes of a record's parts. The content is random, or one repeated letter if the batch is
/// compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Record {
    key_bytes: usize,
    value_bytes: usize,
    /// The size of the value of the [`HEADER_NAME`] header, or `None` if the record has no header.
    header_bytes: Option<usize>,
}

/// Returns the effective limits of a topic that can be probed.
pub(super) fn limits(shared: &Arc<Shared>, topic: &str, known: &Lookup) -> Vec<Limit> {
    let known: Option<&Arc<Topic>> = match known {
        Lookup::Found(topic) => Some(topic),
        Lookup::Absent | Lookup::Hidden | Lookup::Unreachable => None,
    };
    let mut limits = shared.limits_in_force(topic, known);
    limits.retain(|limit| GATES.contains(&limit.gate) && limit.value <= MAX_LIMIT_BYTES);
    limits
}

/// Returns three steps per limit: at the limit, one byte above it, and one byte above it but
/// compressed.
pub(super) fn steps(limits: &[Limit]) -> Vec<Step> {
    // A limit too small for the header would refuse every rung and hide all other limits.
    let forbids_header =
        |limit: &Limit| limit.gate == Gate::Headers && limit.value < NAME.len() as u64;
    let smallest = Record {
        header_bytes: (!limits.iter().any(forbids_header)).then_some(0),
        ..Record::default()
    };
    let mut steps = Vec::new();
    for limit in limits {
        for (more, codec) in [(0, Codec::None), (1, Codec::None), (1, Codec::Zstd)] {
            let size_bytes = limit.value.saturating_add(more);
            // Some sizes are impossible, because a varint length grows by a byte there.
            if let Some(record) = smallest.grown_to(limit.gate, size_bytes) {
                steps.push(Step {
                    gate: limit.gate,
                    size_bytes,
                    limit_bytes: limit.value,
                    source: limit.source,
                    codec,
                    record,
                });
            }
        }
    }
    steps
}

impl Record {
    /// Returns this record with one part grown until its size at `gate` is exactly `bytes`.
    fn grown_to(self, gate: Gate, bytes: u64) -> Option<Self> {
        let with = |part: usize| match gate {
            Gate::Key => Self {
                key_bytes: part,
                ..self
            },
            Gate::Headers => Self {
                header_bytes: Some(part),
                ..self
            },
            _ => Self {
                value_bytes: part,
                ..self
            },
        };
        // Every size grows with the part, so binary search finds the smallest part that reaches
        // `bytes`.
        let mut low = 0usize;
        let mut high = usize::try_from(bytes).ok()?;
        while low < high {
            let middle = low.midpoint(high);
            if with(middle).at(gate) < bytes {
                low = middle.saturating_add(1);
            } else {
                high = middle;
            }
        }
        let record = with(low);
        (record.at(gate) == bytes).then_some(record)
    }

    fn at(self, gate: Gate) -> u64 {
        let encoded = self.encoded(Filling::None).len() as u64;
        match gate {
            Gate::Key => self.key_bytes as u64,
            Gate::Value => self.value_bytes as u64,
            Gate::Headers => {
                self.header_bytes
                    .map_or(0, |bytes| bytes.saturating_add(NAME.len())) as u64
            }
            Gate::Record => encoded,
            Gate::Estimate => self.estimate(),
            _ => encoded.saturating_add(BATCH_HEADER_BYTES as u64),
        }
    }

    /// Computes Kafka's `AbstractRecords.estimateSizeInBytesUpperBound`.
    fn estimate(self) -> u64 {
        // Count the body without the attributes, timestamp delta and offset delta (one byte each)
        // or the length prefix.
        let body = self.body(Filling::None).len() as u64;
        sizegate_protocol::batch::ESTIMATE_OVERHEAD_BYTES.saturating_add(body.saturating_sub(3))
    }

    fn body(self, filling: Filling) -> Vec<u8> {
        let mut body = vec![0, 0, 0];
        put_varint(&mut body, int32(self.key_bytes));
        filling.put(&mut body, self.key_bytes);
        put_varint(&mut body, int32(self.value_bytes));
        filling.put(&mut body, self.value_bytes);
        match self.header_bytes {
            None => put_varint(&mut body, 0),
            Some(bytes) => {
                put_varint(&mut body, 1);
                put_varint(&mut body, int32(NAME.len()));
                body.extend_from_slice(NAME);
                put_varint(&mut body, int32(bytes));
                filling.put(&mut body, bytes);
            }
        }
        body
    }

    fn encoded(self, filling: Filling) -> Vec<u8> {
        let body = self.body(filling);
        let mut record = Vec::new();
        put_varint(&mut record, int32(body.len()));
        record.extend_from_slice(&body);
        record
    }
}

/// The header that marks a probe record, so that consumers can skip it.
pub(super) const HEADER_NAME: &str = "sizegate-probe";
const NAME: &[u8] = HEADER_NAME.as_bytes();

/// The content of a record's parts.
#[derive(Clone, Copy)]
enum Filling {
    /// Zeros, for computing lengths.
    None,
    /// Incompressible bytes.
    Noise,
    /// One repeated letter, which every codec compresses.
    Letter,
}

impl Filling {
    fn put(self, out: &mut Vec<u8>, bytes: usize) {
        match self {
            Self::None => out.resize(out.len().saturating_add(bytes), 0),
            Self::Letter => out.resize(out.len().saturating_add(bytes), b'a'),
            Self::Noise => {
                // xorshift64
                let mut state = 0x9e37_79b9_7f4a_7c15_u64;
                out.extend((0..bytes).map(|_| {
                    state ^= state.wrapping_shl(13);
                    state ^= state.wrapping_shr(7);
                    state ^= state.wrapping_shl(17);
                    state.to_le_bytes().first().copied().unwrap_or_default()
                }));
            }
        }
    }
}

impl Step {
    pub(super) fn batch(&self) -> Bytes {
        let (payload, codec) = match self.codec {
            Codec::None => (self.record.encoded(Filling::Noise), Codec::None),
            codec => {
                let plain = self.record.encoded(Filling::Letter);
                match compressed(codec, &plain) {
                    Some(payload) => (payload, codec),
                    None => (plain, Codec::None),
                }
            }
        };
        let length = payload
            .len()
            .saturating_add(BATCH_HEADER_BYTES)
            .saturating_sub(LOG_OVERHEAD_BYTES);
        let now_ms = now_ms();
        let mut header = BatchHeader {
            base_offset: 0,
            batch_length: int32(length),
            partition_leader_epoch: -1,
            magic: 2,
            crc: 0,
            attributes: codec as i16,
            last_offset_delta: 0,
            base_timestamp_ms: now_ms,
            max_timestamp_ms: now_ms,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            records_count: 1,
        };
        let mut checksum = Checksum::new();
        checksum.add(header.write().get(ATTRIBUTES_AT..).unwrap_or_default());
        checksum.add(&payload);
        header.crc = checksum.value();
        let mut batch = header.write().to_vec();
        batch.extend_from_slice(&payload);
        batch.into()
    }
}

fn compressed(codec: Codec, plain: &[u8]) -> Option<Vec<u8>> {
    let mut encoder = Encoder::new(Encoding::of(codec, &[])).ok()?;
    encoder.write(plain).ok()?;
    encoder.finish().ok()
}

fn int32(n: usize) -> i32 {
    i32::try_from(n).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use sizegate_protocol::inspect::{ContentLimits, InspectOptions, Scratch, inspect};

    use super::*;

    fn limit(gate: Gate, value: u64) -> Limit {
        Limit {
            gate,
            value,
            source: LimitSource::Rule,
            name: None,
            headroom_bytes: 0,
            is_room: false,
            member_limit: None,
        }
    }

    #[test]
    fn every_record_is_marked_unless_the_header_itself_would_be_refused() {
        for (headers_bytes, is_marked) in [(13, false), (14, true), (15, true)] {
            let limits = [
                limit(Gate::Record, 1_000),
                limit(Gate::Headers, headers_bytes),
            ];
            let step = steps(&limits).remove(0);
            let has_header = memchr::memmem::find(&step.batch(), b"sizegate-probe").is_some();
            assert_eq!(has_header, is_marked, "{headers_bytes}");
        }
    }

    /// The sizes are measured with the proxy's own inspection.
    #[test]
    fn each_probe_step_has_exactly_its_target_size_at_its_gate() {
        let mut scratch = Scratch::new();
        let limits: Vec<Limit> = GATES
            .into_iter()
            .flat_map(|gate| [200, 1_000, 65_536, 1_048_588].map(|value| limit(gate, value)))
            .collect();
        let steps = steps(&limits);
        assert!(steps.len() > limits.len() * 2);
        for step in steps.iter().filter(|step| step.codec == Codec::None) {
            let batch = step.batch();
            let header = BatchHeader::read(&batch).unwrap();
            assert!(sizegate_protocol::batch::is_crc_valid(&header, &batch));
            let inspection = inspect(
                &header,
                &batch,
                &ContentLimits::NONE,
                InspectOptions::MEASURES,
                &mut scratch,
            );
            let largest = inspection.largest.unwrap();
            let sizes = scratch.sizes();
            let measured = match step.gate {
                Gate::Record => largest.record_bytes,
                Gate::Key => sizes.largest.key_bytes,
                Gate::Value => sizes.largest.value_bytes,
                Gate::Headers => sizes.largest.headers_bytes,
                Gate::Estimate => sizes.estimate_bytes.largest_bytes(),
                _ => header.wire_bytes(),
            };
            assert_eq!(measured, step.size_bytes, "{}", step.gate);
        }
    }
}
