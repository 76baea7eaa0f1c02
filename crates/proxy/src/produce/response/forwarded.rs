//! The state that is kept for a forwarded Produce request until the broker responds.

use std::sync::Arc;

use sizegate_protocol::count::total;

use super::refused::RefusedPartition;
use super::sent::SentBatches;

/// The partitions of a forwarded request.
#[derive(Debug, Default)]
pub(crate) struct ForwardedProduce {
    /// The forwarded batches, kept to explain a refusal by the broker.
    pub sent: SentBatches,
    /// The partitions that were removed from the request.
    pub refused: Vec<RefusedPartition>,
}

impl ForwardedProduce {
    /// Returns the state for a request that was forwarded completely.
    pub(crate) const fn whole(sent: SentBatches) -> Self {
        Self {
            sent,
            refused: Vec::new(),
        }
    }

    /// Estimates the memory that this state uses.
    pub(crate) fn remembered_bytes(&self) -> usize {
        let refused = self.refused.iter().map(RefusedPartition::remembered_bytes);
        total([self.sent.remembered_bytes(), refused.sum()])
    }

    /// Lists the topic and the number of new objects for each batch that has any.
    pub(crate) fn new_objects(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        let with_objects = self.sent.all().iter().filter(|sent| sent.objects > 0);
        with_objects.map(|sent| (Arc::clone(&sent.topic.name), sent.objects))
    }
}
