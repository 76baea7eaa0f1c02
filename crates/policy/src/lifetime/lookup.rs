//! The result of looking up the settings that decide how long a topic keeps its records.

use std::time::Duration;

use super::RetentionSettings;

/// The state of a topic's settings. It has no default, so that a failed lookup never counts as a safe answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettingsLookup {
    /// A broker has listed the settings.
    Known(StorageSettings),
    /// Asking again will not help: the error is not retriable, the topic is hidden, or no login is configured. The settings
    /// are those of an earlier answer.
    Denied(Option<StorageSettings>),
    /// No broker has listed or denied the settings yet.
    Unread,
    /// There is no topic to ask about: it does not exist, or a prediction is made without a cluster.
    Absent,
}

/// The settings of a topic that decide whether it may hold tickets or copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StorageSettings {
    /// The retention settings, as far as the service reports them.
    pub retention: RetentionSettings,
    /// The uncompressed size up to which the broker accepts a one-record batch in any codec.
    pub uncompressed_limit_bytes: Option<u64>,
}

impl StorageSettings {
    /// Combines a topic's retention with its batch limit and its `max.decompressed.message.bytes`.
    pub fn new(
        retention: RetentionSettings,
        batch_bytes: Option<u64>,
        decompressed_bytes: Option<u64>,
    ) -> Self {
        Self {
            retention,
            uncompressed_limit_bytes: batch_bytes
                .map(|bytes| bytes.min(decompressed_bytes.unwrap_or(bytes))),
        }
    }
}

impl SettingsLookup {
    /// Returns the settings that were read last.
    pub const fn last_read(self) -> Option<StorageSettings> {
        match self {
            Self::Known(settings) => Some(settings),
            Self::Denied(settings) => settings,
            Self::Unread | Self::Absent => None,
        }
    }

    /// Returns whether the topic is compacted, if its `cleanup.policy` has been read.
    pub fn compacts(self) -> Option<bool> {
        let (_, compacts) = self.last_read()?.retention.cleanup?;
        Some(compacts)
    }

    /// Returns whether the topic is known to be compacted.
    pub fn is_compacted(self) -> bool {
        self.compacts() == Some(true)
    }

    /// Returns whether the topic is known to keep a record for longer than an object that is kept for `kept`.
    pub(crate) fn outlives(self, kept: Duration) -> bool {
        self.last_read()
            .is_some_and(|it| it.retention.outlives(kept))
    }

    /// Returns whether it is ruled out that the topic outlives such an object.
    pub(super) fn is_covered_by(self, kept: Duration) -> bool {
        match self {
            Self::Known(StorageSettings { retention, .. }) => {
                retention.retention_ms.is_some()
                    && retention.cleanup.is_some()
                    && !retention.outlives(kept)
            }
            Self::Denied(_) | Self::Unread => false,
            Self::Absent => true,
        }
    }
}
