//! The sizes of the proxy's memory pools, and the largest work that fits into them.

use super::MIB;
use crate::types::sizes::size_text;

/// The largest zstd window that Kafka accepts, with its decoder's own memory.
const MAX_WINDOW_BYTES: u64 = 130 * MIB;
/// The memory of two decoder threads. It holds a window of 8 MiB, the largest that clients use by
/// default.
const MIN_DECODER_BYTES: u64 = 10 * MIB;
/// The memory that ordinary requests get from the program's own allowance, so that five of 1 MiB
/// fit into a limit of 64 MiB.
const MIN_ORDINARY_BYTES: u64 = 3 * MIB;
/// The memory that sockets get from the program's own allowance. It holds about 40 of a sidecar's
/// backlogged connections.
const SOCKET_BYTES: u64 = 20 * MIB;

/// The memory use below which no connection is closed as `backlogged`. At the lowest advised limit,
/// 64 MiB, the pools alone are too small for a full budget and 50 slow consumers. This value leaves
/// a quarter of that limit to the program, as the pools do in a sidecar.
const MIN_TOTAL_BYTES: u64 = 48 * MIB;

/// The sizes of the memory pools. With a memory limit, their sum is within it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryPools {
    /// The pool that only ordinary requests use.
    pub ordinary_bytes: u64,
    /// The pool that large frames, large windows and diverting share with ordinary requests.
    pub large_bytes: u64,
    /// The memory for bytes that wait for a slow peer, above which connections read in small steps.
    pub backlog_bytes: u64,
    /// The memory for the sockets of blocked connections. Any excess is taken from the large pool.
    /// `u64::MAX` if there is no limit.
    pub socket_bytes: u64,
    /// The part of `socket_bytes` that the sockets share with the decoders and the claim check. It
    /// is 0 without a claim check.
    pub shared_socket_bytes: u64,
    /// The memory of the decoder threads. `u64::MAX` if there is no limit.
    pub decoder_bytes: u64,
    /// The largest request that can be buffered: the large pool and the part of the limit that no
    /// pool uses. `u64::MAX` if there is no limit.
    pub max_buffered_bytes: u64,
    /// The largest decompressed size of a compressed batch that can be diverted, divided or
    /// offloaded.
    pub max_rewritten_bytes: u64,
}

impl MemoryPools {
    /// Returns the pools for a budget in a process without a memory limit.
    pub fn without_limit(budget_bytes: u64, frame_bytes: u64) -> Self {
        Self::new(budget_bytes, frame_bytes, budget_bytes / 4)
    }

    /// Divides the budget and `extra_bytes`. The large pool gets no more than the largest job
    /// needs.
    pub(super) fn new(budget_bytes: u64, frame_bytes: u64, extra_bytes: u64) -> Self {
        let max_job_bytes = frame_bytes.saturating_add(MAX_WINDOW_BYTES.max(budget_bytes / 2));
        let large_bytes = budget_bytes.min(max_job_bytes);
        let half_rest_bytes = budget_bytes.saturating_sub(large_bytes) / 2;
        let quarter_bytes = extra_bytes.saturating_add(MIN_ORDINARY_BYTES) / 4;
        Self {
            ordinary_bytes: half_rest_bytes.saturating_add(quarter_bytes.saturating_mul(3)),
            large_bytes,
            backlog_bytes: half_rest_bytes.saturating_add(quarter_bytes),
            socket_bytes: u64::MAX,
            shared_socket_bytes: 0,
            decoder_bytes: u64::MAX,
            max_buffered_bytes: u64::MAX,
            max_rewritten_bytes: budget_bytes / 4,
        }
    }

    /// Applies a memory limit, of which `decoder_bytes` are for the decoders and `unused_bytes`
    /// belong to no pool.
    ///
    /// With a claim check, a response waits for the large pool while its bytes are in a socket. If
    /// sockets were charged to that pool, the response would block itself. Sockets therefore share
    /// the memory of the decoders and of the claim check's pools, which equal the large pool in
    /// size.
    pub(super) fn limited(
        self,
        decoder_bytes: u64,
        unused_bytes: u64,
        has_claim_check: bool,
    ) -> Self {
        let decoder_bytes = decoder_bytes.max(MIN_DECODER_BYTES);
        let shared_bytes = if has_claim_check {
            self.large_bytes.saturating_add(decoder_bytes)
        } else {
            0
        };
        Self {
            socket_bytes: SOCKET_BYTES
                .saturating_add(unused_bytes)
                .saturating_add(shared_bytes),
            shared_socket_bytes: shared_bytes,
            decoder_bytes,
            max_buffered_bytes: self.large_bytes.saturating_add(unused_bytes),
            ..self
        }
    }

    /// Returns the most that frames, the backlog and sockets may hold together.
    pub fn total_bytes(&self) -> u64 {
        let pools = [
            self.ordinary_bytes,
            self.large_bytes,
            self.backlog_bytes,
            self.socket_bytes,
        ];
        pools
            .into_iter()
            .fold(0, u64::saturating_add)
            .max(MIN_TOTAL_BYTES)
    }

    /// Describes the largest work that fits, with one phrase for each ceiling that a request of
    /// `frame_bytes` can reach. `actions` are the configuration's
    /// [`rewriting_actions`](crate::Config::rewriting_actions).
    pub fn ceilings(&self, frame_bytes: u64, actions: Option<&str>) -> Vec<String> {
        let text = |bytes: u64| size_text(bytes.saturating_sub(bytes % 1024));
        let mut ceilings = Vec::new();
        if self.max_buffered_bytes < frame_bytes {
            ceilings.push(format!(
                "inspects batches of up to {}",
                text(self.max_buffered_bytes)
            ));
        }
        let window_bytes = self
            .max_buffered_bytes
            .saturating_add(MIN_DECODER_BYTES - MIB);
        if window_bytes < MAX_WINDOW_BYTES {
            ceilings.push(format!(
                "decodes zstd windows of up to {}, with their request",
                text(window_bytes)
            ));
        }
        if let Some(actions) = actions {
            ceilings.push(format!(
                "can {actions} at most {} per decompressed batch",
                text(self.max_rewritten_bytes)
            ));
        }
        ceilings
    }
}
