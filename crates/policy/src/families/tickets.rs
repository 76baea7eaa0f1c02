//! Determines whether the retry and dead-letter topics of an offloading main topic receive tickets or original values.

use sizegate_config::{Offload, Redeem};
use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::vocabulary::Gate;

use crate::Policy;

/// The maximum overhead of a record: its length, attributes and deltas, and the lengths of its key, value and headers.
const MAX_RECORD_OVERHEAD_BYTES: u64 = 5 + 1 + 10 + 5 + 5 + 5 + 5;

/// The kind of records that a family member receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberRecords {
    /// The records that the main topic stores, because it does not offload.
    AsStored,
    /// Tickets, or values that are too small to be offloaded.
    Tickets {
        /// The maximum size of an uncompressed batch with one such record, before it gains headers.
        batch_bytes: u64,
    },
    /// Original values of any size: the member's producer received redeemed records, and the member does not offload.
    Originals,
}

impl Policy {
    /// Returns the kind of records that `member` receives when records of `main` fail.
    pub fn member_records(&self, main: &str, member: &str) -> MemberRecords {
        let Some(offload) = self.may_offload(main) else {
            return MemberRecords::AsStored;
        };
        if self.may_offload(member).is_some() || offload.redeem == Redeem::Nobody {
            return MemberRecords::Tickets {
                batch_bytes: self.largest_stored(main, offload),
            };
        }
        MemberRecords::Originals
    }

    /// Returns the size of a batch that holds the largest record an offloading topic stores.
    fn largest_stored(&self, main: &str, offload: &Offload) -> u64 {
        let own = self.base_policy(main);
        let limit_at = |gate: Gate| {
            let mut limits = own.inside_limits().iter();
            limits
                .find(|limit| limit.gate == gate)
                .map(|limit| limit.value)
        };
        // Unless both the key and the headers are limited, assume that they fit into the headroom.
        let rest = match (limit_at(Gate::Key), limit_at(Gate::Headers)) {
            (Some(key), Some(headers)) => key.saturating_add(headers),
            _ => self.families().headroom_bytes(),
        };
        let by_parts = offload
            .above_bytes
            .saturating_add(rest)
            .saturating_add(MAX_RECORD_OVERHEAD_BYTES);
        let record = limit_at(Gate::Record).map_or(by_parts, |limit| limit.min(by_parts));
        record.saturating_add(BATCH_HEADER_BYTES as u64)
    }
}
