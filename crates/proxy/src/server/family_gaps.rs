//! Describes the gaps between the limits of a family's main topic and those of its members, for the
//! log, the metrics and the admin API.

use std::sync::Arc;

use sizegate_config::TopicPattern;
use sizegate_config::families::{Alignment, Family, Member, Membership};
use sizegate_policy::families::{
    Gap, GapFix, LimitOwner, MemberRecords, decompression_gap, gaps, is_aligned, is_detected,
    largest_gap,
};
use sizegate_policy::{LearnedBatchLimit, Policy};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Codec, FindingRule};
use sizegate_telemetry::FamilyAlignment;

use crate::shared::Shared;

impl Shared {
    /// Compares a member's limits with its main topic's, by the cached settings.
    pub fn gaps(&self, policy: &Policy, main: &str, member: &str) -> Vec<Gap> {
        let mut gaps = gaps(policy, main, member, |topic| self.own_limit(topic));
        gaps.extend(decompression_gap(policy, main, member, |topic| {
            self.decompressed_limit(topic)
        }));
        gaps
    }

    fn own_limit(&self, topic: &str) -> Option<LearnedBatchLimit> {
        let limit = self.cluster.topic(topic)?.batch_limit();
        limit.map(LearnedBatchLimit::own)
    }

    fn decompressed_limit(&self, topic: &str) -> Option<u64> {
        self.cluster
            .topic(topic)?
            .learned()?
            .decompressed_limit_bytes()
    }

    /// Returns the alignment of up to `max` members for the metrics. Configured members come first,
    /// because the number of series is bounded.
    pub(super) fn family_fits(&self, max: usize) -> Vec<FamilyAlignment> {
        let policy = self.policy.load();
        let mut members: Vec<(&Family, &Member)> = pairs(&policy).collect();
        members.sort_by_key(|(_, member)| member.membership);
        let fit = |(family, member): (&Family, &Member)| {
            let gaps = self.gaps(&policy, &family.main, &member.topic);
            Some(FamilyAlignment {
                main: Arc::clone(&family.main),
                member: Arc::clone(&member.topic),
                is_aligned: is_aligned(policy.member_records(&family.main, &member.topic), &gaps)?,
                is_detected: member.membership == Membership::Detected,
                gap_bytes: largest_gap(&gaps),
            })
        };
        members.into_iter().filter_map(fit).take(max).collect()
    }

    /// Describes the problems of a member that no higher limit solves.
    pub fn member_warnings(&self, policy: &Policy, main: &str, member: &str) -> Vec<String> {
        let mut warnings = self.compression_warnings(main, member);
        let fits = |limit| policy.fits_uncompressed(main, member, limit);
        if !warnings.is_empty() && self.own_limit(member).is_some_and(fits) {
            warnings.clear();
        }
        if policy.member_records(main, member) == MemberRecords::Originals {
            warnings.push(
                "it receives original values of any size, but does not offload them".to_owned(),
            );
        }
        warnings
    }

    /// Warns if a member is compressed differently from its main topic: an uncompressed dead letter
    /// is larger than the original.
    fn compression_warnings(&self, main: &str, member: &str) -> Vec<String> {
        let stored = |topic: &str| self.cluster.topic(topic)?.compression_type_at(None);
        let mut warnings = Vec::new();
        if let (Some(of_main), Some(of_member)) = (stored(main), stored(member))
            && of_main != of_member
        {
            warnings.push(format!(
                "its compression.type is {}, but its main topic's is {}",
                of_member.label(),
                of_main.label()
            ));
        }
        let [main, member] = [main, member].map(|topic| self.metrics.known_topic(topic));
        if let (Some(main), Some(member)) = (main, member) {
            let uncompressed = member.codec(Codec::None).batches.get();
            if uncompressed > 0
                && let Some(codec) = main.usual_compression()
            {
                warnings.push(format!(
                    "{uncompressed} of its batches arrived uncompressed, but its main topic's batches use {codec}"
                ));
            }
        }
        warnings
    }

    /// Describes the change that closes a gap, with the command that makes it if there is one.
    pub fn gap_advice(
        &self,
        policy: &Policy,
        family: &Family,
        member: &Member,
        gap: &Gap,
    ) -> Option<(String, Option<String>)> {
        let fix = policy.gap_fix(family, member, gap)?;
        let command = matches!(fix, GapFix::TopicConfig(..)).then(|| {
            self.commands
                .align(member.membership == Membership::Detected)
        });
        Some((fix.text(&member.topic, gap)?, command))
    }

    /// Lists the misaligned members with their reasons, except for detected ones whose finding is
    /// ignored.
    pub(super) fn misalignments(&self) -> Vec<Misalignment> {
        let policy = self.policy.load();
        let ignore = self.ignore.load();
        let entries = Vec::from_iter(ignore.iter().map(|entry| {
            let pattern = entry.topic.as_ref().map(TopicPattern::compile);
            (entry.finding, pattern)
        }));
        let is_ignored = |it: &Misalignment| {
            let (_, member) = &it.pair;
            it.membership == Membership::Detected
                && entries.iter().any(|(finding, pattern)| {
                    *finding == it.finding && pattern.as_ref().is_none_or(|it| it.matches(member))
                })
        };
        let mut misalignments = Vec::new();
        for family in policy.families().all() {
            let members = family.members.iter();
            let found =
                Vec::from_iter(members.filter_map(|it| self.misalignment(&policy, family, it)));
            // `check --cluster` reports a detected family only under the first of its findings, so
            // ignoring that one silences the whole family.
            let first = found.iter().map(|it| it.finding).min();
            let mut reported = found.iter().filter(|it| Some(it.finding) == first);
            if !(is_detected(family) && reported.all(is_ignored)) {
                misalignments.extend(found.into_iter().filter(|it| !is_ignored(it)));
            }
        }
        misalignments
    }

    fn misalignment(
        &self,
        policy: &Policy,
        family: &Family,
        member: &Member,
    ) -> Option<Misalignment> {
        let mut gaps = self.gaps(policy, &family.main, &member.topic);
        gaps.retain(Gap::is_open);
        let describe =
            |gap| describe_gap(gap, &suffix(self.gap_advice(policy, family, member, gap)));
        let mut reasons = Vec::from_iter(gaps.iter().map(describe));
        reasons.extend(self.member_warnings(policy, &family.main, &member.topic));
        (!reasons.is_empty()).then(|| Misalignment {
            pair: (Arc::clone(&family.main), Arc::clone(&member.topic)),
            membership: member.membership,
            alignment: family.alignment,
            finding: self.finding(policy, &family.main, &member.topic, &gaps),
            reasons,
        })
    }

    /// Returns the finding of `check --cluster` for a misaligned member with these open gaps.
    fn finding(&self, policy: &Policy, main: &str, member: &str, gaps: &[Gap]) -> FindingRule {
        let stored = |topic: &str| self.cluster.topic(topic)?.compression_type_at(None);
        if gaps.iter().any(|gap| gap.holder != LimitOwner::Writer)
            || policy.member_records(main, member) == MemberRecords::Originals
        {
            FindingRule::FamilyMemberTooSmall
        } else if !gaps.is_empty() {
            FindingRule::FamilyWriterTooSmall
        } else if stored(main) != stored(member) {
            FindingRule::FamilyCodec
        } else {
            FindingRule::FamilyUncompressed
        }
    }
}

fn pairs(policy: &Policy) -> impl Iterator<Item = (&Family, &Member)> {
    let families = policy.families().all().iter();
    families.flat_map(|family| family.members.iter().map(move |member| (family, member)))
}

/// Formats a fix as the end of a sentence. The result is empty if there is no fix.
fn suffix(fix: Option<(String, Option<String>)>) -> String {
    let Some((text, command)) = fix else {
        return String::new();
    };
    let command = command.map_or_default(|command| format!(", or run `{command}`"));
    format!("; {text}{command}")
}

fn describe_gap(gap: &Gap, fix_suffix: &str) -> String {
    let Gap {
        gate,
        holder,
        main_bytes,
        member_bytes,
        headroom_bytes,
        missing_bytes,
        ..
    } = gap;
    match (main_bytes, missing_bytes) {
        (Some(main), Some(missing)) if *holder == LimitOwner::Writer => format!(
            "its producer accepts records of up to {} estimated bytes, but its main topic's limits allow {}. With {} \
             bytes of headroom, it is {} bytes short{fix_suffix}",
            grouped(*member_bytes),
            grouped(*main),
            grouped(*headroom_bytes),
            grouped(*missing)
        ),
        (Some(main), Some(missing)) => format!(
            "its {gate} limit is {}, and its main topic's limit is {}. With {} bytes of headroom, \
             it is {} bytes short{fix_suffix}",
            grouped(*member_bytes),
            grouped(*main),
            grouped(*headroom_bytes),
            grouped(*missing)
        ),
        _ => format!(
            "its {gate} limit is {}, and its main topic has none{fix_suffix}",
            grouped(*member_bytes)
        ),
    }
}

/// A member that is not aligned with its main topic.
pub(super) struct Misalignment {
    /// The main topic and the member.
    pub pair: (Arc<str>, Arc<str>),
    pub membership: Membership,
    pub alignment: Alignment,
    /// The finding that `ignore` must name to suppress this misalignment.
    pub finding: FindingRule,
    pub reasons: Vec<String>,
}
