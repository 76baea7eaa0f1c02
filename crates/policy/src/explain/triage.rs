//! Advises what to change, in a fixed order that puts the cheapest and most likely fix first: the client's error
//! message, the topic's limits, the broker's default, compression, and the topics that the record goes to next.

mod client;
mod compression;
mod families;
mod limits;

use serde::Serialize;
use sizegate_protocol::vocabulary::{LimitSource, labelled};

use super::checks::{Check, CheckOutcome, Party};
use super::limits::GateLimit;
use super::{EstimatedRecord, ExplainInputs, Question};
use crate::findings::Commands;
use crate::{Limit, TopicPolicy};

labelled! {
    /// The action that a triage step calls for.
    AdviceState {
        /// A change is required.
        Change = "change",
        /// No change is required.
        Fine = "fine",
        /// The result depends on details that the user should check.
        Look = "look",
    }
}

/// One step of the triage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Advice {
    /// The name of the step.
    pub step: &'static str,
    /// The action that the step calls for.
    pub state: AdviceState,
    /// The advice, or the reason why no change is required.
    pub text: String,
    /// The command or setting that applies the advice, if there is one.
    pub command: Option<String>,
}

/// The name of the step about a family's members. The JSON output keeps it, although side topics are something else.
pub(super) const MEMBERS_STEP: &str = "side topics";

/// The inputs that all steps share.
struct Triage<'a> {
    question: &'a Question,
    facts: &'a ExplainInputs<'a>,
    policy: &'a TopicPolicy,
    limits: &'a [GateLimit],
    /// The record as the user sends it.
    record: &'a EstimatedRecord,
    /// The record with a ticket in place of its value, if the value is offloaded.
    with_ticket: Option<&'a EstimatedRecord>,
    checks: &'a [Check],
    commands: Commands,
    /// The batch limit in force, if a family member determines it.
    family_batch: Option<Limit>,
}

/// Returns the five steps in order, and a sixth if consumers need a setting.
pub(super) fn steps(
    question: &Question,
    facts: &ExplainInputs<'_>,
    policy: &TopicPolicy,
    limits: &[GateLimit],
    (record, with_ticket): (&EstimatedRecord, Option<&EstimatedRecord>),
    checks: &[Check],
) -> Vec<Advice> {
    let triage = Triage {
        question,
        facts,
        policy,
        limits,
        record,
        with_ticket,
        checks,
        commands: Commands::new(facts.config),
        family_batch: super::limits::batch_in_force(facts, policy)
            .filter(|limit| limit.source == LimitSource::Family),
    };
    let mut steps = vec![
        triage.client(),
        triage.topic(),
        triage.broker(),
        triage.compression(),
        triage.members(),
    ];
    steps.extend(super::consumer::advice(checks));
    steps
}

fn advice(
    step: &'static str,
    state: AdviceState,
    text: impl Into<String>,
    command: Option<String>,
) -> Advice {
    Advice {
        step,
        state,
        text: text.into(),
        command,
    }
}

impl Triage<'_> {
    fn refusals(&self, by: Party) -> impl Iterator<Item = &Check> {
        self.checks
            .iter()
            .filter(move |check| check.by == by && check.outcome == CheckOutcome::Refuses)
    }
}
