//! Finds the erased records that are their key's latest in a compacted topic. Consumers skip such a record, so they keep the
//! key's earlier value.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::Serialize;
use sizegate_cluster::{Cluster, ReadError};
use sizegate_policy::findings::{AclResource, Commands};

use super::copies::Copies;
use crate::cli::claim::read_error;
use crate::cli::claim::tickets::{MAX_DECODED_BATCH_BYTES, Record};

/// The records whose keys need a tombstone or a new value. The field names appear in the JSON output.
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

    /// Adds the records at these offsets that no record with the same key follows.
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
        let mut latest = BTreeMap::<i32, HashMap<Vec<u8>, i64>>::new();
        while let Some(scanned) = scan.next().await? {
            let partition = scanned.stored.partition;
            let (Ok(batch), Some(offsets)) = (&scanned.opened, partitions.get(&partition)) else {
                continue;
            };
            let latest = latest.entry(partition).or_default();
            for (_, parts) in batch.parts() {
                let key = parts.key.clone().and_then(|key| batch.records().get(key));
                match key.zip(batch.offset(&parts)) {
                    Some((key, offset)) if offsets.contains(&offset) => {
                        latest.insert(key.to_vec(), offset)
                    }
                    Some((key, _)) => latest.remove(key),
                    None => None,
                };
            }
        }
        for (partition, latest) in latest {
            let latest = BTreeSet::from_iter(latest.into_values()).into_iter();
            self.needed.extend(latest.map(|offset| Record {
                topic: topic.to_owned(),
                partition,
                offset,
            }));
        }
        Ok(())
    }
}
