//! Finds tickets that cannot be redeemed because `claim_check` or a key was removed, or because a
//! key's secret changed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use sizegate_config::Lifetime;
use sizegate_protocol::text::rfc3339;
use sizegate_ticket::{Keys, TicketVerifyError, UsedKey};

use super::{TicketHolder, holders};
use crate::findings::{ComparedValue, Comparison, Finding, FindingRule, Severity};
use sizegate_policy::settings::MaxRecordAge;

/// The maximum time for which a key may have kept signing after the time in its marker.
const MARKER_LAG: Duration = Duration::from_hours(2);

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
        let id = &example.key_id;
        let position = example.position();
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
                "The ticket in {position} names key `{id}`, but its signature matches no configured secret. Unless \
                 the record is forged, the key's secret has changed, and consumers wait at the ticket until its secret is \
                 configured."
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

/// Reports the keys that are no longer configured although, by the store's markers, their tickets
/// may still exist. `marked` lists the topics that have held tickets.
pub fn find_in_markers(
    comparison: &Comparison<'_>,
    keys: &Keys,
    (used, marked): (&[UsedKey], &BTreeSet<String>),
    now: SystemTime,
) -> Vec<Finding> {
    let Some(claim) = &comparison.config.claim_check else {
        return Vec::new();
    };
    let held = holders(comparison, Duration::ZERO);
    let held = held
        .iter()
        .filter(|holder| holder.lifetime == Lifetime::Age);
    let ages = ticket_ages(comparison, marked, held).map(|age| match age {
        Some(MaxRecordAge::AtMost(time)) => time,
        // After this time the object may have been deleted anyway.
        Some(MaxRecordAge::Forever) | None => claim.retention,
    });
    let longest = ages.max().map(MaxRecordAge::AtMost);
    longest.map_or_default(|longest| retired_keys(keys, used, longest, now))
}

/// Like [`find_in_markers`], for the markers of the reference store. Its objects live as long as
/// their tickets.
pub fn find_in_reference_markers(
    comparison: &Comparison<'_>,
    keys: &Keys,
    (used, marked): (&[UsedKey], &BTreeSet<String>),
    now: SystemTime,
) -> Vec<Finding> {
    let held = holders(comparison, Duration::ZERO);
    let held = held
        .iter()
        .filter(|holder| holder.lifetime == Lifetime::Reference);
    let ages = ticket_ages(comparison, marked, held);
    let longest = ages.map(|age| age.unwrap_or(MaxRecordAge::Forever)).max();
    longest.map_or_default(|longest| retired_keys(keys, used, longest, now))
}

/// Reports the used keys that are missing or changed, if tickets that stay for `longest` may still
/// need them.
fn retired_keys(
    keys: &Keys,
    used: &[UsedKey],
    longest: MaxRecordAge,
    now: SystemTime,
) -> Vec<Finding> {
    let findings = used.iter().filter_map(|used| {
        let until = match longest {
            MaxRecordAge::AtMost(time) => Some(used.signed_at.checked_add(time.saturating_add(MARKER_LAG))?),
            MaxRecordAge::Forever => None,
        };
        let id = &used.id;
        let (rule, state) = match keys.iter().find(|key| key.id() == id) {
            _ if until.is_some_and(|until| until < now) || keys.accepts(used) => return None,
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
                "Key `{id}` was still signing tickets at {}, but it {state}. Its tickets may exist {}, and \
                 consumers wait at them until their secret is configured.",
                rfc3339(used.signed_at),
                until.map_or_else(|| "indefinitely".to_owned(), |until| format!("until {}", rfc3339(until)))
            ),
            fix: fix(rule, id),
            also: until.is_none().then(|| {
                format!("If `sizegate claim verify` finds no ticket that needs the key, acknowledge {rule} with `ignore`")
            }),
        })
    });
    findings.collect()
}

/// Returns how long a ticket can stay in each of `held`, of the marked topics and of their fallback
/// topics. The time is `None` if it is unknown.
fn ticket_ages<'a>(
    comparison: &'a Comparison<'a>,
    marked: &'a BTreeSet<String>,
    held: impl Iterator<Item = &'a TicketHolder<'a>>,
) -> impl Iterator<Item = Option<MaxRecordAge>> {
    let claim = comparison.config.claim_check.as_ref();
    let fallbacks = marked
        .iter()
        .filter_map(move |topic| Some(claim?.fallback_of(topic)));
    let names = marked.iter().cloned().chain(fallbacks);
    let of_marked = names.filter_map(|name| comparison.topic(&name));
    let topics = of_marked.chain(held.map(|holder| holder.facts));
    topics.map(|topic| topic.settings.retention()?.longest())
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
            "Restore the original secret of key `{id}`, and add its other secret with a new id at the end of \
             claim_check.keys. Then reload every replica"
        ),
    }
}
