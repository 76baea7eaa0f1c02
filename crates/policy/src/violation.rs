//! Data types for an exceeded limit and for the batch that exceeded it.

use sizegate_protocol::inspect::RecordSummary;
use sizegate_protocol::vocabulary::{Codec, Limit, Size};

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
    /// The largest of the inspected records. If the inspection stopped early, there may be larger ones, and the size of
    /// the last inspected record may be its declared size.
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
