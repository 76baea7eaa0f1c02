//! A rule's `topic_config` (gate `config`), which restricts the configs that a topic may be given,
//! and `codecs` (gate `codec`), which restricts the compression of its batches.

use sizegate_protocol::vocabulary::{Codec, labelled};

labelled! {
    /// A value of a topic's `compression.type`.
    Compression {
        /// Batches are stored with the producer's codec.
        Producer = "producer",
        /// Batches are stored uncompressed.
        Uncompressed = "uncompressed",
        /// gzip
        Gzip = "gzip",
        /// snappy
        Snappy = "snappy",
        /// lz4
        Lz4 = "lz4",
        /// zstd
        Zstd = "zstd",
    }
}

/// Gate `config`: the values that CreateTopics, AlterConfigs and IncrementalAlterConfigs may set
/// for a rule's topics. Configs that are left out are not checked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicConfig {
    /// The bounds of `max.message.bytes`.
    pub max_message_bytes: Option<Bounds>,
    /// The bounds of `segment.bytes`.
    pub segment_bytes: Option<Bounds>,
    /// The allowed values of `compression.type`. An empty list allows all.
    pub compression_type: Vec<Compression>,
    /// Whether the same restrictions apply to the brokers' `message.max.bytes`, `log.segment.bytes`
    /// and `compression.type`, which topics inherit.
    pub brokers: bool,
}

/// The inclusive range of values that a config may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// The minimum, in bytes.
    pub min: Option<u64>,
    /// The maximum, in bytes.
    pub max: Option<u64>,
}

/// Gate `codec`: the compression that large batches must use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Codecs {
    /// The allowed codecs.
    pub allow: Vec<Codec>,
    /// The uncompressed size up to which a batch may use any codec.
    pub above_bytes: u64,
    /// Whether a batch that no allowed codec makes smaller is exempt.
    pub unless_incompressible: bool,
}
