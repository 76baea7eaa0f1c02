//! Streaming compression of a batch's records, with the formats and default levels of Kafka's
//! clients.
//!
//! A spliced batch keeps its codec. Otherwise the other records in the batch would lose their
//! compression and might not fit.

use std::fmt;
use std::io::{self, Write};

use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use super::snappy;
use crate::vocabulary::Codec;

/// Kafka's default for gzip (`Deflater.DEFAULT_COMPRESSION`).
const GZIP_LEVEL: u32 = 6;
/// Kafka's default for zstd (`ZstdCompression`).
const ZSTD_LEVEL: i32 = 3;
/// The block size of snappy-java (`SnappyOutputStream.DEFAULT_BLOCK_SIZE`).
const XERIAL_BLOCK_BYTES: usize = 32 * 1024;

/// The encoding of a batch's records: the codec and, for snappy, the framing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// No compression.
    None,
    /// One gzip member.
    Gzip,
    /// Snappy blocks after a xerial header, as snappy-java writes and librdkafka also reads them.
    SnappyXerial,
    /// One raw snappy block, as librdkafka, sarama and franz-go write it.
    SnappyRaw,
    /// One lz4 frame of independent 64 KiB blocks.
    Lz4,
    /// One zstd frame.
    Zstd,
}

impl Encoding {
    /// Detects the encoding of an existing payload.
    pub fn of(codec: Codec, payload: &[u8]) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip,
            Codec::Snappy if snappy::is_xerial(payload) => Self::SnappyXerial,
            Codec::Snappy => Self::SnappyRaw,
            Codec::Lz4 => Self::Lz4,
            Codec::Zstd => Self::Zstd,
        }
    }

    /// Returns the codec for the batch's attributes.
    pub const fn codec(self) -> Codec {
        match self {
            Self::None => Codec::None,
            Self::Gzip => Codec::Gzip,
            Self::SnappyXerial | Self::SnappyRaw => Codec::Snappy,
            Self::Lz4 => Codec::Lz4,
            Self::Zstd => Codec::Zstd,
        }
    }
}

/// A failure of the compression library. Output goes to memory, so the only expected cause is input
/// that is too large for the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EncodeError;

impl fmt::Display for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("cannot be compressed")
    }
}

impl std::error::Error for EncodeError {}

impl From<io::Error> for EncodeError {
    fn from(_: io::Error) -> Self {
        Self
    }
}

impl From<snap::Error> for EncodeError {
    fn from(_: snap::Error) -> Self {
        Self
    }
}

/// A compressor that accepts records in chunks of any size.
///
/// The output is buffered. For raw snappy, which is a single block, the input is buffered too.
pub struct Encoder(CodecWriter);

enum CodecWriter {
    None(Vec<u8>),
    Gzip(GzEncoder<Vec<u8>>),
    Snappy(Snappy),
    /// Boxed because the encoder's state is large.
    Lz4(Box<FrameEncoder<Vec<u8>>>),
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
}

impl fmt::Debug for Encoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encoder").finish_non_exhaustive()
    }
}

impl Encoder {
    /// Creates an encoder.
    ///
    /// # Errors
    /// Fails if the library cannot allocate its context.
    pub fn new(encoding: Encoding) -> Result<Self, EncodeError> {
        Ok(Self(match encoding {
            Encoding::None => CodecWriter::None(Vec::new()),
            Encoding::Gzip => CodecWriter::Gzip(GzEncoder::new(
                Vec::new(),
                flate2::Compression::new(GZIP_LEVEL),
            )),
            Encoding::SnappyXerial => CodecWriter::Snappy(Snappy::xerial()),
            Encoding::SnappyRaw => CodecWriter::Snappy(Snappy::default()),
            Encoding::Lz4 => {
                let info = FrameInfo::new()
                    .block_size(BlockSize::Max64KB)
                    .block_mode(BlockMode::Independent);
                CodecWriter::Lz4(Box::new(FrameEncoder::with_frame_info(info, Vec::new())))
            }
            Encoding::Zstd => {
                CodecWriter::Zstd(zstd::stream::write::Encoder::new(Vec::new(), ZSTD_LEVEL)?)
            }
        }))
    }

    /// Creates an encoder for exactly `input_bytes`. A zstd frame then states its content size,
    /// without which librdkafka must guess the size of its buffer and kafka-python limits it to
    /// 1 MiB.
    ///
    /// # Errors
    /// Fails if the library cannot allocate its context.
    pub fn sized(encoding: Encoding, input_bytes: usize) -> Result<Self, EncodeError> {
        let mut encoder = Self::new(encoding)?;
        if let CodecWriter::Zstd(zstd) = &mut encoder.0 {
            zstd.set_pledged_src_size(Some(input_bytes as u64))?;
        }
        Ok(encoder)
    }

    /// Compresses the next chunk.
    ///
    /// # Errors
    /// See [`EncodeError`].
    pub fn write(&mut self, piece: &[u8]) -> Result<(), EncodeError> {
        match &mut self.0 {
            CodecWriter::None(out) => out.extend_from_slice(piece),
            CodecWriter::Gzip(encoder) => encoder.write_all(piece)?,
            CodecWriter::Snappy(encoder) => encoder.write(piece)?,
            CodecWriter::Lz4(encoder) => encoder.write_all(piece)?,
            CodecWriter::Zstd(encoder) => encoder.write_all(piece)?,
        }
        Ok(())
    }

    /// Returns the size of the output so far. The codec may hold back some more.
    pub(crate) fn output_bytes(&self) -> usize {
        match &self.0 {
            CodecWriter::None(out) => out.len(),
            CodecWriter::Gzip(encoder) => encoder.get_ref().len(),
            CodecWriter::Snappy(encoder) => encoder.out.len(),
            CodecWriter::Lz4(encoder) => encoder.get_ref().len(),
            CodecWriter::Zstd(encoder) => encoder.get_ref().len(),
        }
    }

    /// Ends the stream and returns the compressed payload.
    ///
    /// # Errors
    /// See [`EncodeError`].
    pub fn finish(self) -> Result<Vec<u8>, EncodeError> {
        match self.0 {
            CodecWriter::None(out) => Ok(out),
            CodecWriter::Gzip(encoder) => Ok(encoder.finish()?),
            CodecWriter::Snappy(encoder) => encoder.finish(),
            CodecWriter::Lz4(encoder) => encoder.finish().map_err(|_| EncodeError),
            CodecWriter::Zstd(encoder) => Ok(encoder.finish()?),
        }
    }
}

/// An encoder for both snappy framings: fixed-size blocks after a xerial header, or one raw block.
#[derive(Default)]
struct Snappy {
    is_xerial: bool,
    out: Vec<u8>,
    /// The input that has not been compressed yet; less than one block.
    pending: Vec<u8>,
}

impl Snappy {
    fn xerial() -> Self {
        let mut out = snappy::XERIAL_MAGIC.to_vec();
        // The version and the minimum compatible version.
        out.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 1]);
        Self {
            is_xerial: true,
            out,
            pending: Vec::new(),
        }
    }

    fn write(&mut self, mut piece: &[u8]) -> Result<(), EncodeError> {
        if !self.is_xerial {
            self.pending.extend_from_slice(piece);
            return Ok(());
        }
        while !piece.is_empty() {
            let space = XERIAL_BLOCK_BYTES.saturating_sub(self.pending.len());
            let (now, later) = piece.split_at_checked(space).unwrap_or((piece, &[]));
            self.pending.extend_from_slice(now);
            piece = later;
            if self.pending.len() == XERIAL_BLOCK_BYTES {
                self.chunk()?;
            }
        }
        Ok(())
    }

    /// Compresses the pending input and writes it as a length-prefixed chunk.
    fn chunk(&mut self) -> Result<(), EncodeError> {
        let block = snap::raw::Encoder::new().compress_vec(&self.pending)?;
        self.pending.clear();
        let size = u32::try_from(block.len()).map_err(|_| EncodeError)?;
        self.out.extend_from_slice(&size.to_be_bytes());
        self.out.extend_from_slice(&block);
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<u8>, EncodeError> {
        if !self.is_xerial {
            return Ok(snap::raw::Encoder::new().compress_vec(&self.pending)?);
        }
        if !self.pending.is_empty() {
            self.chunk()?;
        }
        Ok(self.out)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::*;
    use crate::codec::{DecodeOutcome, DecodeSink, Decoders};

    const ALL: [Encoding; 6] = [
        Encoding::None,
        Encoding::Gzip,
        Encoding::SnappyXerial,
        Encoding::SnappyRaw,
        Encoding::Lz4,
        Encoding::Zstd,
    ];

    struct Out(Vec<u8>);

    impl DecodeSink for Out {
        fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
            self.0.extend_from_slice(bytes);
            ControlFlow::Continue(())
        }
    }

    fn decoded(codec: Codec, payload: &[u8]) -> Vec<u8> {
        let mut out = Out(Vec::new());
        let end = Decoders::new()
            .decoder(codec, u64::MAX)
            .decode(payload, &mut out);
        assert_eq!(end, Ok(DecodeOutcome::Complete));
        out.0
    }

    /// Returns `len` bytes, half of which are compressible.
    fn plain(len: usize) -> Vec<u8> {
        let noise = |i: usize| (i.wrapping_mul(0x9E37_79B1) >> 13) as u8;
        (0..len)
            .map(|i| if i % 200 < 100 { b'a' } else { noise(i) })
            .collect()
    }

    #[test]
    fn chunked_input_round_trips_in_the_requested_encoding() {
        for encoding in ALL {
            for (len, piece) in [(1, 1), (5_000, 7), (32_768, 32_768), (200_001, 65_537)] {
                let plain = plain(len);
                let mut encoder = Encoder::new(encoding).unwrap();
                for piece in plain.chunks(piece) {
                    encoder.write(piece).unwrap();
                }
                let payload = encoder.finish().unwrap();
                assert_eq!(
                    decoded(encoding.codec(), &payload),
                    plain,
                    "{encoding:?} {len}"
                );
                assert_eq!(Encoding::of(encoding.codec(), &payload), encoding);
                if encoding != Encoding::None && len > 4_000 {
                    assert!(
                        payload.len() < len * 3 / 4,
                        "{encoding:?} {}",
                        payload.len()
                    );
                }
            }
        }
    }

    #[test]
    fn a_sized_zstd_frame_states_its_content_size() {
        let plain = plain(3_000_000);
        let mut encoder = Encoder::sized(Encoding::Zstd, plain.len()).unwrap();
        for piece in plain.chunks(70_000) {
            encoder.write(piece).unwrap();
        }
        let payload = encoder.finish().unwrap();
        let size = zstd::zstd_safe::get_frame_content_size(&payload);
        assert_eq!(size.ok().flatten(), Some(3_000_000));
        assert_eq!(decoded(Codec::Zstd, &payload), plain);
    }

    #[test]
    fn empty_input_round_trips_in_every_encoding() {
        for encoding in ALL {
            let payload = Encoder::new(encoding).unwrap().finish().unwrap();
            if encoding != Encoding::SnappyRaw || !payload.is_empty() {
                assert_eq!(decoded(encoding.codec(), &payload), b"", "{encoding:?}");
            }
        }
    }
}
