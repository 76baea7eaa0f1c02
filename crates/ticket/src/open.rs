//! Validates and decompresses a batch so that it can be rewritten.
//!
//! An open batch has a correct checksum, so corrupted data never receives a new one. Kafka's
//! readers can parse all of its records, and each record has its declared length. Any other batch
//! is not opened.

use std::fmt;
use std::ops::ControlFlow;

use bytes::Bytes;
use sizegate_protocol::batch::{
    BATCH_HEADER_BYTES, BatchHeader, RecordCursor, RecordError, RecordParts, RecordStream,
    is_crc_valid,
};
use sizegate_protocol::codec::{DecodeError, DecodeOutcome, DecodeSink, Decoders, Encoding};
use sizegate_protocol::vocabulary::Codec;
use sizegate_protocol::wire::Reader;

/// The reason why a batch cannot be opened. Such a batch is forwarded unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenBatchError {
    /// The input is not exactly one magic 2 batch.
    NotOneBatch,
    /// The checksum is wrong.
    BadCrc,
    /// The batch is a transaction marker.
    Control,
    /// The declared record count is zero or negative.
    NoRecords,
    /// The codec id is 5, 6 or 7, which are unassigned.
    UnknownCodec,
    /// The uncompressed records exceed the memory limit.
    TooLarge,
    /// The payload cannot be decompressed.
    Payload(DecodeError),
    /// The payload does not consist of the declared records.
    Records(RecordError),
}

impl OpenBatchError {
    /// Returns the reason used in logs, metrics and error messages.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::NotOneBatch => "not_one_batch",
            Self::BadCrc => "bad_crc",
            Self::Control => "control_batch",
            Self::NoRecords => "record_count",
            Self::UnknownCodec => "unknown_codec",
            Self::TooLarge => "too_large",
            Self::Payload(error) => error.label(),
            Self::Records(error) => error.label(),
        }
    }
}

impl fmt::Display for OpenBatchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

impl std::error::Error for OpenBatchError {}

/// A validated batch with its records uncompressed.
#[derive(Debug, Clone)]
pub struct OpenBatch {
    header: BatchHeader,
    encoding: Encoding,
    records: Bytes,
    count: u32,
}

impl OpenBatch {
    /// Opens `batch`, which must be exactly one batch with at most `max_records_bytes` of
    /// uncompressed records. An uncompressed batch is not copied.
    ///
    /// # Errors
    /// See [`OpenBatchError`].
    pub fn open(
        batch: &Bytes,
        max_records_bytes: u64,
        decoders: &mut Decoders,
    ) -> Result<Self, OpenBatchError> {
        Self::validate(batch, |codec, payload, count| match codec {
            Codec::None if payload.len() as u64 > max_records_bytes => {
                Err(OpenBatchError::TooLarge)
            }
            Codec::None => Ok(payload.clone()),
            _ => decode(codec, payload, count, max_records_bytes, decoders),
        })
    }

    /// Opens a batch whose `records` came from
    /// [`CompressedRecords::decompress`](sizegate_protocol::inspect::CompressedRecords::decompress).
    ///
    /// # Errors
    /// See [`OpenBatchError`].
    pub fn from_decompressed(batch: &Bytes, records: Bytes) -> Result<Self, OpenBatchError> {
        Self::validate(batch, |_, _, _| Ok(records))
    }

    /// Validates the header, and then the records that `records_of` returns for the codec, payload
    /// and record count.
    fn validate(
        batch: &Bytes,
        records_of: impl FnOnce(Codec, &Bytes, u32) -> Result<Bytes, OpenBatchError>,
    ) -> Result<Self, OpenBatchError> {
        let header = BatchHeader::read(batch).map_err(|_| OpenBatchError::NotOneBatch)?;
        if header.magic != 2 || header.wire_bytes() != batch.len() as u64 {
            return Err(OpenBatchError::NotOneBatch);
        }
        if header.is_control() {
            return Err(OpenBatchError::Control);
        }
        let codec = header.codec().ok_or(OpenBatchError::UnknownCodec)?;
        let Ok(count @ 1..) = u32::try_from(header.records_count) else {
            return Err(OpenBatchError::NoRecords);
        };
        if !is_crc_valid(&header, batch) {
            return Err(OpenBatchError::BadCrc);
        }
        let payload = batch.slice(BATCH_HEADER_BYTES.min(batch.len())..);
        let records = records_of(codec, &payload, count)?;
        // Validate the records once, so that later passes cannot fail.
        for record in RecordCursor::new(&records, count) {
            record.map_err(OpenBatchError::Records)?;
        }
        Ok(Self {
            header,
            encoding: Encoding::of(codec, &payload),
            records,
            count,
        })
    }

    /// Returns the number of bytes that [`OpenBatch::open`] would allocate, so that they can be
    /// reserved first. The decoded output is discarded. Returns `None` if it exceeds `max_bytes` or
    /// the batch cannot be decoded.
    pub fn allocation_bytes(batch: &[u8], max_bytes: u64, decoders: &mut Decoders) -> Option<u64> {
        let header = BatchHeader::read(batch).ok()?;
        let payload = batch.get(BATCH_HEADER_BYTES..)?;
        let codec = header.codec()?;
        if codec == Codec::None {
            return Some(0);
        }
        let mut counter = ByteCounter(0);
        let decoder = decoders.decoder(codec, max_bytes);
        match decoder.decode(payload, &mut counter) {
            Ok(DecodeOutcome::Complete | DecodeOutcome::Stopped) => Some(counter.0),
            Ok(DecodeOutcome::OverCap) | Err(_) => None,
        }
    }

    /// Attaches `permit` to the records. It is dropped with the last reference to them.
    #[must_use]
    pub fn with_permit<P: Send + 'static>(self, permit: P) -> Self {
        let records = attach_permit(self.records, permit);
        Self { records, ..self }
    }

    /// Returns the original header.
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the original encoding of the records, which a rewritten batch keeps.
    pub const fn encoding(&self) -> Encoding {
        self.encoding
    }

    /// Returns the uncompressed records.
    pub const fn records(&self) -> &Bytes {
        &self.records
    }

    /// Returns the absolute offset of a record.
    pub fn offset(&self, parts: &RecordParts) -> Option<i64> {
        let delta = offset_delta(&self.records, parts)?;
        Some(self.header.base_offset.saturating_add(delta.into()))
    }

    /// Iterates over each record's index and parts. The ranges refer to [`OpenBatch::records`].
    pub fn parts(&self) -> impl Iterator<Item = (u32, RecordParts)> + '_ {
        let cursor = RecordCursor::new(&self.records, self.count);
        // There are no errors, because `open` has validated the records.
        (0..).zip(cursor.map_while(Result::ok))
    }
}

/// Returns a record's offset relative to its batch's base offset.
pub fn offset_delta(records: &[u8], parts: &RecordParts) -> Option<i32> {
    let head = records.get(parts.head.clone())?;
    // Skip the attributes and the timestamp delta, which is a VARLONG.
    let rest = head.get(1..)?;
    let timestamp_bytes = rest.iter().position(|byte| byte & 0x80 == 0)?;
    let delta = rest.get(timestamp_bytes.checked_add(1)?..)?;
    Reader::new(delta).varint("offset_delta").ok()
}

/// Attaches a memory permit to `bytes`. It is dropped with the last reference to them.
pub fn attach_permit<P: Send + 'static>(bytes: Bytes, permit: P) -> Bytes {
    struct Held<P>(Bytes, P);

    impl<P> AsRef<[u8]> for Held<P> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    Bytes::from_owner(Held(bytes, permit))
}

fn decode(
    codec: Codec,
    payload: &[u8],
    count: u32,
    max_bytes: u64,
    decoders: &mut Decoders,
) -> Result<Bytes, OpenBatchError> {
    let mut sink = DecodedRecords {
        bytes: Vec::new(),
        stream: RecordStream::new(count),
        error: None,
    };
    let end = decoders
        .decoder(codec, max_bytes)
        .decode(payload, &mut sink);
    match (sink.error, end) {
        (Some(error), _) => Err(error),
        (None, Err(error)) => Err(OpenBatchError::Payload(error)),
        (None, Ok(DecodeOutcome::OverCap)) => Err(OpenBatchError::TooLarge),
        (None, Ok(DecodeOutcome::Complete | DecodeOutcome::Stopped)) => Ok(sink.bytes.into()),
    }
}

/// A decoder sink that only counts bytes.
struct ByteCounter(u64);

impl DecodeSink for ByteCounter {
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        self.0 = self.0.saturating_add(bytes.len() as u64);
        ControlFlow::Continue(())
    }
}

/// A decoder sink that keeps the output, and parses its records to find where Kafka would stop
/// reading.
struct DecodedRecords {
    bytes: Vec<u8>,
    stream: RecordStream,
    error: Option<OpenBatchError>,
}

impl DecodeSink for DecodedRecords {
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        match self.stream.feed(bytes, |_| ControlFlow::Continue(())) {
            Ok(_) => {
                self.bytes.extend_from_slice(bytes);
                ControlFlow::Continue(())
            }
            Err(error) => {
                self.error = Some(OpenBatchError::Records(error));
                ControlFlow::Break(())
            }
        }
    }

    fn seam(&mut self) -> ControlFlow<()> {
        if self.stream.is_complete() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// Rejects the batch if records are missing. Kafka would misread the end of data as a byte, and
    /// no client writes this.
    fn false_end(&mut self) -> ControlFlow<()> {
        self.seam()?;
        self.error = Some(OpenBatchError::Payload(DecodeError::Unsupported));
        ControlFlow::Break(())
    }
}
