//! Keeps the process-wide budget for bytes that are held: frames being gathered, and what could not be written yet.
//!
//! A frame's bytes are spent before they are read and given back after they have left. When the budget is
//! spent, sessions wait in order; nobody is refused for it. Small frames have a queue and a share of their own,
//! so that a few clients that are slow over large ones do not stop everybody. Where waiting could never end
//! (every byte is held by somebody who waits), the first in a queue is let in over the budget: one frame of each
//! lane at most.
//!
//! Responses that clients have not read get half of the budget. Above that, responses are read in small steps, and the
//! excess does not count against frames: consumers that never read cannot make producers wait.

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

/// The share of the budget that large frames leave to small ones: an eighth.
const RESERVE: usize = 8;
/// A frame of at most this share of the budget is small: 8 MiB of 512.
const SMALL: usize = 64;

/// The share of the budget that unread responses may take: a half.
const RESPONSES: usize = 2;

/// The budget. Cheap to share.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    state: Mutex<State>,
    /// What `state` says, to be read without its lock.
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
    /// From small frames to large ones: a frame goes into the first that takes it.
    lanes: [Lane; 2],
    /// Numbers those who come to wait.
    next_ticket: u64,
}

/// Frames up to one size.
#[derive(Debug)]
struct Lane {
    /// The largest frame that it takes.
    frame_bytes: usize,
    /// Its frames are let in while no more than this is used, by anybody.
    room_bytes: usize,
    /// Let in and not yet given back.
    admitted: usize,
    /// By ticket: the first in line is the first here, and whoever gives up leaves without a search.
    queue: BTreeMap<u64, Turn>,
}

/// A place in a queue.
#[derive(Debug)]
struct Turn {
    bytes: usize,
    admit: oneshot::Sender<Lease>,
}

/// What a lease is for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Purpose {
    /// Bytes that are here already.
    #[default]
    Backlog,
    /// The same, of a response that its client has not read.
    Response,
    /// A frame that its lane has let in.
    Frame,
}

impl Budget {
    /// A budget of `limit` bytes that counts how often somebody waited.
    pub fn new(limit: usize, waits: IntCounter) -> Arc<Self> {
        let lanes = [
            Lane::new(limit / SMALL, limit),
            Lane::new(usize::MAX, limit.saturating_sub(limit / RESERVE)),
        ];
        Arc::new(Self {
            limit,
            state: Mutex::new(State {
                used: 0,
                responses: 0,
                lanes,
                next_ticket: 0,
            }),
            used: AtomicUsize::new(0),
            excess: AtomicUsize::new(0),
            is_response_share_spent: AtomicBool::new(false),
            waiting: AtomicUsize::new(0),
            waits,
        })
    }

    /// Bytes held now.
    pub fn held_bytes(&self) -> usize {
        let excess = self.excess.load(Ordering::Relaxed);
        self.used.load(Ordering::Relaxed).saturating_add(excess)
    }

    /// Sessions wait, or soon will: read in small steps.
    pub fn is_short(&self) -> bool {
        let used = self.used.load(Ordering::Relaxed);
        self.has_waiters() || used.saturating_mul(8) > self.limit.saturating_mul(7)
    }

    /// Returns whether responses must be read in small steps.
    pub(crate) fn is_short_for_responses(&self) -> bool {
        self.is_response_share_spent.load(Ordering::Relaxed) || self.is_short()
    }

    /// Somebody waits for bytes to come back.
    pub fn has_waiters(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Spends bytes that are already here, over the budget if need be.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Lease {
        self.charge_for(bytes, Purpose::Backlog)
    }

    /// Spends the bytes of a response that its client has not read.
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
        let share = self.limit / RESPONSES;
        state.used.decrease_by(state.responses.min(share));
        state.used.increase_by(bytes.min(share));
        state.responses = bytes;
        self.excess
            .store(bytes.saturating_sub(share), Ordering::Relaxed);
        self.is_response_share_spent
            .store(bytes >= share, Ordering::Relaxed);
    }

    /// Spends the bytes of a frame before they are read, if nobody waits and they fit.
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

    /// Waits in turn for the bytes of a frame.
    pub fn admit(self: &Arc<Self>, bytes: usize) -> Admission {
        self.waits.inc();
        let (admit, lease) = oneshot::channel();
        let mut state = self.lock();
        let ticket = state.next_ticket;
        state.next_ticket = ticket.wrapping_add(1);
        lane_for(&mut state.lanes, bytes)
            .queue
            .insert(ticket, Turn { bytes, admit });
        // Bytes may have come back between the attempt and the place in the queue.
        self.let_in(state);
        Admission {
            budget: Arc::clone(self),
            lease,
            place: Some((bytes, ticket)),
        }
    }

    fn give_back(self: &Arc<Self>, bytes: usize, purpose: Purpose) {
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
        self.let_in(state);
    }

    /// Admits from the front of each queue what now fits.
    fn let_in(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let mut admitted = Vec::new();
        let State { used, lanes, .. } = &mut *state;
        for lane in lanes {
            while let Some((ticket, turn)) = lane.queue.pop_first() {
                if !lane.take(turn.bytes, used) {
                    lane.queue.insert(ticket, turn);
                    break;
                }
                admitted.push((turn.admit, Lease::new(self, turn.bytes, Purpose::Frame)));
            }
        }
        self.publish(&state);
        drop(state);
        for (admit, lease) in admitted {
            // If nobody waits for it any more, the lease comes back, and gives its bytes back.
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

/// The lane of a frame of so many bytes.
fn lane_for([narrower @ .., widest]: &mut [Lane; 2], bytes: usize) -> &mut Lane {
    let narrow = narrower.iter_mut().find(|lane| bytes <= lane.frame_bytes);
    narrow.unwrap_or(widest)
}

impl Lane {
    const fn new(frame_bytes: usize, room_bytes: usize) -> Self {
        Self {
            frame_bytes,
            room_bytes,
            admitted: 0,
            queue: BTreeMap::new(),
        }
    }

    /// Lets a frame in and adds it to what is `used`, if there is room or it is the only one of this lane.
    fn take(&mut self, bytes: usize, used: &mut usize) -> bool {
        let fits = used.saturating_add(bytes) <= self.room_bytes || self.admitted == 0;
        if fits {
            used.increase_by(bytes);
            self.admitted.increment();
        }
        fits
    }
}

/// Bytes spent; dropping it gives them back.
#[derive(Debug, Default)]
pub struct Lease {
    parts: Vec<Part>,
}

/// Bytes for one purpose.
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

    /// Nothing is spent.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Bytes spent.
    pub fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    /// Holds `other`'s bytes as well.
    pub fn join(&mut self, mut other: Lease) {
        self.parts.append(&mut other.parts);
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.budget.give_back(self.bytes, self.purpose);
    }
}

/// Waits for a frame's turn; gives the [`Lease`] for it.
#[derive(Debug)]
pub struct Admission {
    budget: Arc<Budget>,
    lease: oneshot::Receiver<Lease>,
    /// Its bytes and its ticket; `None` once it has been served.
    place: Option<(usize, u64)>,
}

impl Future for Admission {
    type Output = Lease;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Lease> {
        // The sender is only ever dropped unused when this is gone.
        let lease = std::task::ready!(Pin::new(&mut self.lease).poll(cx));
        self.place = None;
        Poll::Ready(lease.unwrap_or_default())
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let Some((bytes, ticket)) = self.place else {
            return;
        };
        self.lease.close();
        let mut state = self.budget.lock();
        if lane_for(&mut state.lanes, bytes)
            .queue
            .remove(&ticket)
            .is_some()
        {
            // The next in line may fit where this one did not.
            self.budget.let_in(state);
        }
    }
}

/// What a session remembers beyond frames and write queue, charged in steps: an ordinary session remembers little, and
/// takes no lock for it.
#[derive(Debug, Default)]
pub(crate) struct Account {
    lease: Lease,
    purpose: Purpose,
}

impl Account {
    /// So much is not charged: ten thousand sessions have 160 MiB of it at most.
    pub(crate) const FREE_BYTES: usize = 16 * 1024;
    /// What is charged is a multiple of this.
    const STEP_BYTES: usize = 64 * 1024;

    /// Opens an account that is charged to the share of unread responses.
    pub(crate) fn for_responses() -> Self {
        Self {
            lease: Lease::default(),
            purpose: Purpose::Response,
        }
    }

    /// Sees to it that `bytes` are charged, over the budget if need be: they are here already.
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
            // In this order: both at once would be too much.
            self.lease = Lease::default();
            self.cover(budget, bytes);
        }
    }
}
