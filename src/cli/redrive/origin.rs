//! Reads the topic that records return to, to find those that are already back.

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};
use sizegate_cluster::{Position, TopicReader};
use sizegate_protocol::batch::{BatchHeader, RecordParts};
use sizegate_ticket::OpenBatch;
use uuid::Uuid;

use super::transactions::Outcomes;
use crate::cli::batches::Source;

/// The attribute of a batch whose timestamps the broker has replaced.
const LOG_APPEND_TIME: i16 = 0x08;

/// A digest of the fields that identify a record.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::cli) struct Identity([u8; 32]);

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
        Self(digest.finalize().into())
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
    /// A reader that fetches one batch at a time.
    sampler: TopicReader,
    is_compacted: bool,
}

impl<'a> Origin<'a> {
    pub(in crate::cli) async fn open(
        topic: &'a str,
        source: &'a Source<'a>,
    ) -> Result<Self, String> {
        let reader = source.reader(topic).await?;
        let is_compacted = source.cluster.is_compacted(topic).await;
        let is_compacted =
            is_compacted.map_err(|error| format!("the cluster could not be read: {error}"))?;
        Ok(Self {
            topic,
            source,
            reader,
            sampler: source.reader(topic).await?.fetch_bytes(1),
            is_compacted: is_compacted == Some(true),
        })
    }

    /// Returns the topic's id, or nil on a cluster without topic ids.
    pub(in crate::cli) const fn topic_id(&self) -> Uuid {
        self.reader.topic_id()
    }

    pub(in crate::cli) fn partitions(&self) -> Vec<i32> {
        self.reader.partitions()
    }

    pub(in crate::cli) async fn offset(
        &mut self,
        partition: i32,
        at: Position,
    ) -> Result<i64, String> {
        let offset = self.reader.offset(partition, at).await;
        offset.map_err(|error| self.source.describe(&error))
    }

    /// Waits until the last write of an interrupted run is readable, so that it is not sent again.
    pub(in crate::cli) async fn await_replication(&mut self, partition: i32) -> Result<(), String> {
        let replicated = self.reader.await_replication(partition).await;
        replicated.map_err(|error| self.source.describe(&error))
    }

    /// Visits the records of a partition from this offset to its end. Returns the partition's start offset afterwards: records
    /// below it are deleted, and may not have been visited.
    pub(in crate::cli) async fn read(
        &mut self,
        partition: i32,
        from: i64,
        mut visit: impl FnMut(&OpenBatch, &RecordParts),
    ) -> Result<i64, String> {
        let offsets = from..self.offset(partition, Position::End).await?;
        let mut batches = self
            .source
            .range(self.topic, &mut self.reader, partition, offsets);
        while let Some((_, batch)) = batches.next().await? {
            batch.parts().for_each(|(_, parts)| visit(&batch, &parts));
        }
        drop(batches);
        self.offset(partition, Position::Start).await
    }

    /// Reads the outcomes of the transactions of the records at these offsets.
    pub(in crate::cli) async fn outcomes(
        &mut self,
        partition: i32,
        offsets: BTreeSet<i64>,
    ) -> Result<Outcomes, String> {
        let end = self.offset(partition, Position::End).await?;
        let mut batches =
            self.reader
                .batches(partition, offsets.first().copied().unwrap_or(end), end);
        let mut outcomes = Outcomes::of(offsets);
        while !outcomes.is_complete()
            && let Some(batch) = batches
                .next()
                .await
                .map_err(|error| self.source.describe(&error))?
        {
            self.source.pace(batch.bytes.len()).await;
            outcomes.add(&batch);
        }
        Ok(outcomes)
    }

    /// Returns an offset from which on the partition has all records with this timestamp or a later one.
    pub(in crate::cli) async fn offset_since(
        &mut self,
        partition: i32,
        since_ms: i64,
    ) -> Result<i64, String> {
        let end = self.offset(partition, Position::End).await?;
        let found = self.offset(partition, Position::Time(since_ms)).await?;
        let start = self.offset(partition, Position::Start).await?;
        // The broker searches only the first segment that had such a record, and finds nothing if that record is deleted.
        Ok(if found >= end && start > 0 {
            start
        } else {
            found
        })
    }

    /// Returns the first record of the partition's first batch, or `None` if the partition is empty.
    pub(in crate::cli) async fn oldest_record(
        &mut self,
        partition: i32,
    ) -> Result<Option<OldestRecord>, String> {
        let start = self.offset(partition, Position::Start).await?;
        let offsets = start..self.offset(partition, Position::End).await?;
        let mut batches = self
            .source
            .range(self.topic, &mut self.sampler, partition, offsets);
        Ok(batches.next().await?.and_then(|(_, batch)| {
            Some(OldestRecord {
                timestamp_ms: timestamp_ms(batch.header(), &batch.parts().next()?.1),
                has_append_time: batch.header().attributes & LOG_APPEND_TIME != 0,
            })
        }))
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

/// Returns whether a record comes from an earlier topic of the same name. A record without an id belongs to the current one.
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
