//! Fetches the partitions of several topics with one request to a broker.
//!
//! A broker fills a response in the order of the request, and guarantees a batch only to the first
//! partition. Later questions get the room that the earlier ones leave.
//!
//! Invariants:
//! * A reader receives at most what it has asked for, or a single larger batch.
//! * A large batch stays in the socket until the permit to hold it is free, so that it is
//!   downloaded only once.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest, TopicName};
use sizegate_config::HostPort;
use sizegate_net::deadline_in;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::CONSUMER;
use super::links::{Links, TakenLink};
use super::plan::MAX_PARTITIONS;
use super::queue::{Answers, Service};
use super::response::{FETCH_VERSIONS, FetchResponse, FetchedTopic};
use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::timeouts::REQUEST_TIMEOUT;

/// The allowance for the parts of a Fetch response other than the records.
const ENVELOPE_BYTES: u32 = 64 << 10;
/// `max_wait_ms` of a Fetch. The requested data exists, so the broker normally does not wait.
const MAX_WAIT_MS: i32 = 500;

/// A question about some partitions of one topic.
pub(super) struct FetchQuestion {
    pub(super) topic: TopicName,
    pub(super) partitions: Vec<FetchPartition>,
    /// The maximum total size of the records of these partitions.
    pub(super) max_bytes: u32,
    /// The size that their records probably have, or `None` if they need a request of their own.
    pub(super) expected_bytes: Option<u32>,
    /// The size of the largest batch that the reader may hold without the permit for large batches.
    pub(super) usual_batch_bytes: u32,
    /// The size of the largest batch that is accepted.
    pub(super) max_batch_bytes: u32,
    /// Whether the first partition is the one that the reader is waiting for. Otherwise, the
    /// question only reads ahead.
    pub(super) is_current: bool,
    /// The longest pause that a quota may impose.
    pub(super) max_pause: Duration,
}

/// One topic's part of a response.
pub(super) struct FetchAnswer {
    pub(super) fetched: FetchedTopic,
    /// Whether the topic was the first in its request. If not, it may lack records only because the
    /// response was full.
    pub(super) was_first: bool,
    pub(super) is_throttled: bool,
    pub(super) received_at: Instant,
    /// The permit to hold the records, if the response exceeds both the requested size and the
    /// usual batch size.
    pub(super) large_batch: Option<OwnedSemaphorePermit>,
}

#[derive(Default)]
pub(super) struct FetchGroup {
    partitions: HashSet<(TopicName, i32)>,
    /// The maximum size of the records in the response.
    room_bytes: u32,
    asked_bytes: u32,
    expected_bytes: u32,
    is_closed: bool,
}

/// The Fetch requests to one broker.
pub(super) struct Fetches {
    pub(super) links: Arc<Links>,
    pub(super) peer: HostPort,
    /// The single permit to receive a large batch. All brokers share it.
    pub(super) large_batch: Arc<Semaphore>,
}

impl Service for Fetches {
    type Question = FetchQuestion;
    type Answer = FetchAnswer;
    type Group = FetchGroup;

    /// With one more connection for offsets and one for Metadata, a broker has at most eight
    /// connections.
    const MAX_IN_FLIGHT: usize = 6;

    fn join(&self, group: &mut FetchGroup, question: &FetchQuestion) -> bool {
        let is_first = group.partitions.is_empty();
        let mut room_bytes = group.room_bytes;
        if is_first {
            let part_bytes = self
                .links
                .concurrency
                .size()
                .div_ceil(Self::MAX_IN_FLIGHT as u64);
            room_bytes = question.max_bytes.max(part_bytes as u32);
        }
        // The partitions' own limits can add up to more than the question allows. Only the
        // request's `max_bytes` caps their total.
        let limits = question.partitions.iter();
        let limits = limits.map(|it| it.partition_max_bytes.cast_unsigned());
        if limits.fold(0, u32::saturating_add) > question.max_bytes {
            room_bytes = room_bytes.min(question.max_bytes);
        }
        let own_bytes = question.expected_bytes.unwrap_or(u32::MAX);
        let expected_bytes = group.expected_bytes.saturating_add(own_bytes);
        let keys = question.partitions.iter();
        let keys = keys.map(|it| (question.topic.clone(), it.partition));
        let fits = || {
            !group.is_closed
                && expected_bytes <= room_bytes
                && group.partitions.len().saturating_add(keys.len()) <= MAX_PARTITIONS
                && !keys.clone().any(|key| group.partitions.contains(&key))
        };
        if !is_first && !fits() {
            return false;
        }
        group.partitions.extend(keys);
        group.room_bytes = room_bytes;
        group.asked_bytes = group.asked_bytes.saturating_add(question.max_bytes);
        group.expected_bytes = expected_bytes;
        group.is_closed = question.expected_bytes.is_none();
        true
    }

    fn fetch_bytes(group: &FetchGroup) -> u32 {
        group.room_bytes.min(group.asked_bytes)
    }

    async fn link(&self, _: &FetchGroup) -> Result<TakenLink, CallError> {
        self.links.take(&self.peer).await
    }

    async fn send(
        &self,
        link: &mut Link,
        group: &FetchGroup,
        questions: &[FetchQuestion],
    ) -> Result<Answers<FetchAnswer>, CallError> {
        let Some(first) = questions.first() else {
            return Ok(Answers::without_records(Vec::new()));
        };
        let fetch_bytes = Self::fetch_bytes(group);
        let topics = questions.iter().map(|question| {
            FetchTopic::default()
                .with_topic(question.topic.clone())
                .with_partitions(question.partitions.clone())
        });
        let request = FetchRequest::default()
            .with_replica_id(CONSUMER)
            .with_max_wait_ms(if first.is_current { MAX_WAIT_MS } else { 0 })
            .with_min_bytes(1)
            .with_max_bytes(fetch_bytes.cast_signed())
            .with_session_id(0)
            .with_session_epoch(-1)
            .with_topics(topics.collect());
        let response_bytes = |batch_bytes: u32| {
            let records_bytes = fetch_bytes.max(batch_bytes);
            records_bytes.saturating_add(ENVELOPE_BYTES)
        };
        let usual_bytes = response_bytes(first.usual_batch_bytes);
        let max_bytes = response_bytes(first.max_batch_bytes);
        // Without a common version, the link reports the error.
        let mut versions = FETCH_VERSIONS.rev();
        let version = versions.find(|version| link.supports(ApiKey::Fetch, *version));
        let version = version.unwrap_or(*FETCH_VERSIONS.end());
        let deadline = deadline_in(REQUEST_TIMEOUT);
        let announced = link.start_fetch(&request, version, max_bytes, deadline);
        let announced = announced.await?;
        let mut large_batch = None;
        if announced.bytes > usual_bytes {
            large_batch = Arc::clone(&self.large_batch).acquire_owned().await.ok();
        }
        let response = link.finish_fetch(announced, usual_bytes, |body| {
            FetchResponse::read(body, version)
        });
        let response = response.await?;

        let mut each = Vec::new();
        for question in questions {
            let partitions = question.partitions.iter().map(|it| it.partition);
            let mut fetched = response.topic(&question.topic, partitions);
            if fetched.records_bytes() > 0 {
                self.links.progress.note();
            }
            let is_bulk = fetched.records_bytes() > response.bytes / 2;
            if !is_bulk && questions.len() > 1 {
                // A small part must not keep the whole response in memory.
                fetched = fetched.copied();
            }
            each.push(FetchAnswer {
                fetched,
                was_first: each.is_empty(),
                is_throttled: !response.throttle_time.is_zero(),
                received_at: Instant::now(),
                large_batch: if is_bulk { large_batch.take() } else { None },
            });
        }
        Ok(Answers {
            each,
            fetched_bytes: response.bytes,
            throttle_time: response.throttle_time.min(first.max_pause),
        })
    }
}
