//! Tracks forwarded batches until the broker has answered, to explain its refusals and to count
//! what it stored.
//!
//! All workers share the counters, so batches are summed by topic and codec first. Invariants:
//!
//! * A batch that the broker refused for its size is not counted, because it says nothing about a
//!   suitable limit.
//! * A size that a batch only declares counts only after the broker has acknowledged the batch, and
//!   so has verified it.
//!
//! A record's declared length never enters a histogram. The total that snappy or zstd data declares
//! is exact once it is acknowledged.

use std::cell::Cell;
use std::sync::Arc;

use sizegate_policy::{BatchFacts, Size};
use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::error_code::{INVALID_RECORD, MESSAGE_TOO_LARGE, RECORD_LIST_TOO_LARGE};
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
    /// The uncompressed size including the 61-byte header, if it is known. It may be a declared
    /// size.
    pub uncompressed: Option<Size>,
    /// The number of objects that were created for the batch's tickets.
    pub objects: u64,
    /// The sizes of the records, if they were sampled.
    sample: Option<Box<Sample>>,
    /// The uncompressed size for the histogram, if it was sampled.
    uncompressed_bytes: Option<u64>,
    /// The size of its largest record. If decoding stopped early, this is a lower bound that
    /// includes a declared length.
    largest_record: Option<Size>,
    /// The broker's error for the partition, or 0 if it has reported none.
    error_code: Cell<i16>,
}

impl SentBatch {
    /// Returns the approximate memory in use. Existing topics are shared and bounded by the
    /// cluster, so they are not counted. The handle of an invented topic may be kept alive by this
    /// batch alone.
    fn memory_bytes(&self) -> usize {
        let is_known = self.topic.known.is_some();
        let topic = (!is_known).then(|| self.topic.memory_bytes());
        total([size_of::<Self>(), topic.unwrap_or_default()])
    }

    /// Records the broker's error for the batch's partition.
    pub(crate) fn set_error(&self, error_code: i16) {
        self.error_code.set(error_code);
    }
}

/// Returns whether a broker's error is about the batch itself, in which case it is counted and
/// explained.
#[inline]
pub(crate) const fn is_refusal(error_code: i16) -> bool {
    matches!(
        error_code,
        MESSAGE_TOO_LARGE | RECORD_LIST_TOO_LARGE | INVALID_RECORD
    )
}

impl Measured {
    #[inline]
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
            largest_record: match (&facts.largest, &facts.seen) {
                (Some(record), _) => Some(Size::Exact(record.record_bytes)),
                (None, Some(record)) => Some(Size::AtLeast(record.record_bytes)),
                (None, None) => None,
            },
            error_code: Cell::new(0),
        }
    }
}

/// The forwarded batches of one request. Dropping this counts those that [`StoredTally::take`] has
/// not, as unacknowledged.
#[derive(Debug, Default)]
pub(crate) struct SentBatches(SmallVec<SentBatch, 1>);

impl SentBatches {
    /// Creates an empty list with capacity for this many partitions.
    pub(crate) fn with_capacity(partitions: usize) -> Self {
        Self(SmallVec::with_capacity(partitions))
    }

    /// Creates the list for a single-partition request.
    pub(crate) fn of(sent: SentBatch) -> Self {
        Self(SmallVec::from([sent]))
    }

    #[inline]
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

    /// Keeps at most `max` batches of topics that the control plane does not know. The others are
    /// counted immediately.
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
            StoredTally::default().add_all(self, false);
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
    /// Counts the batches of a request that the broker has answered, and empties its list. Any
    /// errors must have been set.
    pub(crate) fn take(&mut self, sent: &mut SentBatches) {
        self.add_all(sent, true);
        sent.0.clear();
    }

    fn add_all(&mut self, batches: &SentBatches, is_answered: bool) {
        for sent in batches.all() {
            let error_code = sent.error_code.get();
            if let Some(codec) = sent.codec
                && !is_refusal(error_code)
            {
                self.add(sent, codec, is_answered && error_code == 0);
            }
        }
    }

    /// Updates the metrics with the sums so far, and starts those of another topic or codec.
    fn start(&mut self, topic: &Arc<TopicHandle>, codec: Codec) {
        if self.key.is_some() {
            *self = Self::default();
        }
        self.key = Some((Arc::clone(topic), codec));
    }

    #[inline]
    fn add(&mut self, sent: &SentBatch, codec: Codec, is_acknowledged: bool) {
        match &self.key {
            Some((topic, key_codec)) if Arc::ptr_eq(topic, &sent.topic) && *key_codec == codec => {}
            _ => self.start(&sent.topic, codec),
        }
        self.wire_bytes.add(sent.wire_bytes);
        let records = sent.records.max(0).unsigned_abs();
        self.records.increase_by(records.into());
        let metrics = &sent.topic.metrics;
        let largest = match sent.largest_record {
            Some(Size::Exact(bytes)) => Some(bytes),
            Some(Size::AtLeast(_)) | None => None,
        };
        // Snappy and zstd data can declare their own size, which is exact only if someone has
        // decoded all of it.
        let is_verified = is_acknowledged || codec == Codec::None || largest.is_some();
        if let Some(bytes) = sent.uncompressed_bytes
            && is_verified
        {
            metrics.measured_batch(codec, sent.wire_bytes, bytes);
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
            match uncompressed {
                Some(bytes) if !is_verified => self.unmeasured.add_at_most(bytes),
                _ => self.unmeasured.add(uncompressed, records, largest),
            }
            if let Some(Size::AtLeast(record_bytes)) = sent.largest_record
                && is_acknowledged
            {
                let uncompressed_bytes = sent.uncompressed.map_or(0, Size::bytes);
                self.unmeasured
                    .add_at_least(uncompressed_bytes, record_bytes);
            }
        }
    }
}

impl Drop for StoredTally {
    fn drop(&mut self) {
        let Some((topic, codec)) = &self.key else {
            return;
        };
        let metrics = &topic.metrics;
        let sizes = &self.wire_bytes;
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
