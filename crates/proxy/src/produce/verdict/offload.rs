//! The state of a request's offload, batch by batch.
//!
//! A request is evaluated up to three times: as it arrived, with placeholders for the tickets, and with the real
//! tickets. The placeholders ensure that nothing is uploaded for a batch that would be refused anyway.
//!
//! Invariant: a placeholder is never forwarded.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sizegate_config::StoreFailure;
use sizegate_protocol::vocabulary::Action;
use sizegate_store::Failure;
use sizegate_ticket::{Fit, OpenBatch, Plan, Refuted};

use super::evaluate::FIRST_BATCH_VERSION;
use super::{Gathered, Judge, Outcome, TopicHandle};

/// The error text for an unauthorised client. It names neither the rule nor the topic, which the client may not be
/// allowed to know.
const UNAUTHORIZED: &str = "Authorization failed.";

/// A batch that may be offloaded.
#[derive(Debug)]
pub(crate) struct ToOffload {
    /// The index in [`sizegate_protocol::wire::produce::Layout::partitions`].
    pub partition_entry: usize,
    /// The batch's position in the frame.
    pub records: Range<usize>,
    /// The batch's topic.
    pub topic: Arc<TopicHandle>,
    /// The limits that the batch must meet after offloading.
    pub fit: Fit,
}

/// The offload state of one request.
#[derive(Debug, Default)]
pub(crate) struct OffloadedParts {
    /// The state of each batch, by partition entry.
    pub stages: BTreeMap<usize, Stage>,
    /// No further uploads will be made.
    pub is_over: bool,
}

/// The offload state of one batch.
#[derive(Debug)]
pub(crate) enum Stage {
    /// Nothing is offloaded, and the batch is evaluated unchanged.
    Left,
    /// The record with this index has the ticket header but is not a valid ticket.
    Forged(u32, Refuted),
    /// The frame contains placeholders.
    Planned(Box<Ready>),
    /// The frame contains placeholders that will not be replaced.
    GivenUp,
    /// Offloading failed, and the client must retry.
    Failed(Failure),
    /// Offloading failed, and the batch is forwarded unchanged if it fits.
    Inline(Failure),
    /// Nothing was uploaded, because the broker denies its client with this error code.
    Unauthorized(i16),
    /// The objects are stored, and the frame contains the tickets.
    Done {
        /// The topic's name.
        topic: Arc<str>,
        /// The number of records with a ticket.
        records: u64,
        /// The total size of their values.
        bytes: u64,
        /// The number of objects that did not exist before.
        created: u64,
    },
}

impl Stage {
    /// Returns the number of objects that were created for this batch.
    pub(super) const fn created(&self) -> u64 {
        match self {
            Self::Done { created, .. } => *created,
            Self::Left
            | Self::Forged(..)
            | Self::Planned(_)
            | Self::GivenUp
            | Self::Failed(_)
            | Self::Unauthorized(_)
            | Self::Inline(_) => 0,
        }
    }

    /// Returns the state after a failure. With `acks=0`, the client cannot be told to retry.
    pub(crate) fn failed(failure: Failure, on_failure: StoreFailure, acks: i16) -> Self {
        match on_failure {
            StoreFailure::Refuse if acks != 0 => Self::Failed(failure),
            StoreFailure::Refuse | StoreFailure::InlineIfFits => Self::Inline(failure),
        }
    }
}

/// A batch whose offload has been planned.
#[derive(Debug)]
pub(crate) struct Ready {
    /// The batch's topic.
    pub topic: Arc<TopicHandle>,
    /// The original batch.
    pub batch: OpenBatch,
    /// The values to offload.
    pub plan: Plan,
    /// The issuer of the tickets.
    pub issuer: Arc<sizegate_ticket::Issuer>,
    /// The batch with placeholders for its tickets.
    pub stand_in: Vec<Bytes>,
}

/// The reason why a batch is refused by the claim check.
#[derive(Debug)]
pub(crate) enum Undone {
    Forged(u32, Refuted),
    Failed(Option<Failure>),
}

impl OffloadedParts {
    /// Lists the objects created for this request, by topic.
    pub(crate) fn new_objects(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        self.stages.values().filter_map(|stage| match stage {
            Stage::Done {
                topic,
                created: created @ 1..,
                ..
            } => Some((Arc::clone(topic), *created)),
            _ => None,
        })
    }

    /// Ends the offload, and frees the memory of the batches that were not uploaded.
    pub(crate) fn end(&mut self) {
        self.is_over = true;
        for stage in self.stages.values_mut() {
            if matches!(stage, Stage::Planned(_)) {
                *stage = Stage::GivenUp;
            }
        }
    }

    /// Adjusts an entry's outcome to the state of its offload.
    pub(super) fn adjust(
        &self,
        partition_entry: usize,
        topic: &Arc<TopicHandle>,
        outcome: Outcome,
    ) -> Outcome {
        let undone = |undone| Outcome::Undone(Arc::clone(topic), undone);
        match (self.stages.get(&partition_entry), outcome) {
            (None | Some(Stage::Left | Stage::Done { .. }), outcome) => outcome,
            (Some(Stage::Forged(record, why)), _) => undone(Undone::Forged(*record, *why)),
            (Some(Stage::Unauthorized(error_code)), _) => {
                Outcome::Response(*error_code, UNAUTHORIZED)
            }
            (Some(Stage::Planned(_)), outcome) if !self.is_over => outcome,
            (Some(Stage::Planned(_) | Stage::GivenUp), outcome) if outcome.is_refused() => outcome,
            (Some(Stage::Planned(_) | Stage::GivenUp), _) => undone(Undone::Failed(None)),
            (Some(Stage::Failed(failure)), _) => undone(Undone::Failed(Some(failure.clone()))),
            (Some(Stage::Inline(failure)), Outcome::Over(..)) => {
                undone(Undone::Failed(Some(failure.clone())))
            }
            (Some(Stage::Inline(_)), outcome) => outcome,
        }
    }
}

impl Judge {
    /// Returns the batches of the request last evaluated that offloading may fix. Call it after all lookups.
    pub(super) fn to_offload(&self, asked: &Gathered) -> Vec<ToOffload> {
        let mut outcomes = self.evaluated.iter().map(|evaluated| &evaluated.outcome);
        let is_refused_whole = outcomes.any(Outcome::spoils_request);
        if asked.is_offload_decided()
            || is_refused_whole
            || self.layout.has_many_tags
            || self.layout.version < FIRST_BATCH_VERSION
        {
            return Vec::new();
        }
        let to_offload = self.evaluated.iter().filter_map(|evaluated| {
            let (measured, violation) = evaluated.outcome.violation()?;
            let topic = &measured.topic;
            topic.policy.offload.as_ref()?;
            if topic.policy.action == Action::Observe {
                return None;
            }
            if violation.unreadable.is_some() || !violation.limit.gate.is_mended_by_a_ticket() {
                return None;
            }
            let inside = &topic.policy.inside;
            let entry = self.layout.partitions.get(evaluated.partition_entry)?;
            Some(ToOffload {
                partition_entry: evaluated.partition_entry,
                records: entry.records.clone()?,
                topic: Arc::clone(topic),
                fit: Fit {
                    value_bytes: inside.value_bytes,
                    record_bytes: inside.record_bytes,
                    estimate_bytes: inside.estimate_bytes,
                    uncompressed_bytes: inside.uncompressed_bytes,
                    batch_bytes: topic.policy.batch_limit_bytes(asked.learned(topic)),
                },
            })
        });
        to_offload.collect()
    }

    /// Returns the entries whose values must be uploaded: those that pass with placeholders.
    pub(super) fn to_upload(&self, asked: &Gathered) -> Vec<usize> {
        let Some(offload) = asked.offload.as_ref().filter(|offload| !offload.is_over) else {
            return Vec::new();
        };
        let is_planned =
            |entry: &usize| matches!(offload.stages.get(entry), Some(Stage::Planned(_)));
        self.evaluated
            .iter()
            .filter(|evaluated| !evaluated.outcome.is_refused())
            .map(|evaluated| evaluated.partition_entry)
            .filter(is_planned)
            .collect()
    }
}
