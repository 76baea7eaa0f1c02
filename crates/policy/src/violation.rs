//! Data types for an exceeded limit, the batch that exceeded it and its enforcement.

mod best_size;
pub(crate) mod cause;

use std::sync::Arc;

use sizegate_protocol::inspect::RecordSummary;
use sizegate_protocol::vocabulary::{Codec, Limit, Size};

/// A topic or family member that keeps records for longer than the store keeps objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outliving {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The size of the largest record whose dead letter fits the topic without offloading; `None`
    /// if the topic would receive the tickets themselves.
    pub room_bytes: Option<u64>,
    /// Whether the topic is compacted or has no time limit, so that no object retention is long
    /// enough.
    pub is_forever: bool,
}

/// The known sizes and properties of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchFacts {
    /// The size on the wire, including the batch header.
    pub wire_bytes: u64,
    /// The 61-byte header plus the decompressed records, if they were measured.
    pub uncompressed: Option<Size>,
    /// The codec; `None` for an unknown codec id.
    pub codec: Option<Codec>,
    /// The declared number of records.
    pub records: i32,
    /// The largest record, if all records were measured.
    pub largest: Option<RecordSummary>,
    /// The largest of the inspected records. If the inspection stopped early, there may be larger
    /// ones, and the size of the last inspected record may be its declared size.
    pub seen: Option<RecordSummary>,
}

/// A size that exceeds a limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The limit.
    pub limit: Limit,
    /// The size.
    pub size: Size,
    /// The offending record, if a single record is at fault.
    pub record: Option<RecordSummary>,
    /// The reason why the size could not be measured. An unreadable batch never passes a limit.
    pub unreadable: Option<&'static str>,
}

/// The partition that a refusal applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicPartition {
    /// The topic's name, or its id if the name is unknown.
    pub topic: Arc<str>,
    /// The partition index.
    pub partition: i32,
}

/// The way in which a violation is enforced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Enforcement {
    /// The batch is refused.
    Refused,
    /// The batch would be refused, but the violation is only observed.
    Observed,
    /// Like `Observed`, for a batch that already has a reported violation.
    AlsoObserved,
    /// Values would be offloaded, but the violation is only observed.
    WouldOffload,
    /// Like `WouldOffload`, for a batch that already has a reported violation.
    AlsoWouldOffload,
    /// The oversized records went to a side topic.
    Diverted,
    /// The oversized records would go to a side topic, but the violation is only observed.
    WouldDivert,
}
