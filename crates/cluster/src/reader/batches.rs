//! Returns the batches of several partitions, one partition after the other, and fetches later partitions along with the
//! current one.
//!
//! A broker fills a response in the order of the request, so later partitions get the room that the current one leaves. Other
//! leaders are asked at the same time.
//!
//! Invariants:
//! * The position passes an offset only if its batch was returned or the broker reports it as deleted ([`Batches::deleted`]).
//!   An empty response never ends a partition.
//! * Reading ahead only adds batches. Any failure is ignored, and is met again when its partition is the current one.
//! * Nothing more is read ahead while the size of one response is waiting.

use std::collections::VecDeque;
use std::ops::Range;

use futures_util::future::{join, join_all};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest};
use sizegate_net::deadline_in;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::error_code::OFFSET_OUT_OF_RANGE;
use sizegate_protocol::wire::api::STORED_RECORDS_CLIENT_ID;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use super::response::{FETCH_VERSIONS, FetchedPartition, FetchedTopic};
use super::{
    AttemptError, CONSUMER, FETCH_BYTES, INITIAL_BACKOFF, PartitionRange, Position, ReadError,
    Retries, StoredBatch, TopicReader,
};
use crate::client::connection::ResponseSize;
use crate::timeouts::REQUEST_TIMEOUT;

/// The allowance for the parts of a Fetch response other than the records.
const ENVELOPE_BYTES: u32 = 64 << 10;
/// `max_wait_ms` of a Fetch. The requested data exists, so the broker normally does not wait.
const MAX_WAIT_MS: i32 = 500;
/// The maximum number of later partitions in one round of requests. Their entries fit into [`ENVELOPE_BYTES`].
const MAX_PARTITIONS_AHEAD: usize = 512;
/// The bytes that are asked of each leader other than the current partition's.
const OTHER_LEADER_BYTES: u32 = 1 << 20;

/// A cursor over the batches of some partitions.
pub struct Batches<'a> {
    reader: &'a mut TopicReader,
    /// The partitions that are not finished. The first is the current one.
    cursors: VecDeque<Cursor>,
    deleted: u64,
    /// Held for as long as the responses are larger than a fetch.
    large_batch: Option<OwnedSemaphorePermit>,
}

/// The state of one partition.
struct Cursor {
    partition: i32,
    /// The offsets that remain to be read.
    offsets: Range<i64>,
    buffered: VecDeque<StoredBatch>,
    /// The size of the records that were read ahead, or `None` while a request may still include the partition.
    ahead_bytes: Option<usize>,
}

impl Cursor {
    /// Returns the next buffered batch that is in the range.
    fn pop(&mut self) -> Option<StoredBatch> {
        let batch = self.buffered.pop_front()?;
        if self.offsets.is_empty() || batch.base_offset >= self.offsets.end {
            self.offsets.start = self.offsets.end;
            return None;
        }
        self.offsets.start = batch.last_offset.saturating_add(1);
        Some(batch)
    }

    /// Keeps the batches that were read ahead. They are copied, so that they do not hold their whole response.
    fn keep_ahead(&mut self, fetched: &FetchedPartition) {
        self.ahead_bytes = Some(fetched.records_bytes());
        if fetched.error_code == 0 {
            let batches = fetched.copied().batches(self.offsets.start);
            self.buffered = batches.unwrap_or_default();
        }
    }
}

/// One Fetch request.
struct Fetch {
    leader: Option<i32>,
    /// The indexes of its cursors.
    cursors: Vec<usize>,
    max_bytes: u32,
    max_wait_ms: i32,
    /// The size of the largest batch that is accepted.
    max_batch_bytes: u32,
}

/// The kind of a successful or recoverable Fetch response.
enum FetchAnswer {
    InRange,
    Throttled,
    OutOfRange,
}

impl FetchAnswer {
    /// Explains why responses of this kind have no records, although the log had some before the offset `end`.
    fn describe_idle(&self, end: i64) -> String {
        match self {
            Self::InRange => format!(
                "the broker returned no data, although the log had records up to offset {end}. Redpanda does that if \
                 compaction has removed the last record of an idle partition. Write a record to the partition, and try again"
            ),
            Self::Throttled => format!(
                "the broker returned no data and throttled the request. Raise the quota consumer_byte_rate of sizegate's user, \
                 or of the client id {STORED_RECORDS_CLIENT_ID}"
            ),
            Self::OutOfRange => format!("the log ends there instead of at offset {end}"),
        }
    }
}

impl TopicReader {
    /// Returns the batches that contain these offsets, in order. The ranges must be of different partitions.
    pub fn batches(&mut self, ranges: impl IntoIterator<Item = PartitionRange>) -> Batches<'_> {
        let ranges = ranges.into_iter().filter(|it| !it.offsets.is_empty());
        let cursors = ranges.map(|PartitionRange { partition, offsets }| Cursor {
            partition,
            offsets,
            buffered: VecDeque::new(),
            ahead_bytes: None,
        });
        Batches {
            cursors: cursors.collect(),
            reader: self,
            deleted: 0,
            large_batch: None,
        }
    }

    /// Returns the bytes that a request asks of all its partitions together.
    fn response_bytes(&self) -> u32 {
        self.fetch_bytes.max(FETCH_BYTES.min(self.max_batch_bytes))
    }
}

impl Batches<'_> {
    /// Returns the next batch, or `None` at the end. Batches are returned whole, so a partition's first may start before its
    /// range, and its last may extend beyond it. After an error, another call resumes at the same position.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn next(&mut self) -> Result<Option<StoredBatch>, ReadError> {
        let (mut idle_since, mut answered) = (Instant::now(), None::<(_, FetchAnswer)>);
        while let Some(cursor) = self.cursors.front_mut() {
            if let Some(batch) = cursor.pop() {
                return Ok(Some(batch));
            }
            let Range { start, end } = cursor.offsets;
            let position = (cursor.partition, start);
            match answered.take().filter(|(asked, _)| *asked == position) {
                None => idle_since = Instant::now(),
                Some((_, answer)) if idle_since.elapsed() >= self.reader.patience => {
                    return Err(ReadError::Stuck {
                        place: self.reader.place(cursor.partition, Some(start)),
                        why: answer.describe_idle(end),
                    });
                }
                Some(_) => {}
            }
            if start >= end {
                self.skip_partition();
            } else {
                answered = Some((position, self.fetch(position.0, start).await?));
            }
        }
        Ok(None)
    }

    /// Leaves out the rest of the partition of the batch that was just returned.
    pub fn skip_partition(&mut self) {
        self.cursors.pop_front();
    }

    /// Returns the number of offsets that retention or a user deleted before they were read.
    pub const fn deleted(&self) -> u64 {
        self.deleted
    }

    /// Describes the current position.
    pub fn progress(&self) -> String {
        let describe = |cursor: &Cursor| {
            let Range { start, end } = cursor.offsets;
            let place = self.reader.place(cursor.partition, Some(start));
            format!("{place} of {end}")
        };
        self.cursors.front().map(describe).unwrap_or_default()
    }

    /// Fetches the current partition from `offset`, and retries transient failures.
    async fn fetch(&mut self, partition: i32, offset: i64) -> Result<FetchAnswer, ReadError> {
        let mut retries = Retries::start();
        loop {
            let readers = &self.reader.readers;
            self.large_batch =
                (self.large_batch.take()).or_else(|| readers.try_admit_large_batch());
            let was_admitted = self.large_batch.is_some();
            let error = match self.attempt(partition).await {
                Ok(response) => match response.partition(partition) {
                    fetched if fetched.error_code != 0 => AttemptError::Code(fetched.error_code),
                    fetched => {
                        self.keep(&fetched, partition, offset)?;
                        return Ok(if response.is_throttled {
                            FetchAnswer::Throttled
                        } else {
                            FetchAnswer::InRange
                        });
                    }
                },
                Err(error) => error,
            };
            self.large_batch = None;
            match error {
                AttemptError::Code(OFFSET_OUT_OF_RANGE) => {
                    self.skip_to_log_start(partition).await?;
                    return Ok(FetchAnswer::OutOfRange);
                }
                AttemptError::Call(error) if error.is_too_long() && !was_admitted => {
                    self.large_batch = self.reader.readers.admit_large_batch().await;
                    retries = Retries::start();
                }
                // The batch may be another partition's.
                AttemptError::Call(error) if error.is_too_long() && self.stop_reading_ahead() => {}
                error => {
                    let reader = &mut *self.reader;
                    (reader.recover(&mut retries, partition, Some(offset), error)).await?;
                }
            }
        }
    }

    /// Buffers the batches of the current partition.
    fn keep(
        &mut self,
        fetched: &FetchedPartition,
        partition: i32,
        offset: i64,
    ) -> Result<(), ReadError> {
        let batches = fetched.batches(offset).map_err(|what| ReadError::Stuck {
            place: self.reader.place(partition, Some(offset)),
            why: format!("the broker's response does not contain valid record batches ({what})"),
        })?;
        if let Some(cursor) = self.cursors.front_mut() {
            cursor.buffered = batches;
        }
        Ok(())
    }

    /// Keeps all later partitions out of further requests. Returns whether any could still be in one.
    fn stop_reading_ahead(&mut self) -> bool {
        let later = self.cursors.iter_mut().skip(1);
        let unread = later.filter(|cursor| cursor.ahead_bytes.is_none());
        unread.map(|cursor| cursor.ahead_bytes = Some(0)).count() > 0
    }

    /// Sends one round of requests, and keeps what they have read ahead. Returns the response for the current partition.
    async fn attempt(&mut self, partition: i32) -> Result<FetchedTopic, AttemptError> {
        let (own, others) = self.plan(partition);
        let sent = Vec::from_iter(others.iter().map(|fetch| self.send(fetch)));
        let (response, responses) = join(self.send(&own), join_all(sent)).await;
        for (fetch, response) in others.iter().zip(&responses) {
            // The first partition had the whole response to itself, and a failure may concern all of them.
            let tried = if response.is_ok() { 1 } else { usize::MAX };
            for index in fetch.cursors.iter().take(tried) {
                if let Some(cursor) = self.cursors.get_mut(*index) {
                    cursor.ahead_bytes = Some(0);
                }
            }
        }
        let usual_bytes = self.reader.response_bytes().saturating_add(ENVELOPE_BYTES) as usize;
        let all = others.iter().zip(&responses).chain([(&own, &response)]);
        for (fetch, response) in all.filter_map(|(it, answer)| Some((it, answer.as_ref().ok()?))) {
            self.reader
                .received_bytes
                .increase_by(response.bytes as u64);
            let later = fetch.cursors.iter().filter(|index| **index > 0);
            for index in later.filter(|_| response.bytes <= usual_bytes) {
                let Some(cursor) = self.cursors.get_mut(*index) else {
                    continue;
                };
                let fetched = response.partition(cursor.partition);
                if fetched.error_code != 0 || fetched.records_bytes() > 0 {
                    cursor.keep_ahead(&fetched);
                }
            }
        }
        if response.as_ref().is_ok_and(|it| it.bytes <= usual_bytes) {
            self.large_batch = None;
        }
        response
    }

    /// Plans the request for the current partition, and those to other leaders.
    fn plan(&self, partition: i32) -> (Fetch, Vec<Fetch>) {
        let (reader, response_bytes) = (&*self.reader, self.reader.response_bytes());
        let mut own = Fetch {
            leader: reader.leader(partition),
            cursors: vec![0],
            max_bytes: response_bytes,
            max_wait_ms: MAX_WAIT_MS,
            max_batch_bytes: match self.large_batch {
                Some(_) => response_bytes.max(reader.max_batch_bytes),
                None => response_bytes,
            },
        };
        let later = self.cursors.iter().enumerate().skip(1);
        let held_bytes: usize = later.clone().filter_map(|(_, it)| it.ahead_bytes).sum();
        let room_bytes = (response_bytes as usize).saturating_sub(held_bytes);
        let unread = later.filter(|(_, cursor)| room_bytes > 0 && cursor.ahead_bytes.is_none());
        let mut others = Vec::<Fetch>::new();
        for (index, cursor) in unread.take(MAX_PARTITIONS_AHEAD) {
            let leader = reader.leader(cursor.partition);
            if own.leader == leader {
                own.cursors.push(index);
            } else if let Some(fetch) = others.iter_mut().find(|fetch| fetch.leader == leader) {
                fetch.cursors.push(index);
            } else if others.len() < room_bytes.div_euclid(OTHER_LEADER_BYTES as usize) {
                others.push(Fetch {
                    leader,
                    cursors: vec![index],
                    max_bytes: OTHER_LEADER_BYTES,
                    max_wait_ms: 0,
                    max_batch_bytes: response_bytes,
                });
            }
        }
        (own, others)
    }

    async fn send(&self, fetch: &Fetch) -> Result<FetchedTopic, AttemptError> {
        let reader = &*self.reader;
        let cursors = fetch.cursors.iter().filter_map(|at| self.cursors.get(*at));
        let partitions = Vec::from_iter(cursors.map(|cursor| {
            FetchPartition::default()
                .with_partition(cursor.partition)
                .with_current_leader_epoch(-1)
                .with_fetch_offset(cursor.offsets.start)
                .with_partition_max_bytes(reader.fetch_bytes.cast_signed())
        }));
        let topic = FetchTopic::default()
            .with_topic(reader.topic_name())
            .with_partitions(partitions);
        let request = FetchRequest::default()
            .with_replica_id(CONSUMER)
            .with_max_wait_ms(fetch.max_wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(fetch.max_bytes.cast_signed())
            .with_session_id(0)
            .with_session_epoch(-1)
            .with_topics(vec![topic]);
        let size = ResponseSize {
            max_bytes: fetch.max_batch_bytes.saturating_add(ENVELOPE_BYTES),
            expected_bytes: fetch.max_bytes.saturating_add(ENVELOPE_BYTES),
        };
        let mut link = reader.link(fetch.leader).await?;
        // Without a common version, the link reports the error.
        let mut versions = FETCH_VERSIONS.rev();
        let version = versions.find(|version| link.supports(ApiKey::Fetch, *version));
        let version = version.unwrap_or(*FETCH_VERSIONS.end());
        let parse = |body: &_| FetchedTopic::read(body, version);
        let response = link.fetch(&request, version, size, parse, deadline_in(REQUEST_TIMEOUT));
        let response = response.await.map_err(AttemptError::Call)?;
        reader.readers.release(link);
        Ok(response)
    }

    /// Handles `OFFSET_OUT_OF_RANGE` by skipping to the log's current start.
    async fn skip_to_log_start(&mut self, partition: i32) -> Result<(), ReadError> {
        let start = self.reader.offset(partition, Position::Start).await?;
        match self.cursors.front_mut().map(|cursor| &mut cursor.offsets) {
            Some(offsets) if start > offsets.start => {
                let start = start.min(offsets.end);
                self.deleted.increase_by(start.abs_diff(offsets.start));
                offsets.start = start;
            }
            // The offset is beyond the log's end: the leader is behind, or the topic was re-created.
            _ => sleep(INITIAL_BACKOFF).await,
        }
        Ok(())
    }
}
