//! Remembers the reads that a connection's response left unfinished, so that its next response can
//! use what they found.
//!
//! The shared cache forgets a loss within seconds, because the object may be restored. A consumer
//! that is away for longer would otherwise start the same lookup with every request, and never see
//! it end.
//!
//! Invariant: a read is reused only for the same record, and only in the connection's next response
//! that includes its partition.

use std::collections::HashMap;

use sizegate_store::{LossWatch, PendingValue};

use super::choose::{ChosenPartition, TicketState};
use crate::claims::RecordId;
use crate::fetch::session::PartitionTable;
use crate::topics::OwnedKey;

/// The unfinished reads of one partition.
#[derive(Debug, Default)]
pub(super) struct PartitionReads(HashMap<RecordId, LossWatch>);

impl PartitionReads {
    /// Returns the record's read, if it has found the value lost or erased.
    pub(super) fn loss(&self, id: &RecordId) -> Option<PendingValue> {
        self.0.get(id)?.found()
    }
}

/// The unfinished reads of one connection.
#[derive(Debug, Default)]
pub(super) struct UnfinishedReads(HashMap<(OwnedKey, i32), PartitionReads>);

impl UnfinishedReads {
    /// Forgets the records that a request no longer asks for.
    pub(super) fn retain_requested(&mut self, requested: &PartitionTable) {
        self.0.retain(|(topic, partition), PartitionReads(reads)| {
            let position = requested.partition(topic.borrowed(), *partition);
            reads.retain(|id, _| position.is_some_and(|it| it.offset <= id.offset));
            !reads.is_empty()
        });
    }

    /// Removes and returns a partition's reads.
    pub(super) fn take(&mut self, partition: &(OwnedKey, i32)) -> PartitionReads {
        self.0.remove(partition).unwrap_or_default()
    }

    /// Watches the reads that a response has stopped waiting for.
    pub(super) fn record(&mut self, chosen: &[ChosenPartition]) {
        for partition in chosen {
            for ticket in &partition.tickets {
                if let TicketState::Reading(read) = &ticket.state {
                    let reads = &mut self.0.entry(partition.opened.key.clone()).or_default().0;
                    reads.insert(ticket.id.clone(), read.watch_loss());
                }
            }
        }
    }
}
