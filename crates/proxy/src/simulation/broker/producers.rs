//! Checks the sequence numbers of idempotent producers.
//!
//! As in Kafka, a partition accepts any sequence number from an unknown producer, and remembers
//! nothing of a batch that it has not stored. So if a producer's first batch fails, the broker
//! cannot stop later batches from overtaking it.
//!
//! Also as in Kafka (`ProducerStateEntry`), a batch is a duplicate if it has the producer id, the
//! epoch and the sequence range of one of the last five batches. Its records are not compared.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::error_code::{INVALID_PRODUCER_EPOCH, OUT_OF_ORDER_SEQUENCE_NUMBER};

use crate::simulation::history::claims::Partition;
use crate::simulation::scenario::RETAINED_BATCHES;

/// The base value for the producer ids that brokers assign. Simulated clients request no id, and
/// use their own index instead.
const FIRST_ASSIGNED_ID: i64 = 1_000_000;

#[derive(Default)]
pub(super) struct Producers {
    states: BTreeMap<(Partition, i64), State>,
    assigned_ids: i64,
}

struct State {
    epoch: i16,
    next_sequence: i32,
    /// The last batches of this epoch, oldest first.
    recent: VecDeque<StoredBatch>,
}

struct StoredBatch {
    sequences: Range<i32>,
    offset: i64,
}

impl Producers {
    pub(super) const fn next_id(&mut self) -> i64 {
        self.assigned_ids += 1;
        FIRST_ASSIGNED_ID + self.assigned_ids
    }

    /// Checks a batch's sequence number. Returns `next_offset` if the batch must be appended, or
    /// its original offset if it is a duplicate.
    pub(super) fn admit(
        &mut self,
        partition: &Partition,
        batch: &BatchHeader,
        next_offset: i64,
    ) -> Result<i64, i16> {
        if batch.producer_id < 0 {
            return Ok(next_offset);
        }
        let entry = self.states.entry((partition.clone(), batch.producer_id));
        let state = entry.or_insert_with(|| State {
            epoch: batch.producer_epoch,
            next_sequence: batch.base_sequence,
            recent: VecDeque::new(),
        });
        if batch.producer_epoch < state.epoch {
            return Err(INVALID_PRODUCER_EPOCH);
        }
        if batch.producer_epoch > state.epoch {
            state.epoch = batch.producer_epoch;
            state.next_sequence = 0;
            state.recent.clear();
        }
        let sequences = batch.base_sequence..batch.base_sequence + batch.records_count;
        if let Some(stored) = state
            .recent
            .iter()
            .find(|stored| stored.sequences == sequences)
        {
            return Ok(stored.offset);
        }
        if batch.base_sequence != state.next_sequence {
            return Err(OUT_OF_ORDER_SEQUENCE_NUMBER);
        }
        state.next_sequence = sequences.end;
        if state.recent.len() == RETAINED_BATCHES {
            state.recent.pop_front();
        }
        state.recent.push_back(StoredBatch {
            sequences,
            offset: next_offset,
        });
        Ok(next_offset)
    }
}
