//! Looks up the offsets of many partitions, with one request to each leader.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest};
use sizegate_net::deadline_in;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::error_code::UNKNOWN_TOPIC_OR_PARTITION;
use tokio::time::{Instant, sleep};

use super::readers::settle;
use super::{AttemptError, CONSUMER, INITIAL_BACKOFF, ReadError, Retries, TopicReader};
use crate::timeouts::REQUEST_TIMEOUT;

/// `ListOffsetsRequest.DEBUGGING_REPLICA_ID`, for which the latest offset is the log's end instead of the high watermark.
const DEBUGGING_REPLICA: BrokerId = BrokerId(-2);
/// The time in which healthy replicas copy a record.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);

/// A position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// The log start offset.
    Start,
    /// The high watermark, just after the last record.
    End,
    /// The first record at or after this time, in milliseconds since the Unix epoch. Its offset is negative if the broker finds
    /// none, which also happens if the first segment with such a record has deleted it.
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
        self.list_offsets(CONSUMER, wanted).await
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

    /// Like [`TopicReader::ranges`], from the first record at or after a time. If the broker finds none although the last batch
    /// is that recent, the whole log is returned.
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
        let (mut last_batches, mut recent) = (self.batches(last_offsets), Vec::new());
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

    /// Waits until consumers can read every record that the partitions' leaders have now. With `acks=1`, a record is
    /// acknowledged before that.
    ///
    /// # Errors
    /// A high watermark does not advance, or see [`ReadError`].
    pub async fn await_replication(&mut self, partitions: &[i32]) -> Result<(), ReadError> {
        let wanted = each_at(partitions, Position::End);
        let log_ends = self.list_offsets(DEBUGGING_REPLICA, &wanted).await?;
        let started = Instant::now();
        loop {
            let ends = self.offsets(&wanted).await?;
            let mut all = partitions.iter().zip(ends).zip(&log_ends);
            let Some(((partition, end), log_end)) = all.find(|((_, end), log_end)| end < log_end)
            else {
                return Ok(());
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

    /// Asks for the offsets that are still missing, until all are known or the first missing one fails permanently.
    async fn list_offsets(
        &mut self,
        replica: BrokerId,
        wanted: &[(i32, Position)],
    ) -> Result<Vec<i64>, ReadError> {
        let (mut found, mut retries) = (HashMap::new(), Retries::start());
        loop {
            let mut by_leader = BTreeMap::<_, Vec<_>>::new();
            for &(partition, at) in wanted {
                if !found.contains_key(&partition) {
                    let of_leader = by_leader.entry(self.leader(partition)).or_default();
                    of_leader.push((partition, at));
                }
            }
            let mut failures = BTreeMap::new();
            let asked = by_leader
                .iter()
                .map(|(leader, wanted)| self.ask(*leader, replica, wanted));
            for (partition, answer) in join_all(Vec::from_iter(asked)).await.into_iter().flatten() {
                match answer {
                    Ok(offset) => drop(found.insert(partition, offset)),
                    Err(error) => drop(failures.insert(partition, error)),
                }
            }
            let Some((partition, error)) = failures.pop_first() else {
                let offsets = wanted.iter().filter_map(|(at, _)| found.get(at));
                return Ok(offsets.copied().collect());
            };
            self.recover(&mut retries, partition, None, error).await?;
        }
    }

    /// Sends one request, and returns each partition's answer. A failure of the whole request is that of its first partition.
    async fn ask(
        &self,
        leader: Option<i32>,
        replica: BrokerId,
        wanted: &[(i32, Position)],
    ) -> Vec<(i32, Result<i64, AttemptError>)> {
        let partitions = wanted.iter().map(|(partition, at)| {
            ListOffsetsPartition::default()
                .with_partition_index(*partition)
                .with_timestamp(at.timestamp())
        });
        let topic = ListOffsetsTopic::default()
            .with_name(self.topic_name())
            .with_partitions(partitions.collect());
        let request = ListOffsetsRequest::default()
            .with_replica_id(replica)
            .with_topics(vec![topic]);
        let response = async {
            let mut link = self.link(leader).await?;
            let response = link.call(&request, deadline_in(REQUEST_TIMEOUT)).await;
            let response = response.map_err(AttemptError::Call)?;
            self.readers.release(link);
            Ok(response)
        };
        let permit = self.readers.admit(0).await;
        let response = response.await;
        settle(
            permit,
            response.as_ref().err().and_then(AttemptError::call_error),
        );
        let response = match response {
            Ok(response) => response,
            Err(error) => return Vec::from_iter(wanted.first().map(|(at, _)| (*at, Err(error)))),
        };
        let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        let parts: HashMap<_, _> = parts.map(|part| (part.partition_index, part)).collect();
        let answer = |partition| match parts.get(partition) {
            Some(part) if part.error_code == 0 => Ok(part.offset),
            Some(part) => Err(AttemptError::Code(part.error_code)),
            None => Err(AttemptError::Code(UNKNOWN_TOPIC_OR_PARTITION)),
        };
        wanted.iter().map(|(at, _)| (*at, answer(at))).collect()
    }
}

fn each_at(partitions: &[i32], at: Position) -> Vec<(i32, Position)> {
    Vec::from_iter(partitions.iter().map(|partition| (*partition, at)))
}
