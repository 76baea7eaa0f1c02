//! Returns the batches of several partitions, one partition after the other, and fetches later
//! partitions along with the current one.
//!
//! Invariants:
//! * The position passes an offset only if its batch was returned or the broker reports it as
//!   deleted ([`Batches::deleted`]). An empty response never ends a partition.
//! * Reading ahead only adds batches. Its failures are ignored, and recur when their partition
//!   becomes the current one.

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::pin;

use futures_util::future::{Either, join_all, maybe_done, select};
use kafka_protocol::messages::fetch_request::FetchPartition;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::error_code::OFFSET_OUT_OF_RANGE;
use sizegate_protocol::wire::api::STORED_RECORDS_CLIENT_ID;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use super::cursor::Cursor;
use super::fetches::{FetchAnswer, FetchQuestion};
use super::plan::{Fetch, Sizes, plan};
use super::response::{FetchedPartition, FetchedTopic};
use super::{
    AttemptError, INITIAL_BACKOFF, PartitionRange, Position, ReadError, Retries, StoredBatch,
    TopicReader,
};

/// The size of a batch that every reader may hold, regardless of its share: the brokers' default
/// limit.
const ORDINARY_BATCH_BYTES: u32 = 1 << 20;

/// A cursor over the batches of some partitions.
pub struct Batches<'a> {
    pub(super) reader: &'a mut TopicReader,
    /// The partitions that are not finished. The first is the current one.
    cursors: VecDeque<Cursor>,
    deleted: u64,
    /// The size of the largest batch in this reader's latest response.
    batch_bytes: Option<u32>,
    /// The size of the records that the latest round of requests has returned.
    round_bytes: u32,
    sharing: Sharing,
    /// The permit for a large batch, held from its response until the next request.
    large_batch: Option<OwnedSemaphorePermit>,
}

type FetchResult = Result<FetchAnswer, AttemptError>;

/// The number of other topics that may share the next request. It is reduced whenever they leave no
/// room for the current partition.
#[derive(Clone, Copy)]
enum Sharing {
    Many,
    Few,
    Alone,
}

impl Sharing {
    const fn fewer(self) -> Self {
        match self {
            Self::Many => Self::Few,
            Self::Few | Self::Alone => Self::Alone,
        }
    }
}

/// The response to the latest Fetch for the current partition.
struct Answered {
    /// The partition and the offset that were asked for.
    position: (i32, i64),
    outcome: Outcome,
    /// The response's arrival. The reader may get it a quota's pause later, when the other requests
    /// of its round have ended.
    at: Instant,
}

/// The kind of a successful or recoverable Fetch response.
enum Outcome {
    InRange,
    Throttled,
    OutOfRange,
}

impl Outcome {
    /// Explains why responses of this kind have no records, although the log had some before the
    /// offset `end`.
    fn describe_idle(&self, end: i64) -> String {
        match self {
            Self::InRange => format!(
                "the broker returned no data, although the log had records up to offset {end}. With tiered storage, raise the \
                 brokers' remote.fetch.max.wait.ms, or their quota remote.log.manager.fetch.max.bytes.per.second. On Redpanda, \
                 compaction may have removed the last record of an idle partition: write a record to it, and try again"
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
    /// Returns the batches that contain these offsets, in order. The ranges must be of different
    /// partitions.
    pub fn batches(&mut self, ranges: impl IntoIterator<Item = PartitionRange>) -> Batches<'_> {
        let ranges = ranges.into_iter().filter(|it| !it.offsets.is_empty());
        Batches {
            cursors: ranges.map(Cursor::new).collect(),
            reader: self,
            deleted: 0,
            batch_bytes: None,
            round_bytes: 0,
            sharing: Sharing::Many,
            large_batch: None,
        }
    }
}

impl Batches<'_> {
    /// Returns the next batch, or `None` at the end. Batches are returned whole, so a partition's
    /// first may start before its range, and its last may extend beyond it. After an error, another
    /// call resumes at the same position.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn next(&mut self) -> Result<Option<StoredBatch>, ReadError> {
        let mut idle_since = Instant::now();
        let mut answered = None::<Answered>;
        while let Some(cursor) = self.cursors.front_mut() {
            if let Some(batch) = cursor.pop() {
                return Ok(Some(batch));
            }
            let Range { start, end } = cursor.offsets;
            let position = (cursor.partition, start);
            if start < end {
                // The wait for a turn is not idle time.
                self.reader.take_turn().await;
            }
            if let Some(answered) = &answered
                && matches!(answered.outcome, Outcome::InRange | Outcome::Throttled)
            {
                // The other readers use the same quotas, so their records also reset the timeout.
                // Kafka reports no throttle time for its quota on remote reads.
                idle_since = idle_since.max(self.reader.readers.latest_records().at);
            }
            match answered.take().filter(|it| it.position == position) {
                None => {
                    idle_since = Instant::now();
                    self.reader.waiting_since = idle_since;
                }
                Some(it) if it.at.duration_since(idle_since) >= self.reader.stall_timeout => {
                    return Err(ReadError::Stuck {
                        place: self.reader.place(cursor.partition, Some(start)),
                        why: it.outcome.describe_idle(end),
                    });
                }
                Some(_) => {}
            }
            if start >= end {
                self.skip_partition();
            } else {
                answered = Some(self.fetch(position.0, start).await?);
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
        self.cursors.front().map_or_default(describe)
    }

    /// Fetches the current partition from `offset`, and retries transient failures.
    async fn fetch(&mut self, partition: i32, offset: i64) -> Result<Answered, ReadError> {
        let answered = |outcome, at| Answered {
            position: (partition, offset),
            outcome,
            at,
        };
        let mut retries = Retries::start();
        loop {
            self.large_batch = None;
            let error = match self.attempt().await {
                Ok(answer) => match answer.fetched.partition(partition) {
                    fetched if fetched.error_code == OFFSET_OUT_OF_RANGE => {
                        // The lookup must not hold the permit for a large batch.
                        drop(answer.large_batch);
                        self.skip_to_log_start(partition).await?;
                        return Ok(answered(Outcome::OutOfRange, answer.received_at));
                    }
                    fetched if fetched.error_code != 0 => AttemptError::Code(fetched.error_code),
                    fetched if fetched.is_left_out() && !answer.was_first => {
                        self.sharing = self.sharing.fewer();
                        continue;
                    }
                    fetched => {
                        self.keep(&fetched, partition, offset)?;
                        self.large_batch = answer.large_batch;
                        let outcome = if answer.is_throttled {
                            Outcome::Throttled
                        } else {
                            Outcome::InRange
                        };
                        return Ok(answered(outcome, answer.received_at));
                    }
                },
                Err(error) => error,
            };
            match error {
                // A lasting failure may be that of a later partition, so retry without those.
                AttemptError::Call(it)
                    if (!it.error.is_transient() || retries.failing_since.is_some())
                        && self.is_reading_ahead() =>
                {
                    self.stop_reading_ahead();
                }
                error => {
                    let reader = &mut *self.reader;
                    reader
                        .recover(&mut retries, partition, Some(offset), error)
                        .await?;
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
            let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
            self.batch_bytes = Some(bytes);
            self.reader.readers.note_records(bytes);
            self.sharing = Sharing::Many;
        }
        if let Some(cursor) = self.cursors.front_mut() {
            cursor.buffered = batches;
        }
        Ok(())
    }

    /// Returns whether a request may still include a later partition.
    fn is_reading_ahead(&self) -> bool {
        let mut later = self.cursors.iter().skip(1);
        later.any(|cursor| cursor.ahead_bytes.is_none())
    }

    /// Excludes all later partitions from further requests.
    fn stop_reading_ahead(&mut self) {
        for cursor in self.cursors.iter_mut().skip(1) {
            cursor.ahead_bytes.get_or_insert(0);
        }
    }

    /// Asks one round of questions, and buffers the batches of later partitions. Returns the answer
    /// for the current partition.
    async fn attempt(&mut self) -> FetchResult {
        let reader = &*self.reader;
        let readers = &reader.readers;
        let batch_bytes = self
            .batch_bytes
            .unwrap_or_else(|| readers.latest_records().batch_bytes);
        let mut share_bytes = readers.share_bytes();
        // A batch that exceeds its share needs a request of its own, and each broker has only a few
        // in flight.
        if batch_bytes <= ORDINARY_BATCH_BYTES {
            let next_batch_bytes = batch_bytes.saturating_add(batch_bytes / 16);
            share_bytes = share_bytes.max(next_batch_bytes.min(ORDINARY_BATCH_BYTES));
        }
        let sizes = Sizes {
            share_bytes: share_bytes
                .min(reader.response_bytes)
                .min(reader.max_batch_bytes),
            batch_bytes,
        };
        let (own, others) = plan(&self.cursors, |partition| reader.leader(partition), sizes);
        let (answer, answers) = self.ask_round(&own, &others, sizes).await;

        self.round_bytes = 0;
        for (fetch, answer) in others.iter().zip(&answers) {
            self.keep_ahead(fetch, answer.as_ref().ok());
        }
        let answer = answer?;
        self.keep_ahead(&own, Some(&answer));
        Ok(answer)
    }

    /// Asks all questions at once. If the current partition has a large batch, the others' answers
    /// are not awaited, because they may be queued behind a request that waits for the same permit.
    async fn ask_round(
        &self,
        own: &Fetch,
        others: &[Fetch],
        sizes: Sizes,
    ) -> (FetchResult, Vec<FetchResult>) {
        let ahead = Vec::from_iter(others.iter().map(|fetch| self.ask(fetch, sizes)));
        let mut ahead = pin!(maybe_done(join_all(ahead)));
        let answer = match select(pin!(self.ask(own, sizes)), ahead.as_mut()).await {
            Either::Left((answer, _)) => answer,
            Either::Right(((), own)) => own.await,
        };
        if !answer.as_ref().is_ok_and(|it| it.large_batch.is_some()) {
            ahead.as_mut().await;
        }
        (answer, ahead.take_output().unwrap_or_default())
    }

    /// Buffers the batches of later partitions from an answer. After a failure, they are not read
    /// ahead any more.
    fn keep_ahead(&mut self, fetch: &Fetch, answer: Option<&FetchAnswer>) {
        let bytes = answer.map_or(0, |answer| answer.fetched.records_bytes());
        self.reader.received_bytes.increase_by(bytes as u64);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.round_bytes = self.round_bytes.saturating_add(bytes);
        for (nth, index) in fetch.cursors.iter().enumerate() {
            let cursor = match self.cursors.get_mut(*index) {
                Some(cursor) if *index > 0 => cursor,
                _ => continue,
            };
            match answer {
                None => cursor.ahead_bytes = Some(0),
                Some(answer) if answer.large_batch.is_none() => {
                    let fetched = answer.fetched.partition(cursor.partition);
                    // A partition that was left out is requested again, unless it had the whole
                    // response to itself. A throttled response proves nothing, because Kafka always
                    // leaves it empty.
                    let had_all_room = nth == 0 && answer.was_first && !answer.is_throttled;
                    if had_all_room || !fetched.is_left_out() {
                        cursor.keep_ahead(&fetched);
                    }
                }
                Some(_) => {}
            }
        }
    }

    async fn ask(&self, fetch: &Fetch, sizes: Sizes) -> FetchResult {
        let reader = &*self.reader;
        let fetches = reader.readers.fetches(reader.address(fetch.leader)?);
        let question = self.question(fetch, sizes);
        let is_current = question.is_current;
        let answer = fetches.ask(question, reader.waiting_since).await;
        let mut answer = answer.map_err(AttemptError::Call)?;
        // Holding the permit for a later partition would block the current one's large batch.
        if !is_current && answer.large_batch.is_some() {
            answer.large_batch = None;
            answer.fetched = FetchedTopic::default();
        }
        Ok(answer)
    }

    fn question(&self, fetch: &Fetch, sizes: Sizes) -> FetchQuestion {
        let reader = &*self.reader;
        let is_current = fetch.cursors.first() == Some(&0);
        let partition_bytes = reader.fetch_bytes.min(fetch.max_bytes);
        let cursors = fetch.cursors.iter().filter_map(|at| self.cursors.get(*at));
        let partitions = Vec::from_iter(cursors.clone().map(|cursor| {
            FetchPartition::default()
                .with_partition(cursor.partition)
                .with_current_leader_epoch(-1)
                .with_fetch_offset(cursor.offsets.start)
                .with_partition_max_bytes(partition_bytes.cast_signed())
        }));
        let all_bytes = partition_bytes.saturating_mul(partitions.len() as u32);
        let max_bytes = fetch.max_bytes.min(all_bytes);
        let remaining_bytes = cursors.map(Cursor::remaining_bytes).max().unwrap_or(0);
        let known_bytes = remaining_bytes.max(self.round_bytes.into());
        let known_bytes = known_bytes.min(max_bytes.into()) as u32;
        // Only the first partition of a request gets a batch that exceeds its limit.
        let has_large_batches = self
            .batch_bytes
            .is_some_and(|bytes| bytes > partition_bytes);
        let expected_bytes = match self.sharing {
            _ if has_large_batches => None,
            Sharing::Many => Some(known_bytes),
            Sharing::Few => Some(known_bytes.max(sizes.share_bytes / 8)),
            Sharing::Alone => None,
        };
        let usual_batch_bytes = sizes.share_bytes.max(ORDINARY_BATCH_BYTES);
        let usual_batch_bytes = usual_batch_bytes.min(reader.max_batch_bytes);
        FetchQuestion {
            topic: reader.topic.clone(),
            partitions,
            max_bytes,
            expected_bytes,
            usual_batch_bytes,
            max_batch_bytes: if is_current {
                reader.max_batch_bytes
            } else {
                usual_batch_bytes
            },
            is_current,
            max_pause: reader.stall_timeout,
        }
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
            // The offset is beyond the log's end: the leader is behind, or the topic was
            // re-created.
            _ => sleep(INITIAL_BACKOFF).await,
        }
        Ok(())
    }
}
