//! A cached topic: its identity and the limits that were read last.
//!
//! Invariant: a `Topic` represents one incarnation of a topic. When the topic is deleted, or re-created under the same
//! name, the old `Topic` is retired and never changes again.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI32};
use std::time::{Duration, Instant};

use sizegate_policy::findings::Cleanup;
use sizegate_policy::lifetime::{RetentionSettings, SettingsLookup, StorageSettings};
use sizegate_protocol::vocabulary::{CompressionType, LimitSource};
use uuid::Uuid;

use crate::atomic_instant::AtomicInstant;
use crate::cache::limits::{BatchLimitCell, Origin, TopicLimit};
use crate::cache::node::Node;
use crate::cache::topic_configs::{TopicConfigs, TopicConfigsCell};
use crate::clock;

/// The flags of [`Topic::cleanup`], which fit into a byte that would otherwise be padding.
const IS_KNOWN: u8 = 1;
const DELETES: u8 = 2;
const COMPACTS: u8 = 4;

/// A topic of the cluster. Sessions hold a reference and check [`Topic::is_retired`] from time to time.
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
    /// Whether only responses to clients have named the topic: it is hidden from sizegate's principal, or was not
    /// looked up yet.
    is_from_clients: AtomicBool,
    seen_at: AtomicInstant,
    read_at: AtomicInstant,
    batch_limit: BatchLimitCell,
    settings: TopicConfigsCell,
    /// Whether the last final answer about the configs was an error.
    are_configs_denied: AtomicBool,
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
            batch_limit: BatchLimitCell::default(),
            settings: TopicConfigsCell::default(),
            are_configs_denied: AtomicBool::new(false),
        }
    }

    /// Returns the partition count, or `None` until Metadata has reported it.
    #[inline]
    pub fn partitions(&self) -> Option<i32> {
        Some(self.partitions.load(Relaxed)).filter(|count| *count >= 0)
    }

    /// Returns the batch size limit at the broker that was read last, and its source. Costs one atomic load.
    ///
    /// Returns `None` if the limit has not been read or may not be read. Call `Cluster::read_limits` before refusing a
    /// batch: this value may be stale, and the leader may have a different default.
    #[inline]
    pub fn batch_limit(&self) -> Option<(u64, LimitSource)> {
        self.batch_limit.get()
    }

    /// Returns [`Topic::batch_limit`] as this broker applies it, if its defaults have been read.
    #[inline]
    pub fn batch_limit_at(&self, node: Option<&Node>) -> Option<(u64, LimitSource)> {
        let last = self.batch_limit.get()?;
        let Some(inherited) = node.and_then(Node::inherited) else {
            return Some(last);
        };
        self.settings.get().over(inherited).batch_limit()
    }

    /// Returns the `compression.type` that this broker applies, like [`Topic::batch_limit_at`].
    #[inline]
    pub fn compression_type_at(&self, node: Option<&Node>) -> Option<CompressionType> {
        let own = self.settings.compression_type.get();
        let effective = match (own, node.and_then(Node::inherited)) {
            (Some((_, Origin::BrokerDefault)), Some(inherited)) => inherited.compression_type,
            _ => own,
        };
        effective.map(|(compression, _)| compression)
    }

    /// Returns the `cleanup.policy` that was read last.
    pub fn cleanup(&self) -> Option<Cleanup> {
        let flags = self.settings.cleanup.load(Relaxed);
        (flags != 0).then_some(Cleanup {
            deletes: flags & DELETES != 0,
            compacts: flags & COMPACTS != 0,
        })
    }

    /// Returns settings that keep a record for as long as those that were read last. `retention_ms` includes `segment.ms`.
    pub(crate) fn retention(&self) -> RetentionSettings {
        RetentionSettings {
            retention_ms: match self.settings.kept_seconds.load(Relaxed) {
                0 => None,
                u32::MAX => Some(-1),
                seconds => Some(i64::from(seconds).saturating_mul(1_000)),
            },
            segment_ms: None,
            cleanup: self.cleanup().map(|it| (it.deletes, it.compacts)),
        }
    }

    /// Returns the settings that decide whether the topic may hold tickets or copies. The periodic refresh asks again for denied
    /// ones.
    pub(crate) fn settings(&self) -> SettingsLookup {
        let last_read = self.learned().map(|limits| {
            let decompressed = limits.max_decompressed_message_bytes;
            let batch_bytes = limits.batch_limit().map(|(bytes, _)| bytes);
            StorageSettings::new(
                self.retention(),
                batch_bytes,
                decompressed.map(|it| it.bytes),
            )
        });
        if self.are_configs_denied.load(Relaxed) {
            return SettingsLookup::Denied(last_read);
        }
        last_read.map_or(SettingsLookup::Unread, SettingsLookup::Known)
    }

    pub(crate) fn set_configs_denied(&self, are_denied: bool) {
        self.are_configs_denied.store(are_denied, Relaxed);
    }

    /// Stores `cleanup.policy`, `retention.ms` and `segment.ms` from a request that was sent at `at`, unless newer ones are
    /// stored.
    pub(crate) fn learn_retention(
        &self,
        cleanup: Option<Cleanup>,
        times_ms: [Option<i64>; 2],
        at: Instant,
    ) {
        if self.read_at.get().is_some_and(|known| known > at) {
            return;
        }
        // A negative retention is unlimited.
        let [retention_ms, segment_ms] =
            times_ms.map(|ms| Some(u64::try_from(ms?).unwrap_or(u64::MAX)));
        let seconds = retention_ms.map_or(0, |ms| {
            ms.saturating_add(segment_ms.unwrap_or(0))
                .div_ceil(1_000)
                .max(1)
        });
        self.settings
            .kept_seconds
            .store(seconds.try_into().unwrap_or(u32::MAX), Relaxed);
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let flags = cleanup.map_or(0, |cleanup| {
            IS_KNOWN | flag(cleanup.deletes, DELETES) | flag(cleanup.compacts, COMPACTS)
        });
        self.settings.cleanup.store(flags, Relaxed);
    }

    /// Returns the limits that were read last, from any broker, or `None` before the first response.
    pub fn learned(&self) -> Option<TopicLimit> {
        let read_at = self.read_at.get()?;
        Some(self.settings.get().learned(read_at))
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

    /// Records that Metadata named the topic. A topic only gains partitions, so a broker that reports fewer is behind.
    /// Without an id, however, the topic may have been re-created.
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

    /// Stores the configs from a request that was sent at `at`, unless newer ones are already stored.
    pub(crate) fn learn(&self, reading: &TopicConfigs, at: Instant) {
        if self.read_at.get().is_some_and(|known| known > at) {
            return;
        }
        self.settings.set(reading);
        self.batch_limit.set(reading.batch_limit());
        self.read_at.set(at);
    }

    pub(crate) fn reading(&self) -> TopicConfigs {
        self.settings.get()
    }

    pub(crate) fn read_at(&self) -> Option<Instant> {
        self.read_at.get()
    }
}
