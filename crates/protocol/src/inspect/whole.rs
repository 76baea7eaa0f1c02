//! Decompresses all records of a batch into memory, for callers that need them for more than a
//! verdict.

use std::ops::ControlFlow;

use crate::batch::{BATCH_HEADER_BYTES, BatchHeader};
use crate::codec::{DecodeOutcome, DecodeSink, Decoders, expected_bytes, upper_bound};
use crate::vocabulary::Codec;

/// The compressed records of a magic 2 batch, with the sizes that their headers predict.
#[derive(Debug, Clone, Copy)]
pub struct CompressedRecords<'a> {
    codec: Codec,
    payload: &'a [u8],
    expected_bytes: u64,
    max_bytes: u64,
}

impl<'a> CompressedRecords<'a> {
    /// Returns `None` if the batch is not compressed, is truncated or has invalid compression
    /// headers.
    pub fn of(header: &BatchHeader, batch: &'a [u8]) -> Option<Self> {
        let codec = header.codec()?;
        if header.magic != 2 || codec == Codec::None {
            return None;
        }
        let end = usize::try_from(header.wire_bytes()).ok()?;
        let payload = batch.get(BATCH_HEADER_BYTES..end)?;
        let expected_bytes = expected_bytes(codec, payload);
        let max_bytes = match codec {
            // The only bound for gzip is a thousand times the payload, but clients declare the real
            // size.
            Codec::Gzip => expected_bytes,
            _ => upper_bound(codec, payload)?.at_most,
        };
        Some(Self {
            codec,
            payload,
            expected_bytes: expected_bytes.min(max_bytes),
            max_bytes,
        })
    }

    /// Returns the [estimated](expected_bytes) size of the decompressed records.
    pub const fn expected_bytes(&self) -> u64 {
        self.expected_bytes
    }

    /// Returns the most that [`Self::decompress`] produces. A peer controls this size, so the
    /// caller must limit it.
    pub const fn max_bytes(&self) -> u64 {
        self.max_bytes
    }

    /// Appends the decompressed records to `records` without parsing them. Returns whether they are
    /// complete.
    ///
    /// They are not if the payload is invalid or exceeds [`Self::max_bytes`]. A payload with
    /// several gzip members or a spurious end of data also fails, because the records then
    /// determine where Kafka stops reading.
    #[must_use]
    pub fn decompress(&self, records: &mut Vec<u8>, decoders: &mut Decoders) -> bool {
        let mut sink = Collector {
            bytes: records,
            has_ended: false,
        };
        let decoder = decoders.decoder(self.codec, self.max_bytes);
        decoder.decode(self.payload, &mut sink) == Ok(DecodeOutcome::Complete)
    }
}

/// A decoder sink that keeps the output.
struct Collector<'a> {
    bytes: &'a mut Vec<u8>,
    /// Whether a gzip member has ended.
    has_ended: bool,
}

impl DecodeSink for Collector<'_> {
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        if self.has_ended {
            return ControlFlow::Break(());
        }
        self.bytes.extend_from_slice(bytes);
        ControlFlow::Continue(())
    }

    fn seam(&mut self) -> ControlFlow<()> {
        self.has_ended = true;
        ControlFlow::Continue(())
    }

    fn false_end(&mut self) -> ControlFlow<()> {
        ControlFlow::Break(())
    }
}
