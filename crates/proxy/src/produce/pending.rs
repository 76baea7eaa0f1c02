//! A Produce request between its arrival and its verdict.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use sizegate_policy::{Arrival, Policy};
use sizegate_protocol::wire::api::FrameHead;
use tokio::sync::OwnedSemaphorePermit;

use super::verdict::Gathered;
use crate::budget::Lease;

/// A buffered request that has not been committed.
pub(crate) struct Pending {
    pub head: FrameHead,
    pub frame: Bytes,
    pub arrival: Arrival,
    /// The memory reserved for the frame.
    pub lease: Lease,
    /// The rules of the first evaluation, which apply to the request even after a reload. It is `None` until the request
    /// has to wait.
    pub policy: Option<Arc<Policy>>,
    /// The results of the steps taken so far.
    pub asked: Gathered,
    /// The request as the client sent it, while `frame` holds a rewritten version.
    pub original: Option<Original>,
}

/// A request as the client sent it.
pub(crate) struct Original {
    pub frame: Bytes,
    pub held: Arc<FrameMemory>,
    pub deadline: Instant,
    pub acks: i16,
}

/// The memory reserved for an original frame and for its rewritten versions. Every user of either holds a reference.
pub(crate) struct FrameMemory {
    pub _frame: Lease,
    pub _room: OwnedSemaphorePermit,
}
