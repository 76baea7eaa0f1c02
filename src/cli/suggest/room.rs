//! Decides whether the room for dead letters makes a name's exemption needless. Performs no I/O.

use sizegate_config::TopicPattern;
use sizegate_config::families::MemberName;
use sizegate_protocol::vocabulary::MIN_ROOM_BYTES;

use super::exposition::MeasuredTopic;
use super::limits::{Needs, Target};

/// Whether the configuration that receives the suggested rules leaves room for dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detection {
    On {
        headroom_bytes: u64,
    },
    /// The configuration has `families.detect: false`.
    Off,
    /// The configuration could not be read.
    Unknown,
}

/// The largest limits of the suggested rules.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LargestLimits {
    record_bytes: u64,
    uncompressed_bytes: u64,
}

impl LargestLimits {
    /// Takes one more rule into account.
    pub(super) fn add(&mut self, record_bytes: u64, uncompressed_bytes: u64) {
        self.record_bytes = self.record_bytes.max(record_bytes);
        self.uncompressed_bytes = self.uncompressed_bytes.max(uncompressed_bytes);
    }

    /// Returns whether the room that these limits give holds everything that a topic has received.
    pub(super) fn room_holds(self, measured: &MeasuredTopic, detection: Detection) -> bool {
        let Detection::On { headroom_bytes } = detection else {
            return false;
        };
        let room_bytes = |bytes: u64| bytes.max(MIN_ROOM_BYTES).saturating_add(headroom_bytes);
        let every_size = Target {
            tight: false,
            margin: 0.0,
            min_measured: 1.0,
        };
        Needs::of(measured, &every_size).is_some_and(|needs| {
            needs.unrounded_record <= room_bytes(self.record_bytes)
                && needs.unrounded_uncompressed <= room_bytes(self.uncompressed_bytes)
        })
    }
}

/// Returns whether a topic is named like a member, and shares this pattern with ordinary topics.
pub(super) fn only_shares(topic: &str, pattern: &TopicPattern) -> bool {
    let ordinary = MemberName::parse(topic).map_or_default(|name| name.ordinary_names());
    ordinary.iter().any(|name| pattern.matches(name))
}
