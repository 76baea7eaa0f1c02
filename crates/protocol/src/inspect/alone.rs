//! Measures records as one-record batches in their batch's codec. A retry or dead letter is such a
//! batch.
//!
//! Only a record that could exceed the limit is compressed, and a batch is streamed, so memory does
//! not depend on its decompressed size.

use std::ops::ControlFlow;

use super::tally::GRACE_BYTES;
use super::{InspectVerdict, Inspection, Proof, RecordSummary, SizeViolation};
use crate::batch::{BATCH_HEADER_BYTES, BatchHeader, RecordSizes, RecordStream, is_crc_valid};
use crate::codec::{DecodeOutcome, DecodeSink, Decoders, Encoder, Encoding};
use crate::vocabulary::{Codec, Gate, Size};

const HEADER_BYTES: u64 = BATCH_HEADER_BYTES as u64;
/// The most that any codec adds for its own headers and trailers.
const CODEC_FRAMING_BYTES: u64 = 128;
/// The amount of a record that is compressed before the output is compared with the limit again.
const STEP_BYTES: usize = 128 * 1024;

/// Returns the largest record whose one-record batch is certain to be within `limit_bytes`,
/// whatever its content.
pub const fn safe_alone_bytes(limit_bytes: u64, codec: Codec) -> u64 {
    let payload_bytes = limit_bytes.saturating_sub(HEADER_BYTES);
    match codec {
        Codec::None => payload_bytes,
        // Snappy has the largest worst case: incompressible data grows by a sixth.
        _ => (payload_bytes.saturating_sub(CODEC_FRAMING_BYTES) / 7).saturating_mul(6),
    }
}

/// Returns the wire size of a batch that holds only this encoded record. Measuring stops well above
/// `limit_bytes`.
pub fn size_alone(record: &[u8], codec: Codec, limit_bytes: u64) -> Size {
    let mut meter = Meter::new(codec, record.len() as u64, limit_bytes);
    let _ = meter.add(record);
    meter.finish()
}

/// Finds the first record of a magic 2 batch whose one-record batch exceeds `limit_bytes`. A batch
/// that cannot be parsed has no such record, because the broker rejects it.
pub fn inspect_alone(
    header: &BatchHeader,
    batch: &[u8],
    limit_bytes: u64,
    budget_bytes: u64,
    decoders: &mut Decoders,
) -> Inspection {
    let end = usize::try_from(header.wire_bytes()).unwrap_or(usize::MAX);
    let (Some(codec), Some(payload)) = (header.codec(), batch.get(BATCH_HEADER_BYTES..end)) else {
        return Inspection::new(InspectVerdict::Within, Proof::Header);
    };
    let mut splitter = Splitter {
        stream: RecordStream::new(header.records_count.max(0).unsigned_abs()),
        codec,
        limit_bytes,
        length: Vec::new(),
        left_bytes: 0,
        meter: None,
        found: None,
    };
    let (proof, budget_bytes) = match codec {
        Codec::None => (Proof::Walk, u64::MAX),
        _ => (Proof::Decode, budget_bytes),
    };
    let end = decoders
        .decoder(codec, budget_bytes)
        .decode(payload, &mut splitter);
    let finding = match splitter.found {
        Some(_) if !is_crc_valid(header, batch) => InspectVerdict::BadCrc,
        Some(over) => InspectVerdict::Over(over),
        None if end == Ok(DecodeOutcome::OverCap) => InspectVerdict::Unfinished,
        None => InspectVerdict::Within,
    };
    Inspection::new(finding, proof)
}

/// Measures one record as a batch.
struct Meter {
    /// `None` if the record is not compressed.
    encoder: Option<Encoder>,
    record_bytes: u64,
    max_output_bytes: u64,
}

impl Meter {
    fn new(codec: Codec, record_bytes: u64, limit_bytes: u64) -> Self {
        let encoding = match codec {
            // Raw snappy would buffer the whole record.
            Codec::Snappy => Encoding::SnappyXerial,
            _ => Encoding::of(codec, &[]),
        };
        Self {
            encoder: (codec != Codec::None)
                .then(|| Encoder::new(encoding).ok())
                .flatten(),
            record_bytes,
            max_output_bytes: limit_bytes.saturating_add(GRACE_BYTES),
        }
    }

    /// Adds the record's next bytes. Breaks once the output is too large to be worth measuring.
    fn add(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        for step in bytes.chunks(STEP_BYTES) {
            let Some(encoder) = &mut self.encoder else {
                break;
            };
            if encoder.write(step).is_err() {
                self.encoder = None;
            } else if encoder.output_bytes() as u64 > self.max_output_bytes {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    fn finish(self) -> Size {
        let batch_bytes = |payload_bytes: u64| payload_bytes.saturating_add(HEADER_BYTES);
        let output_bytes = self.encoder.as_ref().map_or(0, Encoder::output_bytes) as u64;
        if output_bytes > self.max_output_bytes {
            return Size::AtLeast(batch_bytes(output_bytes));
        }
        let payload = self.encoder.and_then(|encoder| encoder.finish().ok());
        let payload_bytes = payload.map_or(self.record_bytes, |payload| payload.len() as u64);
        Size::Exact(batch_bytes(payload_bytes))
    }
}

/// A decoder sink that splits its input into records, and measures those that could exceed the
/// limit.
struct Splitter {
    stream: RecordStream,
    codec: Codec,
    limit_bytes: u64,
    /// The bytes of the next record's length that have arrived.
    length: Vec<u8>,
    /// The bytes of the current record that have not arrived.
    left_bytes: usize,
    meter: Option<Meter>,
    found: Option<SizeViolation>,
}

impl DecodeSink for Splitter {
    fn piece(&mut self, mut bytes: &[u8]) -> ControlFlow<()> {
        while !bytes.is_empty() {
            let wanted = self.left_bytes.clamp(1, bytes.len());
            let (part, rest) = bytes.split_at(wanted);
            self.part(part)?;
            bytes = rest;
        }
        ControlFlow::Continue(())
    }
}

impl Splitter {
    /// Takes one byte of a record's length, or some of its body.
    fn part(&mut self, part: &[u8]) -> ControlFlow<()> {
        let index = self.stream.complete_records();
        let mut complete = None;
        let fed = self.stream.feed(part, |sizes: &RecordSizes| {
            complete = Some(*sizes);
            ControlFlow::Continue(())
        });
        if fed.is_err() {
            return ControlFlow::Break(());
        }
        if self.left_bytes == 0 {
            self.length.extend_from_slice(part);
            return self.begin_record();
        }
        self.left_bytes = self.left_bytes.saturating_sub(part.len());
        let is_measured = |meter: &mut Meter| meter.add(part).is_break() || self.left_bytes == 0;
        let Some(size) = self.meter.take_if(is_measured).map(Meter::finish) else {
            return ControlFlow::Continue(());
        };
        if size.bytes() <= self.limit_bytes {
            return ControlFlow::Continue(());
        }
        let sizes = complete.or_else(|| self.stream.begun()).unwrap_or_default();
        self.found = Some(SizeViolation {
            gate: Gate::Batch,
            size,
            limit_bytes: self.limit_bytes,
            record: Some(RecordSummary::of(index, &sizes)),
        });
        ControlFlow::Break(())
    }

    /// Starts a record if its length is complete.
    fn begin_record(&mut self) -> ControlFlow<()> {
        if self.length.last().is_some_and(|byte| byte & 0x80 != 0) {
            return ControlFlow::Continue(());
        }
        let length = crate::wire::Reader::new(&self.length).varint("record_length");
        let Some(body_bytes) = length.ok().and_then(|length| usize::try_from(length).ok()) else {
            return ControlFlow::Break(());
        };
        self.left_bytes = body_bytes;
        let record_bytes = body_bytes.saturating_add(self.length.len()) as u64;
        if record_bytes > safe_alone_bytes(self.limit_bytes, self.codec) {
            let meter = Meter::new(self.codec, record_bytes, self.limit_bytes);
            self.meter.insert(meter).add(&self.length)?;
        }
        self.length.clear();
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_safe_record_of_random_bytes_fits_in_every_codec() {
        let mut state = 1u64;
        let mut random = || {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 56) as u8
        };
        for limit_bytes in [200, 1_000, 65_536, 983_052] {
            for &codec in Codec::ALL {
                let record_bytes = safe_alone_bytes(limit_bytes, codec);
                let record: Vec<u8> = (0..record_bytes).map(|_| random()).collect();
                let size = size_alone(&record, codec, limit_bytes);
                assert!(
                    size.bytes() <= limit_bytes,
                    "{codec} {limit_bytes}: {size:?}"
                );
            }
        }
    }
}
