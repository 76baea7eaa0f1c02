//! Bounds the memory that all connections together use for buffered frames and unwritten data.
//!
//! A frame's bytes are reserved before they are read and released after they have been written. The whole frame is
//! reserved at once: reserving it piece by piece could leave every connection with half a frame and no memory for the
//! rest. The lock is taken only for frames that arrive incomplete, not for every message.
//!
//! When the budget is exhausted, connections wait in one of four lanes: for decodes with a large window, for Fetch
//! responses that are buffered, for small frames and for large frames. A few clients that send large frames slowly
//! therefore do not block everyone.
//!
//! Within a lane, smaller requests for memory overtake a larger one for a limited time (see [`MAX_YIELD_MILLIS`]). A frame
//! that needs a stalled client's memory therefore does not block the frames that fit, and is not starved by them.
//!
//! A lane may wait for bytes whose holders wait for that lane. To rule out a deadlock, a lane that holds nothing admits its
//! first waiter over the budget: always if it is small, and otherwise as far as the memory limit allows.
//!
//! Responses that clients have not read get half of the budget. Above that, streamed responses are read in small steps,
//! and the excess does not count against frames: consumers that never read cannot make producers wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use prometheus::IntCounter;
use sizegate_net::deadline_in;
use sizegate_protocol::count::{Count as _, total};
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(crate) use self::account::Account;
pub(crate) use self::lease::{Admission, Lease};

mod account;
mod lease;
#[cfg(test)]
mod tests;

/// The share of the budget that is reserved for small frames: an eighth.
const RESERVE_DIVISOR: usize = 8;
/// A frame of at most this share of the budget is small: 8 MiB of 512 MiB.
const SMALL_FRAME_DIVISOR: usize = 64;

/// The share of the budget that unread responses may take: a half.
const RESPONSE_DIVISOR: usize = 2;

/// The longest time for which later waiters overtake one that needs the whole budget. A smaller waiter yields for a
/// proportionally shorter time. This is above the 10 s after which a stalled client loses its memory, and below the 20 s that
/// a decode waits.
const MAX_YIELD_MILLIS: u64 = 15_000;

/// The memory beyond the budget that one decode can always get.
pub(crate) const DECODE_HEADROOM_BYTES: usize = 5 * 1024 * 1024;

/// The process-wide memory budget.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    /// The most that may be held, if the process has a memory limit.
    ceiling: usize,
    state: Mutex<State>,
    /// A copy of [`State::used`] that can be read without the lock.
    used: AtomicUsize,
    /// Bytes of unread responses above their share; not part of `used`.
    excess: AtomicUsize,
    is_response_share_spent: AtomicBool,
    is_held_up_by_responses: AtomicBool,
    waiting: AtomicUsize,
    waits: IntCounter,
}

#[derive(Debug, Default)]
struct State {
    /// Includes `responses` up to their share.
    used: usize,
    /// Bytes of unread responses.
    responses: usize,
    decodes: Lane,
    buffered_responses: Lane,
    small_frames: Lane,
    large_frames: Lane,
    /// The sequence number of the next waiter.
    next_sequence: u64,
}

/// The lanes, in the order in which they are served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LaneId {
    Decodes,
    Responses,
    SmallFrames,
    LargeFrames,
}

const LANES: [LaneId; 4] = [
    LaneId::Decodes,
    LaneId::Responses,
    LaneId::SmallFrames,
    LaneId::LargeFrames,
];

/// A waiter's place in its lane: the time at which it stops yielding, and its sequence number.
type Position = (Instant, u64);

/// One admission queue.
#[derive(Debug, Default)]
struct Lane {
    /// The number of admitted leases that have not been released.
    admitted: usize,
    /// The waiters in the order of admission. A map lets a cancelled waiter leave without a linear search.
    queue: BTreeMap<Position, Waiter>,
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
    /// Bytes that were admitted through a lane.
    Admitted(LaneId),
}

impl Purpose {
    const fn is_response(self) -> bool {
        matches!(self, Self::Response | Self::Admitted(LaneId::Responses))
    }
}

impl Budget {
    /// Creates a budget of `limit` bytes. `waits` counts the frames that have to wait.
    pub fn new(limit: usize, waits: IntCounter) -> Arc<Self> {
        Self::within(limit, None, waits)
    }

    /// Like [`Budget::new`], for a process that can hold at most `spare_bytes` and [`DECODE_HEADROOM_BYTES`] more.
    pub(crate) fn within(limit: usize, spare_bytes: Option<usize>, waits: IntCounter) -> Arc<Self> {
        Arc::new(Self {
            limit,
            ceiling: total([
                limit,
                spare_bytes.unwrap_or(usize::MAX),
                DECODE_HEADROOM_BYTES,
            ]),
            state: Mutex::default(),
            used: AtomicUsize::new(0),
            excess: AtomicUsize::new(0),
            is_response_share_spent: AtomicBool::new(false),
            is_held_up_by_responses: AtomicBool::new(false),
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

    /// Returns whether a waiter can be admitted only if clients read their responses.
    pub(crate) fn is_held_up_by_responses(&self) -> bool {
        self.is_held_up_by_responses.load(Ordering::Relaxed)
    }

    /// Returns the most that one frame, response or decode can ever reserve.
    pub(crate) const fn max_frame_bytes(&self) -> usize {
        self.ceiling.saturating_sub(DECODE_HEADROOM_BYTES)
    }

    /// Returns the memory that responses could still use.
    pub(crate) fn free_response_bytes(&self) -> usize {
        (self.limit / RESPONSE_DIVISOR).saturating_sub(self.held_bytes())
    }

    /// Charges the bytes of a response that the client has not read.
    pub(crate) fn charge_response(self: &Arc<Self>, bytes: usize) -> Lease {
        self.charge_for(bytes, Purpose::Response)
    }

    fn charge_for(self: &Arc<Self>, bytes: usize, purpose: Purpose) -> Lease {
        let mut state = self.state.lock();
        let lease = self.grant(&mut state, bytes, purpose);
        self.publish(&state);
        lease
    }

    fn grant(self: &Arc<Self>, state: &mut State, bytes: usize, purpose: Purpose) -> Lease {
        if purpose.is_response() {
            self.set_responses(state, state.responses.saturating_add(bytes));
        } else {
            state.used.increase_by(bytes);
        }
        if let Purpose::Admitted(id) = purpose {
            state.lane(id).admitted.increment();
        }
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

    /// Reserves memory for a frame before it is read, if it fits and no frame of its lane is ahead of it.
    pub fn try_admit(self: &Arc<Self>, bytes: usize) -> Option<Lease> {
        self.try_admit_to(self.frame_lane(bytes), bytes)
    }

    /// Queues a frame for admission.
    pub fn admit(self: &Arc<Self>, bytes: usize) -> Admission {
        self.enqueue(self.frame_lane(bytes), bytes)
    }

    /// Reserves memory for a Fetch response that is buffered.
    pub(crate) fn admit_response(self: &Arc<Self>, bytes: usize) -> Admission {
        self.admit_to(LaneId::Responses, bytes)
    }

    /// Reserves memory for a decoder's window.
    pub(crate) fn admit_decode(self: &Arc<Self>, bytes: usize) -> Admission {
        self.admit_to(LaneId::Decodes, bytes)
    }

    const fn frame_lane(&self, bytes: usize) -> LaneId {
        match bytes <= self.limit / SMALL_FRAME_DIVISOR {
            true => LaneId::SmallFrames,
            false => LaneId::LargeFrames,
        }
    }

    fn admit_to(self: &Arc<Self>, id: LaneId, bytes: usize) -> Admission {
        let Some(admitted) = self.try_admit_to(id, bytes) else {
            return self.enqueue(id, bytes);
        };
        let (admit, lease) = oneshot::channel();
        let _ = admit.send(admitted);
        Admission {
            budget: Arc::clone(self),
            lease,
            queued: None,
        }
    }

    fn try_admit_to(self: &Arc<Self>, id: LaneId, bytes: usize) -> Option<Lease> {
        let mut state = self.state.lock();
        let first = state.lane(id).queue.first_key_value();
        let is_behind = first.is_some_and(|((until, _), _)| *until <= self.yields_until(bytes));
        if is_behind || !self.fits(&mut state, id, bytes) {
            return None;
        }
        let lease = self.grant(&mut state, bytes, Purpose::Admitted(id));
        self.publish(&state);
        Some(lease)
    }

    /// Returns the time until which a waiter that arrives now may be overtaken.
    fn yields_until(&self, bytes: usize) -> Instant {
        let scaled = (bytes.min(self.limit) as u64).saturating_mul(MAX_YIELD_MILLIS);
        let millis = scaled.checked_div(self.limit as u64).unwrap_or(0);
        deadline_in(Duration::from_millis(millis))
    }

    fn enqueue(self: &Arc<Self>, id: LaneId, bytes: usize) -> Admission {
        self.waits.inc();
        let (admit, lease) = oneshot::channel();
        let mut state = self.state.lock();
        let position = (self.yields_until(bytes), state.next_sequence);
        state.next_sequence = state.next_sequence.wrapping_add(1);
        state
            .lane(id)
            .queue
            .insert(position, Waiter { bytes, admit });
        // Memory may have been released since the caller's first attempt.
        self.admit_waiters(state);
        Admission {
            budget: Arc::clone(self),
            lease,
            queued: Some((id, position)),
        }
    }

    /// Returns whether a lane may admit this many bytes now.
    fn fits(&self, state: &mut State, id: LaneId, bytes: usize) -> bool {
        let (used, reserve_bytes) = (
            state.used.saturating_add(bytes),
            self.limit / RESERVE_DIVISOR,
        );
        let (is_within_budget, guaranteed_bytes) = match id {
            LaneId::Decodes => (used <= self.limit, DECODE_HEADROOM_BYTES),
            LaneId::Responses => {
                let responses = state.responses.saturating_add(bytes);
                (
                    used <= self.limit && responses <= self.limit / RESPONSE_DIVISOR,
                    reserve_bytes,
                )
            }
            LaneId::SmallFrames => (used <= self.limit, bytes),
            // New frames must not take the memory that an earlier lane needs.
            LaneId::LargeFrames
                if state.decodes.is_starving() || state.buffered_responses.is_starving() =>
            {
                return false;
            }
            LaneId::LargeFrames => (
                used <= self.limit.saturating_sub(reserve_bytes),
                reserve_bytes,
            ),
        };
        let is_below_ceiling = used <= self.ceiling;
        is_within_budget
            || (state.lane(id).admitted == 0 && (bytes <= guaranteed_bytes || is_below_ceiling))
    }

    fn release(self: &Arc<Self>, bytes: usize, purpose: Purpose) {
        let mut state = self.state.lock();
        if purpose.is_response() {
            let responses = state.responses.saturating_sub(bytes);
            self.set_responses(&mut state, responses);
        } else {
            state.used.decrease_by(bytes);
        }
        if let Purpose::Admitted(id) = purpose {
            state.lane(id).admitted.decrement();
        }
        self.admit_waiters(state);
    }

    /// Admits the waiters at the front of each queue for as long as they fit.
    fn admit_waiters(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let mut admitted = Vec::new();
        for id in LANES {
            while let Some((position, waiter)) = state.lane(id).queue.pop_first() {
                if !self.fits(&mut state, id, waiter.bytes) {
                    state.lane(id).queue.insert(position, waiter);
                    break;
                }
                let lease = self.grant(&mut state, waiter.bytes, Purpose::Admitted(id));
                admitted.push((waiter.admit, lease));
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
        let waiting = total([
            state.decodes.queue.len(),
            state.buffered_responses.queue.len(),
            state.small_frames.queue.len(),
            state.large_frames.queue.len(),
        ]);
        self.waiting.store(waiting, Ordering::Relaxed);
        let is_held_up = !state.buffered_responses.queue.is_empty()
            || state.decodes.is_starving()
            || state.large_frames.is_starving();
        (self.is_held_up_by_responses).store(is_held_up, Ordering::Relaxed);
    }
}

impl State {
    const fn lane(&mut self, id: LaneId) -> &mut Lane {
        match id {
            LaneId::Decodes => &mut self.decodes,
            LaneId::Responses => &mut self.buffered_responses,
            LaneId::SmallFrames => &mut self.small_frames,
            LaneId::LargeFrames => &mut self.large_frames,
        }
    }
}

impl Lane {
    /// Returns whether the first waiter needs memory that only other lanes can release.
    fn is_starving(&self) -> bool {
        self.admitted == 0 && !self.queue.is_empty()
    }
}
