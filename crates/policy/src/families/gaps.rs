//! Measures how far a family member's limits fall short of what its main topic's records need.

use sizegate_protocol::batch::{BATCH_HEADER_BYTES, estimate, varint_bytes};
use sizegate_protocol::vocabulary::{Gate, labelled};

use super::tickets::MemberRecords;
use crate::{LearnedBatchLimit, Limit, Policy};

/// The minimum overhead of a record: one byte each for its attributes, timestamp delta and offset delta.
const MIN_RECORD_OVERHEAD_BYTES: u64 = 3;

labelled! {
    /// The owner of the limit that a main topic's limit is compared with.
    LimitOwner {
        /// The member topic, whose limit comes from the broker or from a rule.
        Member = "member",
        /// The producer that writes to the member, whose limit is its `max.request.size`.
        Writer = "writer",
    }
}

/// The comparison of a member's own limit with its main topic's limit at one gate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The gate.
    pub gate: Gate,
    /// The owner of the limit that the main topic's limit is compared with.
    pub holder: LimitOwner,
    /// The main topic's own limit, if it has one. For [`LimitOwner::Writer`], this is the largest estimate that its limits
    /// allow, assuming no compression if only its batches are limited.
    pub main_bytes: Option<u64>,
    /// The limit of the member or of its writer.
    pub member_bytes: u64,
    /// The margin that the member needs above its main topic at this gate.
    pub headroom_bytes: u64,
    /// The amount by which the member's limit is too small, or 0 if it suffices; `None` if the main topic is unlimited.
    pub missing_bytes: Option<u64>,
}

/// Compares the own limits of a main topic and a member, gate by gate. Skips gates at which the member is unlimited or
/// a limit is unknown. `learned` returns a topic's own limit at the broker.
pub fn gaps(
    policy: &Policy,
    main: &str,
    member: &str,
    learned: impl Fn(&str) -> Option<LearnedBatchLimit>,
) -> Vec<Gap> {
    let headroom = policy.families().headroom_bytes();
    let limits_of = |topic: &str| {
        let mut own = policy.base_policy(topic);
        // The broker enforces the topic's limit regardless of the configuration.
        own.inherits = true;
        let batch = own.batch_limit(learned(topic));
        let deep = own.inside_limits().iter().cloned();
        batch.into_iter().chain(deep).collect::<Vec<_>>()
    };
    let mut of_main = limits_of(main);
    if let MemberRecords::Tickets { batch_bytes } = policy.member_records(main, member) {
        for limit in of_main.iter_mut().filter(|limit| limit.gate == Gate::Batch) {
            limit.value = limit.value.min(batch_bytes);
        }
    }
    let gap = |gate: Gate, holder, main_bytes: Option<u64>, member_bytes| {
        let headroom_bytes = if gate.grows() { headroom } else { 0 };
        Gap {
            gate,
            holder,
            main_bytes,
            member_bytes,
            headroom_bytes,
            missing_bytes: main_bytes.map(|main| {
                main.saturating_add(headroom_bytes)
                    .saturating_sub(member_bytes)
            }),
        }
    };
    let of_member = |limit: Limit| {
        let main = of_main.iter().find(|main| main.gate == limit.gate);
        // Every topic has a batch limit, so a missing one is merely unknown.
        if limit.gate == Gate::Ratio || (limit.gate == Gate::Batch && main.is_none()) {
            return None;
        }
        let main_bytes = main.map(|main| main.value);
        Some(gap(limit.gate, LimitOwner::Member, main_bytes, limit.value))
    };
    let family = policy.families().of_main(main);
    let writer_gap = family
        .and_then(|family| family.writer_max_bytes)
        .zip(largest_estimate(&of_main))
        .map(|(writer, main)| gap(Gate::Estimate, LimitOwner::Writer, Some(main), writer));
    let own = limits_of(member).into_iter().filter_map(of_member);
    own.chain(writer_gap).collect()
}

/// Returns the largest estimate of one record that the limits allow. A batch limit does not bound compressed records,
/// so if there is no other limit, the record is assumed to be uncompressed.
fn largest_estimate(limits: &[Limit]) -> Option<u64> {
    let of = |limit: &Limit| match limit.gate {
        Gate::Estimate => Some(limit.value),
        Gate::Record => Some(estimate_of(limit.value)),
        Gate::Uncompressed => Some(estimate_of(
            limit.value.saturating_sub(BATCH_HEADER_BYTES as u64),
        )),
        _ => None,
    };
    let batch = limits.iter().find(|limit| limit.gate == Gate::Batch);
    let batch =
        batch.map(|limit| estimate_of(limit.value.saturating_sub(BATCH_HEADER_BYTES as u64)));
    limits.iter().filter_map(of).min().or(batch)
}

/// Returns the largest estimate that a record of this encoded size can have.
fn estimate_of(record_bytes: u64) -> u64 {
    let length_of = |body: u64| varint_bytes(u32::try_from(body).unwrap_or(u32::MAX));
    let fits = |length: &u64| length_of(record_bytes.saturating_sub(*length)) <= *length;
    let length = (1..=5).find(fits).unwrap_or(5);
    let content = record_bytes
        .saturating_sub(length)
        .saturating_sub(MIN_RECORD_OVERHEAD_BYTES);
    estimate(content)
}

#[cfg(test)]
mod tests {
    use super::estimate_of;

    /// The expected values use Kafka's arithmetic for a record with a null key and no headers.
    #[test]
    fn a_records_largest_estimate_follows_from_its_size() {
        // The largest value under the broker's default limit has a batch of 1,048,588 bytes and an estimate of
        // 1,048,603.
        assert_eq!(estimate_of(1_048_588 - 61), 1_048_603);
        // A limit of 2,097,152 allows a value of 2,097,078 bytes, whose length takes four bytes.
        assert_eq!(estimate_of(2_097_152 - 61), 2_097_078 + 88);
        // A record with a null key, a null value and no headers has seven bytes, three of which are content.
        assert_eq!(estimate_of(7), 82 + 3);
    }
}
