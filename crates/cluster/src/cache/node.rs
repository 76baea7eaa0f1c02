//! A cached broker: its address, its topic defaults and its maximum request size.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sizegate_config::HostPort;
use sizegate_policy::settings::TopicSettings;

use crate::atomic_instant::AtomicInstant;
use crate::cache::limits::BatchConfigs;
use crate::clock;

/// The age at which a request size limit is read again, because the broker may have restarted.
const FRAME_LIMIT_MAX_AGE: Duration = Duration::from_mins(5);

/// The time after which a failed read is retried, because the permission may have been granted.
const FRAME_LIMIT_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// A broker. Sessions that are connected to it hold a reference.
#[derive(Debug)]
pub struct Node {
    pub(crate) address: HostPort,
    /// The defaults that a topic without overrides inherits. They may differ between brokers.
    pub(crate) defaults: Mutex<TopicSettings>,
    batch_defaults: BatchConfigs,
    pub(crate) read_at: AtomicInstant,
    /// The broker's maximum request size.
    pub(crate) frame: FrameLimit,
    retired: AtomicBool,
}

impl Node {
    pub(crate) fn at(address: HostPort) -> Self {
        Self {
            address,
            defaults: Mutex::default(),
            batch_defaults: BatchConfigs::default(),
            read_at: AtomicInstant::default(),
            frame: FrameLimit::default(),
            retired: AtomicBool::new(false),
        }
    }

    /// Returns whether the broker has left or changed its address. A retired node is not updated
    /// and must be looked up again.
    #[inline]
    pub fn is_retired(&self) -> bool {
        self.retired.load(Relaxed)
    }

    pub(crate) fn retire(&self) {
        self.retired.store(true, Relaxed);
    }

    pub(crate) fn learn(&self, defaults: TopicSettings, at: Instant) {
        self.batch_defaults.set(&defaults);
        *self.defaults.lock() = defaults;
        self.read_at.set(at);
    }

    /// Returns whether the broker's topic defaults have been read at least once.
    #[inline]
    pub fn is_read(&self) -> bool {
        self.read_at.get().is_some()
    }

    /// Returns the defaults that a topic without overrides inherits, or `None` if they have not
    /// been read.
    #[inline]
    pub(crate) fn batch_defaults(&self) -> Option<&BatchConfigs> {
        self.is_read().then_some(&self.batch_defaults)
    }
}

/// The cached `socket.request.max.bytes` of one broker.
#[derive(Debug, Default)]
pub(crate) struct FrameLimit {
    /// The limit, or 0 if it is unknown.
    bytes: AtomicU64,
    read_at: AtomicInstant,
}

impl FrameLimit {
    pub(crate) fn get(&self) -> Option<u64> {
        Some(self.bytes.load(Relaxed)).filter(|bytes| *bytes > 0)
    }

    pub(crate) fn set(&self, bytes: Option<u64>, at: Instant) {
        self.bytes.store(bytes.unwrap_or(0), Relaxed);
        self.read_at.set(at);
    }

    pub(crate) fn is_due(&self) -> bool {
        self.is_older_than(if self.get().is_some() {
            FRAME_LIMIT_MAX_AGE
        } else {
            FRAME_LIMIT_RETRY_INTERVAL
        })
    }

    pub(crate) fn is_older_than(&self, age: Duration) -> bool {
        self.read_at.get().is_none_or(|at| clock::since(at) > age)
    }
}
