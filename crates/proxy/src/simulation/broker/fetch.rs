//! Answers Fetch and ListOffsets from the logs, with the sessions of Kafka's `FetchSession.scala`.
//!
//! Unlike Kafka, a broker evicts no session, treats every `min_bytes` as 1, and sends no hint about
//! a new leader.

use std::collections::BTreeMap;

use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, TopicName,
};
use sizegate_protocol::error_code::{FETCH_SESSION_ID_NOT_FOUND, NOT_LEADER_OR_FOLLOWER};
use sizegate_test_support::client::text;

use super::log::{Room, slice};
use super::{Cluster, Received, topic_id};
use crate::simulation::history::claims::Partition;

/// The epoch of a request that uses no session.
const NO_SESSION: i32 = -1;
/// `ListOffsetsRequest.EARLIEST_TIMESTAMP`
const EARLIEST: i64 = -2;

/// The sessions of one broker.
#[derive(Default)]
pub(super) struct FetchSessions {
    sessions: BTreeMap<i32, Session>,
    last_id: i32,
}

impl FetchSessions {
    pub(super) fn clear(&mut self) {
        self.sessions.clear();
    }
}

#[derive(Default)]
struct Session {
    next_epoch: i32,
    /// The partitions, in the order in which they are read.
    partitions: Vec<CachedPartition>,
}

struct CachedPartition {
    partition: Partition,
    offset: i64,
    max_bytes: usize,
    /// The high watermark that the client was last told, or -1.
    high_watermark: i64,
}

impl Cluster {
    pub(super) async fn fetch(&self, received: &Received) -> FetchResponse {
        let (request, broker): (FetchRequest, _) = (received.decode(), received.broker);
        let is_full = request.session_epoch <= 0;
        let known = self.fetch_sessions.lock()[broker]
            .sessions
            .remove(&request.session_id);
        let Some(mut session) = (if is_full {
            Some(Session::default())
        } else {
            known
        }) else {
            return FetchResponse::default().with_error_code(FETCH_SESSION_ID_NOT_FOUND);
        };
        assert!(
            is_full || request.session_epoch == session.next_epoch,
            "a broker received a wrong fetch session epoch"
        );
        self.update(&mut session, &request);

        let is_ready = || {
            let mut partitions = session.partitions.iter();
            partitions.any(|cached| {
                !self.leads(broker, &cached.partition)
                    || cached.offset < self.logs.lock().end(&cached.partition)
            })
        };
        self.wait_until(request.max_wait_ms, || {
            session.partitions.is_empty() || is_ready()
        })
        .await;
        let responses = self.read(broker, &mut session, is_full, request.max_bytes);
        let mut response = FetchResponse::default().with_responses(responses);
        if request.session_epoch != NO_SESSION && !session.partitions.is_empty() {
            let all = &mut self.fetch_sessions.lock()[broker];
            all.last_id += i32::from(is_full);
            response.session_id = if is_full {
                all.last_id
            } else {
                request.session_id
            };
            session.next_epoch += 1;
            all.sessions.insert(response.session_id, session);
        }
        response
    }

    /// Applies a request's changes to its session.
    fn update(&self, session: &mut Session, request: &FetchRequest) {
        let partitions = &mut session.partitions;
        for topic in &request.topics {
            for wanted in &topic.partitions {
                let partition = (
                    self.topic_name(&topic.topic, topic.topic_id),
                    wanted.partition as usize,
                );
                let offset = wanted.fetch_offset;
                let max_bytes = wanted.partition_max_bytes as usize;
                match partitions
                    .iter_mut()
                    .find(|cached| cached.partition == partition)
                {
                    Some(cached) => (cached.offset, cached.max_bytes) = (offset, max_bytes),
                    None => partitions.push(CachedPartition {
                        partition,
                        offset,
                        max_bytes,
                        high_watermark: -1,
                    }),
                }
            }
        }
        for topic in &request.forgotten_topics_data {
            let name = self.topic_name(&topic.topic, topic.topic_id);
            partitions.retain(|CachedPartition { partition, .. }| {
                partition.0 != name || !topic.partitions.contains(&(partition.1 as i32))
            });
        }
    }

    /// Reads a session's partitions. An incremental response omits those without news, and moves
    /// those with records to the end.
    fn read(
        &self,
        broker: usize,
        session: &mut Session,
        is_full: bool,
        max_bytes: i32,
    ) -> Vec<FetchableTopicResponse> {
        let (logs, mut room) = (self.logs.lock(), Room::new(max_bytes));
        let mut topics = Vec::<FetchableTopicResponse>::new();
        let mut served = Vec::new();
        for cached in &mut session.partitions {
            let partition = &cached.partition;
            let name = &cached.partition.0;
            let mut data = PartitionData::default().with_partition_index(partition.1 as i32);
            let mut bytes = 0;
            if self.leads(broker, partition) {
                let batches = logs.from(partition, cached.offset);
                let end = logs.end(partition);
                assert!(
                    (0..=end).contains(&cached.offset),
                    "a broker was asked for an offset outside its log"
                );
                bytes = room.take(batches, cached.max_bytes);
                data.high_watermark = end;
                data.last_stable_offset = end;
                data.log_start_offset = 0;
                data.records = Some(slice(batches, bytes));
                self.note_fallback_read(partition, data.records.as_ref().unwrap());
            } else {
                data.error_code = NOT_LEADER_OR_FOLLOWER;
                data.high_watermark = -1;
            }
            let has_news =
                bytes > 0 || data.error_code != 0 || data.high_watermark != cached.high_watermark;
            cached.high_watermark = data.high_watermark;
            if !is_full && !has_news {
                continue;
            }
            served.extend((!is_full && bytes > 0).then(|| partition.clone()));
            if topics
                .last()
                .is_none_or(|last| last.topic_id != topic_id(name))
            {
                topics.push(
                    FetchableTopicResponse::default()
                        .with_topic(TopicName(text(name)))
                        .with_topic_id(topic_id(name)),
                );
            }
            topics.last_mut().unwrap().partitions.push(data);
        }
        session
            .partitions
            .sort_by_key(|cached| served.contains(&cached.partition));
        topics
    }

    /// Returns the start or the end of each log.
    pub(super) fn list_offsets(
        &self,
        broker: usize,
        request: &ListOffsetsRequest,
    ) -> ListOffsetsResponse {
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|wanted| {
                let partition = (topic.name.to_string(), wanted.partition_index as usize);
                let answer = ListOffsetsPartitionResponse::default()
                    .with_partition_index(wanted.partition_index);
                match wanted.timestamp {
                    _ if !self.leads(broker, &partition) => {
                        answer.with_error_code(NOT_LEADER_OR_FOLLOWER)
                    }
                    EARLIEST => answer.with_offset(0),
                    _ => answer.with_offset(self.logs.lock().end(&partition)),
                }
            });
            ListOffsetsTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        ListOffsetsResponse::default().with_topics(topics.collect())
    }
}
