//! Compression and decompression for Kafka's codecs, and bounds on decompressed sizes.
//!
//! `clippy.toml` bans raw decoders outside this module, because each of them trusts something that a peer declares: a
//! size, a window or a member count. It bans raw encoders because their output must be readable by Kafka ([`Encoder`]).
//!
//! Every decode has an output limit and streams through fixed-size buffers. Nothing is allocated based on a declared
//! size alone. Each decoder accepts the same input as Kafka's own reader (`org.apache.kafka.common.compress`),
//! including its quirks, which are documented where they are implemented.
//!
//! [`upper_bound`] and [`scanned_bound`] bound a payload's decompressed size without producing any output.
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "this is the one place"
)]

mod bound;
mod deflate;
mod encode;
mod gain;
mod gzip;
mod lz4;
mod snappy;
mod zstd;

use std::fmt;
use std::ops::ControlFlow;

pub use bound::{UpperBound, scan_cost_bytes, scanned_bound, upper_bound};
pub use encode::{EncodeError, Encoder, Encoding};
pub use gain::gain_percent;

use crate::vocabulary::Codec;

/// The size of the output buffer for gzip and zstd, as recommended by `ZSTD_DStreamOutSize`.
const CHUNK_BYTES: usize = 128 * 1024;

/// A sink for a decoder's output.
pub trait DecodeSink {
    /// Receives the next chunk. Breaks if no more output is wanted.
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()>;

    /// Signals the end of a gzip member. Whether Kafka continues from here depends on the JVM and on the alignment of
    /// its buffer. Breaks if all expected output has been received.
    fn seam(&mut self) -> ControlFlow<()> {
        ControlFlow::Continue(())
    }

    /// Signals a point at which Kafka's reader reports the end of the data once, and returns more data on the next
    /// read: an empty lz4 block or a broken header between xerial chunks. Breaks if all expected output has been
    /// received.
    fn false_end(&mut self) -> ControlFlow<()> {
        ControlFlow::Continue(())
    }
}

/// The way in which a decode ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecodeOutcome {
    /// The whole payload was decoded.
    Complete,
    /// The sink stopped the decode.
    Stopped,
    /// The output exceeds the limit.
    OverCap,
}

/// The reason why a payload cannot be decompressed. The set is fixed because it is used as a metric label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecodeError {
    /// The input ends before the compressed data does.
    Truncated,
    /// The input violates the codec's format.
    Corrupt,
    /// A checksum or size in the compressed data does not match the decoded data.
    ChecksumMismatch,
    /// The input uses a feature of the format that Kafka's reader does not support either.
    Unsupported,
    /// A zstd window exceeds Kafka's limit, or a snappy back-reference exceeds the maximum window.
    WindowTooLarge,
}

impl DecodeError {
    /// Returns the name used in metric labels and log fields.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Truncated => "truncated_payload",
            Self::Corrupt => "corrupt_payload",
            Self::ChecksumMismatch => "checksum_mismatch",
            Self::Unsupported => "unsupported_format",
            Self::WindowTooLarge => "window_too_large",
        }
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

impl std::error::Error for DecodeError {}

/// Returns the CRC-32 (IEEE 802.3) of `bytes`, as used by gzip and by magic 0 and 1 messages.
pub fn crc32(bytes: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum()
}

/// The contexts and buffers of all decoders. Each worker has one set, which is allocated lazily and reused for every
/// batch.
///
/// Between decodes it retains an lz4 block of up to 4 MiB and a snappy window of up to 2 MiB. The zstd library also
/// retains a window of up to 8 MiB in its own memory.
#[derive(Default)]
pub struct Decoders {
    gzip: Option<gzip::Inflater>,
    lz4: lz4::BlockBuffer,
    snappy: snappy::Window,
    zstd: Option<zstd::Context>,
    piece: Vec<u8>,
}

impl fmt::Debug for Decoders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decoders").finish_non_exhaustive()
    }
}

impl Decoders {
    /// Creates the decoders without allocating.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a decoder that produces at most `max_output_bytes`, plus one byte to show that the limit is exceeded.
    pub const fn decoder(&mut self, codec: Codec, max_output_bytes: u64) -> Decoder<'_> {
        Decoder {
            decoders: self,
            codec,
            max_output_bytes,
            verify_lz4_header: true,
        }
    }

    fn piece_buffer(piece: &mut Vec<u8>) -> &mut [u8] {
        piece.resize(CHUNK_BYTES, 0);
        piece.as_mut_slice()
    }
}

/// A single decode with an output limit.
#[derive(Debug)]
pub struct Decoder<'a> {
    decoders: &'a mut Decoders,
    codec: Codec,
    max_output_bytes: u64,
    verify_lz4_header: bool,
}

impl Decoder<'_> {
    /// Configures the decoder for the value of a magic 0 message. Old clients wrote a wrong checksum in the lz4 frame
    /// header, so Kafka ignores it (KAFKA-3160, `Lz4BlockInputStream.ignoreFlagDescriptorChecksum`).
    pub const fn of_magic_0(self) -> Self {
        Self {
            verify_lz4_header: false,
            ..self
        }
    }

    /// Decodes `payload` into `out` in chunks, until the payload ends, the limit is exceeded or `out` breaks.
    pub fn decode(
        self,
        payload: &[u8],
        out: &mut impl DecodeSink,
    ) -> Result<DecodeOutcome, DecodeError> {
        let sink = &mut LimitedOutput {
            out,
            left: self.max_output_bytes,
        };
        let Decoders {
            gzip,
            lz4,
            snappy,
            zstd,
            piece,
        } = self.decoders;
        let done = match self.codec {
            Codec::None => sink.piece(payload),
            Codec::Gzip => {
                gzip.get_or_insert_default()
                    .decode(payload, Decoders::piece_buffer(piece), sink)
            }
            Codec::Snappy => snappy.decode(payload, sink),
            Codec::Lz4 => lz4.decode(payload, self.verify_lz4_header, sink),
            Codec::Zstd => zstd::decode(zstd, payload, Decoders::piece_buffer(piece), sink),
        };
        match done {
            Ok(()) => Ok(DecodeOutcome::Complete),
            Err(Interrupt::Stopped) => Ok(DecodeOutcome::Stopped),
            Err(Interrupt::OverCap) => Ok(DecodeOutcome::OverCap),
            Err(Interrupt::Broken(error)) => Err(error),
        }
    }
}

/// The reason why a decoder stops early.
#[derive(Debug)]
enum Interrupt {
    Stopped,
    OverCap,
    Broken(DecodeError),
}

impl From<DecodeError> for Interrupt {
    fn from(error: DecodeError) -> Self {
        Self::Broken(error)
    }
}

/// A wrapper around a sink that enforces the output limit.
struct LimitedOutput<'a, O> {
    out: &'a mut O,
    left: u64,
}

impl<O: DecodeSink> LimitedOutput<'_, O> {
    fn piece(&mut self, bytes: &[u8]) -> Result<(), Interrupt> {
        if bytes.is_empty() {
            return Ok(());
        }
        let allowed = usize::try_from(self.left.saturating_add(1))
            .unwrap_or(usize::MAX)
            .min(bytes.len());
        let flow = self.out.piece(bytes.get(..allowed).unwrap_or_default());
        match self.left.checked_sub(bytes.len() as u64) {
            _ if flow.is_break() => Err(Interrupt::Stopped),
            None => Err(Interrupt::OverCap),
            Some(left) => {
                self.left = left;
                Ok(())
            }
        }
    }

    fn seam(&mut self) -> Result<(), Interrupt> {
        if self.out.seam().is_break() {
            Err(Interrupt::Stopped)
        } else {
            Ok(())
        }
    }

    fn false_end(&mut self) -> Result<(), Interrupt> {
        if self.out.false_end().is_break() {
            Err(Interrupt::Stopped)
        } else {
            Ok(())
        }
    }
}

/// A bounds-checked reader for compressed input.
#[derive(Clone, Copy)]
struct Input<'a> {
    rest: &'a [u8],
}

impl<'a> Input<'a> {
    const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    fn take(&mut self, n: usize) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self
            .rest
            .split_at_checked(n)
            .ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (taken, rest) = self
            .rest
            .split_first_chunk::<N>()
            .ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(*taken)
    }

    fn byte(&mut self) -> Result<u8, DecodeError> {
        self.array().map(|[byte]| byte)
    }

    fn u32_le(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_le_bytes)
    }
}
