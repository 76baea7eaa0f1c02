//! The result of looking up a topic's settings.

use std::sync::Arc;
use std::time::Duration;

use super::{Retention, TopicSettings};

/// The state of a topic's settings. It has no default, so that a failed lookup never counts as a
/// safe answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettingsLookup {
    /// A broker has listed the settings.
    Known(Arc<TopicSettings>),
    /// Retrying will not help: the error is not retriable, the topic is hidden, or no login is
    /// configured. It holds the settings from an earlier answer, if there was one.
    Denied(Option<Arc<TopicSettings>>),
    /// No broker has listed or denied the settings yet.
    Unread,
    /// There is no topic to ask about: it does not exist, or a prediction is made without a
    /// cluster.
    Absent,
}

impl SettingsLookup {
    /// Returns the settings that were read last.
    pub const fn last_read(&self) -> Option<&Arc<TopicSettings>> {
        match self {
            Self::Known(settings) | Self::Denied(Some(settings)) => Some(settings),
            Self::Denied(None) | Self::Unread | Self::Absent => None,
        }
    }

    /// Returns the state after a denial.
    #[must_use]
    pub fn denied(&self) -> Self {
        Self::Denied(self.last_read().cloned())
    }

    /// Returns the retention that was read last.
    pub fn retention(&self) -> Option<&Retention> {
        Some(&self.last_read()?.retention)
    }

    /// Returns whether the topic is compacted, if its `cleanup.policy` has been read.
    pub fn compacts(&self) -> Option<bool> {
        self.retention()?.compacts()
    }

    /// Returns whether the topic is known to be compacted.
    pub fn is_compacted(&self) -> bool {
        self.compacts() == Some(true)
    }

    /// Returns whether the topic's records are known to outlive objects whose retention is `kept`.
    pub(crate) fn outlives(&self, kept: Duration) -> bool {
        self.retention().is_some_and(|it| it.outlives(kept))
    }

    /// Returns whether the topic's records are known not to outlive objects whose retention is
    /// `kept`.
    pub(crate) fn is_covered_by(&self, kept: Duration) -> bool {
        match self {
            Self::Known(it) => it.retention.time_limit().is_some() && !it.retention.outlives(kept),
            Self::Denied(_) | Self::Unread => false,
            Self::Absent => true,
        }
    }
}
