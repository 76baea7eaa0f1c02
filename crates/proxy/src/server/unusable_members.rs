//! Logs the family members whose limit the headroom uses up. Such a limit is not applied to the
//! main topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use sizegate_config::families::Family;
use sizegate_policy::LearnedBatchLimit;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::Gate;

use crate::shared::Shared;

/// A member's limit that would give its main topic a limit of zero.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UnusableMember {
    main: Arc<str>,
    member: Arc<str>,
    gate: Gate,
    limit_bytes: u64,
    headroom_bytes: u64,
}

/// Lists the unusable members of the enforced families.
pub(super) fn find(shared: &Shared) -> BTreeSet<UnusableMember> {
    let policy = shared.policy.load();
    let mut found = BTreeSet::new();
    for family in policy.families().all() {
        for reached in policy.reachable_members(&family.main, Family::enforces) {
            let member = &reached.member.topic;
            let mut own = policy.member_policy(member);
            // The broker enforces the topic's limit regardless of the configuration.
            own.inherits = true;
            let learned = shared
                .cluster
                .topic(member)
                .and_then(|topic| topic.batch_limit());
            let batch = own.batch_limit(learned.map(LearnedBatchLimit::own));
            let limits = batch.iter().chain(own.inside_limits());
            let used_up = limits.filter(|limit| {
                limit.gate != Gate::Ratio
                    && limit.gate.grows()
                    && limit.value <= reached.headroom_bytes
            });
            found.extend(used_up.map(|limit| UnusableMember {
                main: Arc::clone(&family.main),
                member: Arc::clone(member),
                gate: limit.gate,
                limit_bytes: limit.value,
                headroom_bytes: reached.headroom_bytes,
            }));
        }
    }
    found
}

impl UnusableMember {
    pub(super) fn log(&self) {
        tracing::error!(
            main = %self.main,
            member = %self.member,
            "this family member's {} limit of {} leaves nothing after the headroom of {}, so it is not applied to the main \
             topic, whose failed records may not fit; raise that limit or lower families.headroom",
            self.gate,
            grouped(self.limit_bytes),
            grouped(self.headroom_bytes)
        );
    }
}
