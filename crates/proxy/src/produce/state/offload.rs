//! The state of a request's offload, batch by batch.
//!
//! A request is evaluated up to three times: as it arrived, with placeholders for the tickets, and with the real
//! tickets. The placeholders ensure that nothing is uploaded for a batch that would be refused anyway.
//!
//! Invariant: a placeholder is never forwarded.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use sizegate_config::StoreFailureAction;
use sizegate_store::Failure;
use sizegate_ticket::{OpenBatch, Plan, TicketVerifyError};

use crate::topics::TopicHandle;

/// The offload state of one request.
#[derive(Debug, Default)]
pub(crate) struct RequestOffload {
    /// The state of each batch, by partition entry.
    pub states: BTreeMap<usize, OffloadState>,
    /// No further uploads will be made.
    pub is_over: bool,
}

/// The offload state of one batch.
#[derive(Debug)]
pub(crate) enum OffloadState {
    /// Nothing is offloaded, and the batch is evaluated unchanged.
    Unchanged,
    /// Like `Unchanged`, because the decompressed batch does not fit into the memory for offloading.
    TooLarge,
    /// The record with this index has the ticket header but is not a valid ticket.
    Forged(u32, TicketVerifyError),
    /// The frame contains placeholders.
    Planned(Box<PlannedBatch>),
    /// The frame contains placeholders that will not be replaced.
    Abandoned,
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

impl OffloadState {
    /// Returns the number of objects that were created for this batch.
    pub(crate) const fn created(&self) -> u64 {
        match self {
            Self::Done { created, .. } => *created,
            Self::Unchanged
            | Self::TooLarge
            | Self::Forged(..)
            | Self::Planned(_)
            | Self::Abandoned
            | Self::Failed(_)
            | Self::Unauthorized(_)
            | Self::Inline(_) => 0,
        }
    }

    /// Returns the state after a failure. With `acks=0`, the client cannot be told to retry.
    pub(crate) fn failed(failure: Failure, on_failure: StoreFailureAction, acks: i16) -> Self {
        match on_failure {
            StoreFailureAction::Refuse if acks != 0 => Self::Failed(failure),
            StoreFailureAction::Refuse | StoreFailureAction::InlineIfFits => Self::Inline(failure),
        }
    }
}

/// A batch whose offload has been planned.
#[derive(Debug)]
pub(crate) struct PlannedBatch {
    /// The batch's topic.
    pub topic: Arc<TopicHandle>,
    /// The batch's partition.
    pub partition: i32,
    /// The store for its values.
    pub store: sizegate_ticket::StoreKind,
    /// The original batch.
    pub batch: OpenBatch,
    /// The values to offload.
    pub plan: Plan,
    /// The issuer of the tickets.
    pub issuer: Arc<sizegate_ticket::Issuer>,
    /// The batch with placeholders for its tickets.
    pub placeholders: Vec<Bytes>,
}

/// The reason why a batch is refused by the claim check.
#[derive(Debug)]
pub(crate) enum OffloadError {
    Forged(u32, TicketVerifyError),
    Failed(Option<Failure>),
}

impl RequestOffload {
    /// Lists the objects created for this request, by topic.
    pub(crate) fn new_objects(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        self.states.values().filter_map(|state| match state {
            OffloadState::Done {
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
        for state in self.states.values_mut() {
            if matches!(state, OffloadState::Planned(_)) {
                *state = OffloadState::Abandoned;
            }
        }
    }
}
