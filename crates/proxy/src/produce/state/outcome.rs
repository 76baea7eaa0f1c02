//! The result of evaluating one partition.
//!
//! Matches on [`Outcome`] use no wildcard, so that the compiler points to every place that a new
//! variant affects.

use std::sync::Arc;

use sizegate_policy::{BatchFacts, Limit, Size, TopicPolicy, Violation};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{
    Inspection, NearGates, Proof, RATIO_THRESHOLD_BYTES, SizeViolation,
};
use sizegate_protocol::vocabulary::{Action, BATCHING_BYTES, Codec, Gate};

use super::rewrite::{Attempt, OffloadError, Rewrite};
use crate::produce::inspect::{FoundKey, Sample};
use crate::topics::{Learned, TopicHandle};

/// One partition entry and its outcome.
#[derive(Debug)]
pub(crate) struct Evaluated {
    /// The index in the layout's `topics`.
    pub topic_entry: usize,
    /// The index in the layout's `partitions`.
    pub partition_entry: usize,
    pub outcome: Outcome,
}

#[derive(Debug)]
pub(crate) enum Outcome {
    /// The batch is forwarded unmeasured, and the broker decides.
    Pass,
    /// The broker will refuse the partition, whatever other batches the request has for it.
    InvalidPartition,
    /// The broker will refuse the whole request before it checks sizes, for example for a
    /// transactional batch without a transactional id.
    InvalidRequest,
    /// The batch is within all limits.
    Within(Measured),
    /// The batch exceeds a limit.
    Over(Measured, Violation),
    /// The records are null, on which the broker would neither answer nor close the connection.
    NoRecords(Arc<TopicHandle>),
    /// The batch has an invalid ticket, or its offload failed.
    OffloadError(Arc<TopicHandle>, OffloadError),
    /// The batch is replaced with parts, and its copies or objects are stored.
    Rewritten(Box<Rewrite>),
    /// sizegate answers with this error code and text, for a reason other than size.
    Error(i16, &'static str),
    /// The batch would overtake a failed one, and gets this retriable error.
    Held(i16),
}

/// A batch that was measured.
#[derive(Debug, Clone)]
pub(crate) struct Measured {
    pub topic: Arc<TopicHandle>,
    pub header: BatchHeader,
    pub facts: BatchFacts,
    /// The wire size is near the limit of the `batch` gate.
    pub is_near: bool,
    /// The proof that decided the limits inside the batch, if there are any.
    pub proof: Option<Proof>,
    /// The gates inside the batch at which it is near the limit.
    pub near: NearGates,
    /// The sizes of the records, if they were sampled for the histograms.
    pub sample: Option<Box<Sample>>,
    /// The uncompressed size including the 61-byte header, if it was sampled.
    pub uncompressed_bytes: Option<u64>,
    /// Further violations of a batch that exceeds a limit, as far as they were checked.
    pub also: Vec<Violation>,
    /// An allowed codec and the percentage that it saved on a sample, if the `codec` gate tried it.
    pub gain: Option<(Codec, u64)>,
    /// The reason why the batch is unchanged, if its rule tried to rewrite it.
    pub attempt: Option<Box<Attempt>>,
    /// The records could not be measured, for lack of memory.
    pub is_unmeasured: bool,
    /// The batch was decoded to its end, and does not hold the records that it declares.
    pub has_false_lengths: bool,
    /// The key of the offending record, if a background decode has found it.
    pub key: Option<Box<FoundKey>>,
}

impl Outcome {
    /// Returns whether sizegate answers this partition itself.
    #[inline]
    pub(crate) fn is_refused(&self) -> bool {
        match self {
            Self::Pass | Self::InvalidPartition | Self::InvalidRequest | Self::Within(_) => false,
            Self::Over(measured, _) => match measured.topic.policy.action {
                Action::Observe => false,
                // The batch is too large even with tickets, or tickets cannot fix it.
                Action::Reject | Action::Offload | Action::Redeem | Action::Divert => true,
            },
            Self::Rewritten(rewrite) => rewrite.first.is_none(),
            Self::NoRecords(_) | Self::Error(..) | Self::Held(_) | Self::OffloadError(..) => true,
        }
    }

    /// Returns the batch and its violation, if it exceeds a limit.
    pub(crate) const fn violation(&self) -> Option<(&Measured, &Violation)> {
        match self {
            Self::Over(measured, violation) => Some((measured, violation)),
            Self::Pass
            | Self::InvalidPartition
            | Self::InvalidRequest
            | Self::Within(_)
            | Self::NoRecords(_)
            | Self::OffloadError(..)
            | Self::Rewritten(_)
            | Self::Error(..)
            | Self::Held(_) => None,
        }
    }

    /// Returns the limit that the batch exceeds, if it is learned and so may be out of date.
    pub(crate) fn learned_limit(&self) -> Option<&Limit> {
        let (measured, Violation { limit, .. }) = self.violation()?;
        (!measured.topic.policy.is_configured(limit)).then_some(limit)
    }

    /// Returns the topic of a refusal that reveals something about it.
    #[inline]
    pub(crate) fn refusing_topic(&self) -> Option<&Arc<TopicHandle>> {
        match self {
            Self::Over(measured, _) => self.is_refused().then_some(&measured.topic),
            Self::NoRecords(topic) | Self::OffloadError(topic, _) => Some(topic),
            Self::Pass
            | Self::InvalidPartition
            | Self::InvalidRequest
            | Self::Within(_)
            | Self::Rewritten(_)
            | Self::Error(..)
            | Self::Held(_) => None,
        }
    }

    /// Returns the measurements of a batch that was evaluated by size.
    #[inline]
    pub(crate) fn measured(&self) -> Option<&Measured> {
        match self {
            Self::Within(measured) | Self::Over(measured, _) => Some(measured),
            Self::Rewritten(rewrite) => rewrite.first.as_ref().map(|part| &part.measured),
            Self::Pass
            | Self::InvalidPartition
            | Self::InvalidRequest
            | Self::NoRecords(_)
            | Self::OffloadError(..)
            | Self::Error(..)
            | Self::Held(_) => None,
        }
    }

    /// Returns whether the broker will refuse the whole request because of this batch.
    pub(crate) const fn invalidates_request(&self) -> bool {
        match self {
            Self::InvalidRequest => true,
            Self::Pass
            | Self::InvalidPartition
            | Self::Within(_)
            | Self::Over(..)
            | Self::NoRecords(_)
            | Self::OffloadError(..)
            | Self::Rewritten(_)
            | Self::Error(..)
            | Self::Held(_) => false,
        }
    }

    /// Returns whether this batch determines the broker's response even if it is not the
    /// partition's last.
    pub(crate) const fn decides_response(&self) -> bool {
        match self {
            Self::InvalidPartition | Self::InvalidRequest => true,
            Self::Pass
            | Self::Within(_)
            | Self::Over(..)
            | Self::NoRecords(_)
            | Self::OffloadError(..)
            | Self::Rewritten(_)
            | Self::Error(..)
            | Self::Held(_) => false,
        }
    }
}

impl Measured {
    #[inline]
    pub(crate) fn new(topic: &Arc<TopicHandle>, header: BatchHeader, learned: Learned) -> Self {
        let policy = &topic.policy;
        let limit = learned.wire_bytes(policy, header.records_count);
        Self {
            topic: Arc::clone(topic),
            header,
            facts: facts(&header),
            is_near: limit
                .is_some_and(|limit| is_total_near(policy, &header, header.wire_bytes(), limit)),
            proof: None,
            near: NearGates::NONE,
            sample: None,
            uncompressed_bytes: None,
            also: Vec::new(),
            gain: None,
            attempt: None,
            is_unmeasured: false,
            has_false_lengths: false,
            key: None,
        }
    }

    /// Records the result of an inspection.
    pub(crate) fn inspected(&mut self, inspection: &Inspection) {
        self.proof = Some(inspection.proof);
        self.facts.uncompressed = inspection.uncompressed.or(self.facts.uncompressed);
        self.facts.largest = inspection.largest;
        self.facts.seen = inspection.seen;
        self.near = inspection.near;
        self.has_false_lengths = has_false_lengths(inspection);
    }

    /// Adds the sizes from an inspection that decides no verdict.
    pub(crate) fn add_sizes(&mut self, inspection: &Inspection) {
        let facts = &mut self.facts;
        facts.uncompressed = match (facts.uncompressed, inspection.uncompressed) {
            (Some(known @ Size::Exact(_)), _) | (Some(known), None) => Some(known),
            (Some(Size::AtLeast(known)), Some(Size::AtLeast(new))) => {
                Some(Size::AtLeast(known.max(new)))
            }
            (_, new) => new,
        };
        facts.largest = facts.largest.or(inspection.largest);
        // A record keeps its first summary, which differs from that in its violation only by the
        // rest of one field.
        if inspection.seen.map(|it| it.index) > facts.seen.map(|it| it.index) {
            facts.seen = inspection.seen;
        }
        self.has_false_lengths |= has_false_lengths(inspection);
    }

    /// Returns the facts without a declared length that the data has disproved.
    pub(crate) fn facts_for_report(&self) -> BatchFacts {
        BatchFacts {
            seen: if self.has_false_lengths {
                None
            } else {
                self.facts.seen
            },
            ..self.facts
        }
    }

    /// Records the violations at gates other than that of `first`.
    pub(crate) fn record_other_violations(&mut self, overs: &[SizeViolation], first: &Violation) {
        for over in overs {
            let is_noted = |noted: &Violation| noted.limit.gate == over.gate;
            if is_noted(first) || self.also.iter().any(is_noted) {
                continue;
            }
            self.also.extend(self.topic.policy.violation(over));
        }
        self.also.sort_by_key(|violation| violation.limit.gate);
    }

    /// Returns the gates at which the batch is near its limit.
    pub(crate) fn near_gates(&self) -> impl Iterator<Item = Gate> + '_ {
        let policy = &self.topic.policy;
        let uncompressed_bytes = self.facts.uncompressed.map_or(u64::MAX, Size::bytes);
        let is_full =
            move |limit_bytes| is_full_batch(&self.header, uncompressed_bytes, limit_bytes);
        let counts = move |gate: &Gate| match gate {
            Gate::Uncompressed => !policy.inside.uncompressed_bytes.is_some_and(is_full),
            Gate::Ratio => !is_full(RATIO_THRESHOLD_BYTES),
            gate => !policy.offloads_above(*gate),
        };
        self.is_near
            .then_some(Gate::Batch)
            .into_iter()
            .chain(self.near.gates().filter(counts))
    }

    /// Returns whether the batch's request is near the limit of the `frame` gate.
    #[inline]
    pub(crate) fn is_request_near(&self, request_bytes: u64, limit_bytes: u64) -> bool {
        is_total_near(&self.topic.policy, &self.header, request_bytes, limit_bytes)
    }
}

/// Returns whether a size that includes all records of a batch is near its limit.
#[inline]
fn is_total_near(policy: &TopicPolicy, header: &BatchHeader, bytes: u64, limit_bytes: u64) -> bool {
    policy.is_near(bytes, limit_bytes) && !is_full_batch(header, bytes, limit_bytes)
}

/// Returns whether a batch may be a default producer's full one, under a limit that admits all of
/// those. Such a batch cannot grow, so it is not near that limit.
const fn is_full_batch(header: &BatchHeader, bytes: u64, limit_bytes: u64) -> bool {
    header.records_count > 1 && bytes <= BATCHING_BYTES && limit_bytes >= BATCHING_BYTES
}

/// Returns whether an inspection decoded all of a batch's data without finding all of its records.
#[inline]
const fn has_false_lengths(inspection: &Inspection) -> bool {
    inspection.decoded_bytes > 0
        && !inspection.is_cut
        && inspection.records.is_none()
        && matches!(inspection.uncompressed, Some(Size::Exact(_)))
}

/// Returns the facts that the header alone provides.
#[inline]
fn facts(header: &BatchHeader) -> BatchFacts {
    let codec = header.codec();
    let wire_bytes = header.wire_bytes();
    BatchFacts {
        wire_bytes,
        uncompressed: (codec == Some(Codec::None)).then_some(Size::Exact(wire_bytes)),
        codec,
        records: header.records_count,
        largest: None,
        seen: None,
    }
}
