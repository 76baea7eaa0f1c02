//! Looks up the offsets of many partitions, with one question to each leader.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use sizegate_protocol::batch::BatchHeader;
use tokio::time::{Instant, sleep};

use super::lookups::{LookupQuestion, Method, Wanted};
use super::{AttemptError, INITIAL_BACKOFF, ReadError, Retries, TopicReader};
use crate::client::responses::AUTHORIZATION_ERRORS;

/// The time in which healthy replicas copy a record.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);

/// A position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// The log start offset.
    Start,
    /// The high watermark, just after the last record.
    End,
    /// The first record at or after this time, in milliseconds since the Unix epoch. Its offset is
    /// negative if the broker finds none, which also happens if the first segment with such a
    /// record has deleted it.
    Time(i64),
}

impl Position {
    fn timestamp(self) -> i64 {
        match self {
            Self::Start => -2,
            Self::End => -1,
            Self::Time(ms) => ms.max(0),
        }
    }
}

/// Consecutive offsets of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionRange {
    /// The partition.
    pub partition: i32,
    /// The offsets.
    pub offsets: Range<i64>,
}

impl PartitionRange {
    /// Creates a range.
    pub const fn new(partition: i32, offsets: Range<i64>) -> Self {
        Self { partition, offsets }
    }

    /// Returns at most this many offsets at the end of the range.
    #[must_use]
    pub fn newest(&self, count: i64) -> Self {
        let Range { start, end } = self.offsets;
        Self::new(self.partition, start.max(end.saturating_sub(count))..end)
    }
}

impl TopicReader {
    /// Returns the offset of a position in each of several different partitions.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn offsets(&mut self, wanted: &[(i32, Position)]) -> Result<Vec<i64>, ReadError> {
        let is_by_time = wanted.iter().any(|(_, at)| matches!(at, Position::Time(_)));
        let method = if is_by_time {
            Method::ByTime
        } else {
            Method::Consumer
        };
        self.look_up(method, wanted).await
    }

    /// Returns the offset of a position in one partition.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn offset(&mut self, partition: i32, at: Position) -> Result<i64, ReadError> {
        Ok(self.offsets(&[(partition, at)]).await?.remove(0))
    }

    /// Returns the offsets that each partition's log has.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn ranges(&mut self, partitions: &[i32]) -> Result<Vec<PartitionRange>, ReadError> {
        let starts = self.offsets(&each_at(partitions, Position::Start)).await?;
        let ends = self.offsets(&each_at(partitions, Position::End)).await?;
        let ranges = partitions.iter().zip(starts).zip(ends);
        let ranges = ranges.map(|((&at, start), end)| PartitionRange::new(at, start..end));
        Ok(ranges.collect())
    }

    /// Like [`TopicReader::ranges`], from the first record at or after a time. If the broker finds
    /// none although the last batch is that recent, the whole log is returned.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn ranges_since(
        &mut self,
        partitions: &[i32],
        since_ms: i64,
    ) -> Result<Vec<PartitionRange>, ReadError> {
        let wanted = each_at(partitions, Position::Time(since_ms));
        let found = self.offsets(&wanted).await?;
        let mut ranges = self.ranges(partitions).await?;
        let mut last_offsets = Vec::new();
        for (range, found) in ranges.iter().zip(&found) {
            if *found < 0 && range.offsets.start > 0 {
                last_offsets.push(range.newest(1));
            }
        }
        let mut last_batches = self.batches(last_offsets);
        let mut recent = Vec::new();
        while let Some(batch) = last_batches.next().await? {
            let header = BatchHeader::read(&batch.bytes);
            if header.is_ok_and(|header| header.max_timestamp_ms >= since_ms) {
                recent.push(batch.partition);
            }
        }
        for (range, found) in ranges.iter_mut().zip(found) {
            if found >= 0 {
                range.offsets.start = found;
            } else if !recent.contains(&range.partition) {
                range.offsets.start = range.offsets.end;
            }
        }
        Ok(ranges)
    }

    /// Waits until consumers can read every record that the partitions' leaders have now. With
    /// `acks=1`, a record is acknowledged before that. Returns the end of each leader's log.
    ///
    /// # Errors
    /// A high watermark does not advance, or see [`ReadError`].
    pub async fn await_replication(&mut self, partitions: &[i32]) -> Result<Vec<i64>, ReadError> {
        let wanted = each_at(partitions, Position::End);
        let log_ends = self.look_up(Method::Replica, &wanted).await?;
        let started = Instant::now();
        loop {
            let ends = self.offsets(&wanted).await?;
            let mut all = partitions.iter().zip(ends).zip(&log_ends);
            let Some(((partition, end), log_end)) = all.find(|((_, end), log_end)| end < log_end)
            else {
                return Ok(log_ends);
            };
            if started.elapsed() >= REPLICATION_TIMEOUT {
                return Err(ReadError::Stuck {
                    place: self.place(*partition, Some(end)),
                    why: format!(
                        "the log ends at offset {log_end}, but the high watermark does not \
                         advance. Restore the partition's in-sync replicas"
                    ),
                });
            }
            sleep(INITIAL_BACKOFF).await;
        }
    }

    /// Asks for the offsets that are still missing, until all are known or the first missing one
    /// fails permanently.
    async fn look_up(
        &mut self,
        mut method: Method,
        wanted: &[(i32, Position)],
    ) -> Result<Vec<i64>, ReadError> {
        self.waiting_since = Instant::now();
        let mut found = HashMap::new();
        let mut retries = Retries::start();
        loop {
            let mut by_leader = BTreeMap::<_, Vec<_>>::new();
            for &(partition, at) in wanted {
                if !found.contains_key(&partition) {
                    let of_leader = by_leader.entry(self.leader(partition)).or_default();
                    of_leader.push((partition, at));
                }
            }
            let mut asked = Vec::new();
            for (leader, wanted) in &by_leader {
                for page in wanted.chunks(method.max_partitions()) {
                    asked.push(self.ask(*leader, method, page));
                }
            }
            let mut failures = BTreeMap::new();
            for (partition, answer) in join_all(asked).await.into_iter().flatten() {
                match answer {
                    Ok(offset) => {
                        found.insert(partition, offset);
                        // The rest may only need more rounds, as behind a full queue.
                        retries = Retries::start();
                    }
                    Err(error) => {
                        failures.insert(partition, error);
                    }
                }
            }
            let Some((partition, error)) = failures.pop_first() else {
                let offsets = wanted.iter().filter_map(|(at, _)| found.get(at));
                return Ok(offsets.copied().collect());
            };
            match error {
                // From Kafka 4.5 on, the debugging replica needs ClusterAction. The end of the
                // current epoch is the same offset, and needs only Describe.
                AttemptError::Code(code)
                    if method == Method::Replica && AUTHORIZATION_ERRORS.contains(&code) =>
                {
                    method = Method::EpochEnd;
                }
                error => self.recover(&mut retries, partition, None, error).await?,
            }
        }
    }

    /// Asks one leader, and returns each partition's answer.
    async fn ask(
        &self,
        leader: Option<i32>,
        method: Method,
        wanted: &[(i32, Position)],
    ) -> Vec<(i32, Result<i64, AttemptError>)> {
        let partitions = wanted.iter().map(|(partition, at)| {
            let leader = self.layout.leaders.get(partition);
            let wanted = Wanted {
                timestamp: at.timestamp(),
                leader_epoch: leader.map_or(-1, |leader| leader.epoch),
            };
            (*partition, wanted)
        });
        let question = LookupQuestion {
            method,
            topic: self.topic.clone(),
            partitions: partitions.collect(),
        };
        let answers = async {
            let lookups = self.readers.lookups(self.address(leader)?);
            let answer = lookups.ask(question, self.waiting_since).await;
            answer.map_err(AttemptError::Call)
        };
        let partitions = wanted.iter().map(|(partition, _)| *partition);
        match answers.await {
            Ok(answers) => {
                let answers = answers.into_iter().map(|it| it.map_err(AttemptError::Code));
                partitions.zip(answers).collect()
            }
            Err(error) => partitions.map(|at| (at, Err(error.clone()))).collect(),
        }
    }
}

fn each_at(partitions: &[i32], at: Position) -> Vec<(i32, Position)> {
    Vec::from_iter(partitions.iter().map(|partition| (*partition, at)))
}
