//! Wakes a session when the brokers change, and tells it whether its port still stands for its
//! broker.
//!
//! Invariant: every wake-up counts as a change, so that the session registers its waker again. The
//! channel also wakes a session without a new change, if that registers while the sender is still
//! waking the others.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use tokio::sync::watch;
use tokio::task::coop::unconstrained;

use crate::advertised::Route;
use crate::shared::Shared;

/// A session's subscription to changes of the brokers, the cluster and the ACLs that deny hosts.
pub(super) struct RouteWatch {
    /// The address that the client connected to.
    port: Route,
    /// The broker that the port stood for first.
    owner: Option<i32>,
    changes: watch::Receiver<()>,
    /// Keeps `signal` registered with the channel.
    wake: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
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
    pub(super) fn new(changes: watch::Receiver<()>, port: Route, owner: Option<i32>) -> Self {
        Self {
            port,
            owner,
            changes,
            wake: None,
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
    pub(super) fn rearm(&mut self, cx: &mut Context<'_>) {
        self.changes.mark_unchanged();
        let mut changes = self.changes.clone();
        // The future is polled only once, so it must not yield before it has registered the waker.
        let changed = unconstrained(async move { drop(changes.changed().await) });
        let wake = self.wake.insert(Box::pin(changed));
        let signal = self.signal.insert(Arc::new(Signal {
            is_raised: AtomicBool::new(false),
            task: cx.waker().clone(),
        }));
        let waker = Waker::from(Arc::clone(signal));
        // The session keeps the sender alive, so only a change completes the future.
        if wake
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

    use super::*;

    /// An idle session, which runs only when it is woken.
    struct Idle {
        watch: Mutex<RouteWatch>,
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
                watch.rearm(&mut Context::from_waker(&waker));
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
        // Tokio puts a waiter into one of eight lists at random, and wakes the lists in turn. In
        // about half of the rounds, the session joins a list that has yet to be woken.
        for round in 0..100 {
            let (sender, changes) = watch::channel(());
            let session = Arc::new(Idle {
                watch: Mutex::new(RouteWatch::new(changes, Route::Bootstrap, None)),
                is_woken: AtomicBool::new(true),
                runs_at_once: AtomicBool::new(true),
            });
            assert!(session.run());
            sender.send_replace(());
            session.run();
            assert!(!session.watch.lock().has_changed(), "round {round}");
            sender.send_replace(());
            assert!(session.run(), "round {round}");
        }
    }
}
