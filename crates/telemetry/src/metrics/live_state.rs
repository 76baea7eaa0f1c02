//! The interface through which a scrape reads the state of the running proxy.

use std::sync::Arc;
use std::time::Duration;

use sizegate_protocol::vocabulary::Limit;

/// The state of the running proxy. It is queried at each scrape instead of being counted, so it is
/// never stale.
pub trait LiveState: Send + Sync {
    /// Returns whether the topic exists, as far as is known. The series of a topic that does not
    /// are removed at the next scrape.
    fn has_topic(&self, topic: &str) -> bool;

    /// Returns the effective limits of a topic, each with its source.
    fn limits(&self, topic: &str) -> Vec<Limit>;

    /// Returns the name of the rule that gives a topic its action and limits.
    fn rule(&self, topic: &str) -> Option<String>;

    /// Returns the rest of the state, with at most `max_members` family members. The bound is
    /// needed because anyone who may create topics can create families.
    fn snapshot(&self, max_members: usize) -> LiveSnapshot;
}

/// The state of the proxy that does not belong to one topic.
#[derive(Debug, Default)]
pub struct LiveSnapshot {
    /// The alignment of the family members, configured ones first.
    pub families: Vec<FamilyAlignment>,
    /// Whether the last attempt to read topics and limits from the cluster succeeded.
    pub is_control_plane_up: bool,
    /// Whether the brokers require a login and none is configured for the control plane.
    pub is_control_plane_disabled: bool,
    /// The time since topics and limits were last read, or `None` if they never were.
    pub limits_age: Option<Duration>,
    /// Whether clients can be served as configured.
    pub is_ready: bool,
    /// Each configuration key that names a certificate file, with the expiry of its first
    /// certificate in seconds since 1970.
    pub certificates: Vec<(&'static str, u64)>,
    /// The brokers that clients cannot be routed to, by id or as `bootstrap`, each with a reason
    /// from a fixed set.
    pub unusable_brokers: Vec<(String, &'static str)>,
    /// The number of connections that have a wide slot, or `None` if the configuration has no
    /// slots.
    pub wide_slots_in_use: Option<usize>,
    /// The number of brokers whose port is used by another broker, or `None` if ports are not
    /// derived from ids.
    pub broker_port_conflicts: Option<usize>,
}

/// The alignment of one family member with its main topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FamilyAlignment {
    /// The main topic.
    pub main: Arc<str>,
    /// The retry or dead-letter topic.
    pub member: Arc<str>,
    /// Whether the member's own limits accept everything that the main topic's own limits accept,
    /// plus headroom.
    pub is_aligned: bool,
    /// Whether only its name makes the topic a member of its family.
    pub is_detected: bool,
    /// The shortfall in bytes; `None` if the main topic has no limit.
    pub gap_bytes: Option<u64>,
}
