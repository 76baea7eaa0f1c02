//! Finds members that are too small for uncompressed records.
//!
//! Dead letters come from a different producer, which rarely compresses. Only a limit on the main
//! topic's uncompressed records protects against that.

use sizegate_config::families::{Family, Member};
use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Codec, Limit};

use crate::findings::{
    ComparedValue, Comparison, FindingRule, Fix, Occurrence, Severity, prerequisites,
};
use sizegate_policy::families::MemberRecords;

const COMPRESS: &str = "compression.type in the producer that writes the retries and dead letters";
const ACKNOWLEDGE: &str = "and acknowledge this finding with `ignore`";

/// Reports each member that a record may not fit. All get the same advice, which suits the smallest
/// of them.
pub(super) fn find(comparison: &Comparison<'_>, family: &Family) -> Vec<Occurrence> {
    let is_uncompressed = comparison
        .topic(&family.main)
        .is_some_and(|main| main.stored_codec() == Some(Codec::None));
    if is_uncompressed {
        return Vec::new();
    }
    let Some(main) = comparison.own_batch_limit(&family.main) else {
        return Vec::new();
    };
    let members = family.members.iter();
    let small = Vec::from_iter(
        members.filter_map(|member| Some((member, small_limit(comparison, family, member)?))),
    );
    let Some(max_bytes) = small
        .iter()
        .map(|(_, own)| room_bytes(comparison, own))
        .min()
    else {
        return Vec::new();
    };
    let why = format!(
        "The main topic's limit applies to the compressed size. Dead letters come from a separate producer, which often does \
         not compress, so a record of more than {} bytes uncompressed may fit the main topic but not a member. Setting a \
         codec on the topic does not help, because the broker checks the batch as it arrives.",
        grouped(max_bytes),
    );
    let fix = if comparison.is_member(&family.main) {
        Fix::from(format!("Set {COMPRESS}, {ACKNOWLEDGE}"))
    } else {
        Fix::naming(
            &format!("Set record_bytes: {} for ", record_bytes(max_bytes)),
            &[&family.main],
            &format!(
                " in the configuration{}, which refuses larger records even if they are compressed. To keep accepting those, set \
                 {COMPRESS} instead, {ACKNOWLEDGE}",
                prerequisites::decoding(comparison.config)
            ),
        )
    };
    let report = |(member, own): (&Member, Limit)| Occurrence {
        severity: Severity::Warning,
        rule: FindingRule::FamilyUncompressed,
        topics: vec![member.topic.to_string()],
        values: vec![
            ComparedValue::limit(&*family.main, &main),
            ComparedValue::limit(&*member.topic, &own),
        ],
        why: why.clone(),
        fix: fix.clone(),
        also: None,
    };
    small.into_iter().map(report).collect()
}

/// Returns a member's batch limit if an uncompressed record of its main topic may exceed it.
fn small_limit(comparison: &Comparison<'_>, family: &Family, member: &Member) -> Option<Limit> {
    let policy = &comparison.policy;
    let own = policy
        .member_policy(&member.topic)
        .batch_limit(comparison.learned(&member.topic))?;
    let max_bytes = room_bytes(comparison, &own);
    let largest = policy.largest_batch(&policy.without_room(&family.main), None);
    let is_bounded = largest.is_some_and(|bytes| bytes <= max_bytes);
    // Offloading bounds the stored size, and members that receive originals have their own finding.
    let is_offloaded =
        policy.member_records(&family.main, &member.topic) != MemberRecords::AsStored;
    // A member without room for any record has its own finding too.
    let has_room = record_bytes(max_bytes) >= prerequisites::MIN_LIMIT_BYTES;
    (has_room && !is_bounded && !is_offloaded).then_some(own)
}

/// Returns the largest batch that fits a member's limit with the headroom.
fn room_bytes(comparison: &Comparison<'_>, limit: &Limit) -> u64 {
    limit
        .value
        .saturating_sub(comparison.policy.families().headroom_bytes())
}

/// Returns the size of the only record in a batch.
const fn record_bytes(batch_bytes: u64) -> u64 {
    batch_bytes.saturating_sub(BATCH_HEADER_BYTES as u64)
}
