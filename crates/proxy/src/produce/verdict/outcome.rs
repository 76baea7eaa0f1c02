//! The result of evaluating one partition.
//!
//! Matches on [`Outcome`] use no wildcard, so that the compiler points to every place that a new variant affects.

use std::sync::Arc;

use sizegate_policy::{BatchFacts, Violation};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{NearGates, Proof, Sizes};
use sizegate_protocol::vocabulary::{Action, Codec};

use super::TopicHandle;
use super::offload::Undone;

/// One partition entry and its outcome.
#[derive(Debug)]
pub(crate) struct Evaluated {
    /// The index in the layout's `topics`.
    pub(super) topic_entry: usize,
    /// The index in the layout's `partitions`.
    pub(crate) partition_entry: usize,
    pub(crate) outcome: Outcome,
}

#[derive(Debug)]
pub(crate) enum Outcome {
    /// The batch is forwarded unmeasured, and the broker decides.
    Pass,
    /// The broker will refuse the partition, whatever other batches the request has for it.
    Invalid,
    /// The broker will refuse the whole request before it checks sizes, for example for a transactional batch without a
    /// transactional id.
    SpoilsRequest,
    /// The batch is within all limits.
    Within(Measured),
    /// The batch exceeds a limit.
    Over(Measured, Violation),
    /// The records are null, on which the broker would neither answer nor close the connection.
    NoRecords(Arc<TopicHandle>),
    /// The batch has an invalid ticket, or its offload failed.
    Undone(Arc<TopicHandle>, Undone),
    /// sizegate answers with this error code and text, for a reason other than size.
    Response(i16, &'static str),
}

/// A batch that was measured.
#[derive(Debug)]
pub(crate) struct Measured {
    pub(crate) topic: Arc<TopicHandle>,
    pub(super) header: BatchHeader,
    pub(super) facts: BatchFacts,
    /// The wire size is near the limit of the `batch` gate.
    pub(super) is_near: bool,
    /// The proof that decided the limits inside the batch, if there are any.
    pub(super) proof: Option<Proof>,
    /// The gates inside the batch at which it is near the limit.
    pub(super) near: NearGates,
    /// The sizes of the records, if they were sampled for the histograms.
    pub(super) sizes: Option<Box<Sizes>>,
    /// The uncompressed size including the 61-byte header, if it was sampled.
    pub(super) uncompressed_bytes: Option<u64>,
    /// Further violations of a batch that exceeds a limit, as far as they were checked.
    pub(crate) also: Vec<Violation>,
    /// An allowed codec and the percentage that it saved on a sample, if the `codec` gate tried it.
    pub(super) gain: Option<(Codec, u64)>,
}

impl Outcome {
    /// Returns whether sizegate answers this partition itself.
    pub(super) fn is_refused(&self) -> bool {
        match self {
            Self::Pass | Self::Invalid | Self::SpoilsRequest | Self::Within(_) => false,
            Self::Over(measured, _) => match measured.topic.policy.action {
                Action::Observe => false,
                // The batch is too large even with tickets, or tickets cannot fix it.
                Action::Reject | Action::Offload | Action::Redeem => true,
            },
            Self::NoRecords(_) | Self::Response(..) | Self::Undone(..) => true,
        }
    }

    /// Returns the batch and its violation, if it exceeds a limit.
    pub(super) const fn violation(&self) -> Option<(&Measured, &Violation)> {
        match self {
            Self::Over(measured, violation) => Some((measured, violation)),
            Self::Pass
            | Self::Invalid
            | Self::SpoilsRequest
            | Self::Within(_)
            | Self::NoRecords(_)
            | Self::Undone(..)
            | Self::Response(..) => None,
        }
    }

    /// Returns the measurements of a batch that was evaluated by size.
    pub(super) const fn measured(&self) -> Option<&Measured> {
        match self {
            Self::Within(measured) | Self::Over(measured, _) => Some(measured),
            Self::Pass
            | Self::Invalid
            | Self::SpoilsRequest
            | Self::NoRecords(_)
            | Self::Undone(..)
            | Self::Response(..) => None,
        }
    }

    /// Returns whether the broker will refuse the whole request because of this batch.
    pub(super) const fn spoils_request(&self) -> bool {
        match self {
            Self::SpoilsRequest => true,
            Self::Pass
            | Self::Invalid
            | Self::Within(_)
            | Self::Over(..)
            | Self::NoRecords(_)
            | Self::Undone(..)
            | Self::Response(..) => false,
        }
    }

    /// Returns whether this batch determines the broker's response even if it is not the partition's last.
    pub(super) const fn always_counts(&self) -> bool {
        match self {
            Self::Invalid | Self::SpoilsRequest => true,
            Self::Pass
            | Self::Within(_)
            | Self::Over(..)
            | Self::NoRecords(_)
            | Self::Undone(..)
            | Self::Response(..) => false,
        }
    }
}
