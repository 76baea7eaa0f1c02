//! Returns the batches of several partitions, one partition after the other, and fetches later partitions along with the
//! current one.
//!
//! Invariants:
//! * The position passes an offset only if its batch was returned or the broker reports it as deleted ([`Batches::deleted`]).
//!   An empty response never ends a partition.
//! * Reading ahead only adds batches. Any failure is ignored, and is met again when its partition is the current one.
//! * A large batch waits in the socket until it may be held, so that it is downloaded once.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::{join, join_all};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest};
use sizegate_net::deadline_in;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::error_code::OFFSET_OUT_OF_RANGE;
use sizegate_protocol::wire::api::STORED_RECORDS_CLIENT_ID;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use super::cursor::Cursor;
use super::plan::{Fetch, Sizes, plan};
use super::readers::settle;
use super::response::{FETCH_VERSIONS, FetchedPartition, FetchedTopic};
use super::{
    AttemptError, CONSUMER, INITIAL_BACKOFF, PartitionRange, Position, ReadError, Retries,
    StoredBatch, TopicReader,
};
use crate::timeouts::REQUEST_TIMEOUT;

/// The allowance for the parts of a Fetch response other than the records.
const ENVELOPE_BYTES: u32 = 64 << 10;
/// The size of a batch that every reader may hold, whatever its share is: the brokers' default limit.
const ORDINARY_BATCH_BYTES: u32 = 1 << 20;
/// `max_wait_ms` of a Fetch. The requested data exists, so the broker normally does not wait.
const MAX_WAIT_MS: i32 = 500;

/// A cursor over the batches of some partitions.
pub struct Batches<'a> {
    pub(super) reader: &'a mut TopicReader,
    /// The partitions that are not finished. The first is the current one.
    cursors: VecDeque<Cursor>,
    deleted: u64,
    /// The size of the largest batch in this reader's latest response.
    batch_bytes: Option<u32>,
    /// Held from a response that is larger than a fetch until the next request.
    large_batch: Option<OwnedSemaphorePermit>,
}

/// A response, with the permission to hold it if it is larger than a fetch.
type Response = (FetchedTopic, Option<OwnedSemaphorePermit>);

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
        Batches {
            cursors: ranges.map(Cursor::new).collect(),
            reader: self,
            deleted: 0,
            batch_bytes: None,
            large_batch: None,
        }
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
            if let Some((_, FetchAnswer::Throttled)) = answered {
                // The other readers use the same quota.
                idle_since = idle_since.max(self.reader.readers.latest_records().at);
            }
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
        self.large_batch = None;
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
            self.large_batch = None;
            let error = match self.attempt().await {
                Ok(response) => match response.partition(partition) {
                    fetched if fetched.error_code != 0 => AttemptError::Code(fetched.error_code),
                    fetched => {
                        self.keep(&fetched, partition, offset)?;
                        return Ok(if response.throttle_time.is_zero() {
                            FetchAnswer::InRange
                        } else {
                            FetchAnswer::Throttled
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
        if let Some(bytes) = batches.iter().map(|batch| batch.bytes.len()).max() {
            let bytes = *self
                .batch_bytes
                .insert(u32::try_from(bytes).unwrap_or(u32::MAX));
            self.reader.readers.note_records(bytes);
        }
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
    async fn attempt(&mut self) -> Result<FetchedTopic, AttemptError> {
        let (reader, readers) = (&*self.reader, self.reader.readers.clone());
        let share_bytes = readers
            .share_bytes()
            .min(reader.response_bytes)
            .min(reader.max_batch_bytes);
        let permit = readers.admit(share_bytes).await;
        let sizes = Sizes {
            share_bytes,
            batch_bytes: self
                .batch_bytes
                .unwrap_or_else(|| readers.latest_records().batch_bytes),
        };
        let (own, others) = plan(&self.cursors, |partition| reader.leader(partition), sizes);
        let sent = Vec::from_iter(others.iter().map(|fetch| self.send(fetch, sizes)));
        let (response, responses) = join(self.send(&own, sizes), join_all(sent)).await;

        let answers = responses.iter().chain([&response]).flatten();
        let throttle_time = answers.map(|(it, _)| it.throttle_time).max();
        match throttle_time.filter(|time| *time > Duration::ZERO) {
            Some(time) => permit.throttled(time.min(reader.patience)),
            None => settle(
                permit,
                response.as_ref().err().and_then(AttemptError::call_error),
            ),
        }
        for (fetch, response) in others.iter().zip(&responses) {
            self.keep_ahead(fetch, response.as_ref().ok());
        }
        let response = response?;
        self.keep_ahead(&own, Some(&response));
        self.large_batch = response.1;
        Ok(response.0)
    }

    /// Keeps what a request has read of later partitions. After a failure, they are not read ahead any more.
    fn keep_ahead(&mut self, fetch: &Fetch, response: Option<&Response>) {
        let bytes = response.map_or(0, |(response, _)| response.bytes);
        self.reader.received_bytes.increase_by(bytes as u64);
        for (nth, index) in fetch
            .cursors
            .iter()
            .enumerate()
            .filter(|(_, index)| **index > 0)
        {
            let Some(cursor) = self.cursors.get_mut(*index) else {
                continue;
            };
            match response {
                None => cursor.ahead_bytes = Some(0),
                Some((response, None)) if response.throttle_time.is_zero() => {
                    let fetched = response.partition(cursor.partition);
                    // The first partition had the whole response to itself.
                    if nth == 0 || fetched.error_code != 0 || fetched.records_bytes() > 0 {
                        cursor.keep_ahead(&fetched);
                    }
                }
                Some(_) => {}
            }
        }
    }

    async fn send(&self, fetch: &Fetch, sizes: Sizes) -> Result<Response, AttemptError> {
        let (reader, is_current) = (&*self.reader, fetch.cursors.first() == Some(&0));
        let cursors = fetch.cursors.iter().filter_map(|at| self.cursors.get(*at));
        let partitions = Vec::from_iter(cursors.map(|cursor| {
            FetchPartition::default()
                .with_partition(cursor.partition)
                .with_current_leader_epoch(-1)
                .with_fetch_offset(cursor.offsets.start)
                .with_partition_max_bytes(reader.fetch_bytes.min(fetch.max_bytes).cast_signed())
        }));
        let topic = FetchTopic::default()
            .with_topic(reader.topic_name())
            .with_partitions(partitions);
        let request = FetchRequest::default()
            .with_replica_id(CONSUMER)
            .with_max_wait_ms(if is_current { MAX_WAIT_MS } else { 0 })
            .with_min_bytes(1)
            .with_max_bytes(fetch.max_bytes.cast_signed())
            .with_session_id(0)
            .with_session_epoch(-1)
            .with_topics(vec![topic]);
        let usual_bytes = sizes
            .share_bytes
            .max(ORDINARY_BATCH_BYTES)
            .min(reader.max_batch_bytes);
        let max_bytes = if is_current {
            reader.max_batch_bytes
        } else {
            usual_bytes
        };
        let [usual_bytes, max_bytes] =
            [usual_bytes, max_bytes].map(|it| it.saturating_add(ENVELOPE_BYTES));
        let mut link = reader.link(fetch.leader).await?;
        // Without a common version, the link reports the error.
        let mut versions = FETCH_VERSIONS.rev();
        let version = versions.find(|version| link.supports(ApiKey::Fetch, *version));
        let version = version.unwrap_or(*FETCH_VERSIONS.end());
        let announced =
            link.start_fetch(&request, version, max_bytes, deadline_in(REQUEST_TIMEOUT));
        let announced = announced.await.map_err(AttemptError::Call)?;
        let mut large_batch = None;
        if announced.bytes > usual_bytes {
            large_batch = reader.readers.admit_large_batch().await;
        }
        let response = link.finish_fetch(announced, usual_bytes, |body| {
            FetchedTopic::read(body, version)
        });
        let response = response.await.map_err(AttemptError::Call)?;
        reader.readers.release(link);
        Ok((response, large_batch))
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
