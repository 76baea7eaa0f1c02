//! The phases of a buffered Produce request.

use std::ops::Range;
use std::sync::Arc;

use uuid::Uuid;

use super::rewrite::ToRewrite;
use crate::produce::inspect::DeferredDecode;
use crate::topics::TopicHandle;

/// The phase that a request is in, with the work that it waits for.
///
/// ```text
/// ResolvingIds ─► ResolvingNames ─► Decoding ─► Authorizing ─► Confirming ─► Verifying ─► ReadingFrameLimit
///                                      ▲                         │    ▲                             │
///                                      └── other limits apply ───┘    │                             ▼
///                                                                     └─ a plan fails at an ─── Rewriting ─► Ready
///                                                                        unconfirmed limit
/// ```
///
/// A request skips every phase that has no work for it, so most requests are `Ready` at once.
/// `evaluate::phases` selects the phase, `steps` does its work, and [`Progress`](super::Progress)
/// keeps the result.
#[derive(Debug)]
pub(crate) enum Phase {
    /// These topic ids are resolved to names.
    ResolvingIds(Vec<Uuid>),
    /// These topics, which the control plane does not know yet, are looked up.
    ResolvingNames(Vec<Arc<str>>),
    /// These batches are decoded on another thread.
    Decoding(Vec<DeferredDecode>),
    /// The broker is asked whether the client may write to these topics.
    Authorizing(Vec<Arc<str>>),
    /// The broker confirms that these topics and their partitions exist, and reports their current
    /// limits.
    Confirming(Vec<ToConfirm>),
    /// The records with the ticket header in these batches are verified.
    Verifying(Vec<ToVerify>),
    /// The request size limit of this connection's broker is read.
    ReadingFrameLimit,
    /// These batches are diverted or offloaded, which gives them their final outcomes.
    Rewriting(Vec<ToRewrite>),
    /// The request can be committed.
    Ready,
}

/// A topic to be confirmed before a batch is refused.
#[derive(Debug)]
pub(crate) struct ToConfirm {
    /// The topic's name.
    pub topic: Arc<str>,
    /// Whether to ask the broker for a partition that the control plane does not know. Otherwise
    /// only the limits are read.
    pub is_partition_unknown: bool,
    /// The topic's id, if the request names the topic by id.
    pub id: Option<Uuid>,
}

/// The records of one partition entry that have to be verified.
#[derive(Debug)]
pub(crate) struct ToVerify {
    /// The entry in [`sizegate_protocol::wire::produce::Layout::partitions`].
    pub partition_entry: usize,
    /// The records' position in the frame.
    pub records: Range<usize>,
    /// Their topic.
    pub topic: Arc<TopicHandle>,
}
