//! Decides whether the old limits already imply a new one, which then refuses nothing more.

use sizegate_policy::TopicPolicy;
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, ESTIMATE_OVERHEAD_BYTES};
use sizegate_protocol::vocabulary::{Action, Gate};

const HEADER_BYTES: u64 = BATCH_HEADER_BYTES as u64;
/// An upper bound on a codec's own header and trailer.
const CODEC_FRAMING_BYTES: u64 = 64;

/// The largest uncompressed sizes that a policy accepts; `None` where it sets no bound.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct AcceptedSizes {
    record_bytes: Option<u64>,
    /// All records of a batch together, without its header.
    records_bytes: Option<u64>,
}

impl AcceptedSizes {
    pub(super) fn of(policy: &TopicPolicy) -> Self {
        // An offloading rule applies its limits to the tickets, and accepts larger records.
        if policy.action == Action::Observe || policy.offload.is_some() {
            return Self::default();
        }
        let record_bytes = policy
            .inside_limits()
            .iter()
            .filter_map(|it| match it.gate {
                Gate::Record => Some(it.value),
                Gate::Estimate | Gate::Uncompressed => Some(it.value.saturating_sub(HEADER_BYTES)),
                _ => None,
            });
        let total = policy.total(Gate::Uncompressed);
        Self {
            record_bytes: record_bytes.min(),
            records_bytes: total.map(|it| it.value.saturating_sub(HEADER_BYTES)),
        }
    }

    /// Returns whether every accepted record is within this limit, in a batch of its own.
    pub(super) fn implies(self, gate: Gate, limit_bytes: u64) -> bool {
        self.record_bytes
            .is_some_and(|bytes| fits(bytes, gate, limit_bytes))
    }

    /// Returns whether every accepted batch of several records is within this limit.
    pub(super) fn implies_total(self, gate: Gate, limit_bytes: u64) -> bool {
        self.records_bytes
            .is_some_and(|bytes| fits(bytes, gate, limit_bytes))
    }
}

/// Returns whether encoded records of this size are within a limit, even if they do not compress.
fn fits(bytes: u64, gate: Gate, limit_bytes: u64) -> bool {
    match gate {
        Gate::Record | Gate::Key | Gate::Value | Gate::Headers => bytes <= limit_bytes,
        Gate::Estimate => bytes.saturating_add(ESTIMATE_OVERHEAD_BYTES) <= limit_bytes,
        Gate::Uncompressed => bytes.saturating_add(HEADER_BYTES) <= limit_bytes,
        Gate::Batch => {
            // Each codec stores incompressible data almost unchanged. lz4 adds the most, 1 in 255.
            let added_bytes = (bytes / 128).saturating_add(HEADER_BYTES + CODEC_FRAMING_BYTES);
            bytes.saturating_add(added_bytes) <= limit_bytes
        }
        Gate::Ratio | Gate::Codec | Gate::Frame | Gate::Config => false,
    }
}
