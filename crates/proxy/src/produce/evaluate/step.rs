//! Defines what each step of a batch's evaluation receives and returns.

use std::ops::ControlFlow::{self, Break, Continue};
use std::ops::Range;
use std::sync::Arc;

use sizegate_policy::Violation;
use sizegate_protocol::error_code::NOT_ENOUGH_REPLICAS;

use crate::produce::decode_key::{DecodeKey, Pass};
use crate::produce::state::{Measured, Outcome};
use crate::topics::TopicHandle;

pub(crate) const NO_MEMORY: Outcome = Outcome::Error(
    NOT_ENOUGH_REPLICAS,
    "sizegate: there is not enough free memory to decode the batch; retry, or raise memory.limit",
);

/// One partition's records, and the topic whose policy applies to them.
#[derive(Clone)]
pub(super) struct Batch<'a> {
    pub topic: &'a Arc<TopicHandle>,
    /// The policy has the limits that a family member only inherits.
    pub is_inherited: bool,
    pub partition_entry: usize,
    /// The position of `bytes` in the frame.
    pub records: Range<usize>,
    pub bytes: &'a [u8],
}

impl<'a> Batch<'a> {
    #[inline]
    pub(super) fn new(
        frame: &'a [u8],
        topic: &'a Arc<TopicHandle>,
        partition_entry: usize,
        records: Range<usize>,
    ) -> Self {
        Self {
            topic,
            is_inherited: false,
            partition_entry,
            bytes: frame.get(records.clone()).unwrap_or_default(),
            records,
        }
    }

    pub(super) const fn key(&self, pass: Pass) -> DecodeKey {
        DecodeKey {
            partition_entry: self.partition_entry,
            is_inherited: self.is_inherited,
            pass,
        }
    }
}

/// The reason why an evaluation ends at a step. A step returns `Continue` if the batch passes it,
/// so a `?` can only stop a batch.
pub(super) enum Stop {
    Over(Violation),
    /// The broker will refuse the batch for another reason, or it must be decoded first.
    Undecided,
    NoMemory,
}

/// Returns the outcome after the last step.
#[inline]
pub(super) fn outcome(measured: Measured, flow: ControlFlow<Stop>) -> Outcome {
    match flow {
        Continue(()) => Outcome::Within(measured),
        Break(Stop::Over(violation)) => Outcome::Over(measured, violation),
        Break(Stop::Undecided) => Outcome::Pass,
        Break(Stop::NoMemory) => NO_MEMORY,
    }
}
