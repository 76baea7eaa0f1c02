//! Samples the large responses whose batch sizes are measured.
//!
//! A long run of records can be spliced from socket to socket without being read. Reading its batch
//! headers requires a copy, which costs about three times as much. Only a connection's first such
//! response and every [`SAMPLE_INTERVAL`]th after it are read, and each counts for the responses
//! skipped before it.

use sizegate_protocol::count::Count as _;

use crate::pipeline::MIN_RESPONSE_SPLICE_BYTES;

/// The number of responses with long runs per sampled response.
const SAMPLE_INTERVAL: u32 = 16;

/// The sampling state of one connection.
#[derive(Debug, Default)]
pub(super) struct Sampler {
    /// The number of responses skipped since the last sample; `None` before the first sample.
    skipped: Option<u32>,
    /// The number of responses that the current one counts for, which is 0 if it is skipped. `None`
    /// until its first long run.
    response_weight: Option<u32>,
    /// The weight of the current partition. It is 1 if the partition has no long run or only one
    /// batch.
    partition_weight: u32,
    /// The size of the current partition's records.
    records_bytes: u64,
}

impl Sampler {
    /// Starts a response. One that cannot be spliced is always measured.
    pub(super) fn begin_response(&mut self, can_splice: bool) {
        self.response_weight = (!can_splice).then_some(1);
    }

    /// Starts the records of a partition.
    pub(super) fn begin_partition(&mut self, records_bytes: u64) {
        self.records_bytes = records_bytes;
    }

    /// Returns whether the current partition's batches are measured, given the size of the first
    /// one.
    pub(super) fn on_first_batch(&mut self, wire_bytes: u64) -> bool {
        self.partition_weight = 1;
        if self.records_bytes >= MIN_RESPONSE_SPLICE_BYTES as u64 && wire_bytes < self.records_bytes
        {
            let skipped = &mut self.skipped;
            self.partition_weight = *self.response_weight.get_or_insert_with(|| match skipped {
                Some(count) if count.saturating_add(1) < SAMPLE_INTERVAL => {
                    count.increment();
                    0
                }
                _ => skipped
                    .replace(0)
                    .map_or(1, |count| count.saturating_add(1)),
            });
        }
        self.partition_weight > 0
    }

    /// Returns how many times each batch of the current partition is counted.
    pub(super) const fn weight(&self) -> u32 {
        self.partition_weight
    }
}
