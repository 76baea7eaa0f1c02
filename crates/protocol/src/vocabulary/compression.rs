//! The codecs of record batches and the `compression.type` of topics.

/// The bits of a batch's `attributes` that name the codec. Older formats use the same bits.
pub const CODEC_BITS: i16 = 0x07;

labelled! {
    /// The compression codec of a record batch, stored in bits 0–2 of its attributes.
    Codec {
        /// No compression (id 0).
        None = "none",
        /// Gzip (id 1).
        Gzip = "gzip",
        /// Snappy (id 2).
        Snappy = "snappy",
        /// LZ4 (id 3).
        Lz4 = "lz4",
        /// Zstandard (id 4).
        Zstd = "zstd",
    }
}

impl Codec {
    /// Returns the codec in the attributes of a batch or legacy message, or `None` for the
    /// unassigned ids 5–7.
    #[inline]
    pub const fn from_attributes(attributes: i16) -> Option<Self> {
        match attributes & CODEC_BITS {
            0 => Some(Self::None),
            1 => Some(Self::Gzip),
            2 => Some(Self::Snappy),
            3 => Some(Self::Lz4),
            4 => Some(Self::Zstd),
            _ => None,
        }
    }

    /// Returns this codec's element of `values`, which is in the order of [`Codec::ALL`].
    #[inline]
    pub const fn select<T>(self, values: &[T; Self::ALL.len()]) -> &T {
        let [none, gzip, snappy, lz4, zstd] = values;
        match self {
            Self::None => none,
            Self::Gzip => gzip,
            Self::Snappy => snappy,
            Self::Lz4 => lz4,
            Self::Zstd => zstd,
        }
    }

    /// Returns the codec's name as a value of `compression.type`.
    pub const fn stored_label(self) -> &'static str {
        match self {
            Self::None => "uncompressed",
            codec => codec.label(),
        }
    }
}

/// A topic's `compression.type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CompressionType {
    /// Batches are stored with the producer's codec.
    Producer,
    /// Batches are stored with this codec (`uncompressed` is [`Codec::None`]). The rewritten batch
    /// must also fit the limit.
    Stored(Codec),
}

impl CompressionType {
    /// Returns the value of `compression.type`.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Producer => "producer",
            Self::Stored(codec) => codec.stored_label(),
        }
    }

    /// Parses a value of `compression.type`.
    pub fn from_label(label: &str) -> Option<Self> {
        match label {
            "producer" => Some(Self::Producer),
            "uncompressed" => Some(Self::Stored(Codec::None)),
            other => Codec::from_label(other).map(Self::Stored),
        }
    }
}
