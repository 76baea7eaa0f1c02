//! The model of a topic's settings, shared by the proxy's cache, the commands and the `config`
//! gate.
//!
//! | Module | Job |
//! |---|---|
//! | `chain` | One config with the values that it overrides |
//! | `retention` | The configs that decide how long a record stays |
//! | `lookup` | Whether a topic's settings are known, denied or unread |
//!
//! Invariant: [`TopicSettings`] holds only what a broker has answered. A missing answer is a
//! variant of [`SettingsLookup`].

mod chain;
mod lookup;
mod retention;

use sizegate_protocol::vocabulary::{CompressionType, LimitSource};

pub use self::chain::{Setting, SettingSource, Synonym};
pub use self::lookup::SettingsLookup;
pub use self::retention::{Cleanup, MaxRecordAge, Retention};

/// A broker's answer about a topic's configs. A setting is `None` if the broker does not report it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct TopicSettings {
    /// `max.message.bytes`, which overrides the broker's `message.max.bytes`.
    pub max_message_bytes: Option<Setting<u64>>,
    /// `segment.bytes`, which overrides the broker's `log.segment.bytes`.
    pub segment_bytes: Option<Setting<u64>>,
    /// `max.decompressed.message.bytes`, which only recent releases of Kafka have.
    pub max_decompressed_message_bytes: Option<Setting<u64>>,
    /// `compression.type`
    pub compression_type: Option<Setting<CompressionType>>,
    /// The configs that decide how long a record stays.
    pub retention: Retention,
    /// `errors.deadletterqueue.group.enable`, which lets the broker write the dead letters of share
    /// groups to this topic.
    pub is_share_group_queue: Option<bool>,
}

impl TopicSettings {
    /// Returns the largest batch that the broker accepts, and the source of that limit.
    pub fn batch_limit(&self) -> Option<(u64, LimitSource)> {
        batch_limit(
            self.max_message_bytes.as_ref().map(Setting::in_force),
            self.segment_bytes.as_ref().map(Setting::value),
        )
    }

    /// Returns the size configs that a topic without overrides would inherit from the broker that
    /// reported these settings.
    #[must_use]
    pub fn defaults(&self) -> Self {
        Self {
            max_message_bytes: self
                .max_message_bytes
                .as_ref()
                .and_then(Setting::without_override),
            segment_bytes: self
                .segment_bytes
                .as_ref()
                .and_then(Setting::without_override),
            compression_type: self
                .compression_type
                .as_ref()
                .and_then(Setting::without_override),
            ..Self::default()
        }
    }

    /// Returns these settings with each inherited size config replaced by a broker's
    /// [`defaults`](Self::defaults).
    #[must_use]
    pub fn over(&self, defaults: Self) -> Self {
        let own = self.clone();
        Self {
            max_message_bytes: own
                .max_message_bytes
                .filter(Setting::is_override)
                .or(defaults.max_message_bytes),
            segment_bytes: own
                .segment_bytes
                .filter(Setting::is_override)
                .or(defaults.segment_bytes),
            compression_type: own
                .compression_type
                .filter(Setting::is_override)
                .or(defaults.compression_type),
            ..own
        }
    }

    /// Returns the value of `max.decompressed.message.bytes`.
    pub fn decompressed_limit_bytes(&self) -> Option<u64> {
        Some(self.max_decompressed_message_bytes.as_ref()?.value())
    }

    /// Returns the value of `compression.type`.
    pub fn compression(&self) -> Option<CompressionType> {
        Some(self.compression_type.as_ref()?.value())
    }
}

/// Returns the smaller of `max.message.bytes` and `segment.bytes`, and its source.
#[inline]
pub fn batch_limit(
    max_message: Option<Synonym<u64>>,
    segment_bytes: Option<u64>,
) -> Option<(u64, LimitSource)> {
    match (max_message, segment_bytes) {
        (Some(declared), segment) if segment.is_none_or(|bytes| declared.value <= bytes) => {
            let source = match declared.source {
                SettingSource::Topic => LimitSource::Topic,
                _ => LimitSource::Broker,
            };
            Some((declared.value, source))
        }
        (_, segment) => Some((segment?, LimitSource::Segment)),
    }
}
