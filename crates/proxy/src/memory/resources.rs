//! Derives the number of threads and the size of idle buffers from the memory limit.

use sizegate_config::MemoryPlan;

const MIB: usize = 1024 * 1024;

/// The memory of one set of inline decoders. It holds the 2 MiB window of zstd's default level.
pub(crate) const INLINE_MEMORY_BYTES: usize = 3 * MIB;

/// By default, there is one worker with decoders of its own for this much of the limit. Workers
/// that share decoders wait for each other, which costs up to 40% more CPU time.
const BYTES_PER_WORKER: usize = 64 * MIB;
/// The default number of workers under the lowest limits, where they share their decoders.
const MIN_WORKERS: usize = 2;

/// The most that a worker keeps in idle read buffers.
pub(crate) const MAX_IDLE_READ_BYTES: usize = 16 * MIB;

/// The most that is kept in idle buffers of the claim check. It exceeds the default
/// `fetch.max.bytes` of 50 MiB.
pub(crate) const MAX_IDLE_LARGE_BYTES: usize = 64 * MIB;

/// The resources whose number would otherwise follow the number of cores. The workers' decoders,
/// their read buffers and the claim check's idle buffers get an eighth of the plan's working memory
/// each. If the workers' decoders need more, they take it from the decoder threads.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Resources {
    /// The default number of workers.
    pub workers: usize,
    /// The number of decoder sets for workers. Any further workers share them.
    pub inline_decoders: usize,
    /// The memory of the decoder threads.
    pub decoder_bytes: usize,
    /// The idle read buffers of all workers together.
    pub idle_read_bytes: usize,
    pub idle_large_bytes: usize,
}

impl Resources {
    pub(crate) fn new(plan: &MemoryPlan, cores: usize) -> Self {
        let bytes = |bytes: Option<u64>| {
            bytes
                .and_then(|bytes| usize::try_from(bytes).ok())
                .unwrap_or(usize::MAX)
        };
        let eighth = bytes(plan.working_bytes) / 8;
        let count = |bytes: usize, each: usize| bytes.checked_div(each).unwrap_or(0).max(1);
        let unshared_workers = count(bytes(plan.limit_bytes), BYTES_PER_WORKER).min(cores);
        let taken_bytes = unshared_workers
            .saturating_mul(INLINE_MEMORY_BYTES)
            .saturating_sub(eighth);
        Self {
            workers: unshared_workers.max(MIN_WORKERS).min(cores),
            inline_decoders: count(eighth, INLINE_MEMORY_BYTES).max(unshared_workers),
            decoder_bytes: bytes(Some(plan.pools.decoder_bytes)).saturating_sub(taken_bytes),
            idle_read_bytes: eighth,
            idle_large_bytes: eighth.min(MAX_IDLE_LARGE_BYTES),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resources(limit: &str, cores: usize) -> Resources {
        let shared = crate::testing::shared(&format!("memory: {{limit: {limit}}}"));
        Resources::new(&shared.memory, cores)
    }

    #[test]
    fn from_128_mib_each_default_worker_has_decoders_of_its_own() {
        for (limit, cores, workers) in [
            ("128MiB", 1, 1),
            ("128MiB", 2, 2),
            ("128MiB", 64, 2),
            ("256MiB", 64, 4),
            ("768MiB", 4, 4),
            ("768MiB", 64, 12),
            ("none", 64, 64),
        ] {
            let resources = resources(limit, cores);
            assert_eq!(resources.workers, workers, "{limit}, {cores} cores");
            assert!(
                resources.inline_decoders >= workers,
                "{limit}, {cores} cores"
            );
        }
        let small = resources("127MiB", 64);
        assert_eq!((small.workers, small.inline_decoders), (2, 1));
    }

    #[test]
    fn more_workers_do_not_increase_the_memory_of_all_decoders() {
        let total_bytes = |cores| {
            let resources = resources("768MiB", cores);
            resources.inline_decoders * INLINE_MEMORY_BYTES + resources.decoder_bytes
        };
        // The working memory is 40 MiB + (7/40 of the limit) - 32 MiB. The decoders may use half of
        // it.
        for cores in [1, 4, 64] {
            assert!(
                total_bytes(cores) <= (8 * MIB + 768 * MIB * 7 / 40) / 2,
                "{cores}"
            );
        }
    }
}
