//! Finds the failures of a running proxy that concern a question, and reports them in the answer.

use sizegate_policy::facts::UnreadFact;
use sizegate_policy::lifetime::Placement;
use sizegate_protocol::vocabulary::{Dependency, StoreKind};

use super::Answer;
use super::case::Case;
use super::checks::{Check, CheckOutcome, Party, Prediction};

/// A failing dependency of a running proxy. The proxy detects the failure and describes it.
#[derive(Debug, Clone)]
pub struct Outage {
    /// The dependency.
    pub dependency: Dependency,
    /// The dependency's name in a sentence, such as `the side topic oversized`.
    pub subject: String,
    /// The topic whose batches have failed, if any have.
    pub topic: Option<String>,
    /// The cause of the last failure.
    pub cause: String,
    /// The sentences that state the failure, its cause, its age and the next step.
    pub report: String,
    /// Whether the dependency counts as failing. Otherwise, it has not been tried for a while.
    pub is_failing: bool,
}

impl Outage {
    /// Returns whether the topic's large records need the dependency, or its batches have failed
    /// because of it.
    fn concerns(&self, case: &Case<'_>) -> bool {
        let topic = &case.question.topic;
        let is_side_topic = |name: &str| case.policy.side_topic.as_deref() == Some(name);
        let is_used = match &self.dependency {
            Dependency::Store(store) => store_of(case) == Some(*store),
            Dependency::SideTopic(name) => is_side_topic(name),
            Dependency::Settings(name) => is_side_topic(name) || **name == **topic,
            Dependency::Memory => false,
        };
        is_used || self.topic.as_ref() == Some(topic)
    }

    /// Returns whether the record would need the dependency once it reaches sizegate.
    pub(super) fn stops(&self, prediction: &Prediction) -> bool {
        let is_offloaded = prediction.offloaded.is_some();
        let is_diverted = prediction.has(CheckOutcome::Diverts);
        match self.dependency {
            Dependency::Store(_) => is_offloaded,
            Dependency::SideTopic(_) => is_diverted,
            Dependency::Settings(_) | Dependency::Memory => is_offloaded || is_diverted,
        }
    }

    /// Changes the verdict for a record that the outage stops to "may be refused". If the record is
    /// refused anyway, appends the outage to the verdict.
    fn amend_verdict(&self, answer: &mut Answer, stopped: &Prediction) {
        let Self {
            subject, report, ..
        } = self;
        if answer.passes == Some(false) {
            answer.verdict = format!(
                "{} A failure would stop the record too. {report}",
                answer.verdict
            );
            return;
        }
        answer.passes = None;
        if self.is_failing {
            answer.verdict = format!("The record may be refused now. {report}");
            answer.unseen.push(UnreadFact {
                what: format!("whether the failure of {subject} has ended"),
                grant: None,
            });
        } else {
            answer.verdict = format!("No limit refuses the record, but it may fail. {report}");
        }
        answer.checks.push(Check {
            by: Party::Sizegate,
            what: "sizegate's own write".to_owned(),
            size_bytes: stopped.record.record_bytes,
            limit_bytes: None,
            source: subject.clone(),
            outcome: CheckOutcome::MayRefuse,
            note: self.cause.clone(),
        });
    }
}

/// Returns the first outage of each dependency that concerns the topic.
pub(super) fn concerning<'a>(case: &Case<'_>, outages: &'a [Outage]) -> Vec<&'a Outage> {
    let mut found = Vec::<&Outage>::new();
    for outage in outages.iter().filter(|it| it.concerns(case)) {
        if found.iter().all(|it| it.dependency != outage.dependency) {
            found.push(outage);
        }
    }
    found
}

/// Reports each outage in the answer: in the verdict if it is the first that stops the record, and
/// otherwise in a note.
pub(super) fn report_all(
    outages: &[&Outage],
    answer: &mut Answer,
    prediction: Option<&Prediction>,
) {
    let mut not_yet_stopped = prediction;
    for outage in outages {
        match not_yet_stopped.take_if(|it| outage.stops(it)) {
            Some(stopped) => outage.amend_verdict(answer, stopped),
            None => {
                let verb = if outage.is_failing { "are" } else { "may be" };
                answer.notes.push(format!(
                    "This topic's large records {verb} affected by a failure. {}",
                    outage.report
                ));
            }
        }
    }
}

/// Returns the store that takes the topic's values, if its rule offloads and the store is decided.
fn store_of(case: &Case<'_>) -> Option<StoreKind> {
    match case.placement.as_ref()? {
        Placement::Store(store) => Some(*store),
        Placement::Limited(_) | Placement::LastResort(_) => Some(StoreKind::Age),
        Placement::Postponed(_) => None,
    }
}
