//! The verdicts on the partitions of a Produce request, as the log reports them.

use sizegate_protocol::count::Count as _;

/// The number of partitions with each verdict. Each partition counts once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PartitionCounts {
    pub forwarded: u32,
    pub refused: u32,
    pub diverted: u32,
    pub offloaded: u32,
}

impl PartitionCounts {
    /// Returns the counts of a request whose partitions are all forwarded, or all refused.
    pub(crate) fn all(partitions: usize, is_forwarded: bool) -> Self {
        let count = u32::try_from(partitions).unwrap_or(u32::MAX);
        let (forwarded, refused) = if is_forwarded { (count, 0) } else { (0, count) };
        Self {
            forwarded,
            refused,
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.forwarded.increase_by(other.forwarded);
        self.refused.increase_by(other.refused);
        self.diverted.increase_by(other.diverted);
        self.offloaded.increase_by(other.offloaded);
    }
}
