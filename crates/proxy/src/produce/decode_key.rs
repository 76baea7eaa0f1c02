//! Identifies the result of a decode among those of its request.

/// The check for which a batch is decoded. Each has other limits, so they do not share a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pass {
    Contents,
    Codec,
    EachRecord,
    OffloadMaximum,
    Sample,
}

/// The key under which the result of a decode is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DecodeKey {
    pub partition_entry: usize,
    /// The decode is for the limits that a family member only inherits.
    pub is_inherited: bool,
    pub pass: Pass,
}
