//! Keeps advice from lowering a limit below the batches that producers build by default.

use sizegate_protocol::vocabulary::BATCHING_BYTES;

/// Returns whether advice may lower a limit on whole batches to this value. Below it, most clients
/// lose batches of small records.
pub const fn may_lower_to(limit_bytes: u64) -> bool {
    limit_bytes >= BATCHING_BYTES
}

/// The topic limit that accepts every batch that clients build by default. It equals Kafka's
/// default.
pub const BATCHING_LIMIT_BYTES: u64 = BATCHING_BYTES + 12;
