//! Reuses the large buffers that the claim check fills: Fetch responses and decompressed batches.
//!
//! The allocator returns a large block to the system when it is freed, and faulting in new pages
//! costs more than reading and forwarding a response. Idle buffers are not charged to the budget,
//! so their total size and their age are limited.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::inspect::CompressedRecords;

use crate::clock;
use crate::memory::resources::MAX_IDLE_LARGE_BYTES;

/// The smallest buffer that is reused. The allocator keeps smaller blocks itself
/// (`MALLOC_MMAP_THRESHOLD_`).
const MIN_BYTES: usize = 2 * 1024 * 1024;
/// The time after which an idle buffer is freed.
const MAX_IDLE_TIME: Duration = Duration::from_secs(3);
/// A buffer's capacity may exceed the size that is charged for it by one part in this, which saves
/// resizing it.
const SLACK_DIVISOR: usize = 8;

/// The process-wide pool.
pub(crate) static LARGE_BUFFERS: BufferPool = BufferPool::new();

/// The idle buffers, each with the time of its last use.
#[derive(Debug)]
pub(crate) struct BufferPool {
    idle: Mutex<Vec<(Vec<u8>, Instant)>>,
    max_idle_bytes: AtomicUsize,
}

/// A growable buffer. If it came from a pool, it returns there when it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Buffer {
    bytes: Vec<u8>,
    pool: Option<&'static BufferPool>,
}

impl BufferPool {
    const fn new() -> Self {
        Self {
            idle: Mutex::new(Vec::new()),
            max_idle_bytes: AtomicUsize::new(MAX_IDLE_LARGE_BYTES),
        }
    }

    /// Sets the maximum size of all idle buffers.
    pub(crate) fn limit_idle_bytes(&self, bytes: usize) {
        self.max_idle_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns an empty buffer for about `expected_bytes`. No more than `max_new_bytes` are
    /// allocated in advance.
    pub(crate) fn take(&'static self, expected_bytes: usize, max_new_bytes: usize) -> Buffer {
        let mut bytes = self.remove_closest(expected_bytes).unwrap_or_default();
        trim(&mut bytes, expected_bytes);
        bytes.reserve_exact(expected_bytes.min(max_new_bytes));
        let pool = (expected_bytes >= MIN_BYTES).then_some(self);
        Buffer { bytes, pool }
    }

    /// Decompresses a batch's records into a buffer. The caller must have limited
    /// [`CompressedRecords::max_bytes`].
    pub(crate) fn decompress(
        &'static self,
        compressed: &CompressedRecords<'_>,
        decoders: &mut Decoders,
    ) -> Option<Buffer> {
        let expected_bytes = usize::try_from(compressed.expected_bytes()).ok()?;
        let mut records = self.take(expected_bytes, expected_bytes);
        compressed
            .decompress(&mut records, decoders)
            .then_some(records)
    }

    /// Frees the buffers that have been idle for too long.
    pub(crate) fn evict_expired(&self, now: Instant) {
        let is_recent = |used: &Instant| now.saturating_duration_since(*used) < MAX_IDLE_TIME;
        self.idle.lock().retain(|(_, used)| is_recent(used));
    }

    fn remove_closest(&self, bytes: usize) -> Option<Vec<u8>> {
        if bytes < MIN_BYTES {
            return None;
        }
        let mut idle = self.idle.lock();
        let distances = idle.iter().map(|(idle, _)| idle.capacity().abs_diff(bytes));
        let (_, index) = distances.zip(0..).min()?;
        Some(idle.swap_remove(index).0)
    }

    fn put(&self, mut bytes: Vec<u8>) {
        bytes.clear();
        let mut idle = self.idle.lock();
        let idle_bytes: usize = idle.iter().map(|(idle, _)| idle.capacity()).sum();
        let max_bytes = self.max_idle_bytes.load(Ordering::Relaxed);
        if (MIN_BYTES..=max_bytes.saturating_sub(idle_bytes)).contains(&bytes.capacity()) {
            idle.push((bytes, clock::now()));
        }
    }
}

/// Shrinks a buffer to `needed_bytes` if its capacity is well above that.
fn trim(bytes: &mut Vec<u8>, needed_bytes: usize) {
    if bytes.capacity() > needed_bytes.saturating_add(needed_bytes / SLACK_DIVISOR) {
        bytes.shrink_to(needed_bytes);
    }
}

impl Buffer {
    /// Makes the contents shareable. The buffer returns to its pool when the last slice of them is
    /// dropped.
    pub(crate) fn freeze(mut self) -> Bytes {
        let length = self.bytes.len();
        trim(&mut self.bytes, length);
        match self.pool {
            Some(_) => Bytes::from_owner(self),
            None => std::mem::take(&mut self.bytes).into(),
        }
    }
}

impl Deref for Buffer {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.bytes
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Some(pool) = self.pool {
            pool.put(std::mem::take(&mut self.bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    fn idle_mib(pool: &BufferPool) -> Vec<usize> {
        let idle = pool.idle.lock();
        idle.iter()
            .map(|(bytes, _)| bytes.capacity() / MIB)
            .collect()
    }

    #[test]
    fn a_buffer_is_reused_empty_once_its_last_slice_is_dropped() {
        static POOL: BufferPool = BufferPool::new();
        let mut buffer = POOL.take(3 * MIB, usize::MAX);
        buffer.resize(3 * MIB, 7);
        let address = buffer.as_ptr();
        let slice = buffer.freeze().slice(10..13);
        assert!(idle_mib(&POOL).is_empty());
        assert_eq!(slice, [7; 3][..]);
        drop(slice);
        let again = POOL.take(3 * MIB - 1_000, usize::MAX);
        assert_eq!((again.as_ptr(), again.len()), (address, 0));
    }

    #[test]
    fn the_closest_buffer_is_taken_and_resized() {
        static POOL: BufferPool = BufferPool::new();
        drop([4, 20, 30].map(|mib| POOL.take(mib * MIB, usize::MAX)));
        let shrunk = POOL.take(16 * MIB, MIB);
        assert_eq!(shrunk.capacity(), 16 * MIB);
        let unchanged = POOL.take(1 << 30, 9 * MIB);
        assert_eq!(unchanged.capacity(), 30 * MIB);
        let grown = POOL.take(1 << 30, 9 * MIB);
        assert_eq!(grown.capacity(), 9 * MIB);
    }

    #[test]
    fn idle_buffers_are_limited_in_size_and_age() {
        static POOL: BufferPool = BufferPool::new();
        drop(POOL.take(2 * MIB - 1, usize::MAX));
        assert!(idle_mib(&POOL).is_empty());
        let before = clock::now();
        drop([60, 5, 4, 2].map(|mib| POOL.take(mib * MIB, usize::MAX)));
        POOL.evict_expired(before);
        assert_eq!(idle_mib(&POOL), [60, 4]);
        POOL.evict_expired(clock::now() + MAX_IDLE_TIME);
        assert!(idle_mib(&POOL).is_empty());
    }
}
