//! Reads with ShareFetch, as Java's `ShareSessionHandler` and `ShareCompletedFetch` do.
//!
//! The consumer ignores the records that it has not acquired. It accepts all others after its
//! absence, and acknowledges an acquired offset without a record as a gap. The acknowledgements
//! that are due when a session ends are lost.

use std::collections::BTreeMap;

use kafka_protocol::messages::share_acknowledge_request::{
    self, AcknowledgePartition, AcknowledgeTopic,
};
use kafka_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic,
};
use kafka_protocol::messages::{GroupId, ShareAcknowledgeRequest, ShareFetchRequest};
use sizegate_protocol::error_code::{NOT_LEADER_OR_FOLLOWER, UNKNOWN_TOPIC_ID};
use sizegate_test_support::client::text;

use super::{Consumer, MAX_WAIT_MS, Reader};
use crate::simulation::broker::topic_id;
use crate::simulation::history::claims::{Partition, Position, Receipt};
use crate::simulation::time::sleep;
use crate::simulation::world::World;

const VERSION: i16 = 1;
/// The types of an acknowledgement.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
/// The default `retry.backoff.ms`.
const RETRY_BACKOFF_MS: u64 = 100;

pub(super) struct ShareFetcher {
    partitions: Vec<Partition>,
    group: usize,
    max_records: usize,
    acknowledges_separately: bool,
    next_epoch: i32,
    has_lost_leader: bool,
    /// The offsets that are still to be acknowledged, each with its type.
    unacknowledged: BTreeMap<Partition, Vec<(i64, i8)>>,
}

impl ShareFetcher {
    pub(super) fn new(
        partitions: &[Partition],
        group: usize,
        max_records: usize,
        acknowledges_separately: bool,
    ) -> Self {
        let partitions = partitions.to_vec();
        let unacknowledged = BTreeMap::new();
        Self {
            partitions,
            group,
            max_records,
            acknowledges_separately,
            next_epoch: 0,
            has_lost_leader: false,
            unacknowledged,
        }
    }

    /// Builds the next request. The first one of a session lists all partitions, and later ones
    /// only those with acknowledgements.
    fn request(&mut self, consumer: &Consumer<'_>) -> ShareFetchRequest {
        let mut request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text(&self.group.to_string()))))
            .with_member_id(Some(text(&format!("member-{}", consumer.client))))
            .with_share_session_epoch(self.next_epoch)
            .with_max_wait_ms(MAX_WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(consumer.plan.max_bytes as i32)
            .with_max_records(self.max_records as i32)
            .with_batch_size(self.max_records as i32);
        if self.next_epoch == 0 {
            self.unacknowledged.extend(
                self.partitions
                    .iter()
                    .map(|partition| (partition.clone(), Vec::new())),
            );
        }
        self.next_epoch += 1;
        for ((name, index), mut offsets) in std::mem::take(&mut self.unacknowledged) {
            if request
                .topics
                .last()
                .is_none_or(|last| last.topic_id != topic_id(&name))
            {
                request
                    .topics
                    .push(FetchTopic::default().with_topic_id(topic_id(&name)));
            }
            offsets.sort_unstable();
            let batches = offsets.chunk_by(|a, b| a.0 + 1 == b.0).map(|run| {
                let batch = AcknowledgementBatch::default()
                    .with_first_offset(run[0].0)
                    .with_last_offset(run[run.len() - 1].0);
                batch.with_acknowledge_types(run.iter().map(|(_, kind)| *kind).collect())
            });
            let partition = FetchPartition::default().with_partition_index(index as i32);
            request
                .topics
                .last_mut()
                .unwrap()
                .partitions
                .push(partition.with_acknowledgement_batches(batches.collect()));
        }
        request
    }
}

/// Returns a ShareAcknowledge request with the epoch and the acknowledgements of `request`.
fn acknowledgements_of(request: ShareFetchRequest) -> ShareAcknowledgeRequest {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            let batches = partition.acknowledgement_batches.into_iter().map(|batch| {
                share_acknowledge_request::AcknowledgementBatch::default()
                    .with_first_offset(batch.first_offset)
                    .with_last_offset(batch.last_offset)
                    .with_acknowledge_types(batch.acknowledge_types)
            });
            AcknowledgePartition::default()
                .with_partition_index(partition.partition_index)
                .with_acknowledgement_batches(batches.collect())
        });
        AcknowledgeTopic::default()
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect())
    });
    ShareAcknowledgeRequest::default()
        .with_group_id(request.group_id)
        .with_member_id(request.member_id)
        .with_share_session_epoch(request.share_session_epoch)
        .with_topics(topics.collect())
}

impl Reader for ShareFetcher {
    async fn poll(&mut self, consumer: &mut Consumer<'_>) -> Option<Vec<(Position, Receipt)>> {
        if self.has_lost_leader {
            return None;
        }
        if self.acknowledges_separately && !self.unacknowledged.is_empty() {
            let request = acknowledgements_of(self.request(consumer));
            if consumer.link.call(&request, VERSION).await?.error_code != 0 {
                self.reset();
            }
        }
        let request = self.request(consumer);
        let response = consumer.request(&request, VERSION, &[]).await?;
        if response.error_code != 0 {
            self.reset();
        }
        let mut receipts = Vec::new();
        let mut has_error = response.error_code != 0;
        for topic in &response.responses {
            for data in &topic.partitions {
                let mut known = self.partitions.iter();
                let partition = known.find(|(name, index)| {
                    (topic_id(name), *index as i32) == (topic.topic_id, data.partition_index)
                });
                let partition = partition.expect("a ShareFetch response names another partition");
                match data.error_code {
                    0 => {}
                    NOT_LEADER_OR_FOLLOWER => self.has_lost_leader = true,
                    UNKNOWN_TOPIC_ID => has_error = true,
                    code => panic!("a share consumer received error {code}"),
                }
                let (records, _) = consumer.read(data.records.as_ref());
                for offset in data
                    .acquired_records
                    .iter()
                    .flat_map(|range| range.first_offset..=range.last_offset)
                {
                    let record = records.iter().find(|record| record.0 == offset);
                    receipts.push((
                        Position::new(partition, offset),
                        record.map_or(Receipt::Nothing, |record| record.1),
                    ));
                    let kind = if record.is_some() { ACCEPT } else { GAP };
                    self.unacknowledged
                        .entry(partition.clone())
                        .or_default()
                        .push((offset, kind));
                }
            }
        }
        if has_error && receipts.is_empty() {
            sleep(RETRY_BACKOFF_MS).await;
        }
        Some(receipts)
    }

    fn reset(&mut self) {
        self.next_epoch = 0;
        self.has_lost_leader = false;
        self.unacknowledged.clear();
    }

    fn is_at_end(&self, world: &World, partition: &Partition) -> bool {
        let history = world.history.lock();
        let [first, end] = [0, history.log_end(partition)]
            .map(|offset| (self.group, Position::new(partition, offset)));
        let finished = history
            .claims
            .shared
            .range(&first..&end)
            .filter(|(_, record)| record.is_finished());
        finished.count() as i64 == end.1.offset
    }
}
