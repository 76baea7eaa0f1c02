//! Derives the number of threads and the size of idle buffers from the memory limit.

use sizegate_config::MemoryPlan;

use crate::cpu::{INLINE_MEMORY_BYTES, THREAD_MEMORY_BYTES};

const MIB: usize = 1024 * 1024;

/// By default, there is at most one worker for this much of the limit.
const BYTES_PER_WORKER: usize = 32 * MIB;

/// The most that a worker keeps in idle read buffers.
pub(crate) const MAX_IDLE_READ_BYTES: usize = 16 * MIB;

/// The most that is kept in idle buffers of the claim check. It exceeds the default `fetch.max.bytes` of 50 MiB.
pub(crate) const MAX_IDLE_LARGE_BYTES: usize = 64 * MIB;

/// The resources whose number would otherwise follow the number of cores. Of the plan's working memory, three eighths go to
/// the threads of [`crate::cpu`], a quarter to the claim check's idle buffers, and an eighth each to the workers' decoders,
/// their read buffers and admin responses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Resources {
    /// The default number of workers.
    pub workers: usize,
    /// The number of threads in each lane of [`crate::cpu`].
    pub lane_threads: usize,
    /// The number of decoder sets that the workers share.
    pub inline_decoders: usize,
    /// The idle read buffers of all workers together.
    pub idle_read_bytes: usize,
    pub idle_large_bytes: usize,
}

impl Resources {
    pub(crate) fn new(plan: &MemoryPlan, has_claim_check: bool, cores: usize) -> Self {
        let bytes = |bytes: Option<u64>| {
            (bytes.and_then(|bytes| usize::try_from(bytes).ok())).unwrap_or(usize::MAX)
        };
        let eighth = bytes(plan.working_bytes) / 8;
        let count = |bytes: usize, each: usize| bytes.checked_div(each).unwrap_or(0).max(1);
        // Only a claim check uses the lane for consumers.
        let lanes = if has_claim_check { 3 } else { 2 };
        let lane_bytes = THREAD_MEMORY_BYTES.saturating_mul(lanes);
        Self {
            workers: count(bytes(plan.limit_bytes), BYTES_PER_WORKER).min(cores),
            lane_threads: count(eighth.saturating_mul(3), lane_bytes).min(cores),
            inline_decoders: count(eighth, INLINE_MEMORY_BYTES),
            idle_read_bytes: eighth,
            idle_large_bytes: eighth.saturating_mul(2).min(MAX_IDLE_LARGE_BYTES),
        }
    }
}
