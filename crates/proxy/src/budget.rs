//! Bounds the memory that all connections together use for buffered frames, and for the work on them.
//!
//! A connection holds up to [`UNRESERVED_BYTES`] of a frame without asking. For more, it reserves the whole frame from one of
//! two FIFO pools:
//!
//! | Pool | Use | Shares |
//! |---|---|---|
//! | ordinary | requests of the usual sizes | one broker of several holds at most two thirds |
//! | large | larger requests, logins, buffered responses, large windows, diverting | with a claim check, half each for requests and responses |
//!
//! Invariant: memory is acquired in the order share, ordinary, large, the claim check's pools, [`crate::cpu`], and nothing
//! waits for a pool while it holds that pool or a later one. A large frame therefore reserves its [`Workspace`] together with
//! itself. A wait for these two pools ends without a timeout, provided that peers make progress; [`StallWatch`] finds the
//! clients that do not.
//!
//! Bytes that are already in memory and wait for a slow peer are the backlog. It never delays a reservation. While it is above
//! its allowance, connections read in small steps.

mod account;
mod lease;
mod stall;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use prometheus::IntCounter;
use sizegate_config::MemoryPools;

pub(crate) use self::account::Account;
pub(crate) use self::lease::{Admission, Lease, Workspace};
use self::lease::{Counted, Gauge};
pub(crate) use self::stall::{STALL_CHECK_INTERVAL, StallWatch};
use crate::pool::{Pool, UNIT_BYTES, to_usize};

/// The part of a frame that arrives before anything is reserved, so that a declared length alone holds nothing.
pub(crate) const UNRESERVED_BYTES: usize = 64 * 1024;
/// A request of Kafka's default maximum size is ordinary, however small the pool is.
const MIN_ORDINARY_FRAME_BYTES: usize = 1088 * 1024;

/// The purpose of a reservation, which selects its pool and its share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A request of at most [`Budget::max_ordinary_bytes`], with its broker's id if that is one of several.
    Ordinary(Option<i32>),
    /// A larger request with its workspace, or a login message.
    Large,
    /// A Fetch response that is buffered.
    Response,
    /// A window or the diverted records of an ordinary request.
    Work,
}

/// The reason why work did not get its memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoMemory {
    /// The work needs more than the limit will ever allow.
    NeverFits,
    /// A retry may succeed.
    Unavailable,
}

/// The process-wide memory budget.
#[derive(Debug)]
pub struct Budget {
    sizes: MemoryPools,
    ordinary: Pool,
    large: Pool,
    broker_shares: Mutex<HashMap<i32, Pool>>,
    request_share: Option<Pool>,
    response_share: Pool,
    reserved_bytes: AtomicUsize,
    backlog_bytes: AtomicUsize,
    ordinary_waiters: AtomicUsize,
    large_waiters: AtomicUsize,
    waits: IntCounter,
}

impl Budget {
    /// Creates the pools. `waits` counts the reservations that have to wait.
    pub(crate) fn with_pools(
        sizes: MemoryPools,
        has_claim_check: bool,
        waits: IntCounter,
    ) -> Arc<Self> {
        let large_bytes = to_usize(sizes.large_bytes);
        Arc::new(Self {
            sizes,
            ordinary: Pool::new(to_usize(sizes.ordinary_bytes)),
            large: Pool::new(large_bytes),
            broker_shares: Mutex::default(),
            request_share: has_claim_check.then(|| Pool::new(large_bytes / 2)),
            response_share: Pool::new(large_bytes / 2),
            reserved_bytes: AtomicUsize::new(0),
            backlog_bytes: AtomicUsize::new(0),
            ordinary_waiters: AtomicUsize::new(0),
            large_waiters: AtomicUsize::new(0),
            waits,
        })
    }

    /// Returns the bytes that are currently held.
    pub fn held_bytes(&self) -> usize {
        self.reserved_bytes
            .load(Relaxed)
            .saturating_add(self.backlog_bytes.load(Relaxed))
    }

    /// Returns whether the backlog is above its allowance, in which case connections read in small steps.
    #[inline]
    pub fn is_short(&self) -> bool {
        self.backlog_bytes.load(Relaxed) as u64 > self.sizes.backlog_bytes
    }

    /// Returns whether anything waits for a pool.
    pub fn has_waiters(&self) -> bool {
        self.ordinary_waiters.load(Relaxed) > 0 || self.large_waiters.load(Relaxed) > 0
    }

    /// Returns whether anything waits for the pool or the share that serves this purpose.
    pub(crate) fn is_contended(&self, purpose: Purpose) -> bool {
        // The first waiter of a share takes all that is free.
        Gauge::Waiters(purpose).of(self).load(Relaxed) > 0
            || matches!(purpose, Purpose::Ordinary(Some(id)) if self.broker_share(id).free_bytes() == 0)
    }

    /// Returns the size of the largest ordinary request.
    pub(crate) fn max_ordinary_bytes(&self) -> usize {
        (self.ordinary.capacity_bytes() / 8).max(MIN_ORDINARY_FRAME_BYTES)
    }

    /// Returns the most that one job can reserve: the large pool, and the part of the limit that no pool uses.
    pub(crate) fn max_frame_bytes(&self) -> usize {
        to_usize(self.sizes.max_buffered_bytes)
    }

    /// Returns the most that diverting one batch reserves: its decompressed records, and the batches made from them.
    pub(crate) fn max_rewriting_bytes(&self) -> usize {
        to_usize(self.sizes.max_rewritten_bytes).saturating_mul(2)
    }

    /// Returns the memory that buffered responses could still get.
    pub(crate) fn free_response_bytes(&self) -> usize {
        self.response_share
            .free_bytes()
            .min(self.large.free_bytes())
    }

    /// Adds bytes that are already in memory to the backlog.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Lease {
        Lease::new(Counted::new(self, Gauge::Backlog, bytes), [None, None])
    }

    /// Reserves memory if it is free and nothing waits for it.
    pub(crate) fn try_reserve(self: &Arc<Self>, purpose: Purpose, bytes: usize) -> Option<Lease> {
        let (share, pool) = self.pools_of(purpose);
        let share = match share {
            Some(share) => Some(share.try_reserve(bytes)?),
            None => None,
        };
        let permits = [share, Some(pool.try_reserve(bytes)?)];
        Some(Lease::new(
            Counted::new(self, Gauge::Reserved(purpose), bytes),
            permits,
        ))
    }

    /// Waits for at most [`Budget::max_frame_bytes`]. The future joins the queue when it is first polled.
    pub(crate) fn reserve(self: &Arc<Self>, purpose: Purpose, bytes: usize) -> Admission {
        let budget = Arc::clone(self);
        Admission(Box::pin(async move {
            if let Some(lease) = budget.try_reserve(purpose, bytes) {
                return lease;
            }
            budget.waits.inc();
            let wait = || Counted::new(&budget, Gauge::Waiters(purpose), 1);
            // A request that waits for its broker's share does not contend with the requests to other brokers.
            let waiting = (!matches!(purpose, Purpose::Ordinary(_))).then(wait);
            let (share, pool) = budget.pools_of(purpose);
            let share = match share {
                Some(share) => share.reserve(bytes).await,
                None => None,
            };
            let _waiting = waiting.unwrap_or_else(wait);
            let permits = [share, pool.reserve(bytes).await];
            Lease::new(
                Counted::new(&budget, Gauge::Reserved(purpose), bytes),
                permits,
            )
        }))
    }

    /// Reserves the part of `bytes` that a request's workspace lacks. A request that may not wait gets it only if it is free.
    pub(crate) async fn reserve_work(
        self: &Arc<Self>,
        workspace: Workspace,
        bytes: usize,
    ) -> Result<Lease, NoMemory> {
        let missing_bytes = bytes.saturating_sub(workspace.spare_bytes);
        if missing_bytes == 0 {
            return Ok(Lease::default());
        }
        if bytes > self.max_work_bytes(workspace) {
            return Err(NoMemory::NeverFits);
        }
        if workspace.may_wait {
            return Ok(self.reserve(Purpose::Work, missing_bytes).await);
        }
        // A job that holds the whole pool may also use the memory that no pool uses.
        let rest_bytes = self
            .large
            .capacity_bytes()
            .saturating_sub(workspace.held_bytes.next_multiple_of(UNIT_BYTES));
        let permit = self.large.try_reserve(missing_bytes.min(rest_bytes));
        let permits = [None, Some(permit.ok_or(NoMemory::Unavailable)?)];
        Ok(Lease::new(
            Counted::new(self, Gauge::Reserved(Purpose::Work), missing_bytes),
            permits,
        ))
    }

    /// Returns the most that [`Budget::reserve_work`] can provide.
    pub(crate) fn max_work_bytes(&self, workspace: Workspace) -> usize {
        self.max_frame_bytes()
            .saturating_sub(workspace.held_bytes)
            .saturating_add(workspace.spare_bytes)
    }

    fn pools_of(&self, purpose: Purpose) -> (Option<Pool>, &Pool) {
        match purpose {
            Purpose::Ordinary(broker) => (broker.map(|id| self.broker_share(id)), &self.ordinary),
            Purpose::Large => (self.request_share.clone(), &self.large),
            Purpose::Response => (Some(self.response_share.clone()), &self.large),
            Purpose::Work => (None, &self.large),
        }
    }

    /// Returns a broker's share, which always leaves room for a request to another broker.
    fn broker_share(&self, node_id: i32) -> Pool {
        let pool_bytes = self.ordinary.capacity_bytes();
        let bytes = pool_bytes.saturating_sub(self.max_ordinary_bytes().max(pool_bytes / 3));
        self.broker_shares
            .lock()
            .entry(node_id)
            .or_insert_with(|| Pool::new(bytes))
            .clone()
    }
}
