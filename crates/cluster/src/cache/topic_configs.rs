//! The size-related configs of a topic, and how its overrides combine with a broker's defaults.

use std::sync::atomic::{AtomicU8, AtomicU32};

use std::time::Instant;

use sizegate_protocol::vocabulary::{CompressionType, LimitSource};

use crate::cache::limits::{
    CompressionCell, LearnedLimit, LimitCell, Origin, TopicLimit, batch_limit,
};

/// Atomic storage for [`TopicConfigs`]: those of a topic, or the defaults of a broker.
#[derive(Debug, Default)]
pub(crate) struct TopicConfigsCell {
    max_message_bytes: LimitCell,
    segment_bytes: LimitCell,
    max_decompressed_message_bytes: LimitCell,
    pub(crate) compression_type: CompressionCell,
    /// A topic's `retention.ms` plus `segment.ms`: 0 if unknown, and the maximum if unlimited.
    pub(crate) kept_seconds: AtomicU32,
    /// The flags of a topic's `cleanup.policy`, or 0 if it is unknown.
    pub(crate) cleanup: AtomicU8,
}

/// The four size-related configs of a topic, each with its origin, as one response reports them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TopicConfigs {
    pub(crate) max_message_bytes: Option<LearnedLimit>,
    pub(crate) segment_bytes: Option<LearnedLimit>,
    pub(crate) max_decompressed_message_bytes: Option<LearnedLimit>,
    pub(crate) compression_type: Option<(CompressionType, Origin)>,
}

impl TopicConfigsCell {
    pub(crate) fn set(&self, reading: &TopicConfigs) {
        self.max_message_bytes.set(reading.max_message_bytes);
        self.segment_bytes.set(reading.segment_bytes);
        self.max_decompressed_message_bytes
            .set(reading.max_decompressed_message_bytes);
        self.compression_type.set(reading.compression_type);
    }

    #[inline]
    pub(crate) fn get(&self) -> TopicConfigs {
        TopicConfigs {
            max_message_bytes: self.max_message_bytes.get(),
            segment_bytes: self.segment_bytes.get(),
            max_decompressed_message_bytes: self.max_decompressed_message_bytes.get(),
            compression_type: self.compression_type.get(),
        }
    }
}

impl TopicConfigs {
    /// Applies this topic's overrides on top of a broker's defaults.
    #[inline]
    pub(crate) fn over(self, inherited: TopicConfigs) -> Self {
        let limit = |own: Option<LearnedLimit>, inherited| match own {
            Some(limit) if limit.origin == Origin::TopicOverride => own,
            _ => inherited,
        };
        Self {
            max_message_bytes: limit(self.max_message_bytes, inherited.max_message_bytes),
            segment_bytes: limit(self.segment_bytes, inherited.segment_bytes),
            max_decompressed_message_bytes: limit(
                self.max_decompressed_message_bytes,
                inherited.max_decompressed_message_bytes,
            ),
            compression_type: match self.compression_type {
                own @ Some((_, Origin::TopicOverride)) => own,
                _ => inherited.compression_type,
            },
        }
    }

    #[inline]
    pub(crate) fn batch_limit(&self) -> Option<(u64, LimitSource)> {
        batch_limit(self.max_message_bytes, self.segment_bytes)
    }

    pub(crate) fn learned(self, read_at: Instant) -> TopicLimit {
        TopicLimit {
            read_at,
            max_message_bytes: self.max_message_bytes,
            segment_bytes: self.segment_bytes,
            max_decompressed_message_bytes: self.max_decompressed_message_bytes,
            compression_type: self.compression_type.map(|(compression, _)| compression),
        }
    }

    /// Returns whether the topic overrides every config that limits a batch, so that all brokers apply the same limit.
    pub(crate) fn overrides_batch_limits(&self) -> bool {
        let own = |origin: Option<Origin>| origin == Some(Origin::TopicOverride);
        own(self.max_message_bytes.map(|limit| limit.origin))
            && own(self.segment_bytes.map(|limit| limit.origin))
    }
}
