//! The handles for reserved memory, and for memory that is being waited for.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::oneshot;

use super::{Budget, LaneId, Position, Purpose};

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
    pub(super) fn new(budget: &Arc<Budget>, bytes: usize, purpose: Purpose) -> Self {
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
    pub(super) budget: Arc<Budget>,
    pub(super) lease: oneshot::Receiver<Lease>,
    /// The waiter's lane and position; `None` once it has been admitted.
    pub(super) queued: Option<(LaneId, Position)>,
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
        let Some((id, position)) = self.queued else {
            return;
        };
        self.lease.close();
        let mut state = self.budget.state.lock();
        if state.lane(id).queue.remove(&position).is_some() {
            // The next frame may fit although this one did not.
            self.budget.admit_waiters(state);
        }
    }
}
