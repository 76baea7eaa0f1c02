//! Opens the topics of a scan, and finds the offsets to read.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::StreamExt as _;
use sizegate_cluster::{PartitionRange, ReadError, Readers, TopicReader, concurrently};

use super::ScanArgs;

/// A reader, and the offsets to read in each partition.
type Opened = (TopicReader, Vec<PartitionRange>);

/// The source of a scan's readers.
pub(super) struct Opener<'a> {
    args: &'a ScanArgs,
    readers: Readers,
    ahead: RefCell<HashMap<String, Opened>>,
}

impl<'a> Opener<'a> {
    pub(super) fn new(args: &'a ScanArgs, readers: Readers) -> Self {
        Self {
            args,
            readers,
            ahead: RefCell::default(),
        }
    }

    /// Opens the named topics while their limits are read, which saves round trips. Errors are
    /// ignored here, because [`Opener::open`] tries again and reports them.
    pub(super) async fn open_ahead(&self) {
        // A search by time may fetch records. Only a few readers may fetch at a time, so an idle
        // one would block the others.
        if self.args.last.is_some() {
            return;
        }
        let named = self.args.topic.iter().filter(|it| it.is_exact());
        let opening = concurrently(named, async |pattern| {
            let topic = pattern.text();
            if let Ok(opened) = self.open(&topic).await {
                self.ahead.borrow_mut().insert(topic, opened);
            }
        });
        opening.collect::<()>().await;
    }

    /// Opens a topic, unless [`Opener::open_ahead`] already has.
    pub(super) async fn open(&self, topic: &str) -> Result<Opened, ReadError> {
        if let Some(opened) = self.ahead.borrow_mut().remove(topic) {
            return Ok(opened);
        }
        let mut reader = self.readers.open(topic).await?;
        let partitions = reader.partitions();
        let mut ranges = match self.args.last {
            Some(last) => reader.ranges_since(&partitions, epoch_ms_ago(last)).await?,
            None => reader.ranges(&partitions).await?,
        };
        for range in &mut ranges {
            range.offsets.start = range.offsets.start.max(self.args.from.unwrap_or(0));
        }
        Ok((reader, ranges))
    }

    /// Returns whether a topic in which the scan has read nothing may hold earlier records.
    pub(super) async fn may_have_skipped_records(&self, topic: &str) -> bool {
        if self.args.last.is_none() && self.args.from.is_none() {
            return false;
        }
        let Ok(mut reader) = self.readers.open(topic).await else {
            return true;
        };
        match reader.ranges(&reader.partitions()).await {
            Ok(ranges) => ranges.iter().any(|range| !range.offsets.is_empty()),
            Err(_) => true,
        }
    }
}

/// Returns the timestamp of this long ago, in milliseconds since the epoch.
fn epoch_ms_ago(time: Duration) -> i64 {
    let then = SystemTime::now().checked_sub(time).unwrap_or(UNIX_EPOCH);
    let since = then.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
