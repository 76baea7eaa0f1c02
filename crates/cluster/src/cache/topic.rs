//! A cached topic: its identity and the limits that were read last.
//!
//! Invariant: a `Topic` represents one incarnation of a topic. When the topic is deleted, or
//! re-created under the same name, the old `Topic` is retired and never changes again.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI32};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sizegate_policy::settings::{SettingsLookup, TopicSettings};
use sizegate_protocol::vocabulary::{CompressionType, LimitSource};
use uuid::Uuid;

use crate::atomic_instant::AtomicInstant;
use crate::cache::limits::BatchConfigs;
use crate::cache::node::Node;
use crate::clock;

/// A topic of the cluster. Sessions hold a reference and check [`Topic::is_retired`] from time to
/// time.
#[derive(Debug)]
pub struct Topic {
    /// The name, shared with the registry.
    pub name: Arc<str>,
    /// The id, or nil on a cluster without topic ids.
    pub id: Uuid,
    /// Whether this is one of Kafka's internal topics, such as `__consumer_offsets`.
    pub is_internal: bool,
    partitions: AtomicI32,
    retired: AtomicBool,
    /// Whether only responses to clients have named the topic: it is hidden from sizegate's
    /// principal, or was not looked up yet.
    is_from_clients: AtomicBool,
    seen_at: AtomicInstant,
    read_at: AtomicInstant,
    /// With `is_denied`, the content of a [`SettingsLookup`]. Two separate fields take less memory.
    last_read: Mutex<Option<Arc<TopicSettings>>>,
    is_denied: AtomicBool,
    /// A copy of the settings that are read for every batch.
    batch_configs: BatchConfigs,
}

impl Topic {
    pub(crate) fn new(name: Arc<str>, id: Uuid, is_internal: bool) -> Self {
        Self {
            name,
            id,
            is_internal,
            partitions: AtomicI32::new(-1),
            retired: AtomicBool::new(false),
            is_from_clients: AtomicBool::new(false),
            seen_at: AtomicInstant::default(),
            read_at: AtomicInstant::default(),
            last_read: Mutex::new(None),
            is_denied: AtomicBool::new(false),
            batch_configs: BatchConfigs::default(),
        }
    }

    /// Returns the partition count, or `None` until Metadata has reported it.
    #[inline]
    pub fn partitions(&self) -> Option<i32> {
        Some(self.partitions.load(Relaxed)).filter(|count| *count >= 0)
    }

    /// Returns the batch size limit and its source, as reported by the broker that was asked last.
    ///
    /// Returns `None` if the limit has not been read or may not be read. Call
    /// `Cluster::read_limits` before refusing a batch: this value may be stale, and the leader may
    /// have a different default.
    #[inline]
    pub fn batch_limit(&self) -> Option<(u64, LimitSource)> {
        self.batch_limit_at(None)
    }

    /// Returns [`Topic::batch_limit`] as this broker applies it, if its defaults have been read.
    #[inline]
    pub fn batch_limit_at(&self, node: Option<&Node>) -> Option<(u64, LimitSource)> {
        self.batch_configs
            .batch_limit(node.and_then(Node::batch_defaults))
    }

    /// Returns the `compression.type` that this broker applies, like [`Topic::batch_limit_at`].
    #[inline]
    pub fn compression_type_at(&self, node: Option<&Node>) -> Option<CompressionType> {
        self.batch_configs
            .compression_type(node.and_then(Node::batch_defaults))
    }

    /// Returns the state of the settings. The periodic refresh asks again for denied ones.
    pub fn settings(&self) -> SettingsLookup {
        match self.learned() {
            last_read if self.is_denied.load(Relaxed) => SettingsLookup::Denied(last_read),
            Some(settings) => SettingsLookup::Known(settings),
            None => SettingsLookup::Unread,
        }
    }

    /// Returns the settings that were read last, from any broker, or `None` before the first
    /// response.
    pub fn learned(&self) -> Option<Arc<TopicSettings>> {
        self.last_read.lock().clone()
    }

    /// Returns the time since the limits were last read, or `None` before the first response.
    pub fn limits_age(&self) -> Option<Duration> {
        self.read_at.get().map(clock::since)
    }

    /// Returns whether the topic was deleted or re-created, and must be looked up again.
    #[inline]
    pub fn is_retired(&self) -> bool {
        self.retired.load(Relaxed)
    }

    pub(crate) fn retire(&self) {
        self.retired.store(true, Relaxed);
    }

    pub(crate) fn is_from_clients(&self) -> bool {
        self.is_from_clients.load(Relaxed)
    }

    pub(crate) fn set_from_clients(&self, is_from_clients: bool) {
        self.is_from_clients.store(is_from_clients, Relaxed);
    }

    /// Records that Metadata named the topic. A topic only gains partitions, so a broker that
    /// reports fewer is behind. Without an id, however, the topic may have been re-created.
    pub(crate) fn mark_seen(&self, at: Instant, partitions: Option<i32>) {
        let is_old = self.seen_at.get().is_some_and(|seen| seen > at);
        if !is_old {
            self.seen_at.set(at);
        }
        match partitions {
            Some(partitions) if !self.id.is_nil() => {
                self.partitions.fetch_max(partitions, Relaxed);
            }
            Some(partitions) if !is_old => self.partitions.store(partitions, Relaxed),
            Some(_) | None => {}
        }
    }

    pub(crate) fn seen_at(&self) -> Option<Instant> {
        self.seen_at.get()
    }

    /// Stores the configs from a request that was sent at `at`, unless newer ones are already
    /// stored.
    pub(crate) fn learn(&self, answer: Arc<TopicSettings>, at: Instant) {
        let mut last_read = self.last_read.lock();
        self.is_denied.store(false, Relaxed);
        if self.read_at.get().is_none_or(|known| known <= at) {
            self.batch_configs.set(&answer);
            *last_read = Some(answer);
            self.read_at.set(at);
        }
    }

    /// Records that a broker has answered with an error that is not retriable.
    pub(crate) fn deny_settings(&self) {
        self.is_denied.store(true, Relaxed);
    }

    pub(crate) fn read_at(&self) -> Option<Instant> {
        self.read_at.get()
    }
}
