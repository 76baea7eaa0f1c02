//! Wakes a session when the brokers change, and tells it whether its port still stands for its broker.

use std::future::Future;
use std::pin::Pin;
use std::task::Context;

use tokio::sync::watch;
use tokio::task::coop::unconstrained;

use crate::advertised::Route;
use crate::shared::Shared;

/// A session's subscription to changes of the brokers and of the cluster.
pub(super) struct RouteWatch {
    /// The address that the client connected to.
    port: Route,
    /// The broker that the port stood for first.
    owner: Option<i32>,
    changes: watch::Receiver<()>,
    /// Holds the task's waker until the next change.
    wake: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl RouteWatch {
    /// Creates a watch whose first check reports a change, because the brokers may have changed since `owner` was resolved.
    pub(super) fn new(shared: &Shared, port: Route, owner: Option<i32>) -> Self {
        let mut changes = shared.cluster.watch_nodes();
        changes.mark_changed();
        Self {
            port,
            owner,
            changes,
            wake: None,
        }
    }

    /// Returns whether anything has changed since the last [`RouteWatch::rearm`]. Costs one atomic load.
    #[inline]
    pub(super) fn has_changed(&self) -> bool {
        self.changes.has_changed().unwrap_or(false)
    }

    /// Lets the next change wake the task.
    pub(super) fn rearm(&mut self, cx: &mut Context<'_>) {
        self.changes.mark_unchanged();
        let mut changes = self.changes.clone();
        // The future is polled only once, so it must not yield before it has registered the waker.
        let changed = unconstrained(async move { drop(changes.changed().await) });
        let wake = self.wake.insert(Box::pin(changed));
        if wake.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }

    /// Returns whether a derived port has come to stand for another broker.
    pub(super) fn is_reassigned(&mut self, shared: &Shared) -> bool {
        let node_id = shared.advertised.resolve(self.port);
        node_id.is_some_and(|node_id| *self.owner.get_or_insert(node_id) != node_id)
    }
}
