//! Measures how far a family member's limits fall short of what its main topic's records need.

use sizegate_protocol::batch::{
    BATCH_HEADER_BYTES, ESTIMATE_OVERHEAD_BYTES, estimate, varint_bytes,
};
use sizegate_protocol::vocabulary::{
    Gate, Limit, LimitSource, MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES, SEGMENT_BYTES,
    labelled,
};

use super::MemberRecords;
use crate::rules::{LearnedBatchLimit, Policy, TopicPolicy};

/// The minimum overhead of a record: one byte each for its attributes, timestamp delta and offset
/// delta.
const MIN_RECORD_OVERHEAD_BYTES: u64 = 3;

/// The default of `max.decompressed.message.bytes` (Kafka 4.4). No larger value is ever needed.
const DEFAULT_MAX_DECOMPRESSED_BYTES: u64 = 2_147_483_639;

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
    /// The largest size of one record at this gate that the main topic's own limits allow, if they
    /// bound it.
    pub main_bytes: Option<u64>,
    /// The limit of the member or of its writer.
    pub member_bytes: u64,
    /// The member's config that sets this limit, if the broker applies it.
    pub topic_config: Option<&'static str>,
    /// The margin that the member needs above its main topic at this gate.
    pub headroom_bytes: u64,
    /// The amount by which the member's limit is too small, or 0 if it suffices; `None` if the main
    /// topic is unlimited.
    pub missing_bytes: Option<u64>,
    /// Whether the member's limit is at least the main topic's limit at the broker, so that it also
    /// covers records that are older than sizegate's limits. Offloaded values can be larger.
    pub covers_older_records: bool,
}

impl Gap {
    /// Returns whether the main topic's own limits accept a record that exceeds this limit.
    pub fn is_open(&self) -> bool {
        self.missing_bytes != Some(0)
    }
}

/// Returns whether a member and its writer accept every record that the main topic's own limits
/// accept; `None` if that depends on an unknown batch limit. This defines "aligned" for `align`,
/// `check` and the metric.
pub fn is_aligned(records: MemberRecords, gaps: &[Gap]) -> Option<bool> {
    if records == MemberRecords::Originals || gaps.iter().any(Gap::is_open) {
        return Some(false);
    }
    gaps.iter()
        .any(|gap| gap.gate == Gate::Batch)
        .then_some(true)
}

/// Returns the largest shortfall; `None` if none is known.
pub fn largest_gap(gaps: &[Gap]) -> Option<u64> {
    gaps.iter().filter_map(|gap| gap.missing_bytes).max()
}

/// Returns the limits of a topic's [`Policy::main_policy`] or [`Policy::member_policy`]. `learned`
/// is its limit at the broker, which applies regardless of the configuration.
pub fn own_limits(mut own: TopicPolicy, learned: Option<LearnedBatchLimit>) -> Vec<Limit> {
    own.inherits = true;
    let inside = own.inside_limits().iter().cloned();
    own.batch_limit(learned).into_iter().chain(inside).collect()
}

/// Compares the own limits of a main topic and a member, gate by gate. Skips gates at which the
/// member is unlimited or a limit is unknown. `learned` returns a topic's own limit at the broker.
pub fn gaps(
    policy: &Policy,
    main: &str,
    member: &str,
    learned: impl Fn(&str) -> Option<LearnedBatchLimit>,
) -> Vec<Gap> {
    let headroom = policy.families().headroom_bytes();
    let of_main = own_limits(policy.main_policy(main), learned(main));
    let largest_batch = policy.largest_failed_batch(main, member);
    let main_bytes = |gate: Gate| {
        let own = of_main.iter().find(|limit| limit.gate == gate);
        let implied = largest_batch.map(|batch_bytes| size_at(gate, batch_bytes));
        own.map(|limit| limit.value)
            .into_iter()
            .chain(implied)
            .min()
    };
    let stored_bytes = match policy.offload_in_effect(main) {
        Some(_) => None,
        None => learned(main).map(|limit| limit.value),
    };
    let gap = |gate: Gate, holder, main_bytes: Option<u64>, member_bytes| {
        let headroom_bytes = if gate.grows() { headroom } else { 0 };
        Gap {
            gate,
            holder,
            main_bytes,
            member_bytes,
            topic_config: None,
            headroom_bytes,
            missing_bytes: main_bytes.map(|main| {
                main.saturating_add(headroom_bytes)
                    .saturating_sub(member_bytes)
            }),
            covers_older_records: stored_bytes
                .is_some_and(|bytes| size_at(gate, bytes).min(bytes) <= member_bytes),
        }
    };
    let of_member = |limit: Limit| {
        let main_bytes = main_bytes(limit.gate);
        // Every topic has a batch limit, so a missing one is merely unknown.
        let is_skipped =
            limit.gate == Gate::Ratio || (limit.gate == Gate::Batch && main_bytes.is_none());
        (!is_skipped).then(|| Gap {
            topic_config: match limit.source {
                LimitSource::Topic | LimitSource::Broker => Some(MAX_MESSAGE_BYTES),
                LimitSource::Segment => Some(SEGMENT_BYTES),
                LimitSource::Rule | LimitSource::Family => None,
            },
            ..gap(limit.gate, LimitOwner::Member, main_bytes, limit.value)
        })
    };
    let written_bytes = if policy.redeems_originals(main) {
        // A client-specific rule may allow larger values than the topic's maximum.
        let max_bytes = if let Some(maximum) = policy.for_topic(main).offload_maximum
            && policy.rules_for_some_clients(main).next().is_none()
        {
            maximum.value.saturating_add(ESTIMATE_OVERHEAD_BYTES)
        } else {
            u64::MAX
        };
        Some(max_bytes.min(policy.frame_bytes))
    } else {
        // A batch limit does not bound compressed records, so without another limit the record
        // counts as uncompressed.
        let by_batch = || Some(size_at(Gate::Estimate, main_bytes(Gate::Batch)?));
        main_bytes(Gate::Estimate).or_else(by_batch)
    };
    let family = policy.families().of_main(main);
    let writer_gap = family
        .and_then(|family| family.writer_max_bytes)
        .zip(written_bytes)
        .map(|(writer, main)| gap(Gate::Estimate, LimitOwner::Writer, Some(main), writer));
    let own = own_limits(policy.member_policy(member), learned(member))
        .into_iter()
        .filter_map(of_member);
    own.chain(writer_gap).collect()
}

/// Returns the gap of a member whose `max.decompressed.message.bytes` is below that of its main
/// topic. `limit_of` returns a topic's value.
pub fn decompression_gap(
    policy: &Policy,
    main: &str,
    member: &str,
    limit_of: impl Fn(&str) -> Option<u64>,
) -> Option<Gap> {
    let main_bytes = limit_of(main)?;
    let member_bytes = limit_of(member)?;
    let needed_bytes = main_bytes
        .saturating_add(policy.families().headroom_bytes())
        .min(DEFAULT_MAX_DECOMPRESSED_BYTES);
    (member_bytes < main_bytes).then(|| Gap {
        gate: Gate::Record,
        holder: LimitOwner::Member,
        main_bytes: Some(main_bytes),
        member_bytes,
        topic_config: Some(MAX_DECOMPRESSED_MESSAGE_BYTES),
        headroom_bytes: needed_bytes.saturating_sub(main_bytes),
        missing_bytes: Some(needed_bytes.saturating_sub(member_bytes)),
        covers_older_records: false,
    })
}

/// Returns the largest size at a gate that an uncompressed one-record batch of `batch_bytes` can
/// have.
fn size_at(gate: Gate, batch_bytes: u64) -> u64 {
    let record_bytes = batch_bytes.saturating_sub(BATCH_HEADER_BYTES as u64);
    match gate {
        Gate::Batch | Gate::Uncompressed => batch_bytes,
        Gate::Estimate => estimate_of(record_bytes),
        _ => record_bytes,
    }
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
    fn the_maximum_estimate_is_derived_from_the_record_size() {
        // The largest value that the broker's default limit allows makes a batch of 1,048,588
        // bytes. Its estimate is 1,048,603.
        assert_eq!(estimate_of(1_048_588 - 61), 1_048_603);
        // A limit of 2,097,152 allows a value of 2,097,078 bytes, whose length takes four bytes.
        assert_eq!(estimate_of(2_097_152 - 61), 2_097_078 + 88);
        // A record with a null key, a null value and no headers has seven bytes. Three of them hold
        // the key length, the value length and the header count. The estimate is those three bytes
        // plus 82 bytes of overhead.
        assert_eq!(estimate_of(7), 82 + 3);
    }
}
