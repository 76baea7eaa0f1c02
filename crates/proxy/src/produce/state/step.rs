//! The steps that an evaluation can require before a request is committed.

use std::ops::Range;
use std::sync::Arc;

use sizegate_policy::BatchFacts;
use sizegate_ticket::OffloadLimits;
use uuid::Uuid;

use crate::produce::inspect::DeferredDecode;
use crate::topics::{Learned, TopicHandle};

/// The next step for a request.
#[derive(Debug)]
pub(crate) enum Step {
    /// Query the cluster.
    Query(ClusterQuery),
    /// Ask the broker whether the client may write to these topics.
    Authorize(Vec<Arc<str>>),
    /// Do work that takes too long for the connection's thread.
    Run(Work),
    /// The request is ready to be committed.
    Done,
}

/// A query to the cluster that a verdict depends on.
#[derive(Debug)]
pub(crate) enum ClusterQuery {
    /// Resolve these topic ids to names.
    Ids(Vec<Uuid>),
    /// Look up these topics, which the control plane does not know yet.
    Names(Vec<Arc<str>>),
    /// Confirm that these topics and their partitions exist, and read their current limits.
    Topics(Vec<ToConfirm>),
    /// Read the request size limit of this connection's broker.
    FrameLimit,
}

/// Background work that a verdict depends on.
#[derive(Debug)]
pub(crate) enum Work {
    /// Decode these batches.
    Decode(Vec<DeferredDecode>),
    /// Verify the records with the ticket header in these batches.
    Verify(Vec<ToVerify>),
    /// Write the oversized records of these batches to their side topics.
    Divert(Vec<ToDivert>),
    /// Plan which values of these batches to replace with tickets.
    Plan(Vec<ToOffload>),
    /// Upload the values of these partition entries.
    Upload(Vec<usize>),
}

/// A topic to be confirmed before a batch is refused.
#[derive(Debug)]
pub(crate) struct ToConfirm {
    /// The topic's name.
    pub topic: Arc<str>,
    /// Whether to ask the broker for a partition that the control plane does not know. Otherwise only the limits are
    /// read.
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

/// A batch whose oversized records may be diverted.
#[derive(Debug)]
pub(crate) struct ToDivert {
    /// The index in the layout's `partitions`.
    pub partition_entry: usize,
    pub partition: i32,
    /// The batch's position in the frame.
    pub records: Range<usize>,
    pub topic: Arc<TopicHandle>,
    pub facts: BatchFacts,
    pub learned: Learned,
}

/// A batch that may be offloaded.
#[derive(Debug)]
pub(crate) struct ToOffload {
    /// The index in [`sizegate_protocol::wire::produce::Layout::partitions`].
    pub partition_entry: usize,
    /// The batch's position in the frame.
    pub records: Range<usize>,
    /// The batch's topic.
    pub topic: Arc<TopicHandle>,
    /// The batch's partition.
    pub partition: i32,
    /// The store for its values.
    pub store: sizegate_ticket::StoreKind,
    /// The limits that the batch must meet after offloading.
    pub fit: OffloadLimits,
}
