//! Appends produced batches to the logs, and answers Fetch requests.

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{FetchRequest, FetchResponse, ProduceRequest, ProduceResponse};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::error_code::{
    MESSAGE_TOO_LARGE, NOT_ENOUGH_REPLICAS, NOT_LEADER_OR_FOLLOWER,
};

use super::metadata::{stored_codec, topic_id, topics};
use super::{Cluster, Received};
use crate::simulation::history::Append;
use crate::simulation::records::{self, RecordId};
use crate::simulation::scenario::FaultKind;

impl Cluster {
    /// Handles a Produce request and returns the response. With `acks=0`, returns an empty response on success and `None`
    /// on failure.
    pub(super) fn produce(&self, received: &Received, throttle_ms: u64) -> Option<Vec<u8>> {
        let request: ProduceRequest = received.decode();
        let mut response = ProduceResponse::default().with_throttle_time_ms(throttle_ms as i32);
        let mut has_error = false;
        for data in request.topic_data {
            let topic = topics()
                .find(|(name, _)| *name == data.name.as_str() || topic_id(name) == data.topic_id);
            let (topic, max_bytes) = topic.expect("a broker received a batch for an unknown topic");
            let mut answers = TopicProduceResponse::default()
                .with_name(data.name)
                .with_topic_id(data.topic_id);
            for partition in data.partition_data {
                let batch = partition.records.expect("a broker received null records");
                let records = records::read_ids(&batch, &mut self.decoders.lock());
                let log_length = || {
                    let key = (topic.clone(), partition.index as usize);
                    self.world.history.lock().logs.get(&key).map_or(0, Vec::len)
                };
                let previous_length = log_length();
                let appended = self.append(
                    received.broker,
                    &topic,
                    max_bytes,
                    partition.index,
                    &batch,
                    &records,
                );
                let is_stored = log_length() > previous_length;
                self.world.history.lock().appends.push(Append {
                    at: self.world.now(),
                    attempt: received.attempt(),
                    exchange: received.exchange.clone(),
                    records,
                    is_stored,
                    wire_bytes: batch.len(),
                    error_code: appended.err().unwrap_or(0),
                });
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

    /// Appends a batch to its log. Returns its base offset, or an error code.
    fn append(
        &self,
        broker: usize,
        topic: &str,
        max_bytes: usize,
        partition: i32,
        batch: &Bytes,
        ids: &[RecordId],
    ) -> Result<i64, i16> {
        let stored_bytes = stored_codec(topic).map_or(0, |codec| {
            records::stored_bytes(batch, codec, &mut self.decoders.lock())
        });
        if batch.len().max(stored_bytes) > max_bytes {
            return Err(MESSAGE_TOO_LARGE);
        }
        let header = BatchHeader::read(batch).expect("a broker received a truncated batch");
        let key = (topic.to_owned(), partition as usize);
        let is_leader = self.leader(topic, partition) == broker;
        if !is_leader || self.faults(broker).any(|fault| fault == FaultKind::Errors) {
            return Err(if is_leader {
                NOT_ENOUGH_REPLICAS
            } else {
                NOT_LEADER_OR_FOLLOWER
            });
        }
        let mut history = self.world.history.lock();
        let log = history.logs.entry(key.clone()).or_default();
        let next_offset = log.len() as i64;
        let offset = self.producers.lock().admit(&key, &header, next_offset)?;
        if offset == next_offset {
            log.extend(ids);
        }
        let error = self.faults(broker).find_map(|fault| match fault {
            FaultKind::ErrorsAfterAppend { code } => Some(code),
            _ => None,
        });
        error.map_or(Ok(offset), Err)
    }

    pub(super) fn fetch(&self, broker: usize, request: &FetchRequest) -> FetchResponse {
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
