//! A timestamp that can be read and written without a lock.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::{Duration, Instant};

/// An optional `Instant`, stored as one more than the nanoseconds since the clock started, or 0 for
/// `None`.
///
/// Stores release and loads acquire, so a reader of an instant also sees everything that was stored
/// before it.
#[derive(Debug, Default)]
pub(crate) struct AtomicInstant(AtomicU64);

impl AtomicInstant {
    #[inline]
    pub(crate) fn get(&self) -> Option<Instant> {
        let nanos = self.0.load(Acquire).checked_sub(1)?;
        epoch().checked_add(Duration::from_nanos(nanos))
    }

    pub(crate) fn set(&self, at: Instant) {
        let nanos = at.saturating_duration_since(epoch()).as_nanos();
        let word = u64::try_from(nanos).unwrap_or(u64::MAX).saturating_add(1);
        self.0.store(word, Release);
    }
}

/// Starts the clock of all [`AtomicInstant`]s. Earlier instants are stored as the start time.
pub(crate) fn start_clock() {
    epoch();
}

#[inline]
fn epoch() -> Instant {
    static EPOCH: OnceLock<Instant> = OnceLock::new();
    *EPOCH.get_or_init(Instant::now)
}
