//! Lists the topics that hold tickets: offloading topics, their fallback topics, family members and
//! trusted copies.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use sizegate_config::families::MemberKind;
use sizegate_config::{ClaimCheck, Lifetime, Offload, Redeem};
use sizegate_ticket::{RetentionCoverage, RetentionRequirement, StoreKind};

use crate::findings::Comparison;
use sizegate_policy::facts::TopicFacts;
use sizegate_policy::libraries::internal_topics::{InternalTopicOwner, internal_topic_owner};
use sizegate_policy::lifetime::Placement;
use sizegate_policy::settings::SettingsLookup;

/// The relation of a topic that holds tickets to the topic whose values were offloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HolderRole {
    /// The offloading topic itself.
    Own,
    /// The offloading topic's fallback topic.
    Fallback,
    /// A retry or dead-letter topic whose producer receives tickets.
    Member(MemberKind),
    /// A copy that `claim_check.trusted_origins` declares.
    Copy,
}

impl HolderRole {
    /// Returns the label used in tables and JSON.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Own => "own",
            Self::Fallback => "fallback",
            Self::Member(kind) => kind.label(),
            Self::Copy => "copy",
        }
    }
}

/// A topic that holds tickets.
#[derive(Debug, Clone)]
pub struct TicketHolder<'a> {
    /// The topic whose values the tickets refer to. For a copy whose origin is not in this cluster,
    /// this is the copy.
    pub topic: &'a str,
    /// The topic that stores the tickets.
    pub holder: Arc<str>,
    /// The relation of `holder` to `topic`.
    pub role: HolderRole,
    /// The lifetime of the tickets' objects. It is assumed to be by age unless the rules or the
    /// retention of `topic` say otherwise.
    pub lifetime: Lifetime,
    /// The settings of `holder`.
    pub facts: &'a TopicFacts,
    /// The object retention that those settings require with lifetime by age; `None` if they could
    /// not be read.
    pub need: Option<RetentionRequirement>,
}

impl TicketHolder<'_> {
    /// Returns whether the topic is compacted, in which case a ticket may remain in it forever.
    pub fn is_compacted(&self) -> bool {
        self.facts.settings.is_compacted()
    }

    /// Returns whether the objects live as long as their tickets, so that any retention is safe. A
    /// fallback topic must still not be compacted.
    pub fn is_kept_by_reference(&self) -> bool {
        self.lifetime == Lifetime::Reference
            && !(self.role == HolderRole::Fallback && self.is_compacted())
    }

    /// Returns whether the topic's retention is irrelevant to the objects. That holds for a
    /// fallback topic with either lifetime, because its records wait for a repair. A record can
    /// then outlive its erasure marker, after which its value counts as missing. The topic must
    /// still not be compacted.
    pub fn allows_any_retention(&self) -> bool {
        match self.role {
            HolderRole::Fallback => !self.is_compacted(),
            _ => self.is_kept_by_reference(),
        }
    }

    /// Returns whether the topic allows any retention, or every object outlives its tickets with at
    /// least a day's margin.
    pub fn is_covered(&self) -> bool {
        let is_enough = self
            .need
            .is_some_and(|need| need.cover() == RetentionCoverage::Enough);
        self.allows_any_retention() || (is_enough && !self.is_compacted())
    }
}

impl Comparison<'_> {
    /// Returns the destination of a topic's values, if a rule offloads it by age.
    pub fn placement(&self, topic: &str) -> Option<Placement> {
        self.policy.placement(topic, |name| match self.topic(name) {
            Some(topic) => topic.settings.clone(),
            None if self.is_hidden(name) => SettingsLookup::Denied(None),
            None => SettingsLookup::Absent,
        })
    }
}

/// Returns the settings of the rule that offloads a topic or, with `action: redeem`, only redeems
/// it.
pub fn redeem_settings<'a>(comparison: &'a Comparison<'_>, topic: &str) -> Option<&'a Offload> {
    let policy = &comparison.policy;
    policy.may_offload(topic).or_else(|| {
        let fallback = &comparison.config.claim_check.as_ref()?.fallback.topic;
        let is_fallback = match fallback.split_once("{topic}") {
            Some((before, after)) => topic.starts_with(before) && topic.ends_with(after),
            None => topic == fallback,
        };
        if is_fallback || topic.starts_with("__") {
            return None;
        }
        let mut rules = policy
            .rules_for_some_clients(topic)
            .chain(policy.rule_for(topic));
        rules.find_map(|rule| rule.offload.as_ref())
    })
}

/// Returns every topic that may hold tickets. `lag` is the maximum consumer lag to allow for.
pub fn holders<'a>(comparison: &'a Comparison<'a>, lag: Duration) -> Vec<TicketHolder<'a>> {
    let Some(claim) = &comparison.config.claim_check else {
        return Vec::new();
    };
    let policy = &comparison.policy;
    // Treat unknown settings as absent. They would select the reference store, but a replica that
    // has read them may have issued tickets with lifetime by age.
    let known = |name: &str| match comparison.topic(name).map(|topic| &topic.settings) {
        Some(known @ SettingsLookup::Known(_)) => known.clone(),
        _ => SettingsLookup::Absent,
    };
    let lifetime_of = |topic: &str| match policy.placement(topic, known) {
        Some(Placement::Store(StoreKind::Reference)) => Lifetime::Reference,
        _ => policy.ticket_lifetime(topic).unwrap_or(Lifetime::Age),
    };
    let hold = |topic: &'a str, name: &str, role: HolderRole| {
        let holder = comparison.topic(name)?;
        Some(TicketHolder {
            topic,
            holder: Arc::clone(&holder.name),
            role,
            lifetime: lifetime_of(topic),
            facts: holder,
            need: holder
                .settings
                .retention()
                .and_then(|it| it.requirement(lag, claim.retention)),
        })
    };
    let mut holders = Vec::new();
    for facts in &comparison.facts.topics {
        let topic = &*facts.name;
        let Some(offload) = redeem_settings(comparison, topic) else {
            continue;
        };
        holders.extend(hold(topic, topic, HolderRole::Own));
        holders.extend(hold(topic, &claim.fallback_of(topic), HolderRole::Fallback));
        let family = policy.families().of_main(topic);
        for member in family.iter().flat_map(|family| &family.members) {
            if gets_tickets(offload) || policy.trusts_copies(topic, &member.topic) {
                holders.extend(hold(topic, &member.topic, HolderRole::Member(member.kind)));
            }
        }
        let origins = claim.trusted_origins.iter();
        let local = origins.filter(|origin| origin.cluster_id().is_none());
        let copies = local.filter_map(|origin| origin.local_topic(topic));
        for copy in copies.filter(|copy| copy != topic) {
            holders.extend(hold(topic, &copy, HolderRole::Copy));
        }
    }
    // The remaining copies have no rule, and their origin is another cluster or a topic that is
    // gone.
    let listed: HashSet<Arc<str>> = holders
        .iter()
        .map(|held| Arc::clone(&held.holder))
        .collect();
    for facts in &comparison.facts.topics {
        let topic = &*facts.name;
        if !listed.contains(topic) && is_trusted_copy(comparison, claim, facts) {
            holders.extend(hold(topic, topic, HolderRole::Copy));
            holders.extend(hold(topic, &claim.fallback_of(topic), HolderRole::Fallback));
        }
    }
    holders
}

/// Returns whether `trusted_origins` covers a topic. A broad pattern may also match topics that
/// mirrors do not copy.
pub(super) fn is_trusted_copy(
    comparison: &Comparison<'_>,
    claim: &ClaimCheck,
    topic: &TopicFacts,
) -> bool {
    let name = &*topic.name;
    let rules = comparison.policy.claim_rules();
    claim
        .trusted_origins
        .iter()
        .any(|origin| origin.applies_to(name))
        && rules.is_some_and(|rules| !rules.is_exempt(name))
        && internal_topic_owner(name, topic.is_internal)
            .is_none_or(|owner| owner == InternalTopicOwner::Streams)
}

/// Returns whether some consumers receive tickets. They may include the ones that write retries and
/// dead letters.
fn gets_tickets(offload: &Offload) -> bool {
    offload.redeem != Redeem::All
}
