//! Finds the failures of a running proxy that concern a question, and names them in the answer.

use sizegate_policy::facts::UnreadFact;
use sizegate_policy::lifetime::Placement;
use sizegate_protocol::vocabulary::{Dependency, StoreKind};

use super::Answer;
use super::case::Case;
use super::checks::{Check, CheckOutcome, Party, Prediction};

/// A part of a running proxy that is failing. The proxy decides that, and supplies the words.
#[derive(Debug, Clone)]
pub struct Outage {
    /// The part.
    pub dependency: Dependency,
    /// The part in words, such as `the side topic oversized`.
    pub subject: String,
    /// The topic whose batches have failed, if any have.
    pub topic: Option<String>,
    /// The cause of the last failure.
    pub cause: String,
    /// The sentences that state the failure, its cause, its age and the next step.
    pub report: String,
}

impl Outage {
    /// Returns whether the topic's large records depend on the part.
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

    /// Returns whether the record would need the part once it reaches sizegate.
    pub(super) fn stops(&self, prediction: &Prediction) -> bool {
        let is_offloaded = prediction.offloaded.is_some();
        let is_diverted = prediction.has(CheckOutcome::Diverts);
        match self.dependency {
            Dependency::Store(_) => is_offloaded,
            Dependency::SideTopic(_) => is_diverted,
            Dependency::Settings(_) | Dependency::Memory => is_offloaded || is_diverted,
        }
    }

    /// Withdraws a favourable verdict for a record that the outage stops, or adds to a refusal.
    fn qualify(&self, answer: &mut Answer, stopped: &Prediction) {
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
        answer.verdict = format!("The record may be refused now. {report}");
        answer.unseen.push(UnreadFact {
            what: format!("whether the failure of {subject} has ended"),
            grant: None,
        });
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

/// Returns the first outage of each part that concerns the topic.
pub(super) fn concerning<'a>(case: &Case<'_>, outages: &'a [Outage]) -> Vec<&'a Outage> {
    let mut found = Vec::<&Outage>::new();
    for outage in outages.iter().filter(|it| it.concerns(case)) {
        if found.iter().all(|it| it.dependency != outage.dependency) {
            found.push(outage);
        }
    }
    found
}

/// Names each outage in the answer: in the verdict if it is the first that stops the record, and
/// otherwise in a note.
pub(super) fn name_all(outages: &[&Outage], answer: &mut Answer, prediction: Option<&Prediction>) {
    let mut unqualified = prediction;
    for outage in outages {
        match unqualified.take_if(|it| outage.stops(it)) {
            Some(stopped) => outage.qualify(answer, stopped),
            None => answer.notes.push(format!(
                "This topic's large records are affected by a failure. {}",
                outage.report
            )),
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
