//! A Produce request between its arrival and its verdict.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use sizegate_policy::{Policy, RequestArrival};
use sizegate_protocol::wire::api::FrameHead;
use sizegate_ticket::attach_permit;

use super::progress::Progress;
use crate::memory::budget::Lease;

/// A buffered request that has not been committed.
pub(crate) struct PendingProduce {
    pub head: FrameHead,
    /// The request as the client sent it. Its bytes never change.
    pub frame: Bytes,
    pub arrival: RequestArrival,
    /// The memory reserved for the frame.
    pub lease: Lease,
    /// The rules of the first evaluation, which apply to the request even after a reload. It is
    /// `None` until the request has to wait.
    pub policy: Option<Arc<Policy>>,
    /// The results of the completed phases.
    pub progress: Progress,
}

impl PendingProduce {
    /// Shares the frame's memory with work on other threads, which can outlive the request.
    pub(crate) fn lend_lease(&mut self) -> Arc<Lease> {
        Arc::new(std::mem::take(&mut self.lease))
    }

    /// Ends [`PendingProduce::lend_lease`]. If cancelled work still has the memory, the frame holds
    /// it too.
    pub(crate) fn reclaim_lease(&mut self, lease: Arc<Lease>) {
        match Arc::try_unwrap(lease) {
            Ok(lease) => self.lease = lease,
            Err(shared) => self.frame = attach_permit(self.frame.clone(), shared),
        }
    }
}

/// A running step, which yields its request when it is done.
pub(crate) type RunningStep = Pin<Box<dyn Future<Output = PendingProduce> + Send>>;
