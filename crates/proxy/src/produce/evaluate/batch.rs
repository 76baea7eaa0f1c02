//! Evaluates one partition's batch: first the `batch` gate, from the header alone, and then the limits inside the
//! batch, its family's limit on each record, and the codec.
//!
//! A batch is refused for its size only if the broker would get as far as checking its size. A batch that fails one of
//! the broker's earlier checks is forwarded, so that the client gets the broker's own error. A transactional batch over
//! its topic's own limit is forwarded too, because the broker first checks whether its transaction has begun.

use std::ops::Range;
use std::sync::Arc;

use sizegate_config::Decode;
use sizegate_policy::{BatchFacts, Violation};
use sizegate_protocol::batch::{
    BATCH_HEADER_BYTES, BatchHeader, BatchPrefix, as_one_batch, largest_message, prefix,
};
use sizegate_protocol::error_code::NOT_ENOUGH_REPLICAS;
use sizegate_protocol::inspect::{BatchMaxima, ContentLimits, InspectVerdict};
use sizegate_protocol::vocabulary::{Action, Codec};
use sizegate_protocol::wire::produce::{MAX_ENTRIES, ProduceLayout};
use sizegate_protocol::wire::record_batch::ATTRIBUTES_LOW_AT;

use super::alone::evaluate_alone;
use super::codec::{evaluate_codec, observe_codec};
use super::inspector::{Decodes, Inspector};
use super::unbuffered::evaluate_unbuffered;
use crate::memory::budget::NoMemory;
use crate::produce::inspect::{Contents, DeferredDecode, InspectScope};
use crate::produce::sampling::{needs_background, wants_sample};
use crate::produce::state::{Acks, Measured, Outcome, Progress, ToRewrite};
use crate::topics::{Learned, TopicHandle};

/// Before this version, the broker checks the codec before it checks sizes.
const FIRST_ZSTD_VERSION: i16 = 7;

/// The transactional flag in the attributes of a magic-2 batch.
const TRANSACTIONAL: u8 = 0x10;

/// From this version on, Produce carries exactly one magic-2 batch per partition.
pub(crate) const FIRST_BATCH_VERSION: i16 = 3;

/// The passes over a batch that follow the one for its content limits.
const CODEC_PASS: usize = 1;
const ALONE_PASS: usize = 2;
const SAMPLE_PASS: usize = 3;
/// The first of the passes for inherited limits, which repeat the others.
const INHERITED_PASS: usize = 4;

pub(crate) const NO_MEMORY: Outcome = Outcome::Error(
    NOT_ENOUGH_REPLICAS,
    "sizegate: there is not enough free memory to decode the batch; retry, or raise memory.limit",
);

/// Evaluates the batches of one request.
pub(super) struct BatchEvaluator<'a> {
    frame: &'a [u8],
    layout: &'a ProduceLayout,
    acks: Acks,
    inspector: Inspector<'a>,
    /// The learned limit of the current topic, whose partitions are consecutive.
    learned: Option<(Arc<TopicHandle>, Learned)>,
    /// The topics' own limits are ignored.
    by_rules_only: bool,
    /// A value above the offload threshold is a violation, which starts the offload.
    has_threshold: bool,
    /// The sizes of the request's only batch, if the caller has measured it.
    measures: Option<&'a BatchMaxima>,
}

impl<'a> BatchEvaluator<'a> {
    /// Starts the evaluation of one request with the results of its earlier steps.
    pub(super) fn new(
        frame: &'a [u8],
        layout: &'a ProduceLayout,
        acks: Acks,
        decode: Decode,
        progress: &'a Progress,
    ) -> Self {
        Self {
            frame,
            layout,
            acks,
            inspector: Inspector::new(decode, progress),
            learned: None,
            by_rules_only: false,
            has_threshold: true,
            measures: None,
        }
    }

    /// Supplies the measured sizes of the request's only batch.
    pub(super) const fn with_measures(mut self, measures: Option<&'a BatchMaxima>) -> Self {
        self.measures = measures;
        self
    }

    /// Applies the limits with which `batch` is rewritten. Every decode is deferred to the caller, which has decoders of its own.
    pub(super) fn in_place_of(mut self, batch: &ToRewrite) -> Self {
        self.learned = Some((Arc::clone(&batch.topic), batch.learned));
        (self.has_threshold, self.inspector.decode_left) = (false, 0);
        self
    }

    /// Ignores the topics' own limits from here on, because the broker will apply them itself or refuse the whole request.
    pub(super) fn use_rules_only(&mut self) {
        self.by_rules_only = true;
    }

    /// Returns the decodes that were finished or deferred, if any.
    pub(super) fn into_decodes(self) -> Option<Box<Decodes>> {
        self.inspector.into_decodes()
    }

    /// Returns the key under which a further decode of a partition entry is stored; see [`DeferredDecode::key`].
    const fn decode_key(partition_entry: usize, pass: usize) -> usize {
        partition_entry.saturating_add(MAX_ENTRIES.saturating_mul(pass))
    }

    /// Evaluates the batch of one partition entry.
    #[inline]
    pub(super) fn evaluate(
        &mut self,
        topic: &Arc<TopicHandle>,
        partition_entry: usize,
        records: Range<usize>,
    ) -> Outcome {
        if topic.policy.is_exempt {
            return self.evaluate_member(topic, partition_entry, records);
        }
        self.evaluate_under(topic, partition_entry, records)
    }

    /// Evaluates a family member's batch: first against the limits that it enforces, and then against those that it only reports.
    #[cold]
    fn evaluate_member(
        &mut self,
        topic: &Arc<TopicHandle>,
        partition_entry: usize,
        records: Range<usize>,
    ) -> Outcome {
        let can_offload = self.has_threshold
            && self.layout.version >= FIRST_BATCH_VERSION
            && !self.layout.has_many_tags
            && self.inspector.progress.unbuffered.is_none();
        let has_threshold = std::mem::replace(&mut self.has_threshold, can_offload);
        let outcome = self.evaluate_under(topic, partition_entry, records.clone());
        self.has_threshold = has_threshold;
        let (Some(inherited), Outcome::Within(_) | Outcome::Pass) = (&topic.inherited, &outcome)
        else {
            return outcome;
        };
        match self.evaluate_under(
            inherited,
            Self::decode_key(partition_entry, INHERITED_PASS),
            records,
        ) {
            Outcome::Over(mut measured, violation) => {
                if can_offload && topic.policy.would_offload(&violation) {
                    measured.topic = Arc::clone(topic);
                }
                Outcome::Over(measured, violation)
            }
            within @ Outcome::Within(_) => within,
            _ => outcome,
        }
    }

    #[inline]
    pub(super) fn evaluate_under(
        &mut self,
        topic: &Arc<TopicHandle>,
        partition_entry: usize,
        records: Range<usize>,
    ) -> Outcome {
        if let Some(sizes) = &self.inspector.progress.unbuffered {
            let bytes = self.frame.get(records).unwrap_or_default();
            return evaluate_unbuffered(
                sizes,
                self.layout,
                topic,
                self.learned(topic),
                self.by_rules_only,
                bytes,
            );
        }
        if self.inspector.decode != Decode::Always {
            return self.evaluate_limits(topic, partition_entry, records);
        }
        let deferred_count = self.inspector.deferred_count();
        let mut outcome = self.evaluate_limits(topic, partition_entry, records.clone());
        // A decode that the limits have just scheduled may yield the sample too.
        if self.inspector.deferred_count() == deferred_count
            && !outcome.is_refused()
            && let Outcome::Within(measured) | Outcome::Over(measured, _) = &mut outcome
        {
            self.sample_in_background(measured, partition_entry, records);
        }
        outcome
    }

    /// Measures a forwarded batch that no limit decodes, if it is too large to be sampled on the connection's thread.
    fn sample_in_background(
        &mut self,
        measured: &mut Measured,
        partition_entry: usize,
        records: Range<usize>,
    ) {
        let (header, limits) = (measured.header, ContentLimits::NONE);
        let bytes = self.frame.get(records.clone()).unwrap_or_default();
        if measured.is_unmeasured || !needs_background(self.inspector.decode, measured, bytes) {
            return;
        }
        let key = Self::decode_key(partition_entry, SAMPLE_PASS);
        if let Some(contents) = self.inspector.earlier_result(key, &limits) {
            measured.sample.clone_from(&contents.sample);
            measured.add_sizes(&contents.inspection);
        } else if !self.inspector.is_decode_exhausted() {
            let scope = InspectScope {
                samples: true,
                measures: true,
                ..InspectScope::VERDICT
            };
            self.inspector.decode_later(DeferredDecode {
                key,
                records,
                header,
                limits,
                scope,
            });
        }
    }

    fn evaluate_limits(
        &mut self,
        topic: &Arc<TopicHandle>,
        partition_entry: usize,
        records: Range<usize>,
    ) -> Outcome {
        let bytes = self.frame.get(records.clone()).unwrap_or_default();
        if self.layout.version < FIRST_BATCH_VERSION {
            return self.evaluate_message_set(topic, partition_entry, records, bytes);
        }
        let Ok(header) = BatchHeader::read(bytes) else {
            return self.leave_to_broker(records);
        };
        let wire_bytes = usize::try_from(header.wire_bytes()).unwrap_or(usize::MAX);
        let is_alone = bytes.get(wire_bytes..).is_some_and(is_ignored);
        if !is_alone || !is_checked_for_size(self.layout, &header) {
            return self.leave_to_broker(records);
        }
        let topic_limit = self.learned(topic);
        // The broker checks that the transaction has begun before it checks sizes, and only the broker knows that.
        let learned =
            topic_limit.leaving_own_to_broker(self.by_rules_only || header.is_transactional());
        let policy = &topic.policy;
        let fits_alone = learned
            .alone_bytes(policy)
            .is_none_or(|limit| header.wire_bytes() <= limit);
        // The usual case. Build the result in place, because `Measured` has hundreds of bytes.
        if fits_alone && policy.codecs.is_none() && self.limits_inside(topic).is_none() {
            return Outcome::Within(Measured::new(topic, header, topic_limit));
        }
        let measured = Measured::new(topic, header, topic_limit);
        if fits_alone {
            return self.evaluate_contents(measured, partition_entry, records, bytes);
        }
        if let Some(violation) = learned.judge(policy, &measured.facts) {
            return self.over_batch(measured, violation, partition_entry, records, bytes);
        }
        match self.evaluate_contents(measured, partition_entry, records.clone(), bytes) {
            Outcome::Within(measured) => {
                let key = Self::decode_key(partition_entry, ALONE_PASS);
                evaluate_alone(&mut self.inspector, measured, learned, key, records, bytes)
            }
            outcome => outcome,
        }
    }

    fn learned(&mut self, topic: &Arc<TopicHandle>) -> Learned {
        match &self.learned {
            Some((cached, learned)) if Arc::ptr_eq(cached, topic) => *learned,
            _ => {
                let learned = self.inspector.progress.learned(topic);
                self.learned = Some((Arc::clone(topic), learned));
                learned
            }
        }
    }

    /// Evaluates what the header alone does not decide: the limits inside the batch, then the codec.
    #[inline]
    fn evaluate_contents(
        &mut self,
        measured: Measured,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
    ) -> Outcome {
        if measured.topic.policy.codecs.is_none() {
            return self.evaluate_inside(measured, partition_entry, records, bytes);
        }
        match self.evaluate_inside(measured, partition_entry, records.clone(), bytes) {
            Outcome::Within(measured) => {
                let key = Self::decode_key(partition_entry, CODEC_PASS);
                evaluate_codec(&mut self.inspector, measured, key, records, bytes)
            }
            Outcome::Over(mut measured, violation) => {
                let key = Self::decode_key(partition_entry, CODEC_PASS);
                observe_codec(&mut self.inspector, &mut measured, key, records, bytes);
                Outcome::Over(measured, violation)
            }
            outcome @ (Outcome::Pass
            | Outcome::InvalidPartition
            | Outcome::InvalidRequest
            | Outcome::NoRecords(_)
            | Outcome::OffloadError(..)
            | Outcome::Rewritten(_)
            | Outcome::Error(..)) => outcome,
        }
    }

    /// Predicts how the broker treats records that sizegate does not evaluate. The broker first examines the first
    /// batch of every partition (`RequestUtils.hasTransactionalRecords`), and then the records of the partitions that
    /// exist (`ProduceRequest.validateRecords`).
    pub(super) fn leave_to_broker(&self, records: Range<usize>) -> Outcome {
        let bytes = self.frame.get(records).unwrap_or_default();
        let version = self.layout.version;
        if version < FIRST_BATCH_VERSION {
            return Outcome::Pass;
        }
        let (magic, whole) = match prefix(bytes) {
            BatchPrefix::Cut => return Outcome::InvalidPartition,
            BatchPrefix::Broken(_) | BatchPrefix::Overflowing => return Outcome::InvalidRequest,
            BatchPrefix::Whole { magic, bytes } => (magic, bytes),
        };
        if magic != 2 {
            return Outcome::InvalidPartition;
        }
        let low = bytes.get(ATTRIBUTES_LOW_AT).copied().unwrap_or_default();
        if low & TRANSACTIONAL != 0 && !self.layout.is_transactional {
            return Outcome::InvalidRequest;
        }
        match (version, Codec::from_attributes(low.into())) {
            (..FIRST_ZSTD_VERSION, None) => return Outcome::InvalidRequest,
            (..FIRST_ZSTD_VERSION, Some(Codec::Zstd)) => return Outcome::InvalidPartition,
            _ => {}
        }
        match prefix(bytes.get(whole..).unwrap_or_default()) {
            BatchPrefix::Cut => Outcome::Pass,
            BatchPrefix::Broken(_) | BatchPrefix::Whole { .. } => Outcome::InvalidPartition,
            BatchPrefix::Overflowing => Outcome::InvalidRequest,
        }
    }

    /// Evaluates the message set of a Produce request before version 3. Kafka 4 closes the connection on it, and older
    /// brokers check each message against their own limit, so it is forwarded unless a rule forbids it. A refusal has
    /// only an error code, because these versions have no error message.
    fn evaluate_message_set(
        &mut self,
        topic: &Arc<TopicHandle>,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
    ) -> Outcome {
        let Ok((largest, count)) = largest_message(bytes) else {
            return Outcome::Pass;
        };
        // Check both the largest message and the single batch that the broker converts the set into.
        let stored_bytes = as_one_batch(bytes).map_or(0, |batch| batch.batch_bytes());
        let mut header =
            BatchHeader::of_message(largest.wire_bytes(), largest.crc, largest.attributes, count);
        let is_over = |bytes: u64| {
            let limit = topic.policy.total_limit_bytes(None);
            limit.is_some_and(|limit| bytes > limit)
        };
        if is_over(stored_bytes) && stored_bytes > largest.wire_bytes() {
            header = BatchHeader::of_message(stored_bytes, largest.crc, largest.attributes, count);
        }
        let learned = self.learned(topic);
        let mut measured = Measured::new(topic, header, learned);
        let learned = learned.leaving_own_to_broker(true);
        // A wrapper message does not state how many records it holds, but any other message is one record.
        let alone = (measured.facts.codec == Some(Codec::None)).then_some(BatchFacts {
            wire_bytes: largest.wire_bytes(),
            records: 1,
            ..measured.facts
        });
        if alone.is_none() {
            measured.facts.records = 0;
        }
        let judge = |facts: &BatchFacts| learned.judge(&topic.policy, facts);
        let mut outcome = match judge(&measured.facts).or_else(|| judge(&alone?)) {
            Some(violation) => {
                self.over_batch(measured, violation, partition_entry, records, bytes)
            }
            None => self.evaluate_contents(measured, partition_entry, records, bytes),
        };
        // A forwarded set is counted, and the broker's refusal of it is explained, with the size that the broker checks.
        if !outcome.is_refused()
            && let Outcome::Within(Measured { facts, .. })
            | Outcome::Over(Measured { facts, .. }, _) = &mut outcome
        {
            facts.wire_bytes = facts.wire_bytes.max(stored_bytes);
        }
        outcome
    }

    /// Handles a batch that exceeds the `batch` gate. An observed batch is inspected anyway: an operator who enforces
    /// the rule later needs to know every gate that would refuse it.
    fn over_batch(
        &mut self,
        mut measured: Measured,
        violation: Violation,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
    ) -> Outcome {
        let policy = &measured.topic.policy;
        if policy.action == Action::Observe && !policy.inside.is_none() {
            let records = records.clone();
            let (contents, _) =
                self.inspect_contents(&measured, partition_entry, records, bytes, true);
            measured.record_other_violations(&contents.overs, &violation);
            if contents.inspection.decoded_bytes > 0 {
                // These spare the sample and the message a second decode. The header remains the proof.
                let (proof, near) = (measured.proof, measured.near);
                measured.inspected(&contents.inspection);
                (measured.proof, measured.near) = (proof, near);
                measured.sample = contents.sample;
            }
        }
        let key = Self::decode_key(partition_entry, CODEC_PASS);
        observe_codec(&mut self.inspector, &mut measured, key, records, bytes);
        Outcome::Over(measured, violation)
    }

    /// Checks the limits inside the batch, using the cheapest sufficient proof.
    #[inline]
    fn evaluate_inside(
        &mut self,
        mut measured: Measured,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
    ) -> Outcome {
        let topic = Arc::clone(&measured.topic);
        if self.limits_inside(&topic).is_none() {
            return Outcome::Within(measured);
        }
        let (contents, was_decoded) =
            self.inspect_contents(&measured, partition_entry, records, bytes, false);
        // A producer with `acks=0` cannot retry, so its batch is reported as one that could not be measured.
        if contents.error == Some(NoMemory::Unavailable)
            && topic.policy.action != Action::Observe
            && self.acks.client_waits()
        {
            return NO_MEMORY;
        }
        let (inspection, unfinished_reason) = (contents.inspection, contents.unfinished_reason());
        measured.inspected(&inspection);
        measured.sample = contents.sample;
        (measured.key, measured.is_unmeasured) = (contents.key, contents.error.is_some());
        let violation = match inspection.finding {
            InspectVerdict::Within => return Outcome::Within(measured),
            // The broker will refuse the batch for its checksum.
            InspectVerdict::BadCrc => None,
            InspectVerdict::Over(over) => topic
                .policy
                .violation(&over)
                .or_else(|| topic.policy.above_threshold(&over)),
            InspectVerdict::Undecodable(reason) => topic.policy.unreadable(reason.label()),
            // A background decode has failed or has not reached the end either.
            InspectVerdict::Unfinished if was_decoded || self.inspector.is_decode_exhausted() => {
                topic.policy.unreadable(unfinished_reason)
            }
            InspectVerdict::Unfinished => None,
        };
        match violation {
            Some(violation) => {
                measured.record_other_violations(&contents.overs, &violation);
                Outcome::Over(measured, violation)
            }
            None => Outcome::Pass,
        }
    }

    /// Returns the limits inside a batch.
    fn limits_inside(&self, topic: &TopicHandle) -> ContentLimits {
        if self.has_threshold {
            topic.policy.inside_before_offload()
        } else {
            topic.policy.inside
        }
    }

    /// Inspects a batch if the decode budget allows, and schedules a background decode otherwise. Also returns
    /// whether the result is final.
    fn inspect_contents(
        &mut self,
        measured: &Measured,
        partition_entry: usize,
        records: Range<usize>,
        bytes: &[u8],
        is_over: bool,
    ) -> (Contents, bool) {
        let header = measured.header;
        let limits = ContentLimits {
            is_rewritten: header.magic == 2 && measured.topic.is_rewritten(header.codec()),
            ..self.limits_inside(&measured.topic)
        };
        if let Some(contents) = self.inspector.earlier_result(partition_entry, &limits) {
            return (contents.clone(), true);
        }
        let policy = &measured.topic.policy;
        let scope = InspectScope {
            near_share: Some(policy.near_limit),
            all_gates: policy.action == Action::Observe,
            is_over,
            samples: header.codec() != Some(Codec::None) && wants_sample(self.inspector.decode),
            searches: measured.topic.verifies_tickets,
            measures: false,
            can_defer: false,
            alone_bytes: None,
        };
        let by_measures =
            |measures: &BatchMaxima| measures.within(&header, &limits, scope.effort());
        if let Some(inspection) = self.measures.and_then(by_measures) {
            return (Contents::of(inspection), true);
        }
        let contents = self
            .inspector
            .inspect_now(partition_entry, &header, bytes, &limits, scope);
        if contents.is_cut()
            && !self.inspector.is_decode_exhausted()
            && self.inspector.decode != Decode::Never
        {
            self.inspector.decode_later(DeferredDecode {
                key: partition_entry,
                records,
                header,
                limits,
                scope,
            });
        }
        (contents, false)
    }
}

/// Returns whether the broker would check this batch's size, provided that no further batch follows it. That requires
/// one complete magic-2 batch with base offset 0 that passes the earlier checks
/// (`RequestUtils.hasTransactionalRecords`, `ProduceRequest.validateRecords`, `LogValidator`).
pub(crate) fn is_checked_for_size(layout: &ProduceLayout, header: &BatchHeader) -> bool {
    header.magic == 2
        && header.base_offset == 0
        && header.wire_bytes() >= BATCH_HEADER_BYTES as u64
        // Before version 7, the broker first refuses zstd and unknown codecs.
        && (layout.version >= FIRST_ZSTD_VERSION || header.codec().is_some_and(|codec| codec != Codec::Zstd))
        && (!header.is_transactional() || layout.is_transactional)
}

/// Returns whether the broker ignores the bytes after a batch, which it does if they look like a truncated batch.
fn is_ignored(trailing: &[u8]) -> bool {
    matches!(prefix(trailing), BatchPrefix::Cut)
}
