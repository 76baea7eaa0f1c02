//! Tracks forwarded batches until the broker has answered, to explain its refusals and to count what it stored.
//!
//! Invariant: a batch that the broker refused for its size is not counted, because it says nothing about a suitable
//! limit. All workers share the counters, so batches are summed by topic and codec first.

use std::cell::Cell;
use std::sync::Arc;

use sizegate_policy::{BatchFacts, Size};
use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::inspect::SizeBuckets;
use sizegate_protocol::vocabulary::Codec;
use sizegate_telemetry::SizeBounds;
use smallvec::SmallVec;

use crate::produce::inspect::Sample;
use crate::produce::state::Measured;
use crate::topics::TopicHandle;

/// A forwarded batch.
#[derive(Debug)]
pub(crate) struct SentBatch {
    /// The batch's topic.
    pub topic: Arc<TopicHandle>,
    /// The partition index.
    pub partition: i32,
    /// The size on the wire.
    pub wire_bytes: u64,
    /// The compression codec.
    pub codec: Option<Codec>,
    /// Whether this is a message set, which the broker converts to a batch.
    pub is_old_format: bool,
    /// The declared number of records.
    pub records: i32,
    /// The uncompressed size including the 61-byte header, if it is known. A lower bound serves only to explain a refusal.
    pub uncompressed: Option<Size>,
    /// The number of objects that were created for the batch's tickets.
    pub objects: u64,
    /// The sizes of the records, if they were sampled.
    sample: Option<Box<Sample>>,
    /// The uncompressed size for the histogram, if it was sampled.
    uncompressed_bytes: Option<u64>,
    /// The size of its largest record, if the verdict had to walk all of them.
    largest_record_bytes: Option<u64>,
    /// The broker refused the batch for its size.
    is_refused: Cell<bool>,
}

impl SentBatch {
    /// Returns the approximate memory in use. Existing topics are shared and bounded by the cluster, so they are not
    /// counted. The handle of an invented topic may be kept alive by this batch alone.
    fn memory_bytes(&self) -> usize {
        let is_known = self.topic.known.is_some();
        let topic = (!is_known).then(|| self.topic.memory_bytes());
        total([size_of::<Self>(), topic.unwrap_or_default()])
    }

    /// Records that the broker refused the batch for its size.
    pub(crate) fn refused_by_broker(&self) {
        self.is_refused.set(true);
    }
}

impl Measured {
    pub(crate) fn sent(self, partition: i32) -> SentBatch {
        let Measured {
            topic,
            header,
            mut facts,
            sample,
            uncompressed_bytes,
            ..
        } = self;
        facts.use_best_sizes(None);
        let BatchFacts {
            wire_bytes,
            codec,
            records,
            uncompressed,
            largest,
            ..
        } = facts;
        SentBatch {
            topic,
            partition,
            wire_bytes,
            codec,
            records,
            uncompressed,
            objects: 0,
            is_old_format: header.magic < 2,
            sample,
            uncompressed_bytes,
            largest_record_bytes: largest.map(|record| record.record_bytes),
            is_refused: Cell::new(false),
        }
    }
}

/// The forwarded batches of one request. Dropping this after the broker's response counts the sizes of those that the
/// broker did not refuse.
#[derive(Debug, Default)]
pub(crate) struct SentBatches(SmallVec<[SentBatch; 1]>);

impl SentBatches {
    /// Creates an empty list with capacity for this many partitions.
    pub(crate) fn with_capacity(partitions: usize) -> Self {
        Self(SmallVec::with_capacity(partitions))
    }

    /// Creates the list for a single-partition request.
    pub(crate) fn of(sent: SentBatch) -> Self {
        Self(SmallVec::from_buf([sent]))
    }

    pub(crate) fn push(&mut self, sent: SentBatch) {
        self.0.push(sent);
    }

    /// Returns the batches.
    pub(crate) fn all(&self) -> &[SentBatch] {
        &self.0
    }

    /// Returns the approximate memory in use.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.iter().map(SentBatch::memory_bytes).sum()
    }

    /// Keeps at most `max` batches of topics that the control plane does not know. The others are counted immediately.
    pub(crate) fn forget_unknown(&mut self, max: usize) {
        let is_unknown = |sent: &SentBatch| sent.topic.known.is_none();
        if !self.0.iter().any(is_unknown) {
            return;
        }
        let mut unknown = 0usize;
        let (kept, others) = std::mem::take(&mut self.0).into_iter().partition(|sent| {
            unknown.increase_by(usize::from(is_unknown(sent)));
            !is_unknown(sent) || unknown <= max
        });
        self.0 = kept;
        drop(Self(others));
    }
}

impl Drop for SentBatches {
    fn drop(&mut self) {
        if !self.0.is_empty() {
            StoredTally::default().take(self);
        }
    }
}

/// Sums consecutive stored batches of one topic and codec, and updates the metrics when dropped.
#[derive(Debug, Default)]
pub(crate) struct StoredTally {
    key: Option<(Arc<TopicHandle>, Codec)>,
    wire_bytes: SizeBuckets,
    records: u64,
    unmeasured: SizeBounds,
}

impl StoredTally {
    /// Counts a request's batches and empties its list.
    pub(crate) fn take(&mut self, sent: &mut SentBatches) {
        sent.0.iter().for_each(|sent| self.add(sent));
        sent.0.clear();
    }

    fn add(&mut self, sent: &SentBatch) {
        let Some(codec) = sent.codec.filter(|_| !sent.is_refused.get()) else {
            return;
        };
        if let Some((topic, key_codec)) = &self.key
            && !(Arc::ptr_eq(topic, &sent.topic) && *key_codec == codec)
        {
            *self = Self::default();
        }
        self.key
            .get_or_insert_with(|| (Arc::clone(&sent.topic), codec));
        self.wire_bytes.add(sent.wire_bytes);
        let records = sent.records.max(0).unsigned_abs();
        self.records.increase_by(records.into());
        let metrics = &sent.topic.metrics;
        if let Some(bytes) = sent.uncompressed_bytes {
            metrics.uncompressed(codec, bytes);
        }
        if let Some(Sample { sizes, .. }) = sent.sample.as_deref() {
            metrics.record_bytes.observe_tally(&sizes.record_bytes);
            metrics.estimate_bytes.observe_tally(&sizes.estimate_bytes);
            metrics.largest_parts(&sizes.largest);
        } else {
            let uncompressed = match (codec, sent.uncompressed) {
                (Codec::None, _) => Some(sent.wire_bytes),
                (_, Some(Size::Exact(bytes))) => Some(bytes),
                (_, Some(Size::AtLeast(_)) | None) => None,
            };
            self.unmeasured
                .add(uncompressed, records, sent.largest_record_bytes);
        }
    }
}

impl Drop for StoredTally {
    fn drop(&mut self) {
        let Some((topic, codec)) = &self.key else {
            return;
        };
        let (metrics, sizes) = (&topic.metrics, &self.wire_bytes);
        metrics.unmeasured(self.unmeasured);
        match sizes.count() {
            1 => metrics.batch(*codec, sizes.sum_bytes(), self.records),
            _ => metrics.batches(*codec, sizes, self.records),
        }
    }
}

/// Counts consecutive forwarded batches of one topic, and updates the metrics when dropped.
#[derive(Debug, Default)]
pub(crate) struct ForwardedTally {
    topic: Option<Arc<TopicHandle>>,
    count: u64,
}

impl ForwardedTally {
    pub(crate) fn add(&mut self, topic: &Arc<TopicHandle>) {
        if !self
            .topic
            .as_ref()
            .is_some_and(|key| Arc::ptr_eq(key, topic))
        {
            *self = Self {
                topic: Some(Arc::clone(topic)),
                count: 0,
            };
        }
        self.count.increment();
    }
}

impl Drop for ForwardedTally {
    fn drop(&mut self) {
        if let Some(topic) = &self.topic {
            topic.metrics.forwarded.inc_by(self.count);
        }
    }
}
