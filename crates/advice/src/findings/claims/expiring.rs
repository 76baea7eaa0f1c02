//! Finds tickets whose objects expire by age in topics that keep them for longer, where the rules
//! do not reveal it: the topic now uses the reference store, or its tickets were issued by another
//! cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use sizegate_config::{ClaimCheck, Lifetime, duration_text};
use sizegate_ticket::{RetentionCoverage, StoreUri, Ticket};

use super::holding::{HolderRole, TicketHolder, holders, is_trusted_copy};
use super::keys::SeenTicket;
use crate::findings::{
    ComparedValue, Comparison, Finding, FindingRule, Occurrence, Severity, by_cause,
};

/// Reports the topics in which one of these sampled tickets can outlive its object.
pub fn find_in_tickets<'a>(
    comparison: &Comparison<'_>,
    tickets: impl Iterator<Item = (&'a SeenTicket, &'a Ticket)>,
) -> Vec<Finding> {
    let Some(claim) = &comparison.config.claim_check else {
        return Vec::new();
    };
    let mut examples: BTreeMap<&str, &SeenTicket> = BTreeMap::new();
    for (seen, ticket) in tickets {
        if matches!(seen.verified, Some(Ok(()))) && expires(claim, ticket) {
            examples.entry(&seen.topic).or_insert(seen);
        }
    }
    let held = holders(comparison, Duration::ZERO);
    let outliving = held
        .iter()
        .filter(|holder| outlives_unnoticed(comparison, claim, holder));
    let findings = outliving.filter_map(|holder| {
        let example = examples.remove(&*holder.holder)?;
        Some(finding(claim, holder, example))
    });
    by_cause(findings, &comparison.config.ignore)
}

/// Returns whether a verified ticket's object is outside the reference store.
fn expires(claim: &ClaimCheck, ticket: &Ticket) -> bool {
    let holds = |store: &StoreUri| {
        ticket
            .uri
            .starts_with(&format!("{}/", store.to_string().trim_end_matches('/')))
    };
    let mut addresses = claim
        .reference_store
        .iter()
        .flat_map(|store| store.earlier.iter().chain([&store.uri]));
    !addresses.any(holds)
}

/// Returns whether a ticket that expires would outlive its object in this topic, although the rules
/// raise no finding.
fn outlives_unnoticed(
    comparison: &Comparison<'_>,
    claim: &ClaimCheck,
    holder: &TicketHolder<'_>,
) -> bool {
    let Some(need) = holder
        .need
        .filter(|need| need.cover() == RetentionCoverage::Short)
    else {
        return false;
    };
    let is_copy = || {
        let topic = comparison.topic(&holder.holder);
        topic.is_some_and(|topic| is_trusted_copy(comparison, claim, topic))
    };
    holder.role != HolderRole::Fallback
        && (holder.lifetime == Lifetime::Reference
            || (comparison.policy.expiring_tickets(&holder.holder).is_none()
                && (need.needed.is_none() || holder.is_compacted())
                && is_copy()))
}

fn finding(claim: &ClaimCheck, holder: &TicketHolder<'_>, example: &SeenTicket) -> Occurrence {
    let position = example.position();
    let retention = duration_text(claim.retention);
    Occurrence {
        severity: Severity::Error,
        rule: if holder.is_compacted() {
            FindingRule::ClaimCompacted
        } else {
            FindingRule::ClaimRetentionShort
        },
        topics: vec![holder.holder.to_string()],
        values: vec![
            ComparedValue::new(position.as_str(), "lifetime", Lifetime::Age.label(), "topic"),
            ComparedValue::new("claim_check", "retention", retention.as_str(), "config"),
        ],
        why: format!(
            "The topic holds a ticket that was issued with lifetime by age. Its object is kept for only {retention}, \
             but the topic can keep the ticket for longer. Only new values go to the reference store."
        ),
        fix: "Produce these values again under a rule with `lifetime: reference` before their objects expire. The \
              finding remains until the old tickets have been compacted or deleted"
            .into(),
        also: Some(
            "Alternatively, exclude these objects from the store's lifecycle rule. `sizegate claim gc` keeps every \
             object that a ticket refers to"
                .into(),
        ),
    }
}
