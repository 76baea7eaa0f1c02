//! Appends produced batches to the logs, and answers Fetch requests for the endless topic.

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{FetchRequest, FetchResponse, ProduceRequest, ProduceResponse};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::error_code::{
    MESSAGE_TOO_LARGE, NOT_ENOUGH_REPLICAS, NOT_LEADER_OR_FOLLOWER,
};

use super::metadata::{FALLBACK_SUFFIX, stored_codec};
use super::{Cluster, Received};
use crate::simulation::history::Append;
use crate::simulation::history::claims::Partition;
use crate::simulation::records;
use crate::simulation::scenario::FaultKind;

impl Cluster {
    /// Handles a Produce request and returns the response. With `acks=0`, returns an empty response
    /// on success and `None` on failure.
    pub(super) fn produce(&self, received: &Received, throttle_ms: u64) -> Option<Vec<u8>> {
        let request: ProduceRequest = received.decode();
        let mut response = ProduceResponse::default().with_throttle_time_ms(throttle_ms as i32);
        let mut has_error = false;
        for data in request.topic_data {
            let topic = self.topic_name(&data.name, data.topic_id);
            let mut answers = TopicProduceResponse::default()
                .with_name(data.name)
                .with_topic_id(data.topic_id);
            for partition in data.partition_data {
                let batch = partition.records.expect("a broker received null records");
                let appended = self.receive_batch(
                    received,
                    &(topic.clone(), partition.index as usize),
                    &batch,
                );
                has_error |= appended.is_err();
                let answer = PartitionProduceResponse::default()
                    .with_index(partition.index)
                    .with_base_offset(appended.unwrap_or(-1))
                    .with_error_code(appended.err().unwrap_or(0));
                answers.partition_responses.push(answer);
            }
            response.responses.push(answers);
        }
        if request.acks == 0 {
            return (!has_error).then(Vec::new);
        }
        Some(received.respond(&response))
    }

    /// Appends a batch, and records it in the history. Returns its base offset, or an error code.
    fn receive_batch(
        &self,
        received: &Received,
        partition: &Partition,
        batch: &Bytes,
    ) -> Result<i64, i16> {
        let decoded = records::decode(batch, &mut self.decoders.lock());
        let start = self.logs.lock().end(partition);
        let appended = self.append(received.broker, partition, batch);
        let is_stored = self.logs.lock().end(partition) > start;
        if partition.0.ends_with(FALLBACK_SUFFIX) {
            return appended.inspect(|_| self.note_fallbacks(&decoded));
        }
        self.note_tickets(received, partition, is_stored.then_some(start), &decoded);
        let (records, mut history) = (
            Vec::from_iter(decoded.iter().map(records::read_id)),
            self.world.history.lock(),
        );
        if is_stored {
            history
                .logs
                .entry(partition.clone())
                .or_default()
                .extend(&records);
        }
        history.appends.push(Append {
            at: self.world.now(),
            attempt: received.attempt(),
            exchange: received.exchange.clone(),
            records,
            is_stored,
            wire_bytes: batch.len(),
            error_code: appended.err().unwrap_or(0),
        });
        appended
    }

    fn append(&self, broker: usize, partition: &Partition, batch: &Bytes) -> Result<i64, i16> {
        let (topic, max_bytes) = self
            .topics
            .iter()
            .find(|(name, _)| *name == partition.0)
            .unwrap();
        let stored_bytes = stored_codec(topic).map_or(0, |codec| {
            records::stored_bytes(batch, codec, &mut self.decoders.lock())
        });
        if batch.len().max(stored_bytes) > *max_bytes {
            return Err(MESSAGE_TOO_LARGE);
        }
        let header = BatchHeader::read(batch).expect("a broker received a truncated batch");
        let is_leader = self.leads(broker, partition);
        if !is_leader || self.faults(broker).any(|fault| fault == FaultKind::Errors) {
            return Err(if is_leader {
                NOT_ENOUGH_REPLICAS
            } else {
                NOT_LEADER_OR_FOLLOWER
            });
        }
        let mut logs = self.logs.lock();
        let next_offset = logs.end(partition);
        let offset = self
            .producers
            .lock()
            .admit(partition, &header, next_offset)?;
        if offset == next_offset {
            logs.append(
                partition,
                header.records_count,
                self.world.scenario.claims.as_ref().and(Some(batch)),
            );
            self.changed.notify_waiters();
        }
        let error = self.faults(broker).find_map(|fault| match fault {
            FaultKind::ErrorsAfterAppend { code } => Some(code),
            _ => None,
        });
        error.map_or(Ok(offset), Err)
    }

    pub(super) fn fetch_backlog(&self, broker: usize, request: &FetchRequest) -> FetchResponse {
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|wanted| {
                let data = PartitionData::default().with_partition_index(wanted.partition);
                if self.leader(&topic.topic, wanted.partition) != broker {
                    return data.with_error_code(NOT_LEADER_OR_FOLLOWER);
                }
                let batches =
                    records::fetched(wanted.fetch_offset, wanted.partition_max_bytes as usize);
                data.with_high_watermark(i32::MAX.into())
                    .with_records(Some(batches))
            });
            FetchableTopicResponse::default()
                .with_topic(topic.topic.clone())
                .with_partitions(partitions.collect())
        });
        FetchResponse::default().with_responses(topics.collect())
    }
}
