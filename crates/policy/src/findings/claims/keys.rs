//! Finds tickets that cannot be redeemed because `claim_check` or a key was removed, or because a key's secret changed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use sizegate_protocol::text::rfc3339;
use sizegate_ticket::{Keys, TicketVerifyError, UsedKey};

use super::{TicketHolder, holders};
use crate::findings::{ComparedValue, Comparison, Finding, FindingRule, MaxRecordAge, Severity};

/// The maximum time for which a key may have kept signing after the time in its marker.
const MARKER_LAG: Duration = Duration::from_secs(2 * 3_600);

/// A ticket that was found in a topic.
#[derive(Debug, Clone)]
pub struct SeenTicket {
    /// The topic that stores the ticket.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The id of the key that its signature names.
    pub key_id: String,
    /// The result of verifying it; `None` if there are no keys.
    pub verified: Option<Result<(), TicketVerifyError>>,
}

impl SeenTicket {
    /// Returns whether the ticket's key is missing or has another secret.
    pub const fn is_key_wrong(&self) -> bool {
        matches!(
            self.verified,
            Some(Err(
                TicketVerifyError::UnknownKey | TicketVerifyError::WrongMac
            ))
        )
    }

    /// Returns where the ticket is stored, in words.
    pub fn position(&self) -> String {
        format!(
            "{}-{} at offset {}",
            self.topic, self.partition, self.offset
        )
    }
}

/// Reports the tickets that cannot be verified, with one finding for each key.
pub fn find_in_tickets<'a>(tickets: impl Iterator<Item = &'a SeenTicket>) -> Vec<Finding> {
    let mut groups: BTreeMap<(FindingRule, &str), Vec<&SeenTicket>> = BTreeMap::new();
    for ticket in tickets {
        let group = match ticket.verified {
            None => (FindingRule::ClaimCheckMissing, ""),
            Some(Err(TicketVerifyError::UnknownKey)) => {
                (FindingRule::ClaimKeyMissing, &*ticket.key_id)
            }
            Some(Err(TicketVerifyError::WrongMac)) => {
                (FindingRule::ClaimKeyChanged, &*ticket.key_id)
            }
            Some(_) => continue,
        };
        groups.entry(group).or_default().push(ticket);
    }
    let findings = groups.into_iter().filter_map(|((rule, _), tickets)| {
        let example = tickets.first()?;
        let (id, position) = (&example.key_id, example.position());
        let why = match rule {
            FindingRule::ClaimCheckMissing => format!(
                "{position} is a ticket, but the configuration has no claim_check. Consumers receive the ticket's JSON \
                 instead of the value."
            ),
            FindingRule::ClaimKeyMissing => format!(
                "The ticket in {position} is signed with key `{id}`, which is not in claim_check.keys. It cannot be \
                 redeemed."
            ),
            _ => format!(
                "The ticket in {position} names key `{id}`, but its signature does not match that key's secret. Unless \
                 the record is forged, the secret has changed, and the ticket cannot be redeemed."
            ),
        };
        let topics: BTreeSet<&String> = tickets.iter().map(|ticket| &ticket.topic).collect();
        Some(Finding {
            severity: Severity::Error,
            rule,
            topics: topics.into_iter().cloned().collect(),
            values: vec![ComparedValue::new(position, "signed by", id.as_str(), "topic")],
            why,
            fix: fix(rule, id),
            also: None,
        })
    });
    findings.collect()
}

/// Reports the keys that are no longer configured although, by the store's markers, their tickets may still exist.
/// `marked` lists the topics that have held tickets.
pub fn find_in_markers(
    comparison: &Comparison<'_>,
    keys: &Keys,
    (used, marked): (&[UsedKey], &BTreeSet<String>),
    now: SystemTime,
) -> Vec<Finding> {
    let Some(lifetime) = ticket_lifetime(comparison, marked) else {
        return Vec::new();
    };
    let findings = used.iter().filter_map(|used| {
        let until = used.signed_at.checked_add(lifetime.saturating_add(MARKER_LAG))?;
        let id = &used.id;
        let (rule, state) = match keys.iter().find(|key| key.id() == id) {
            _ if until < now => return None,
            Some(key) if key.fingerprint() == used.fingerprint => return None,
            Some(key) => (
                FindingRule::ClaimKeyChanged,
                format!("now has a different secret (fingerprint {})", key.fingerprint()),
            ),
            None => (FindingRule::ClaimKeyMissing, "is not in claim_check.keys".to_owned()),
        };
        Some(Finding {
            severity: Severity::Warning,
            rule,
            topics: Vec::new(),
            values: vec![ComparedValue::new(format!("key {id}"), "fingerprint", used.fingerprint.as_str(), "store")],
            why: format!(
                "Key `{id}` was still signing tickets at {}, but it {state}. Its tickets may exist until {} and cannot \
                 be redeemed.",
                rfc3339(used.signed_at),
                rfc3339(until)
            ),
            fix: fix(rule, id),
            also: None,
        })
    });
    findings.collect()
}

/// Returns how long a ticket can stay redeemable in any topic; `None` if no topic that could hold one exists.
fn ticket_lifetime(comparison: &Comparison<'_>, marked: &BTreeSet<String>) -> Option<Duration> {
    let claim = comparison.config.claim_check.as_ref()?;
    let names = marked
        .iter()
        .flat_map(|topic| [topic.clone(), claim.fallback_of(topic)]);
    let of_marked = names.filter_map(|name| Some(&comparison.topic(&name)?.kept));
    let of_rules = holders(comparison, Duration::ZERO);
    let kept = of_marked.chain(of_rules.iter().map(|TicketHolder { kept, .. }| *kept));
    let stays = kept.map(|kept| match kept.longest() {
        Some(MaxRecordAge::AtMost(time)) => time,
        // After this time the object may have been deleted anyway.
        Some(MaxRecordAge::ForEver) | None => claim.retention,
    });
    stays.max()
}

fn fix(rule: FindingRule, id: &str) -> String {
    match rule {
        FindingRule::ClaimCheckMissing => format!(
            "Restore claim_check with its store and key `{id}` until the tickets have expired. To stop offloading, use \
             `action: redeem` in the rule"
        ),
        FindingRule::ClaimKeyMissing => format!(
            "Add key `{id}` with its original secret at the end of claim_check.keys, and keep it until its tickets have \
             expired"
        ),
        _ => format!(
            "Restore the original secret of key `{id}`. To rotate a secret, add a key with a new id at the start of \
             claim_check.keys"
        ),
    }
}
