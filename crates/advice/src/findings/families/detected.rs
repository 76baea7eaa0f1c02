//! Reports a family that is only detected by its names in one short finding, because nobody has
//! asked for its alignment.

use sizegate_config::families::{Family, Member};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, ESTIMATE_SURPLUS_BYTES};
use sizegate_protocol::vocabulary::Gate;

use crate::findings::{ComparedValue, Comparison, FindingRule, Fix, Occurrence, prerequisites};
use sizegate_policy::families::{LimitOwner, MemberRecords, gaps};

const WHY: &str = "These retry or dead-letter topics were detected by name. A record that only just fits its main topic, or that \
                   fits only when it is compressed, is too large for them with the added headers, and can block its consumer.";

/// Shortens a family's merged problem if one record limit for the main topic solves all of it.
pub(super) fn shortened(
    comparison: &Comparison<'_>,
    family: &Family,
    problem: Occurrence,
) -> Occurrence {
    if problem.rule != FindingRule::FamilyMemberTooSmall || comparison.is_member(&family.main) {
        return problem;
    }
    let limits = family
        .members
        .iter()
        .map(|member| record_bytes(comparison, family, member));
    let record_bytes = limits
        .collect::<Option<Vec<_>>>()
        .and_then(|limits| limits.into_iter().min());
    let Some(record_bytes) = record_bytes else {
        return problem;
    };
    let headroom_bytes = comparison.policy.families().headroom_bytes();
    let after = format!(
        " in the configuration{}",
        prerequisites::decoding(comparison.config)
    );
    Occurrence {
        values: vec![ComparedValue::new(
            "families",
            "headroom",
            headroom_bytes,
            "config",
        )],
        why: WHY.to_owned(),
        fix: Fix::naming(
            &format!("Set record_bytes: {record_bytes} for "),
            &[&family.main],
            &after,
        ),
        also: None,
        ..problem
    }
}

/// Returns the largest record that fits a member and its producer, if the member lacks nothing but
/// the headroom.
fn record_bytes(comparison: &Comparison<'_>, family: &Family, member: &Member) -> Option<u64> {
    let main = &*family.main;
    let topic = &*member.topic;
    let codec = |name| super::compression_labels(comparison, name).map(|(codec, _)| codec);
    let is_plain = comparison.policy.member_records(main, topic) == MemberRecords::AsStored
        && comparison.decompression_gap(main, topic).is_none()
        && codec(main) == codec(topic);
    let mut limits = gaps(&comparison.policy, main, topic, |topic| {
        comparison.learned(topic)
    })
    .into_iter()
    .map(|gap| {
        let overhead_bytes = match (gap.holder, gap.gate) {
            (LimitOwner::Writer, _) => ESTIMATE_SURPLUS_BYTES,
            _ if comparison
                .policy
                .declaration(family, member, &gap)
                .is_some() =>
            {
                return None;
            }
            (_, Gate::Batch) if gap.missing_bytes? <= gap.headroom_bytes => {
                BATCH_HEADER_BYTES as u64
            }
            _ => return None,
        };
        // A main topic that is meant for much larger records needs a larger producer instead.
        let is_close =
            gap.missing_bytes? <= gap.headroom_bytes.saturating_add(ESTIMATE_SURPLUS_BYTES);
        is_close.then(|| {
            gap.member_bytes
                .saturating_sub(gap.headroom_bytes)
                .saturating_sub(overhead_bytes)
        })
    });
    let smallest = limits.try_fold(u64::MAX, |smallest, bytes| Some(smallest.min(bytes?)))?;
    (is_plain && smallest >= prerequisites::MIN_LIMIT_BYTES).then_some(smallest)
}
