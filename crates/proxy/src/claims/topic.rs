//! Decides how the claim check treats one topic.

use std::sync::{Arc, Once, OnceLock};

use sizegate_config::Lifetime;
use sizegate_policy::{ClaimRules, TicketRule, TopicPolicy};
use sizegate_telemetry::{ClaimCounts, ClaimMetrics};
use uuid::Uuid;

/// The condition under which a topic's Fetch responses are inspected for tickets, for one client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Redemption {
    /// A rule gives this client tickets, or no claim check is configured.
    #[default]
    Never,
    /// The topic is not known to hold tickets, so it is inspected only while that knowledge is out
    /// of date.
    WhenInDoubt,
    /// A rule redeems the topic, a store shows that it holds tickets, or it may hold those of a
    /// trusted origin.
    Always,
}

impl Redemption {
    /// Classifies a topic by its policy and by whether the store shows that it holds tickets.
    pub(crate) fn of(policy: &TopicPolicy, holds_tickets: bool) -> Self {
        let holds_tickets = holds_tickets || accepts_copies(policy);
        match policy.tickets.as_ref().map(|tickets| tickets.rule) {
            _ if policy.redeem.is_some() => Self::Always,
            Some(TicketRule::Absent) if holds_tickets => Self::Always,
            Some(TicketRule::Absent) => Self::WhenInDoubt,
            Some(TicketRule::Redeems | TicketRule::RedeemsForNobody) | None => Self::Never,
        }
    }
}

fn accepts_copies(policy: &TopicPolicy) -> bool {
    let tickets = policy.tickets.as_ref();
    tickets.is_some_and(|tickets| tickets.accepts_copies)
}

/// Returns whether produced records with the ticket header are verified. An invalid ticket can
/// block consumers only in a topic that holds tickets, so `mode: observe` refuses nothing
/// elsewhere.
pub(crate) fn verifies_produced(policy: &TopicPolicy, holds_tickets: bool) -> bool {
    let holds_tickets = holds_tickets || accepts_copies(policy);
    policy
        .tickets
        .as_ref()
        .is_some_and(|tickets| match tickets.rule {
            TicketRule::Absent => holds_tickets,
            TicketRule::Redeems => holds_tickets || !tickets.is_observe_mode,
            TicketRule::RedeemsForNobody => false,
        })
}

/// A topic whose records are inspected for tickets.
#[derive(Debug)]
pub(crate) struct ClaimTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// The claim check's settings.
    pub rules: Arc<ClaimRules>,
    /// `false` if the topic is inspected only because it is not known which topics hold tickets.
    pub expects_tickets: bool,
    /// The topic's id; nil if it is unknown.
    pub id: Uuid,
    pub logs_share_refusal: Once,
    /// The `lifetime` of the topic's rule, if it has one.
    lifetime: Option<Lifetime>,
    metrics: Arc<ClaimMetrics>,
    counts: OnceLock<Arc<ClaimCounts>>,
}

impl ClaimTopic {
    /// Creates the topic's claim-check state. Returns `None` if its tickets are never redeemed for
    /// the client that `policy` applies to.
    pub(crate) fn new(
        name: &Arc<str>,
        known: Option<&sizegate_cluster::Topic>,
        policy: &TopicPolicy,
        redemption: Redemption,
        metrics: &Arc<ClaimMetrics>,
    ) -> Option<Arc<Self>> {
        if redemption == Redemption::Never {
            return None;
        }
        let tickets = policy.tickets.as_ref()?;
        Some(Arc::new(Self {
            name: Arc::clone(name),
            rules: Arc::clone(&tickets.claims),
            expects_tickets: redemption == Redemption::Always,
            id: known.map_or_else(Uuid::nil, |known| known.id),
            metrics: Arc::clone(metrics),
            counts: OnceLock::new(),
            logs_share_refusal: Once::new(),
            lifetime: tickets.lifetime,
        }))
    }

    /// Returns whether to assume that the topic is compacted if sizegate may not describe it. That
    /// applies to a topic in the reference store, unless its rule's lifetime is by age: such a rule
    /// also uses the reference store when it cannot read the topic's settings, so the store says
    /// nothing about the topic.
    pub(crate) fn may_be_compacted(&self, is_in_reference_store: impl FnOnce() -> bool) -> bool {
        self.lifetime != Some(Lifetime::Age) && is_in_reference_store()
    }

    /// Returns the topic's counters. They are created on first use, so that topics without tickets
    /// have no series.
    pub(crate) fn counts(&self) -> &Arc<ClaimCounts> {
        self.counts.get_or_init(|| self.metrics.topic(&self.name))
    }
}
