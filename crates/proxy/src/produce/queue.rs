//! The Produce requests of one connection that wait for a lookup, a decode, an upload or an earlier
//! request.
//!
//! Their steps run concurrently, and the requests leave in the order of their arrival. A queued
//! request is completely buffered, and only the first one diverts records, which keeps their copies
//! in order.
//!
//! Invariant: nothing is committed, and nothing else is forwarded, while an earlier request waits.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use super::state::{PendingProduce, RunningStep};
use crate::memory::budget::Budget;

/// The maximum number of queued requests. Kafka's clients keep five in flight by default. Some keep
/// any number, and a longer queue lets more of their waits overlap. Every entry is polled whenever
/// the connection is, so the length needs a bound.
const MAX_QUEUED: usize = 16;

/// The waiting requests, oldest first. An empty queue holds no memory.
#[derive(Default)]
pub(super) struct Queue {
    requests: VecDeque<Waiter>,
}

enum Waiter {
    /// The request's next step is running.
    Running(RunningStep),
    /// The request waits only for earlier ones.
    Ready(Box<PendingProduce>),
    /// The first request is committed, but not all its parts have been answered.
    Sending,
    /// They have been answered, and the connection has not noticed yet.
    Sent,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    /// Returns whether another request may join. None may behind a divided batch, whose parts can
    /// take long.
    pub(super) fn has_room(&self) -> bool {
        self.requests.len() < MAX_QUEUED && !self.is_held()
    }

    /// Returns whether others wait for the memory of a queued request. A running step is assumed to
    /// hold some.
    pub(super) fn holds_contended_memory(&self, budget: &Budget) -> bool {
        self.requests.iter().any(|waiter| match waiter {
            Waiter::Running(_) => budget.has_waiters(),
            Waiter::Ready(pending) => pending.lease.is_contended(),
            Waiter::Sending | Waiter::Sent => false,
        })
    }

    /// Inserts a request whose next step is running.
    pub(super) fn insert_running(&mut self, index: usize, step: RunningStep) {
        self.insert(index, Waiter::Running(step));
    }

    /// Inserts a request that continues once it is the first.
    pub(super) fn insert_ready(&mut self, index: usize, pending: PendingProduce) {
        self.insert(index, Waiter::Ready(Box::new(pending)));
    }

    fn insert(&mut self, index: usize, waiter: Waiter) {
        debug_assert!(
            index > 0 || !self.is_held(),
            "no request overtakes the parts of a divided batch"
        );
        self.requests.insert(index, waiter);
    }

    /// Holds back all requests while the parts of the one that was just committed are sent.
    pub(super) fn hold(&mut self) {
        debug_assert!(!self.is_held(), "one request sends its parts at a time");
        self.requests.push_front(Waiter::Sending);
    }

    pub(super) fn is_held(&self) -> bool {
        matches!(self.requests.front(), Some(Waiter::Sending))
    }

    /// Ends [`Queue::hold`], as of the next call to [`Queue::pop_sent`].
    pub(super) fn release(&mut self) {
        if let Some(first @ Waiter::Sending) = self.requests.front_mut() {
            *first = Waiter::Sent;
        }
    }

    /// Returns whether a hold has just ended.
    pub(super) fn pop_sent(&mut self) -> bool {
        self.requests
            .pop_front_if(|first| matches!(first, Waiter::Sent))
            .is_some()
    }

    /// Drops the requests from `index` on.
    pub(super) fn truncate(&mut self, index: usize) {
        self.requests.truncate(index);
    }

    /// Removes the request at `index` if its step has finished, or if it is first, ready and
    /// `can_send` is set. Returns `None` past the end of the queue.
    pub(super) fn poll_take(
        &mut self,
        index: usize,
        can_send: bool,
        cx: &mut Context<'_>,
    ) -> Option<Poll<PendingProduce>> {
        match self.requests.get_mut(index)? {
            Waiter::Running(step) => {
                let polled = step.as_mut().poll(cx);
                if polled.is_ready() {
                    self.requests.remove(index);
                }
                Some(polled)
            }
            Waiter::Sending | Waiter::Sent => Some(Poll::Pending),
            Waiter::Ready(_) if index > 0 || !can_send => Some(Poll::Pending),
            Waiter::Ready(_) => match self.requests.pop_front()? {
                Waiter::Ready(mut pending) => {
                    // The limits were confirmed while the request was behind others, possibly long
                    // ago.
                    pending.progress.expire_confirmations();
                    Some(Poll::Ready(*pending))
                }
                Waiter::Running(_) | Waiter::Sending | Waiter::Sent => None,
            },
        }
    }
}
