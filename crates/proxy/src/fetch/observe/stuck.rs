//! Detects a consumer that keeps returning to a large batch, by reporting what one connection is
//! served to [`sizegate_policy::StuckConsumerTracker`].
//!
//! The consumer's identity is cached, and at most [`MAX_RESETS`] offset resets are remembered. A
//! lock is taken only for a partition's first large batch and when the connection ends.

use std::collections::HashSet;
use std::time::Instant;

use sizegate_policy::{BatchVisits, ConsumerId, ReadPass, ServedLargeBatch};
use sizegate_protocol::wire::consumer::ConsumerRequestVisitor;

use crate::client::ClientInfo;
use crate::fetch::session::History;
use crate::shared::Shared;
use crate::topics::TopicHandle;

/// The maximum number of partitions whose offset was looked up by timestamp and that have not been
/// served since.
const MAX_RESETS: usize = 1_000;

/// The stuck-consumer detection of one connection.
#[derive(Debug, Default)]
pub(super) struct StuckDetector {
    /// The consumer's identity, and the [`ClientInfo::revision`] that it was computed for.
    consumer: Option<(u64, ConsumerId)>,
    resets: HashSet<u64>,
    /// Whether the client has disconnected. Responses that are still on their way reach nobody.
    has_left: bool,
}

/// The history of one partition on one connection.
#[derive(Debug, Default)]
pub(crate) struct PartitionHistory {
    pass: ReadPass,
    /// Whether the consumer has just started at or returned to its offset, and has not been served
    /// a large batch since.
    awaits_large: bool,
    visits: Option<Box<BatchVisits>>,
}

impl History for PartitionHistory {
    fn on_request(&mut self, offset: i64) {
        if let Some(visits) = &mut self.visits {
            visits.asked(offset);
        }
    }
}

impl PartitionHistory {
    /// Returns whether a large batch after the first batch must be reported.
    pub(super) const fn awaits_large(&self) -> bool {
        self.awaits_large
    }

    /// Saves the history for the consumer's next connection.
    pub(super) fn leave(&mut self, shared: &Shared, now: Instant) {
        if let Some(visits) = self.visits.take() {
            visits.leave(&shared.stuck, now);
        }
    }
}

/// The partition that is being served, and its consumer.
pub(super) struct ServedPartition<'a> {
    pub shared: &'a Shared,
    pub client: &'a ClientInfo,
    pub topic: &'a TopicHandle,
    pub partition: i32,
    /// The requested offset.
    pub offset: i64,
    pub now: Instant,
}

impl StuckDetector {
    /// Records the first batch of a partition. If the consumer is stuck, returns how often it has
    /// been served the batch.
    pub(super) fn on_first_batch(
        &mut self,
        served_to: &ServedPartition<'_>,
        history: &mut PartitionHistory,
        is_large: bool,
    ) -> Option<u64> {
        let consumer = self.consumer(served_to.shared, served_to.client);
        let joins = served_to.shared.stuck.groups.joins_of(consumer);
        let is_reset = || !self.resets.is_empty() && self.resets.remove(&partition_key(served_to));
        let begins = history.pass.served(served_to.offset, joins, is_reset);
        history.awaits_large = begins && !is_large;
        if !is_large {
            return None;
        }
        self.on_large_batch(served_to, history, begins, None)
    }

    /// Records a large batch that follows the first batch. Returns the same as
    /// [`StuckDetector::on_first_batch`].
    pub(super) fn on_later_batch(
        &mut self,
        served_to: &ServedPartition<'_>,
        history: &mut PartitionHistory,
        base_offset: i64,
    ) -> Option<u64> {
        if !history.awaits_large {
            return None;
        }
        history.awaits_large = false;
        self.on_large_batch(served_to, history, true, Some(base_offset))
    }

    fn on_large_batch(
        &mut self,
        served_to: &ServedPartition<'_>,
        history: &mut PartitionHistory,
        begins: bool,
        behind: Option<i64>,
    ) -> Option<u64> {
        if self.has_left {
            return None;
        }
        let watch = &served_to.shared.stuck;
        let PartitionHistory { pass, visits, .. } = history;
        if visits.is_none() {
            let consumer = self.consumer(served_to.shared, served_to.client);
            let consumer_partition =
                watch.consumer_partition(consumer, &served_to.topic.name, served_to.partition);
            let group = watch.groups.group_of(consumer);
            *visits = Some(Box::new(BatchVisits::new(
                watch,
                consumer_partition,
                group,
                served_to.now,
            )));
        }
        let batch = ServedLargeBatch {
            offset: served_to.offset,
            behind,
            begins,
            now: served_to.now,
        };
        visits.as_mut()?.served(&batch, pass)
    }

    /// Stops detection, because the client will send no more requests.
    pub(super) fn end(&mut self) {
        self.has_left = true;
    }

    fn consumer(&mut self, shared: &Shared, client: &ClientInfo) -> ConsumerId {
        match self.consumer {
            Some((revision, consumer)) if revision == client.revision => consumer,
            _ => {
                let consumer = shared
                    .stuck
                    .consumer(client.client_id_text(), client.address.ip());
                self.consumer = Some((client.revision, consumer));
                consumer
            }
        }
    }
}

fn partition_key(served_to: &ServedPartition<'_>) -> u64 {
    served_to
        .shared
        .stuck
        .partition(served_to.topic.name.as_bytes(), served_to.partition)
}

/// The visitor of a request that shows how the consumer arrived at its offset.
pub(super) struct PositionVisitor<'a> {
    pub detector: &'a mut StuckDetector,
    pub shared: &'a Shared,
    pub client: &'a mut ClientInfo,
}

impl ConsumerRequestVisitor for PositionVisitor<'_> {
    fn client_id(&mut self, client_id: Option<&[u8]>) {
        self.client.learn_client_id(client_id);
    }

    fn group(&mut self, group_id: &[u8]) {
        let watch = &self.shared.stuck;
        let consumer = self.detector.consumer(self.shared, self.client);
        watch.groups.record_group(consumer, watch.group(group_id));
    }

    fn joins(&mut self, has_member_id: bool) {
        let consumer = self.detector.consumer(self.shared, self.client);
        self.shared
            .stuck
            .groups
            .record_join(consumer, has_member_id);
    }

    fn is_in(&mut self, member_id: &[u8], epoch: i32) {
        let watch = &self.shared.stuck;
        let consumer = self.detector.consumer(self.shared, self.client);
        watch
            .groups
            .record_epoch(consumer, watch.member(member_id), epoch);
    }

    fn resets(&mut self, topic: &[u8], partition: i32) {
        if self.detector.resets.len() < MAX_RESETS {
            let partition = self.shared.stuck.partition(topic, partition);
            self.detector.resets.insert(partition);
        }
    }
}
