//! Reads the batches of a topic for the commands that must not miss a record that sizegate wrote.

use std::cell::RefCell;

use sizegate_cluster::{Cluster, PartitionRange, ReadError, Readers, TopicReader, TopicScan};
use sizegate_policy::commands::{AclResource, Commands};
use sizegate_ticket::{OpenBatch, OpenBatchError};

use super::output::read_error;
use super::progress::ProgressLine;
use super::rate_limit::RateLimit;

/// The maximum decompressed size of a batch.
pub(super) const MAX_DECODED_BATCH_BYTES: u64 = 256 << 20;

/// The cluster that a command reads from, at a limited rate.
pub(super) struct Source<'a> {
    pub cluster: &'a Cluster,
    pub commands: &'a Commands,
    pub readers: Readers,
    rate: RateLimit,
    progress: RefCell<ProgressLine>,
}

impl<'a> Source<'a> {
    pub(super) fn new(cluster: &'a Cluster, commands: &'a Commands, max_rate: Option<u64>) -> Self {
        Self {
            cluster,
            commands,
            readers: cluster.readers(),
            rate: RateLimit::new(max_rate),
            progress: RefCell::new(ProgressLine::new()),
        }
    }

    pub(super) fn describe(&self, error: &ReadError) -> String {
        read_error(error, self.commands)
    }

    /// Waits until the rate limit allows reading this many more bytes.
    pub(super) async fn pace(&self, bytes: usize) {
        self.rate.pace(bytes).await;
    }

    pub(super) async fn reader(&self, topic: &str) -> Result<TopicReader, String> {
        let reader = self.readers.open(topic).await;
        reader.map_err(|error| self.describe(&error))
    }

    /// Fails if the broker says that the login may not write to a topic.
    pub(super) async fn require_write(&self, topic: &str) -> Result<(), String> {
        let denied = self.cluster.unwritable(&[topic.to_owned()]).await;
        if denied.map_err(|error| error.to_string())?.is_empty() {
            return Ok(());
        }
        let grant = self.commands.allow(&["Write"], AclResource::Topic(topic));
        Err(format!(
            "not authorized to write to topic {topic}. Grant: {grant}"
        ))
    }

    /// Shows the progress if an update is due.
    pub(super) fn show_progress(&self, text: impl FnOnce() -> String) {
        self.progress.borrow_mut().update(text);
    }

    /// Reads the batches that a topic has now.
    pub(super) async fn whole(
        &'a self,
        topic: &'a str,
        reader: &'a mut TopicReader,
    ) -> Result<OpenBatches<'a>, String> {
        let ranges = reader.ranges(&reader.partitions()).await;
        Ok(self.batches(
            topic,
            reader,
            ranges.map_err(|error| self.describe(&error))?,
        ))
    }

    /// Reads the batches that contain these offsets.
    pub(super) fn batches(
        &'a self,
        topic: &'a str,
        reader: &'a mut TopicReader,
        ranges: impl IntoIterator<Item = PartitionRange>,
    ) -> OpenBatches<'a> {
        OpenBatches {
            topic,
            scan: reader.scan(ranges, MAX_DECODED_BATCH_BYTES),
            source: self,
        }
    }
}

/// A cursor over decompressed batches.
pub(super) struct OpenBatches<'a> {
    topic: &'a str,
    scan: TopicScan<'a>,
    source: &'a Source<'a>,
}

impl OpenBatches<'_> {
    /// Leaves out the rest of the partition of the batch that was just returned.
    pub(super) fn skip_partition(&mut self) {
        self.scan.batches.skip_partition();
    }

    /// Returns the next batch with its partition. An unreadable batch is an error.
    pub(super) async fn next(&mut self) -> Result<Option<(i32, OpenBatch)>, String> {
        let describe_error = |error| self.source.describe(&error);
        while let Some(stored) = self.scan.fetch().await.map_err(describe_error)? {
            self.source.show_progress(|| self.scan.batches.progress());
            self.source.pace(stored.bytes.len()).await;
            let partition = stored.partition;
            let offset = stored.base_offset;
            let Some(batch) = self.scan.open(stored).await else {
                continue;
            };
            match batch.opened {
                Ok(opened) => return Ok(Some((partition, opened))),
                // sizegate does not write the old message formats.
                Err(OpenBatchError::NotOneBatch) => {}
                Err(why) => {
                    let topic = self.topic;
                    return Err(format!(
                        "{topic}-{partition}: the batch at offset {offset} cannot be read: {why}"
                    ));
                }
            }
        }
        Ok(None)
    }
}
