//! What was forwarded, remembered until the broker has answered: to explain its refusals, and to count what it stored.
//!
//! Invariant: a size that nobody stored is no measure for a limit, and is counted nowhere. What is counted is added up by
//! topic and codec first: the counters are shared by all workers.

use std::cell::Cell;
use std::sync::Arc;

use sizegate_policy::{BatchFacts, Size};
use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::inspect::{Sizes, SizesTally};
use sizegate_protocol::vocabulary::Codec;
use sizegate_telemetry::SizeBounds;
use smallvec::SmallVec;

use super::{Measured, TopicHandle};

/// A partition that was forwarded.
#[derive(Debug)]
pub(crate) struct Sent {
    /// Its topic.
    pub topic: Arc<TopicHandle>,
    /// `index`
    pub partition: i32,
    /// Its wire bytes.
    pub wire_bytes: u64,
    /// Its codec.
    pub codec: Option<Codec>,
    /// Its records, as declared.
    pub records: i32,
    /// 61 + records after decompression, where it was measured.
    pub uncompressed: Option<Size>,
    /// Objects that were written for its tickets, and were not there before.
    pub objects: u64,
    /// Those of its records, where they were measured.
    sizes: Option<Box<Sizes>>,
    /// And 61 + all of them.
    uncompressed_bytes: Option<u64>,
    /// The size of its largest record, if the verdict had to walk all of them.
    largest_record_bytes: Option<u64>,
    /// The broker refused it for its size.
    is_refused: Cell<bool>,
}

impl Sent {
    /// About the memory it takes. Topics that exist are no more than the cluster has, and others hold them too; one
    /// that was invented may be held by this alone.
    fn remembered_bytes(&self) -> usize {
        let is_known = self.topic.known.is_some();
        let topic = (!is_known).then(|| self.topic.remembered_bytes());
        total([size_of::<Self>(), topic.unwrap_or_default()])
    }

    /// The broker refused it for its size.
    pub(crate) fn refused_by_broker(&self) {
        self.is_refused.set(true);
    }
}

impl Measured {
    pub(super) fn sent(self, partition: i32) -> Sent {
        let Measured {
            topic,
            facts,
            sizes,
            uncompressed_bytes,
            ..
        } = self;
        let BatchFacts {
            wire_bytes,
            codec,
            records,
            uncompressed,
            largest,
            ..
        } = facts;
        Sent {
            topic,
            partition,
            wire_bytes,
            codec,
            records,
            uncompressed,
            objects: 0,
            sizes,
            uncompressed_bytes,
            largest_record_bytes: largest.map(|record| record.record_bytes),
            is_refused: Cell::new(false),
        }
    }
}

/// The partitions of one request that were forwarded. Their sizes are counted when this is dropped, which is when the
/// broker has answered, unless it refused them.
#[derive(Debug, Default)]
pub(crate) struct SentBatches(SmallVec<[Sent; 1]>);

impl SentBatches {
    /// None yet, and room for so many.
    pub(super) fn with_capacity(partitions: usize) -> Self {
        Self(SmallVec::with_capacity(partitions))
    }

    /// Of a request for one partition.
    pub(super) fn of(sent: Sent) -> Self {
        Self(SmallVec::from_buf([sent]))
    }

    pub(super) fn push(&mut self, sent: Sent) {
        self.0.push(sent);
    }

    /// All of them.
    pub(crate) fn all(&self) -> &[Sent] {
        &self.0
    }

    /// About the memory they take.
    pub(crate) fn remembered_bytes(&self) -> usize {
        self.0.iter().map(Sent::remembered_bytes).sum()
    }

    /// Remembers at most so many of topics that the control plane does not know. The others are counted now.
    pub(crate) fn forget_unknown(&mut self, most: usize) {
        let is_unknown = |sent: &Sent| sent.topic.known.is_none();
        if !self.0.iter().any(is_unknown) {
            return;
        }
        let mut unknown = 0usize;
        let (kept, others) = std::mem::take(&mut self.0).into_iter().partition(|sent| {
            unknown.increase_by(usize::from(is_unknown(sent)));
            !is_unknown(sent) || unknown <= most
        });
        self.0 = kept;
        drop(Self(others));
    }
}

impl Drop for SentBatches {
    fn drop(&mut self) {
        if !self.0.is_empty() {
            Stored::default().take(self);
        }
    }
}

/// Batches that the broker stored, added up while they are of one topic and codec.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    of: Option<(Arc<TopicHandle>, Codec)>,
    wire_bytes: SizesTally,
    records: u64,
    unmeasured: SizeBounds,
}

impl Stored {
    /// Takes over the counting of a request's batches.
    pub(crate) fn take(&mut self, sent: &mut SentBatches) {
        sent.0.iter().for_each(|sent| self.add(sent));
        sent.0.clear();
    }

    fn add(&mut self, sent: &Sent) {
        let Some(codec) = sent.codec.filter(|_| !sent.is_refused.get()) else {
            return;
        };
        if let Some((topic, of_codec)) = &self.of
            && !(Arc::ptr_eq(topic, &sent.topic) && *of_codec == codec)
        {
            *self = Self::default();
        }
        self.of
            .get_or_insert_with(|| (Arc::clone(&sent.topic), codec));
        self.wire_bytes.add(sent.wire_bytes);
        let records = sent.records.max(0).unsigned_abs();
        self.records.increase_by(records.into());
        let metrics = &sent.topic.metrics;
        if let Some(bytes) = sent.uncompressed_bytes {
            metrics.uncompressed(codec, bytes);
        }
        if let Some(sizes) = &sent.sizes {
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

impl Drop for Stored {
    fn drop(&mut self) {
        let Some((topic, codec)) = &self.of else {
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

/// Batches that go on within every limit, added up while they are of one topic.
#[derive(Debug, Default)]
pub(super) struct Forwarded {
    topic: Option<Arc<TopicHandle>>,
    count: u64,
}

impl Forwarded {
    pub(super) fn add(&mut self, topic: &Arc<TopicHandle>) {
        if !self.topic.as_ref().is_some_and(|of| Arc::ptr_eq(of, topic)) {
            *self = Self {
                topic: Some(Arc::clone(topic)),
                count: 0,
            };
        }
        self.count.increment();
    }
}

impl Drop for Forwarded {
    fn drop(&mut self) {
        if let Some(topic) = &self.topic {
            topic.metrics.forwarded.inc_by(self.count);
        }
    }
}
