//! Finds the erased records that are their key's latest in a compacted topic. Consumers skip such a
//! record, so they keep the key's earlier value.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::Serialize;
use sizegate_cluster::{Cluster, ReadError};
use sizegate_policy::commands::{AclResource, Commands};
use sizegate_protocol::batch::{BatchHeader, is_abort_marker};

use super::copies::Copies;
use crate::cli::claim::read_error;
use crate::cli::claim::tickets::{MAX_DECODED_BATCH_BYTES, Record};

/// The records whose keys need a tombstone or a new value. The field names appear in the JSON
/// output.
#[derive(Debug, Default, Serialize)]
pub(super) struct Tombstones {
    pub needed: Vec<Record>,
    /// The reasons why the list may be incomplete.
    pub unread: Vec<String>,
}

impl Tombstones {
    /// Checks the named record, and this cluster's records that share its object.
    pub(super) async fn find(
        record: &Record,
        copies: &Copies,
        cluster: &Cluster,
        commands: &Commands,
    ) -> Self {
        let sharing = copies
            .sharing
            .first
            .iter()
            .filter(|it| it.verified.is_some());
        let sharing = sharing.map(|it| (&it.topic, it.partition, it.offset));
        let mut topics = BTreeMap::<_, BTreeMap<i32, BTreeSet<i64>>>::new();
        for (topic, partition, offset) in
            sharing.chain([(&record.topic, record.partition, record.offset)])
        {
            topics
                .entry(topic)
                .or_default()
                .entry(partition)
                .or_default()
                .insert(offset);
        }
        let mut found = Self::default();
        for (topic, partitions) in topics {
            let unread = match cluster.read_settings(topic).await.map(|it| it.compacts()) {
                Ok(Some(false)) => None,
                Ok(Some(true)) => {
                    let added = found.add_latest(cluster, topic, &partitions).await;
                    added.err().map(|error| read_error(&error, commands))
                }
                Ok(None) | Err(_) => Some(format!(
                    "the cleanup.policy of {topic}. Grant: {}",
                    commands.allow(&["DescribeConfigs"], AclResource::Topic(topic))
                )),
            };
            found.unread.extend(unread);
        }
        found
    }

    /// Adds each record at these offsets, unless a later committed record has the same key.
    async fn add_latest(
        &mut self,
        cluster: &Cluster,
        topic: &str,
        partitions: &BTreeMap<i32, BTreeSet<i64>>,
    ) -> Result<(), ReadError> {
        let mut reader = cluster.reader(topic).await?;
        let mut ranges = reader
            .ranges(&Vec::from_iter(partitions.keys().copied()))
            .await?;
        for (range, offsets) in ranges.iter_mut().zip(partitions.values()) {
            range.offsets.start = offsets.first().copied().unwrap_or(range.offsets.end);
        }
        let mut scan = reader.scan(ranges, MAX_DECODED_BATCH_BYTES);
        let mut latest = BTreeMap::<i32, LatestRecords>::new();
        while let Some(stored) = scan.fetch().await? {
            let partition = stored.partition;
            let header = BatchHeader::read(&stored.bytes).ok();
            let transaction = header
                .filter(|it| it.is_transactional())
                .map(|it| it.producer_id);
            let latest = latest.entry(partition).or_default();
            if header.is_some_and(|it| it.is_control()) {
                latest.end(transaction, is_abort_marker(&stored.bytes));
                continue;
            }
            let opened = scan.open(stored).await.and_then(|it| it.opened.ok());
            let (Some(batch), Some(offsets)) = (opened, partitions.get(&partition)) else {
                continue;
            };
            for (_, parts) in batch.parts() {
                let key = parts.key.clone().and_then(|key| batch.records().get(key));
                if let Some((key, offset)) = key.zip(batch.offset(&parts)) {
                    latest.add(transaction, key, offset, offsets.contains(&offset));
                }
            }
        }
        for ((partition, latest), offsets) in latest
            .into_iter()
            .filter_map(|it| partitions.get(&it.0).map(|offsets| (it, offsets)))
        {
            let latest = latest.among(offsets).into_iter();
            self.needed.extend(latest.map(|offset| Record {
                topic: topic.to_owned(),
                partition,
                offset,
            }));
        }
        Ok(())
    }
}

/// The latest offsets in one partition, for the keys that have an erased record.
#[derive(Default)]
struct LatestRecords {
    /// The latest committed offset of each such key, if there is one yet.
    committed: HashMap<Vec<u8>, Option<i64>>,
    /// The latest offsets of these keys in each open transaction, by producer id.
    open: HashMap<i64, HashMap<Vec<u8>, i64>>,
}

impl LatestRecords {
    fn add(&mut self, transaction: Option<i64>, key: &[u8], offset: i64, is_erased: bool) {
        if is_erased {
            self.committed.entry(key.to_vec()).or_default();
        }
        match (self.committed.get_mut(key), transaction) {
            (None, _) => {}
            (Some(latest), None) => *latest = Some(offset).max(*latest),
            (Some(_), Some(producer)) => {
                let offsets = self.open.entry(producer).or_default();
                offsets.insert(key.to_vec(), offset);
            }
        }
    }

    fn end(&mut self, transaction: Option<i64>, is_aborted: bool) {
        let Some(producer) = transaction else { return };
        let ended = self.open.remove(&producer);
        if is_aborted {
            return;
        }
        for (key, offset) in ended.into_iter().flatten() {
            self.add(None, &key, offset, false);
        }
    }

    /// Returns those of `offsets` that are their key's latest, or will be if their transaction
    /// commits.
    fn among(&self, offsets: &BTreeSet<i64>) -> BTreeSet<i64> {
        let open = self.open.values().flatten();
        let open = open.filter(|(key, offset)| {
            let committed = self.committed.get(*key).copied().flatten();
            committed.is_none_or(|committed| committed < **offset)
        });
        let latest = self
            .committed
            .values()
            .flatten()
            .chain(open.map(|(_, offset)| offset));
        latest
            .filter(|offset| offsets.contains(offset))
            .copied()
            .collect()
    }
}
