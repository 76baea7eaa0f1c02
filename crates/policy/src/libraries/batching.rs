//! Keeps advice from lowering a limit below the batches that producers build by default.

use sizegate_protocol::vocabulary::BATCHING_BYTES;

/// Returns whether advice may lower a limit on whole batches to this value. Below it, most clients lose batches of small records.
pub(crate) const fn may_lower_to(limit_bytes: u64) -> bool {
    limit_bytes >= BATCHING_BYTES
}
