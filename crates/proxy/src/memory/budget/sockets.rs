//! Counts the bytes that wait in the sockets of blocked connections, which a container's limit
//! includes.
//!
//! Sockets have an allowance of their own, and above it they take from the large pool. The kernel
//! fills them without asking, so the total can still outgrow the limit. The connections that have
//! been blocked for longest are then evicted.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;

use sizegate_protocol::count::Count as _;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Budget;
use crate::memory::pool::to_usize;

/// The peer for which a connection waits, in the order in which connections are evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Blocker {
    /// The client has read nothing since this time. A consumer loses nothing by a close, because it
    /// fetches again.
    Client(Instant),
    /// The client has only just blocked the connection.
    RecentClient,
    /// The broker has accepted nothing since this time.
    Broker(Instant),
    /// The connection waits for sizegate, or its broker makes progress. It is never evicted.
    Neither,
}

/// A connection's blocker, and a number that is unique and grows with time.
type Key = (Blocker, u64);

/// The sockets of all blocked connections.
#[derive(Debug, Default)]
pub(super) struct Sockets {
    /// Each connection's bytes, and a sender whose drop evicts it.
    connections: BTreeMap<Key, (usize, oneshot::Sender<()>)>,
    total_bytes: usize,
    last_id: u64,
}

impl Sockets {
    /// Evicts connections until the others hold at most `max_bytes`.
    fn evict(&mut self, max_bytes: usize) {
        while self.total_bytes > max_bytes
            && let Some(first) = self.connections.first_entry()
            && first.key().0 != Blocker::Neither
        {
            self.total_bytes.decrease_by(first.remove().0);
        }
    }
}

impl Budget {
    /// Changes the sockets' accounts, and passes their excess on to the large pool.
    fn update_sockets(&self, change: impl FnOnce(&mut Sockets)) {
        let mut sockets = self.sockets.lock();
        let old_excess_bytes = self.excess_bytes(sockets.total_bytes);
        change(&mut sockets);
        debug_assert_eq!(
            sockets
                .connections
                .values()
                .map(|(bytes, _)| bytes)
                .sum::<usize>(),
            sockets.total_bytes,
            "the total counts each connection once"
        );
        let excess_bytes = self.excess_bytes(sockets.total_bytes);
        if excess_bytes != old_excess_bytes {
            self.large.set_socket_bytes(excess_bytes);
        }
    }

    /// Returns the part of the large pool that sockets of this size take.
    ///
    /// The memory that they share with a claim check may be in use, so they make up for it with up
    /// to a quarter of the pool. Requests and responses can then still fill their half, and each
    /// leaves the other a quarter.
    fn excess_bytes(&self, socket_bytes: usize) -> usize {
        let allowance_bytes = to_usize(self.sizes.socket_bytes);
        let own_bytes = allowance_bytes.saturating_sub(to_usize(self.sizes.shared_socket_bytes));
        let shared_bytes = socket_bytes
            .saturating_sub(own_bytes)
            .min(self.large.capacity_bytes / 4);
        shared_bytes.max(socket_bytes.saturating_sub(allowance_bytes))
    }

    /// Returns the most that frames, the backlog and sockets may hold together.
    pub(super) fn total_bytes(&self) -> usize {
        to_usize(self.sizes.total_bytes())
    }
}

/// The charge for one connection's sockets.
#[derive(Debug)]
pub(crate) struct SocketCharge {
    budget: Arc<Budget>,
    key: Key,
    /// It is `None` once the eviction has been seen.
    eviction: Option<oneshot::Receiver<()>>,
}

impl SocketCharge {
    /// Creates an empty charge.
    pub(crate) fn new(budget: &Arc<Budget>) -> Self {
        let (sender, eviction) = oneshot::channel();
        let mut sockets = budget.sockets.lock();
        sockets.last_id.increment();
        let key = (Blocker::Neither, sockets.last_id);
        sockets.connections.insert(key, (0, sender));
        Self {
            budget: Arc::clone(budget),
            key,
            eviction: Some(eviction),
        }
    }

    /// Records the bytes that the connection's sockets hold now, and evicts connections if the
    /// total exceeds the limit.
    pub(crate) fn update(&mut self, bytes: usize, blocker: Blocker) {
        let budget = &self.budget;
        let old_key = self.key;
        let key = (blocker, old_key.1);
        let max_bytes = budget.total_bytes().saturating_sub(budget.held_bytes());
        budget.update_sockets(|sockets| {
            if let Some((old_bytes, sender)) = sockets.connections.remove(&old_key) {
                sockets.connections.insert(key, (bytes, sender));
                sockets.total_bytes.decrease_by(old_bytes);
                sockets.total_bytes.increase_by(bytes);
                sockets.evict(max_bytes);
            }
        });
        self.key = key;
    }

    /// Returns whether the connection must be closed. Otherwise, the task is woken when it must.
    pub(crate) fn is_evicted(&mut self, cx: &mut Context<'_>) -> bool {
        self.eviction
            .take_if(|eviction| Pin::new(eviction).poll(cx).is_ready());
        self.eviction.is_none()
    }
}

impl Drop for SocketCharge {
    fn drop(&mut self) {
        self.budget.update_sockets(|sockets| {
            if let Some((bytes, _)) = sockets.connections.remove(&self.key) {
                sockets.total_bytes.decrease_by(bytes);
            }
        });
    }
}
