//! Wakes a session when the brokers change, and tells it whether its port still stands for its
//! broker.
//!
//! Invariant: every wake-up counts as a change, so that the session registers its waker again.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use tokio::sync::futures::OwnedNotified;

use crate::advertised::Route;
use crate::shared::Shared;

/// A session's subscription to changes of the brokers, the cluster and the ACLs that deny hosts.
pub(super) struct RouteWatch {
    /// The address that the client connected to.
    port: Route,
    /// The broker that the port stood for first.
    owner: Option<i32>,
    /// Keeps `signal` registered for the next change.
    change: Option<Pin<Box<OwnedNotified>>>,
    signal: Option<Arc<Signal>>,
}

/// A waker that records its use, and then wakes the session's task.
struct Signal {
    is_raised: AtomicBool,
    task: Waker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_raised.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

impl RouteWatch {
    /// Creates a watch whose first check reports a change, because the brokers may have changed
    /// since `owner` was resolved.
    pub(super) fn new(port: Route, owner: Option<i32>) -> Self {
        Self {
            port,
            owner,
            change: None,
            signal: None,
        }
    }

    /// Returns whether anything may have changed since the last [`RouteWatch::rearm`]. Costs one
    /// atomic load.
    #[inline]
    pub(super) fn has_changed(&self) -> bool {
        let signal = self.signal.as_ref();
        signal.is_none_or(|signal| signal.is_raised.load(Ordering::Acquire))
    }

    /// Lets the next change wake the task.
    pub(super) fn rearm(&mut self, change: OwnedNotified, cx: &mut Context<'_>) {
        let change = self.change.insert(Box::pin(change));
        let signal = self.signal.insert(Arc::new(Signal {
            is_raised: AtomicBool::new(false),
            task: cx.waker().clone(),
        }));
        let waker = Waker::from(Arc::clone(signal));
        if change
            .as_mut()
            .poll(&mut Context::from_waker(&waker))
            .is_ready()
        {
            waker.wake();
        }
    }

    /// Returns whether a derived port has come to stand for another broker.
    pub(super) fn is_reassigned(&mut self, shared: &Shared) -> bool {
        let node_id = shared.advertised.resolve(self.port);
        node_id.is_some_and(|node_id| *self.owner.get_or_insert(node_id) != node_id)
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tokio::sync::Notify;

    use super::*;

    /// An idle session, which runs only when it is woken.
    struct Idle {
        watch: Mutex<RouteWatch>,
        changed: Arc<Notify>,
        is_woken: AtomicBool,
        /// Makes the next wake-up run the session at once, as another worker does while the sender
        /// is still waking others.
        runs_at_once: AtomicBool,
    }

    impl Idle {
        /// Polls the session if it was woken, and returns whether it has checked its route.
        fn run(self: &Arc<Self>) -> bool {
            let mut watch = self.watch.lock();
            let waker = Waker::from(Arc::clone(self));
            let has_changed = self.is_woken.swap(false, Ordering::Relaxed) && watch.has_changed();
            if has_changed {
                let change = Arc::clone(&self.changed).notified_owned();
                watch.rearm(change, &mut Context::from_waker(&waker));
            }
            has_changed
        }
    }

    impl Wake for Idle {
        fn wake(self: Arc<Self>) {
            self.is_woken.store(true, Ordering::Relaxed);
            if self.runs_at_once.swap(false, Ordering::Relaxed) {
                assert!(self.run());
            }
        }
    }

    #[test]
    fn a_session_that_runs_while_a_change_is_being_announced_is_woken_by_the_next() {
        let session = Arc::new(Idle {
            watch: Mutex::new(RouteWatch::new(Route::Bootstrap, None)),
            changed: Arc::default(),
            is_woken: AtomicBool::new(true),
            runs_at_once: AtomicBool::new(true),
        });
        assert!(session.run());
        session.changed.notify_waiters();
        assert!(!session.run());
        assert!(!session.watch.lock().has_changed());
        session.changed.notify_waiters();
        assert!(session.run());
    }
}
