//! Bounds the memory that all connections together use for buffered frames and unwritten data.
//!
//! A frame's bytes are reserved before they are read and released after they have been written. The whole frame is
//! reserved at once: reserving it piece by piece could leave every connection with half a frame and no memory for the
//! rest. The lock is taken only for frames that arrive incomplete, not for every message.
//!
//! When the budget is exhausted, connections wait in FIFO order; no request is refused for lack of memory. Small frames
//! have their own queue and share, so that a few clients that send large frames slowly do not block everyone. If every
//! byte is held by a waiter, waiting could never end, so the first in a queue is admitted over the budget: at most one
//! frame per lane.
//!
//! Responses that clients have not read get half of the budget. Above that, responses are read in small steps, and the
//! excess does not count against frames: consumers that never read cannot make producers wait. Responses never wait for
//! memory, which rules out a deadlock.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use prometheus::IntCounter;
use sizegate_protocol::count::Count as _;
use tokio::sync::oneshot;

#[cfg(test)]
mod tests;

/// The share of the budget that is reserved for small frames: an eighth.
const RESERVE_DIVISOR: usize = 8;
/// A frame of at most this share of the budget is small: 8 MiB of 512 MiB.
const SMALL_FRAME_DIVISOR: usize = 64;

/// The share of the budget that unread responses may take: a half.
const RESPONSE_DIVISOR: usize = 2;

/// Optional allocations are made only while less than this share of the budget is used: a quarter.
const SPARE_DIVISOR: usize = 4;

/// The process-wide memory budget.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    state: Mutex<State>,
    /// A copy of [`State::used`] that can be read without the lock.
    used: AtomicUsize,
    /// Bytes of unread responses above their share; not part of `used`.
    excess: AtomicUsize,
    is_response_share_spent: AtomicBool,
    waiting: AtomicUsize,
    waits: IntCounter,
}

#[derive(Debug)]
struct State {
    /// Includes `responses` up to their share.
    used: usize,
    /// Bytes of unread responses.
    responses: usize,
    /// The lanes for small and large frames. A frame uses the first lane that accepts its size.
    lanes: [Lane; 2],
    /// The sequence number of the next waiter.
    next_sequence: u64,
}

/// The admission queue for frames up to one size.
#[derive(Debug)]
struct Lane {
    /// The size of the largest frame in this lane.
    frame_bytes: usize,
    /// Frames are admitted as long as the total of all lanes stays within this.
    max_used_bytes: usize,
    /// The number of admitted frames that have not been released.
    admitted: usize,
    /// The waiters by sequence number. A map lets a cancelled waiter leave without a linear search.
    queue: BTreeMap<u64, Waiter>,
}

/// A frame that waits for admission.
#[derive(Debug)]
struct Waiter {
    bytes: usize,
    admit: oneshot::Sender<Lease>,
}

/// The purpose of a lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Purpose {
    /// Bytes that did not wait for admission.
    #[default]
    Backlog,
    /// Bytes of a response that the client has not read.
    Response,
    /// A frame that was admitted through its lane.
    Frame,
}

impl Budget {
    /// Creates a budget of `limit` bytes. `waits` counts the frames that have to wait.
    pub fn new(limit: usize, waits: IntCounter) -> Arc<Self> {
        let lanes = [
            Lane::new(limit / SMALL_FRAME_DIVISOR, limit),
            Lane::new(usize::MAX, limit.saturating_sub(limit / RESERVE_DIVISOR)),
        ];
        Arc::new(Self {
            limit,
            state: Mutex::new(State {
                used: 0,
                responses: 0,
                lanes,
                next_sequence: 0,
            }),
            used: AtomicUsize::new(0),
            excess: AtomicUsize::new(0),
            is_response_share_spent: AtomicBool::new(false),
            waiting: AtomicUsize::new(0),
            waits,
        })
    }

    /// Returns the bytes that are currently held.
    pub fn held_bytes(&self) -> usize {
        let excess = self.excess.load(Ordering::Relaxed);
        self.used.load(Ordering::Relaxed).saturating_add(excess)
    }

    /// Returns whether connections are waiting for memory or soon will be, in which case they read in small steps.
    pub fn is_short(&self) -> bool {
        let used = self.used.load(Ordering::Relaxed);
        self.has_waiters() || used.saturating_mul(8) > self.limit.saturating_mul(7)
    }

    /// Returns whether responses must be read in small steps.
    pub(crate) fn is_short_for_responses(&self) -> bool {
        self.is_response_share_spent.load(Ordering::Relaxed) || self.is_short()
    }

    /// Returns whether any frame is waiting for memory.
    pub fn has_waiters(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Charges bytes that are already in memory, even if that exceeds the budget.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Lease {
        self.charge_for(bytes, Purpose::Backlog)
    }

    /// Reserves memory for an allocation that only saves work, if the budget stays mostly unused. This never waits.
    pub(crate) fn try_reserve_spare(self: &Arc<Self>, bytes: usize) -> Option<Lease> {
        let mut state = self.lock();
        let used = state.used.checked_add(bytes)?;
        if used > self.limit / SPARE_DIVISOR {
            return None;
        }
        state.used = used;
        self.publish(&state);
        Some(Lease::new(self, bytes, Purpose::Backlog))
    }

    /// Charges the bytes of a response that the client has not read.
    pub(crate) fn charge_response(self: &Arc<Self>, bytes: usize) -> Lease {
        self.charge_for(bytes, Purpose::Response)
    }

    fn charge_for(self: &Arc<Self>, bytes: usize, purpose: Purpose) -> Lease {
        let mut state = self.lock();
        if purpose == Purpose::Response {
            let responses = state.responses.saturating_add(bytes);
            self.set_responses(&mut state, responses);
        } else {
            state.used.increase_by(bytes);
        }
        self.publish(&state);
        Lease::new(self, bytes, purpose)
    }

    fn set_responses(&self, state: &mut State, bytes: usize) {
        let share = self.limit / RESPONSE_DIVISOR;
        state.used.decrease_by(state.responses.min(share));
        state.used.increase_by(bytes.min(share));
        state.responses = bytes;
        self.excess
            .store(bytes.saturating_sub(share), Ordering::Relaxed);
        self.is_response_share_spent
            .store(bytes >= share, Ordering::Relaxed);
    }

    /// Reserves memory for a frame before it is read, if it fits and no other frame of its lane is waiting.
    pub fn try_admit(self: &Arc<Self>, bytes: usize) -> Option<Lease> {
        let mut state = self.lock();
        let State { used, lanes, .. } = &mut *state;
        let lane = lane_for(lanes, bytes);
        if !lane.queue.is_empty() || !lane.take(bytes, used) {
            return None;
        }
        self.publish(&state);
        Some(Lease::new(self, bytes, Purpose::Frame))
    }

    /// Queues a frame for admission.
    pub fn admit(self: &Arc<Self>, bytes: usize) -> Admission {
        self.waits.inc();
        let (admit, lease) = oneshot::channel();
        let mut state = self.lock();
        let sequence = state.next_sequence;
        state.next_sequence = sequence.wrapping_add(1);
        lane_for(&mut state.lanes, bytes)
            .queue
            .insert(sequence, Waiter { bytes, admit });
        // Memory may have been released since the caller's `try_admit`.
        self.admit_waiters(state);
        Admission {
            budget: Arc::clone(self),
            lease,
            queued: Some((bytes, sequence)),
        }
    }

    fn release(self: &Arc<Self>, bytes: usize, purpose: Purpose) {
        let mut state = self.lock();
        if purpose == Purpose::Response {
            let responses = state.responses.saturating_sub(bytes);
            self.set_responses(&mut state, responses);
        } else {
            state.used.decrease_by(bytes);
        }
        if purpose == Purpose::Frame {
            lane_for(&mut state.lanes, bytes).admitted.decrement();
        }
        self.admit_waiters(state);
    }

    /// Admits the frames at the front of each queue for as long as they fit.
    fn admit_waiters(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let mut admitted = Vec::new();
        let State { used, lanes, .. } = &mut *state;
        for lane in lanes {
            while let Some((sequence, waiter)) = lane.queue.pop_first() {
                if !lane.take(waiter.bytes, used) {
                    lane.queue.insert(sequence, waiter);
                    break;
                }
                admitted.push((waiter.admit, Lease::new(self, waiter.bytes, Purpose::Frame)));
            }
        }
        self.publish(&state);
        drop(state);
        for (admit, lease) in admitted {
            // If the waiter is gone, the lease is dropped here and releases its bytes.
            let _ = admit.send(lease);
        }
    }

    fn publish(&self, state: &State) {
        self.used.store(state.used, Ordering::Relaxed);
        let waiting = state.lanes.iter().map(|lane| lane.queue.len()).sum();
        self.waiting.store(waiting, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the lane for a frame of this size.
fn lane_for([narrower @ .., widest]: &mut [Lane; 2], bytes: usize) -> &mut Lane {
    let narrow = narrower.iter_mut().find(|lane| bytes <= lane.frame_bytes);
    narrow.unwrap_or(widest)
}

impl Lane {
    const fn new(frame_bytes: usize, max_used_bytes: usize) -> Self {
        Self {
            frame_bytes,
            max_used_bytes,
            admitted: 0,
            queue: BTreeMap::new(),
        }
    }

    /// Admits a frame and adds it to `used`, if it fits or would be the only frame of this lane.
    fn take(&mut self, bytes: usize, used: &mut usize) -> bool {
        let fits = used.saturating_add(bytes) <= self.max_used_bytes || self.admitted == 0;
        if fits {
            used.increase_by(bytes);
            self.admitted.increment();
        }
        fits
    }
}

/// Bytes that are charged to the budget until the lease is dropped.
#[derive(Debug, Default)]
pub struct Lease {
    parts: Vec<Part>,
}

/// The bytes of a lease that have one purpose.
#[derive(Debug)]
struct Part {
    budget: Arc<Budget>,
    bytes: usize,
    purpose: Purpose,
}

impl Lease {
    fn new(budget: &Arc<Budget>, bytes: usize, purpose: Purpose) -> Self {
        let budget = Arc::clone(budget);
        Self {
            parts: vec![Part {
                budget,
                bytes,
                purpose,
            }],
        }
    }

    /// Returns whether the lease holds nothing.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns the bytes that the lease holds.
    pub fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    /// Takes over the bytes of `other`.
    pub fn join(&mut self, mut other: Lease) {
        self.parts.append(&mut other.parts);
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.budget.release(self.bytes, self.purpose);
    }
}

/// A future that yields a frame's [`Lease`] once the frame is admitted.
#[derive(Debug)]
pub struct Admission {
    budget: Arc<Budget>,
    lease: oneshot::Receiver<Lease>,
    /// The frame's size and sequence number; `None` once it has been admitted.
    queued: Option<(usize, u64)>,
}

impl Future for Admission {
    type Output = Lease;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Lease> {
        // The sender is dropped unused only after this future has been dropped.
        let lease = std::task::ready!(Pin::new(&mut self.lease).poll(cx));
        self.queued = None;
        Poll::Ready(lease.unwrap_or_default())
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let Some((bytes, sequence)) = self.queued else {
            return;
        };
        self.lease.close();
        let mut state = self.budget.lock();
        if lane_for(&mut state.lanes, bytes)
            .queue
            .remove(&sequence)
            .is_some()
        {
            // The next frame may fit although this one did not.
            self.budget.admit_waiters(state);
        }
    }
}

/// The charge for a connection's state other than frames and write queues, such as cached topics and in-flight
/// requests. It grows in steps, so an ordinary connection never takes the budget's lock for it.
#[derive(Debug, Default)]
pub(crate) struct Account {
    lease: Lease,
    purpose: Purpose,
}

impl Account {
    /// This much is free of charge, which adds up to at most 160 MiB for 10,000 connections.
    pub(crate) const FREE_BYTES: usize = 16 * 1024;
    /// The charge is a multiple of this.
    const STEP_BYTES: usize = 64 * 1024;

    /// Opens an account that is charged to the share of unread responses.
    pub(crate) fn for_responses() -> Self {
        Self {
            lease: Lease::default(),
            purpose: Purpose::Response,
        }
    }

    /// Adjusts the charge to cover `bytes`. They are already in memory, so this may exceed the budget.
    pub(crate) fn cover(&mut self, budget: &Arc<Budget>, bytes: usize) {
        let charged = self.lease.bytes();
        if bytes <= Self::FREE_BYTES {
            if charged > 0 {
                self.lease = Lease::default();
            }
        } else if bytes > charged {
            let steps = bytes.div_ceil(Self::STEP_BYTES);
            let wanted = steps.saturating_mul(Self::STEP_BYTES);
            self.lease
                .join(budget.charge_for(wanted.saturating_sub(charged), self.purpose));
        } else if charged > Self::STEP_BYTES && bytes < charged / 2 {
            // Release before charging again, so that the bytes are not counted twice.
            self.lease = Lease::default();
            self.cover(budget, bytes);
        }
    }
}
