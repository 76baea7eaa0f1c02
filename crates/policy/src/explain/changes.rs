//! Finds every change that a record needs, by applying the changes to a copy of the settings and checking again.
//!
//! `draft` holds the copy and raises its limits. `producer` writes the settings of each client.
//!
//! Invariant: the record passes every known limit after the changes, or a note says that it does not.

pub(super) mod draft;
pub(super) mod producer;

use serde::Serialize;
use sizegate_protocol::text::grouped;

use self::draft::Draft;
use super::checks::{Check, CheckOutcome};
use super::consumer::{ADVISED_MARGIN_BYTES, RECEIVE_SETTING, is_unreadable};
use super::triage::MEMBERS_STEP;
use super::{AdviceState, ExplainInputs, Explanation, Question};
use crate::findings::TopicFacts;

/// The maximum number of limits to raise. A family of ten topics with every gate needs fewer.
const MAX_ROUNDS: usize = 128;

/// One change to make.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Change {
    /// The place of the change: `brokers`, `topic`, `config`, `rule`, `new_rule`, `family`, `member_producer`, `producer`,
    /// `members` or `consumer`.
    pub kind: &'static str,
    /// The topic, the rule, or the `main` of the family.
    pub name: Option<String>,
    /// The instruction.
    pub text: String,
    /// The command, settings or YAML to paste. Empty if the instruction is all there is.
    pub paste: String,
}

impl Change {
    pub(super) fn new(kind: &'static str, name: Option<&str>, text: String, paste: String) -> Self {
        Self {
            kind,
            name: name.map(str::to_owned),
            text,
            paste,
        }
    }
}

/// Returns a limit that allows at least 10% more than `bytes`. It is rounded up, so that sizes which differ only by some
/// overhead usually get the same limit.
pub fn with_margin(bytes: u64) -> u64 {
    let least = bytes.saturating_add(bytes / 10);
    let step = least
        .checked_next_power_of_two()
        .map_or(1, |power| (power / 16).max(1));
    let rounded = least.checked_next_multiple_of(step).unwrap_or(least);
    rounded.min(i32::MAX.unsigned_abs().into()).max(bytes)
}

/// Returns the changes, and notes on what happens to the record after them.
pub(super) fn find(
    question: &Question,
    facts: &ExplainInputs<'_>,
    topic_facts: &dyn Fn(&str) -> Option<TopicFacts>,
) -> (Vec<Change>, Vec<String>) {
    let mut draft = Draft::new(question, facts, topic_facts);
    let mut outcome = draft.explain();
    let is_refused = outcome
        .as_ref()
        .is_some_and(|first| first.passes == Some(false));
    // A limit that might refuse the record is raised too, but only if something must change anyway.
    let is_obstacle = |check: &&Check| {
        check.outcome == CheckOutcome::Refuses
            || is_refused && check.outcome == CheckOutcome::MayRefuse && !is_unreadable(check)
    };
    for _ in 0..MAX_ROUNDS {
        let Some(explanation) = &outcome else { break };
        if !explanation
            .checks
            .iter()
            .filter(is_obstacle)
            .any(|check| draft.remove(check, explanation))
        {
            break;
        }
        outcome = draft.explain();
    }
    let (mut changes, mut notes) = (draft.changes(), Vec::new());
    let Some(last) = outcome else {
        return (changes, notes);
    };
    let is_notable = |check: &Check| {
        use CheckOutcome::{Diverts, Offloads, Refuses, Unknown};
        matches!(check.outcome, Diverts | Offloads | Refuses | Unknown)
    };
    if is_refused && last.checks.iter().any(is_notable) {
        notes.push(format!("After these changes: {}", last.verdict));
    }
    if is_refused {
        notes.extend(alternative(question, facts));
    }
    notes.extend(draft.memory_note(&last));
    changes.extend(downstream(&last));
    (changes, notes)
}

/// Returns the rule's own advice, which its owner may prefer to a higher limit.
fn alternative(question: &Question, facts: &ExplainInputs<'_>) -> Option<String> {
    let rule = facts.policy.rule_for(&question.topic)?;
    Some(format!(
        "The remedy of rule \"{}\": {}",
        rule.name,
        rule.remedy.as_ref()?
    ))
}

/// Returns the changes that the record needs once it is stored: in the members of its family, and in consumers.
fn downstream(last: &Explanation) -> impl Iterator<Item = Change> {
    let members = last
        .remedy
        .iter()
        .filter(|step| step.step == MEMBERS_STEP && step.state == AdviceState::Change);
    let members = members.map(|step| {
        Change::new(
            "members",
            None,
            step.text.clone(),
            step.command.clone().unwrap_or_default(),
        )
    });
    members.chain(
        last.checks
            .iter()
            .filter(|check| is_unreadable(check))
            .map(|check| consumer(check.size_bytes)),
    )
}

/// Returns the change that lets a librdkafka consumer receive this many bytes at once.
pub(super) fn consumer(bytes: u64) -> Change {
    Change::new(
        "consumer",
        None,
        format!(
            "Let consumers that use librdkafka receive {} bytes in one response:",
            grouped(bytes)
        ),
        format!(
            "{RECEIVE_SETTING}={}",
            with_margin(bytes.saturating_add(ADVISED_MARGIN_BYTES))
        ),
    )
}
