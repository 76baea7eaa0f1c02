//! Looks up offsets of many topics with one request to a broker.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    BrokerId, ListOffsetsRequest, OffsetForLeaderEpochRequest, TopicName,
};
use sizegate_config::HostPort;
use sizegate_net::deadline_in;
use sizegate_protocol::error_code::UNKNOWN_TOPIC_OR_PARTITION;

use super::links::{Links, TakenLink};
use super::queue::{Answers, Service};
use super::{CONSUMER, UNKNOWN_LEADER_EPOCH};
use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::control_plane::describe::TOPICS_PER_REQUEST;
use crate::timeouts::REQUEST_TIMEOUT;

/// `ListOffsetsRequest.DEBUGGING_REPLICA_ID`, for which the latest offset is the log's end instead
/// of the high watermark.
const DEBUGGING_REPLICA: BrokerId = BrokerId(-2);
/// The maximum number of partitions in one request. With the names of their topics, the request and
/// its response stay below 400 kB.
const MAX_PARTITIONS: usize = 10_000;
/// The maximum number of partitions in a request for lookups by time. With tiered storage, each is
/// a task in a broker's queue of 100 (`remote.log.reader.max.pending.tasks`).
const MAX_PARTITIONS_BY_TIME: usize = 64;

/// A kind of lookup. Only questions of one kind share a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// ListOffsets as a consumer.
    Consumer,
    /// ListOffsets as a consumer, with lookups by time.
    ByTime,
    /// ListOffsets as the debugging replica.
    Replica,
    /// OffsetForLeaderEpoch for the leader's current epoch, whose end offset is the log's end.
    EpochEnd,
}

impl Method {
    /// Returns the maximum number of partitions in one request.
    pub(super) const fn max_partitions(self) -> usize {
        match self {
            Self::ByTime => MAX_PARTITIONS_BY_TIME,
            Self::Consumer | Self::Replica | Self::EpochEnd => MAX_PARTITIONS,
        }
    }
}

/// The argument of one partition's lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) timestamp: i64,
    pub(super) leader_epoch: i32,
}

/// A question about some partitions of one topic.
pub(super) struct LookupQuestion {
    pub(super) method: Method,
    pub(super) topic: TopicName,
    pub(super) partitions: Vec<(i32, Wanted)>,
}

/// An offset, or an error code.
pub(super) type Found = Result<i64, i16>;

#[derive(Default)]
pub(super) struct LookupGroup {
    method: Option<Method>,
    topics: BTreeMap<TopicName, BTreeMap<i32, Wanted>>,
    partitions: usize,
}

/// The lookups of one broker.
pub(super) struct Lookups {
    pub(super) links: Arc<Links>,
    pub(super) peer: HostPort,
}

impl Service for Lookups {
    type Question = LookupQuestion;
    type Answer = Vec<Found>;
    type Group = LookupGroup;

    const MAX_IN_FLIGHT: usize = 1;

    fn join(&self, group: &mut LookupGroup, question: &LookupQuestion) -> bool {
        let partitions = group.partitions.saturating_add(question.partitions.len());
        // A request can name a partition only once.
        let conflicts = group.topics.get(&question.topic).is_some_and(|known| {
            let mut asked = question.partitions.iter();
            asked.any(|(partition, wanted)| known.get(partition).is_some_and(|it| it != wanted))
        });
        let is_full = partitions > question.method.max_partitions()
            || group.topics.len() >= TOPICS_PER_REQUEST;
        if let Some(method) = group.method
            && (method != question.method || conflicts || is_full)
        {
            return false;
        }
        group.method = Some(question.method);
        group.partitions = partitions;
        let of_topic = group.topics.entry(question.topic.clone()).or_default();
        of_topic.extend(question.partitions.iter().copied());
        true
    }

    async fn link(&self, _: &LookupGroup) -> Result<TakenLink, CallError> {
        self.links.take(&self.peer).await
    }

    async fn send(
        &self,
        link: &mut Link,
        group: &LookupGroup,
        questions: &[LookupQuestion],
    ) -> Result<Answers<Vec<Found>>, CallError> {
        let found = match group.method {
            None | Some(Method::Consumer | Method::ByTime) => {
                list_offsets(link, group, CONSUMER).await?
            }
            Some(Method::Replica) => list_offsets(link, group, DEBUGGING_REPLICA).await?,
            Some(Method::EpochEnd) => epoch_ends(link, group).await?,
        };
        if found.values().any(Result::is_ok) {
            self.links.progress.note();
        }
        let each = questions.iter().map(|question| {
            let answers = question.partitions.iter().map(|(partition, _)| {
                let answer = found.get(&(question.topic.clone(), *partition));
                answer.copied().unwrap_or(Err(UNKNOWN_TOPIC_OR_PARTITION))
            });
            answers.collect()
        });
        Ok(Answers::without_records(each.collect()))
    }
}

type FoundByPartition = HashMap<(TopicName, i32), Found>;

async fn list_offsets(
    link: &mut Link,
    group: &LookupGroup,
    replica: BrokerId,
) -> Result<FoundByPartition, CallError> {
    let topics = group.topics.iter().map(|(name, partitions)| {
        let partitions = partitions.iter().map(|(partition, wanted)| {
            ListOffsetsPartition::default()
                .with_partition_index(*partition)
                .with_timestamp(wanted.timestamp)
        });
        ListOffsetsTopic::default()
            .with_name(name.clone())
            .with_partitions(partitions.collect())
    });
    let request = ListOffsetsRequest::default()
        .with_replica_id(replica)
        .with_topics(topics.collect());
    let response = link.call(&request, deadline_in(REQUEST_TIMEOUT)).await?;
    let mut found = HashMap::new();
    for topic in response.topics {
        for part in topic.partitions {
            let answer = match part.error_code {
                0 => Ok(part.offset),
                code => Err(code),
            };
            found.insert((topic.name.clone(), part.partition_index), answer);
        }
    }
    Ok(found)
}

async fn epoch_ends(link: &mut Link, group: &LookupGroup) -> Result<FoundByPartition, CallError> {
    let topics = group.topics.iter().map(|(name, partitions)| {
        // With `current_leader_epoch`, a later leader refuses the request. It would otherwise
        // report the end of the old epoch, which is before the end of its log.
        let partitions = partitions.iter().map(|(partition, wanted)| {
            OffsetForLeaderPartition::default()
                .with_partition(*partition)
                .with_current_leader_epoch(wanted.leader_epoch)
                .with_leader_epoch(wanted.leader_epoch)
        });
        OffsetForLeaderTopic::default()
            .with_topic(name.clone())
            .with_partitions(partitions.collect())
    });
    let request = OffsetForLeaderEpochRequest::default()
        .with_replica_id(CONSUMER)
        .with_topics(topics.collect());
    let response = link.call(&request, deadline_in(REQUEST_TIMEOUT)).await?;
    let mut found = HashMap::new();
    for topic in response.topics {
        let asked = group.topics.get(&topic.topic);
        for part in topic.partitions {
            let wanted = asked.and_then(|asked| asked.get(&part.partition));
            let is_current = wanted.is_some_and(|it| it.leader_epoch == part.leader_epoch);
            let answer = match part.error_code {
                0 if is_current && part.leader_epoch >= 0 && part.end_offset >= 0 => {
                    Ok(part.end_offset)
                }
                0 => Err(UNKNOWN_LEADER_EPOCH),
                code => Err(code),
            };
            found.insert((topic.topic.clone(), part.partition), answer);
        }
    }
    Ok(found)
}
