//! The state that is kept for a forwarded Produce request until the broker responds.

use std::sync::Arc;

use sizegate_protocol::count::total;
use sizegate_protocol::wire::produce_response::visit_appended;
use smallvec::SmallVec;

use super::refused::RefusedPartition;
use super::sent::{SentBatch, SentBatches};
use crate::claims::{Fingerprint, StoredBatch, TicketFreeBatches};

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

    /// Remembers where the broker has stored the batches that contain no ticket, so that they are not decoded for
    /// consumers. `response` is the whole frame.
    #[inline]
    pub(crate) fn remember_ticket_free(
        &self,
        response: &[u8],
        version: i16,
        ticket_free: &TicketFreeBatches,
    ) {
        let sent = self.sent.all().iter();
        let mut batches: SmallVec<[(&SentBatch, Fingerprint); 4]> = sent
            .filter_map(|sent| Some((sent, sent.ticket_free?)))
            .collect();
        if batches.is_empty() {
            return;
        }
        batches.sort_unstable_by_key(|(sent, _)| sent.partition);
        // An unreadable response only leaves the batches to their first consumer.
        let _ = visit_appended(response, version, |topic, partition, base_offset| {
            let first = batches.partition_point(|(sent, _)| sent.partition < partition);
            let stored = (batches.iter().skip(first))
                .take_while(|(sent, _)| sent.partition == partition)
                .find(|(sent, _)| sent.topic.is(topic));
            if let Some(&(sent, fingerprint)) = stored {
                ticket_free.insert(ticket_free.id(StoredBatch {
                    topic: sent.topic.name.as_bytes(),
                    partition,
                    base_offset,
                    fingerprint,
                }));
            }
        });
    }

    /// Lists the topic and the number of new objects for each batch that has any.
    pub(crate) fn new_objects(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        let with_objects = self.sent.all().iter().filter(|sent| sent.objects > 0);
        with_objects.map(|sent| (Arc::clone(&sent.topic.name), sent.objects))
    }
}
