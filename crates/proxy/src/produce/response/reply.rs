//! Follows a request that was not forwarded as the client sent it, until every partition has its
//! result.
//!
//! A batch that was divided continues in requests of its own. Each is sent after the response to
//! the previous one, and none after an error, so the stored records are always the first ones of
//! the batch, in order.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::produce_response::ProduceResponse;

use super::merged::{MergedResponse, RefusedPartition};
use super::sent::SentBatches;
use crate::memory::budget::Lease;
use crate::produce::state::Measured;
use crate::topics::TopicHandle;

/// The response to one client request, which is complete when no part is outstanding.
#[derive(Debug)]
pub(crate) struct Reply {
    pub head: FrameHead,
    pub refused: Vec<RefusedPartition>,
    pub rewritten: Vec<RewrittenBatch>,
    /// The memory of the later parts, if they hold back the connection's other requests.
    pub lease: Option<Lease>,
    merged: MergedResponse,
}

/// A batch whose parts have other record indexes than the client's.
#[derive(Debug)]
pub(crate) struct RewrittenBatch {
    pub topic: Arc<TopicHandle>,
    pub topic_key: Vec<u8>,
    pub partition: i32,
    /// The client's indexes of the diverted records.
    pub removed: Vec<u32>,
    /// The part in flight, as a range of the records that are kept.
    pub in_flight: std::ops::Range<i32>,
    /// The header and the request of each later part.
    pub later: VecDeque<(BatchHeader, Vec<Bytes>)>,
    /// The base offset to report if the client's records do not have consecutive offsets.
    pub unknown_offset: i64,
}

impl Reply {
    pub(crate) fn new(head: FrameHead) -> Box<Self> {
        Box::new(Self {
            head,
            refused: Vec::new(),
            rewritten: Vec::new(),
            lease: None,
            merged: MergedResponse::new(head.correlation_id),
        })
    }

    /// Adds the response to the request in flight, with record indexes and offsets that refer to
    /// the client's batches.
    pub(crate) fn on_response(&mut self, mut response: ProduceResponse) {
        for batch in &self.rewritten {
            let topics = response
                .topics
                .iter_mut()
                .filter(|it| it.key == batch.topic_key);
            let mut results = topics.flat_map(|topic| &mut topic.partitions);
            let Some(result) = results.find(|result| result.index == batch.partition) else {
                continue;
            };
            for (index, _) in &mut result.record_errors {
                *index = batch.client_index(*index);
            }
            if result.error_code != 0 {
                continue;
            }
            // The client adds each record's index to the first part's offset. Another producer's
            // batch can land between two parts.
            let offset = result.base_offset;
            let first = self
                .merged
                .result_mut(&batch.topic_key, batch.partition)
                .unwrap_or(result);
            if !batch.removed.is_empty()
                || first
                    .base_offset
                    .saturating_add(batch.in_flight.start.into())
                    != offset
            {
                first.base_offset = batch.unknown_offset;
            }
        }
        self.merged.add(response);
        self.rewritten.retain(|batch| {
            let result = self.merged.result_mut(&batch.topic_key, batch.partition);
            !batch.later.is_empty() && result.is_some_and(|result| result.error_code == 0)
        });
    }

    /// Takes the request for the next part, if one remains.
    pub(crate) fn next_request(&mut self) -> Option<(Vec<Bytes>, SentBatches)> {
        let batch = self
            .rewritten
            .iter_mut()
            .find(|batch| !batch.later.is_empty())?;
        let (header, request) = batch.later.pop_front()?;
        batch.in_flight =
            batch.in_flight.end..batch.in_flight.end.saturating_add(header.records_count);
        let measured = Measured::new(&batch.topic, header, batch.topic.learned());
        Some((request, SentBatches::of(measured.sent(batch.partition))))
    }

    /// Returns the client's response. If a partition was repeated, the broker's error comes before
    /// sizegate's.
    pub(crate) fn finish(mut self) -> ProduceResponse {
        self.merged.add_refused(self.refused);
        self.merged.response
    }

    /// Estimates the memory that the lease does not cover.
    pub(super) fn memory_bytes(&self) -> usize {
        let rewritten = self
            .rewritten
            .iter()
            .map(|batch| size_of_val(batch).saturating_add(size_of_val(&*batch.removed)));
        rewritten
            .chain(self.refused.iter().map(RefusedPartition::memory_bytes))
            .sum()
    }
}

impl RewrittenBatch {
    /// Converts an index in the part in flight.
    fn client_index(&self, index: i32) -> i32 {
        let kept = index.saturating_add(self.in_flight.start);
        self.removed.iter().fold(kept, |index, removed| {
            index.saturating_add((removed.cast_signed() <= index).into())
        })
    }
}
