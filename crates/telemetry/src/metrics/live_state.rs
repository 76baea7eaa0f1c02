//! The interface through which a scrape reads the state of the running proxy.

use std::sync::Arc;
use std::time::Duration;

use sizegate_protocol::vocabulary::Limit;

/// The state of the running proxy. It is queried at each scrape instead of being counted, so it is never stale.
pub trait LiveState: Send + Sync {
    /// Returns whether the topic exists, as far as is known. The series of a topic that does not are removed at the
    /// next scrape.
    fn has_topic(&self, topic: &str) -> bool;

    /// Returns the effective limits of a topic, each with its source.
    fn limits(&self, topic: &str) -> Vec<Limit>;

    /// Returns the alignment of at most `max_members` family members, configured ones first.
    fn families(&self, max_members: usize) -> Vec<FamilyAlignment>;

    /// Returns whether the last attempt to read topics and limits from the cluster succeeded.
    fn is_control_plane_up(&self) -> bool;

    /// Returns whether the brokers require a login and none is configured for the control plane.
    fn is_control_plane_disabled(&self) -> bool {
        false
    }

    /// Returns the time since topics and limits were last read, or `None` if they never were.
    fn limits_age(&self) -> Option<Duration>;

    /// Returns whether only its name makes a topic a member of its family.
    fn is_detected(&self, _member: &FamilyAlignment) -> bool {
        false
    }

    /// Returns whether clients can be served as configured.
    fn is_ready(&self) -> bool {
        self.is_control_plane_up()
    }

    /// Returns each configuration key that names a certificate file, with the expiry of the file's first certificate in
    /// seconds since 1970.
    fn certificates(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// Returns the brokers that clients cannot be routed to, each with a reason from a fixed set.
    fn unusable_brokers(&self) -> Vec<(i32, &'static str)> {
        Vec::new()
    }

    /// Returns the reason, from a fixed set, for which clients are not sent to a bootstrap server.
    fn unusable_bootstrap(&self) -> Option<&'static str> {
        None
    }

    /// Returns the number of brokers whose port is used by another broker, or `None` if ports are not derived from ids.
    fn broker_port_conflicts(&self) -> Option<usize> {
        None
    }
}

/// The alignment of one family member with its main topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FamilyAlignment {
    /// The main topic.
    pub main: Arc<str>,
    /// The retry or dead-letter topic.
    pub member: Arc<str>,
    /// Whether the member's own limits accept everything that the main topic's own limits accept, plus headroom.
    pub is_aligned: bool,
    /// The shortfall in bytes; `None` if the main topic has no limit.
    pub gap_bytes: Option<u64>,
}
