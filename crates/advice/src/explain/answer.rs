//! Combines the verdict with the changes that let the record pass, and summarises both for a
//! terminal.

use serde::Serialize;
use sizegate_config::Mode;
use sizegate_protocol::text::{paragraph, pasted_block};
use sizegate_protocol::vocabulary::Action;

use super::case::Case;
use super::changes::{Change, draft};
use super::checks::{CheckOutcome, Party, predict};
use super::full_batch::{FullBatch, predict_refused_batch};
use super::outage::{self, Outage};
use super::{
    Advice, BadQuestion, Check, EstimatedRecord, ExplainInputs, GateLimit, Question, SizeBasis,
    divert, limits, members, remedy, text,
};
use sizegate_policy::facts::UnreadFact;
use sizegate_policy::libraries::large_values::describe_upload;
use sizegate_policy::lifetime::Placement;
use sizegate_policy::refusal::not_offloaded;

/// The answer to a [`Question`].
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Answer {
    /// The topic.
    pub topic: String,
    /// The name of the rule that applies to the topic.
    pub rule: Option<String>,
    /// The matching rules that name clients by something that the question does not give. The
    /// explanation ignores them.
    pub rules_for_some_clients: Vec<String>,
    /// The action taken above a limit; always `observe` in observe mode.
    pub action: Action,
    /// The limits in force, each with its candidates.
    pub limits: Vec<GateLimit>,
    /// The record's sizes, as each party measures them.
    pub record: Option<EstimatedRecord>,
    /// The record's sizes with a ticket in place of its value; `None` if the value is not
    /// offloaded.
    pub after_offload: Option<EstimatedRecord>,
    /// The number of records in the batch whose values are offloaded; `None` if there are none.
    pub offloaded_records: Option<u32>,
    /// The size checks, in the order in which the record meets them.
    pub checks: Vec<Check>,
    /// Whether no party refuses the record; `None` if no sizes were given.
    pub passes: Option<bool>,
    /// The first party that refuses the record.
    pub refused_by: Option<Party>,
    /// A sentence or two on who refuses the record and why; empty if no sizes were given.
    pub verdict: String,
    /// The advice, grouped into steps.
    pub remedy: Vec<Advice>,
    /// The settings that could not be read.
    pub unseen: Vec<UnreadFact>,
    /// The advice to divert the record instead of making the changes, if that is safer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub safest: Option<String>,
    /// The changes, in the order in which to make them.
    pub changes: Vec<Change>,
    /// The things that the verdict and the changes do not cover, in a sentence or two each.
    pub notes: Vec<String>,
}

/// Answers a question.
///
/// # Errors
/// The question is invalid, or the codec is unknown.
pub fn answer(question: &Question, facts: &ExplainInputs<'_>) -> Result<Answer, BadQuestion> {
    answer_during(&[], question, facts)
}

/// Answers a question for a running proxy, and reports the outages that affect the topic.
///
/// # Errors
/// The question is invalid, or the codec is unknown.
pub fn answer_during(
    outages: &[Outage],
    question: &Question,
    facts: &ExplainInputs<'_>,
) -> Result<Answer, BadQuestion> {
    question.check()?;
    if question.producer.compression.is_some() && question.producer.codec().is_none() {
        return Err(BadQuestion::Impossible(
            "compression",
            "must be none, gzip, snappy, lz4 or zstd",
        ));
    }
    let case = Case::new(question, facts);
    let prediction = question
        .has_sizes()
        .then(|| predict_refused_batch(&case).unwrap_or_else(|| predict(&case)));
    let predicted = prediction.as_ref();
    let solution = predicted.map(|found| draft::solve(&case, found));
    let draft::Solution {
        changes,
        mut notes,
        caveats,
    } = solution.unwrap_or_default();
    let offloaded_records = predicted.and_then(|found| found.offloaded);
    let refused_by = predicted.and_then(|found| Some(found.refusal()?.check.by));
    let rows = || predicted.iter().flat_map(|found| &found.rows);
    let rules_for_some_clients = case.undecided_rules();
    // The rule's owner may prefer their own advice to a higher limit.
    if let Some((rule, remedy)) = case.rule.zip(case.policy.remedy.as_ref())
        && rows().any(|row| row.is(CheckOutcome::Refuses) && row.check.by == Party::Sizegate)
    {
        notes.push(format!("The remedy of rule \"{}\": {remedy}", rule.name));
    }
    if refused_by.is_some() {
        notes.extend(predicted.and_then(|found| members::headroom_note(&case, found)));
    }
    match &case.placement {
        Some(Placement::Limited(why)) => notes.push(not_offloaded(&why.topic, why)),
        Some(Placement::LastResort(outliving)) => notes.push(format!(
            "This family member offloads a batch only if the broker would refuse it, because {outliving} keeps records \
             for longer than the store keeps objects. Those objects expire early: set claim_check.reference_store."
        )),
        Some(Placement::Postponed(unread)) => notes.push(format!(
            "The settings of {unread} could not be read. Until the proxy has read them, it answers a batch with a value to \
             offload with NOT_ENOUGH_REPLICAS (19)."
        )),
        Some(Placement::Store(_)) | None => {}
    }
    if facts.config.mode == Mode::Observe
        && refused_by.is_some()
        && let Some(rule) = case.rule
        && matches!(rule.action, Action::Offload | Action::Divert)
    {
        notes.push(format!(
            "Rule \"{}\" only observes, because mode: observe stops its action {}. With mode: enforce, these changes may be \
             unnecessary.",
            rule.name, rule.action
        ));
    }
    // The record needs no change, and the producer may bound its batches with another setting.
    let full_batch = predicted
        .filter(|found| found.refusal().is_none())
        .and_then(|found| FullBatch::with_record(&case, found)?.describe(&case));
    let profile = question.profile();
    let needs = case.needs();
    if let Some((refusal, rule)) = full_batch.zip(profile.raising_rule(&needs)) {
        notes.push(format!(
            "{refusal} That does not apply if another setting keeps its batches smaller. {rule}"
        ));
    }
    let is_offloaded =
        predicted.is_some_and(|found| found.offloaded.is_some() || found.is_of_small_records);
    if needs.must_make_room
        && predicted.is_some()
        && facts.policy.families().of_main(&question.topic).is_some()
    {
        notes.push(
            "A producer with this limit that writes retries or dead letters needs the same room in the family's members."
                .to_owned(),
        );
    }
    // A refusal's changes include these settings.
    if is_offloaded && refused_by.is_none() && needs.rule.is_some() {
        let settings = profile.upload_settings(&needs).iter();
        let settings = Vec::from_iter(settings.map(|setting| setting.trim_end_matches(',')));
        let colon = if settings.is_empty() { "" } else { ": " };
        notes.push(format!(
            "For offloading, {}{colon}{}.",
            describe_upload(),
            settings.join(" and ")
        ));
    }
    if !rules_for_some_clients.is_empty() {
        notes.push(format!(
            "These rules apply only to some clients and were not checked: \"{}\". To check them, give the producer's \
             client id, its principal, or its client software as NAME/VERSION.",
            rules_for_some_clients.join("\", \"")
        ));
    }
    let outages = outage::concerning(&case, outages);
    let mut answer = Answer {
        topic: question.topic.clone(),
        rule: case.rule.map(|rule| rule.name.clone()),
        rules_for_some_clients,
        action: case.policy.action,
        limits: limits::in_force(&case, offloaded_records.is_some()),
        record: predicted.map(|found| found.record),
        after_offload: predicted.and_then(|found| found.offloaded.and(found.forwarded)),
        offloaded_records,
        checks: rows().map(|row| row.check.clone()).collect(),
        passes: predicted
            .map(|_| refused_by.is_none())
            .filter(|passes| !passes || question.basis != Some(SizeBasis::LowerBound)),
        refused_by,
        verdict: predicted.map_or_default(|found| text::verdict(&case, found, &outages)),
        remedy: predicted.map_or_default(|found| remedy::steps(&case, found, &changes, &caveats)),
        unseen: facts.unseen.clone(),
        safest: predicted.and_then(|found| divert::for_prediction(&case, found)),
        changes,
        notes,
    };
    outage::report_all(&outages, &mut answer, predicted);
    Ok(answer)
}

impl Answer {
    /// Renders the verdict and the changes within 80 columns. A question without sizes has neither,
    /// so its summary is the table of limits.
    pub fn summary(&self) -> String {
        if self.record.is_none() {
            return self.details();
        }
        let mut text = self.verdict_and_changes();
        for unseen in &self.unseen {
            text.push('\n');
            text.push_str(&paragraph("incomplete: ", &unseen.what));
            text.extend(unseen.grant.as_deref().map(pasted_block));
        }
        text
    }

    /// Renders the summary, followed by the tables of limits and checks.
    pub fn details(&self) -> String {
        let tables = text::render(self);
        match self.record {
            Some(_) => format!("{}\n{tables}", self.verdict_and_changes()),
            None => tables + &self.notes_text(),
        }
    }

    fn verdict_and_changes(&self) -> String {
        let mut text = paragraph("", &self.verdict);
        if let Some(safest) = &self.safest {
            text.push('\n');
            text.push_str(&paragraph(
                "",
                &format!("{safest} To deliver everything to the topic instead:"),
            ));
        }
        for (number, change) in (1_u32..).zip(&self.changes) {
            text.push('\n');
            text.push_str(&paragraph(&format!("{number}. "), &change.text));
            text.push_str(&pasted_block(&change.paste));
        }
        text + &self.notes_text()
    }

    fn notes_text(&self) -> String {
        let notes = self.notes.iter();
        notes
            .flat_map(|note| ["\n".to_owned(), paragraph("Note: ", note)])
            .collect()
    }
}
