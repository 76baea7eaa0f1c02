//! Reads the topic that records return to, to find those that are already back.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use sha2::{Digest as _, Sha256};
use sizegate_cluster::{PartitionRange, Position, ReadError, TopicReader};
use sizegate_policy::settings::SettingsLookup;
use sizegate_protocol::batch::{BatchHeader, RecordParts};
use sizegate_ticket::OpenBatch;
use uuid::Uuid;

use super::transactions::Outcomes;
use crate::cli::batches::Source;

/// The attribute of a batch whose timestamps the broker has replaced.
const LOG_APPEND_TIME: i16 = 0x08;
/// The bytes that are asked of a partition to get its first batch. A larger one needs a request of
/// its own.
const FIRST_BATCH_BYTES: u32 = 64 << 10;

/// The first half of a digest of the fields that identify a record, which is enough to tell records
/// apart. It is never stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::cli) struct Identity([u8; 16]);

impl Identity {
    pub(in crate::cli) fn of(fields: &[&[u8]]) -> Self {
        Self::of_nullable(fields.iter().copied().map(Some))
    }

    /// Digests fields, of which a null one differs from an empty one.
    pub(in crate::cli) fn of_nullable<'a>(fields: impl Iterator<Item = Option<&'a [u8]>>) -> Self {
        let mut digest = Sha256::new();
        for field in fields {
            digest.update(field.map_or(usize::MAX, <[u8]>::len).to_be_bytes());
            digest.update(field.unwrap_or_default());
        }
        let digest: [u8; 32] = digest.finalize().into();
        Self(digest.first_chunk().copied().unwrap_or_default())
    }

    /// Digests further fields.
    pub(in crate::cli) fn and(&self, fields: &[&[u8]]) -> Self {
        Self::of(&[&[self.0.as_slice()], fields].concat())
    }
}

/// The oldest record that a partition retains.
pub(in crate::cli) struct OldestRecord {
    /// The timestamp that consumers see, or −1 if there is none.
    pub timestamp_ms: i64,
    pub has_append_time: bool,
}

/// The topic that records return to.
pub(in crate::cli) struct Origin<'a> {
    topic: &'a str,
    source: &'a Source<'a>,
    reader: TopicReader,
    is_compacted: bool,
}

impl<'a> Origin<'a> {
    /// Opens the topic for a command that only lists records.
    pub(in crate::cli) async fn open(
        topic: &'a str,
        source: &'a Source<'a>,
    ) -> Result<Self, String> {
        Ok(Self {
            topic,
            source,
            reader: source.reader(topic).await?,
            is_compacted: false,
        })
    }

    /// Opens the topic, and reads what [`Origin::obstacle`] needs.
    pub(in crate::cli) async fn open_for_redrive(
        topic: &'a str,
        source: &'a Source<'a>,
    ) -> Result<Self, String> {
        let origin = Self::open(topic, source).await?;
        let settings = source.cluster.read_settings(topic).await;
        let settings =
            settings.map_err(|error| format!("the cluster could not be read: {error}"))?;
        if settings == SettingsLookup::Unread {
            return Err(format!(
                "the cleanup.policy of {topic} could not be read, so it may be compacted: try again"
            ));
        }
        Ok(Self {
            is_compacted: settings.is_compacted(),
            ..origin
        })
    }

    /// Returns the topic's id, or nil on a cluster without topic ids.
    pub(in crate::cli) fn topic_id(&self) -> Uuid {
        self.reader.topic_id()
    }

    pub(in crate::cli) fn partitions(&self) -> Vec<i32> {
        self.reader.partitions()
    }

    fn describe(&self) -> impl Fn(ReadError) -> String + use<'a> {
        let source = self.source;
        |error| source.describe(&error)
    }

    /// Returns the offsets that these partitions have. With `will_write`, it first waits until the
    /// last writes of an interrupted run are readable, so that they are not sent again.
    pub(in crate::cli) async fn ranges(
        &mut self,
        partitions: &[i32],
        will_write: bool,
    ) -> Result<Vec<PartitionRange>, String> {
        let describe = self.describe();
        if will_write {
            let replicated = self.reader.await_replication(partitions).await;
            replicated.map_err(&describe)?;
        }
        self.reader.ranges(partitions).await.map_err(describe)
    }

    /// Visits the records in these ranges, with their partitions. Returns each partition's range
    /// afterwards: records below it are deleted, and may not have been visited.
    pub(in crate::cli) async fn read(
        &mut self,
        mut ranges: Vec<PartitionRange>,
        mut visit: impl FnMut(i32, &OpenBatch, &RecordParts),
    ) -> Result<Vec<PartitionRange>, String> {
        let source = self.source;
        let mut batches = source.batches(self.topic, &mut self.reader, ranges.clone());
        while let Some((partition, batch)) = batches.next().await? {
            for (_, parts) in batch.parts() {
                visit(partition, &batch, &parts);
            }
        }
        drop(batches);
        self.reset_to_log_starts(&mut ranges).await?;
        Ok(ranges)
    }

    async fn reset_to_log_starts(&mut self, ranges: &mut [PartitionRange]) -> Result<(), String> {
        let wanted = Vec::from_iter(ranges.iter().map(|it| (it.partition, Position::Start)));
        let starts = self.reader.offsets(&wanted).await;
        for (range, start) in ranges.iter_mut().zip(starts.map_err(self.describe())?) {
            range.offsets.start = start;
        }
        Ok(())
    }

    /// Reads the outcomes of the transactions of the records at some offsets of each range's
    /// partition.
    pub(in crate::cli) async fn outcomes(
        &mut self,
        ranges: &[PartitionRange],
        offsets: BTreeMap<i32, BTreeSet<i64>>,
    ) -> Result<HashMap<i32, Outcomes>, String> {
        let source = self.source;
        let describe = self.describe();
        let mut batches = self.reader.batches(ranges.iter().filter_map(|range| {
            let first = *offsets.get(&range.partition)?.first()?;
            Some(PartitionRange::new(
                range.partition,
                first..range.offsets.end,
            ))
        }));
        let all = offsets.into_iter().map(|(at, it)| (at, Outcomes::of(it)));
        let mut all: HashMap<_, _> = all.collect();
        while let Some(batch) = batches.next().await.map_err(&describe)? {
            source.pace(batch.bytes.len()).await;
            let outcomes = all.entry(batch.partition).or_default();
            outcomes.add(&batch);
            if outcomes.is_complete() {
                batches.skip_partition();
            }
        }
        Ok(all)
    }

    /// Shortens each range that has a time, so that it still has all records with that timestamp or
    /// a later one.
    pub(in crate::cli) async fn shorten(
        &mut self,
        ranges: &mut [PartitionRange],
        since_ms: impl Fn(i32) -> Option<i64>,
    ) -> Result<(), String> {
        let partitions = ranges.iter().map(|range| range.partition);
        let wanted = partitions.filter_map(|at| Some((at, Position::Time(since_ms(at)?))));
        let wanted = Vec::from_iter(wanted);
        let found = self.reader.offsets(&wanted).await;
        let found = found.map_err(self.describe())?;
        let found: HashMap<_, _> = wanted.iter().map(|(at, _)| *at).zip(found).collect();
        self.reset_to_log_starts(ranges).await?;
        for PartitionRange { partition, offsets } in ranges {
            offsets.start = match found.get(partition) {
                Some(&offset) if (0..offsets.end).contains(&offset) => offset,
                // The broker searches only the first segment that had such a record, and finds
                // nothing if that record is deleted.
                Some(_) if offsets.start == 0 => offsets.end,
                _ => offsets.start,
            };
        }
        Ok(())
    }

    /// Returns the first record of each range's first batch. A partition without records has no
    /// entry.
    pub(in crate::cli) async fn oldest_records(
        &self,
        ranges: Vec<PartitionRange>,
    ) -> Result<HashMap<i32, OldestRecord>, String> {
        let mut reader = self.reader.clone().fetch_bytes(FIRST_BATCH_BYTES);
        let mut batches = self.source.batches(self.topic, &mut reader, ranges);
        let mut oldest = HashMap::new();
        while let Some((partition, batch)) = batches.next().await? {
            oldest.extend(batch.parts().next().map(|(_, parts)| {
                let record = OldestRecord {
                    timestamp_ms: timestamp_ms(batch.header(), &parts),
                    has_append_time: batch.header().attributes & LOG_APPEND_TIME != 0,
                };
                (partition, record)
            }));
            batches.skip_partition();
        }
        Ok(oldest)
    }

    /// Returns the reason why no record can return to this partition.
    pub(in crate::cli) fn obstacle(&self, partition: i32) -> Option<String> {
        let topic = self.topic;
        if !self.partitions().contains(&partition) {
            return Some(format!(
                "partition {partition} of topic {topic} no longer exists"
            ));
        }
        self.is_compacted.then(|| {
            format!(
                "topic {topic} is compacted, so the record could replace a newer value of its key"
            )
        })
    }
}

/// Returns whether a record comes from an earlier topic of the same name. A record without an id
/// belongs to the current one.
pub(in crate::cli) fn is_earlier_topic(recorded_id: Uuid, current_id: Uuid) -> bool {
    recorded_id != current_id && !recorded_id.is_nil() && !current_id.is_nil()
}

/// Returns the timestamp that consumers see, or −1 if there is none.
pub(in crate::cli) const fn timestamp_ms(header: &BatchHeader, parts: &RecordParts) -> i64 {
    if header.attributes & LOG_APPEND_TIME == 0 {
        header
            .base_timestamp_ms
            .wrapping_add(parts.sizes.timestamp_delta)
    } else {
        header.max_timestamp_ms
    }
}
