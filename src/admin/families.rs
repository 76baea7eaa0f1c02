//! Describes families, members and gaps for `/api/v1/families`.

use serde::Serialize;
use sizegate_config::families::{Alignment, Family, Member, MemberKind, Membership};
use sizegate_policy::Policy;
use sizegate_policy::families::{Gap, LimitOwner, is_aligned, largest_gap};
use sizegate_protocol::vocabulary::Gate;
use sizegate_proxy::Shared;

/// A topic family.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FamilyView {
    /// The main topic.
    pub main: String,
    /// The way misaligned members are handled.
    pub alignment: Alignment,
    /// The retry and dead-letter topics, sorted by name.
    pub members: Vec<MemberView>,
    /// The configured members that do not exist.
    pub absent: Vec<String>,
    /// The `max.request.size` of the producer that writes to the members, which applies to its own
    /// estimate of a record's size. `None` means that it is known to be large enough.
    pub writer_max_request_size: Option<u64>,
}

/// A member of a family.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MemberView {
    /// The topic.
    pub topic: String,
    /// The member's role.
    pub kind: MemberKind,
    /// Whether the member is configured or was detected by its name.
    pub membership: Membership,
    /// Whether the member's own limits accept everything that the main topic's own limits accept,
    /// plus headroom. `None` means unknown.
    pub aligned: Option<bool>,
    /// The largest shortfall at any gate. `None` if it is unknown or the main topic is unlimited at
    /// that gate.
    pub gap_bytes: Option<u64>,
    /// The comparison at each gate.
    pub gates: Vec<GapView>,
    /// Other problems, one sentence each.
    pub warnings: Vec<String>,
}

/// The comparison of a member with its main topic at one gate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GapView {
    /// The gate.
    pub gate: Gate,
    /// The owner of the limit that is compared with the main topic's.
    pub holder: LimitOwner,
    /// The main topic's own limit.
    pub main_bytes: Option<u64>,
    /// The limit of the member or of its writer.
    pub member_bytes: u64,
    /// The headroom that the member needs above the main topic's limit.
    pub headroom_bytes: u64,
    /// The shortfall of the member's limit, or 0 if there is none.
    pub gap_bytes: Option<u64>,
    /// The change that closes the gap, or one that also makes room for older records. `None` if no
    /// change is needed or known.
    pub fix: Option<FixView>,
}

/// A change that closes a gap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FixView {
    /// A description of the change.
    pub text: String,
    /// A command that makes the change, if there is one.
    pub command: Option<String>,
}

impl FamilyView {
    /// Describes all families of a running proxy.
    pub(crate) fn all(shared: &Shared) -> Vec<Self> {
        let policy = shared.policy.load();
        let view = |family: &Family| Self {
            main: family.main.to_string(),
            alignment: family.alignment,
            members: Vec::from_iter(
                family
                    .members
                    .iter()
                    .map(|member| member_view(shared, &policy, family, member)),
            ),
            absent: family.absent.clone(),
            writer_max_request_size: family.writer_max_bytes,
        };
        policy.families().all().iter().map(view).collect()
    }
}

fn member_view(shared: &Shared, policy: &Policy, family: &Family, member: &Member) -> MemberView {
    let gaps = shared.gaps(policy, &family.main, &member.topic);
    let view = |gap: &Gap| GapView {
        gate: gap.gate,
        holder: gap.holder,
        main_bytes: gap.main_bytes,
        member_bytes: gap.member_bytes,
        headroom_bytes: gap.headroom_bytes,
        gap_bytes: gap.missing_bytes,
        fix: shared
            .gap_advice(policy, family, member, gap)
            .map(|(text, command)| FixView { text, command }),
    };
    MemberView {
        topic: member.topic.to_string(),
        kind: member.kind,
        membership: member.membership,
        aligned: is_aligned(policy.member_records(&family.main, &member.topic), &gaps),
        gap_bytes: largest_gap(&gaps),
        gates: gaps.iter().map(view).collect(),
        warnings: shared.member_warnings(policy, &family.main, &member.topic),
    }
}
