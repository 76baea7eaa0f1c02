//! Answers ShareFetch and ShareAcknowledge, with the sessions of Kafka's `SharePartitionManager`.
//!
//! As in Kafka 4.4, the partitions take turns at the first place, those with available records
//! share `max_bytes` equally, and whole batches are acquired until `max_records` is reached. A
//! member's locks are released when its connection closes.
//!
//! Unlike Kafka, a broker has no group coordinator, supports only version 1, and treats every
//! `min_bytes` as 1.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use kafka_protocol::messages::share_fetch_response::{
    AcquiredRecords, PartitionData, ShareFetchableTopicResponse,
};
use kafka_protocol::messages::{
    GroupId, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse,
};
use sizegate_protocol::error_code::{NOT_LEADER_OR_FOLLOWER, SHARE_SESSION_NOT_FOUND};

use super::log::{Room, slice};
use super::share_partition::{Lock, Member};
use super::{Cluster, Received, topic_id};
use crate::simulation::history::claims::Partition;

const INVALID_RECORD_STATE: i16 = 121;
const INVALID_SHARE_SESSION_EPOCH: i16 = 123;

/// The session of each member at each broker.
pub(super) type ShareSessions = BTreeMap<(usize, Member), ShareSession>;

pub(super) struct ShareSession {
    connection: SocketAddr,
    next_epoch: i32,
    partitions: Vec<Partition>,
}

/// The entries of a response.
type Entries = BTreeMap<Partition, PartitionData>;

fn member(received: &Received, group: Option<&GroupId>) -> Member {
    Member {
        group: group.unwrap().parse().unwrap(),
        client: received.client.unwrap(),
    }
}

impl Cluster {
    pub(super) async fn share_fetch(self: &Arc<Self>, received: &Received) -> ShareFetchResponse {
        let request: ShareFetchRequest = received.decode();
        let broker = received.broker;
        let member = member(received, request.group_id.as_ref());
        let mut entries = Entries::new();
        let partitions = match self.update_share_session(received, member, &request, &mut entries) {
            Ok(partitions) => partitions,
            Err(code) => return ShareFetchResponse::default().with_error_code(code),
        };
        let is_ready = |partition| {
            !self.leads(broker, partition)
                || self.first_available(member.group, partition).is_some()
        };
        self.wait_until(request.max_wait_ms, || {
            partitions.is_empty() || partitions.iter().any(is_ready)
        })
        .await;

        let lock = Lock {
            member,
            broker,
            attempt: received.attempt().unwrap(),
        };
        if self.acquire_from(&partitions, lock, &request, &mut entries) {
            self.start_lock_timer(lock.attempt);
        }
        let mut topics = Vec::<ShareFetchableTopicResponse>::new();
        for ((name, index), data) in entries {
            if topics
                .last()
                .is_none_or(|last| last.topic_id != topic_id(&name))
            {
                topics.push(ShareFetchableTopicResponse::default().with_topic_id(topic_id(&name)));
            }
            topics
                .last_mut()
                .unwrap()
                .partitions
                .push(data.with_partition_index(index as i32));
        }
        let response = ShareFetchResponse::default().with_responses(topics);
        response.with_acquisition_lock_timeout_ms(self.world.claims().lock_ms as i32)
    }

    /// Applies a request's acknowledgements and changes. Returns the session's partitions in the
    /// order of their turn.
    fn update_share_session(
        &self,
        received: &Received,
        member: Member,
        request: &ShareFetchRequest,
        entries: &mut Entries,
    ) -> Result<Vec<Partition>, i16> {
        let (mut sessions, epoch) = (self.share_sessions.lock(), request.share_session_epoch);
        if epoch == 0 {
            let session = ShareSession {
                connection: received.connection,
                next_epoch: 0,
                partitions: Vec::new(),
            };
            sessions.insert((received.broker, member), session);
        }
        let session = advance(sessions.get_mut(&(received.broker, member)), epoch)?;
        for topic in &request.topics {
            for wanted in &topic.partitions {
                let partition = (
                    self.topic_name("", topic.topic_id),
                    wanted.partition_index as usize,
                );
                let batches = &wanted.acknowledgement_batches;
                assert!(
                    epoch > 0 || batches.is_empty(),
                    "a broker received acknowledgements for a new session"
                );
                if !batches.is_empty() {
                    let offsets = batches
                        .iter()
                        .flat_map(|batch| batch.first_offset..=batch.last_offset);
                    let code = if self.acknowledge(member, &partition, offsets) {
                        0
                    } else {
                        INVALID_RECORD_STATE
                    };
                    entries
                        .entry(partition.clone())
                        .or_default()
                        .acknowledge_error_code = code;
                }
                if !session.partitions.contains(&partition) {
                    entries.entry(partition.clone()).or_default();
                    session.partitions.push(partition);
                }
            }
        }
        for topic in &request.forgotten_topics_data {
            let name = self.topic_name("", topic.topic_id);
            session.partitions.retain(|(other, index)| {
                *other != name || !topic.partitions.contains(&(*index as i32))
            });
        }
        let mut partitions = session.partitions.clone();
        let turn = (epoch as usize).checked_rem(partitions.len());
        partitions.rotate_left(turn.unwrap_or(0));
        Ok(partitions)
    }

    /// Acquires records for a response. Returns whether there are any.
    fn acquire_from(
        &self,
        partitions: &[Partition],
        lock: Lock,
        request: &ShareFetchRequest,
        entries: &mut Entries,
    ) -> bool {
        let mut available = Vec::new();
        for partition in partitions {
            if self.leads(lock.broker, partition) {
                available.extend(
                    self.first_available(lock.member.group, partition)
                        .map(|offset| (partition, offset)),
                );
            } else {
                entries.entry(partition.clone()).or_default().error_code = NOT_LEADER_OR_FOLLOWER;
            }
        }
        let (logs, mut room, mut count) = (self.logs.lock(), Room::new(request.max_bytes), 0);
        for (partition, offset) in &available {
            let batches = logs.from(partition, *offset);
            let read_bytes = room.take(batches, request.max_bytes as usize / available.len());
            let mut ranges = Vec::new();
            let mut bytes = 0;
            let total = |ranges: &[AcquiredRecords]| {
                ranges
                    .iter()
                    .map(|it| it.last_offset - it.first_offset + 1)
                    .sum::<i64>()
            };
            for batch in batches {
                if bytes + batch.bytes.len() > read_bytes
                    || count + total(&ranges) >= request.max_records.into()
                {
                    break;
                }
                bytes += batch.bytes.len();
                self.acquire(lock, partition, batch, &mut ranges);
            }
            if !ranges.is_empty() {
                count += total(&ranges);
                let entry = entries.entry((*partition).clone()).or_default();
                entry.records = Some(slice(batches, bytes));
                entry.acquired_records = ranges;
            }
        }
        count > 0
    }

    /// Applies the acknowledgements. The response omits their results, which no simulated consumer
    /// reads.
    pub(super) fn share_acknowledge(&self, received: &Received) -> ShareAcknowledgeResponse {
        let request: ShareAcknowledgeRequest = received.decode();
        let (member, mut sessions) = (
            member(received, request.group_id.as_ref()),
            self.share_sessions.lock(),
        );
        if let Err(code) = advance(
            sessions.get_mut(&(received.broker, member)),
            request.share_session_epoch,
        ) {
            return ShareAcknowledgeResponse::default().with_error_code(code);
        }
        for topic in &request.topics {
            for wanted in &topic.partitions {
                let partition = (
                    self.topic_name("", topic.topic_id),
                    wanted.partition_index as usize,
                );
                let batches = wanted.acknowledgement_batches.iter();
                self.acknowledge(
                    member,
                    &partition,
                    batches.flat_map(|batch| batch.first_offset..=batch.last_offset),
                );
            }
        }
        ShareAcknowledgeResponse::default()
    }

    /// Ends the share session of a connection that has closed.
    pub(super) fn end_share_session(&self, connection: SocketAddr) {
        for ((broker, member), _) in self
            .share_sessions
            .lock()
            .extract_if(.., |_, session| session.connection == connection)
        {
            self.release(|lock| (lock.broker, lock.member) == (broker, member));
        }
    }
}

/// Checks the epoch of a request, and counts it.
fn advance(session: Option<&mut ShareSession>, epoch: i32) -> Result<&mut ShareSession, i16> {
    let session = session.ok_or(SHARE_SESSION_NOT_FOUND)?;
    if session.next_epoch != epoch {
        return Err(INVALID_SHARE_SESSION_EPOCH);
    }
    session.next_epoch += 1;
    Ok(session)
}
