//! Checks the manual's table "Topics that outlive their objects" against the topics' true settings.
//!
//! The excuses are that table's cells which say "by age" for a topic that may outlive the objects,
//! and their counterparts for diverting. Every batch of these runs fits once its large values are
//! offloaded.

use sizegate_protocol::error_code::NOT_ENOUGH_REPLICAS;

use super::without_acks::lost_batches;
use super::{Finding, Run};
use crate::simulation::broker::side_topic;
use crate::simulation::history::{Attempt, Batch};
use crate::simulation::records::RecordId;
use crate::simulation::scenario::lifetimes::{DEAD_LETTERS, HEADROOM_BYTES, LifetimePlan};
use crate::simulation::scenario::{BatchPlan, Topic};

/// The folder of `claim_check.store`.
const EXPIRING_FOLDER: &str = "claims/";
/// The time within which the proxy always waits for an answer to its lookup.
const PROMPT_ANSWER_MS: u64 = 4000;
/// The size of a batch's header.
const BATCH_BYTES: usize = 61;

impl Run<'_> {
    const fn lifetimes(&self) -> &LifetimePlan {
        &self.scenario.lifetimes
    }

    fn outlives(&self, topic: Topic) -> bool {
        self.lifetimes().settings(topic.name).outlives()
    }

    /// Returns whether a topic is a member that receives the original of every batch that its
    /// broker accepts.
    pub(super) fn stores_originals(&self, topic: Topic) -> bool {
        let plan = self.lifetimes();
        !plan.has_reference_store && plan.is_member(topic) && self.outlives(topic)
    }

    /// Returns whether a topic or its side topic is compacted.
    pub(super) fn is_diverting_unsafe(&self, topic: Topic) -> bool {
        let is_compacted = |name: &str| self.lifetimes().settings(name).is_compacted();
        is_compacted(topic.name) || is_compacted(&side_topic(topic.name))
    }

    /// Returns the topics that would keep a value of this size, or its dead letter, for longer than
    /// an object that expires.
    fn outliving(&self, topic: Topic, value_bytes: usize) -> Vec<Topic> {
        let family = self.lifetimes().family_of(topic).filter(|family| {
            let fits =
                value_bytes + BATCH_BYTES + HEADROOM_BYTES <= family.member.max_message_bytes;
            family.trusts_tickets || !(fits || self.lifetimes().has_reference_store)
        });
        let holders = family
            .map(|family| family.member)
            .into_iter()
            .chain([topic]);
        holders.filter(|it| self.outlives(*it)).collect()
    }

    /// Returns whether the proxy may rewrite a batch without the settings of `topic`.
    fn may_ignore_settings(&self, topic: &str, batch: &Batch) -> bool {
        let plan = self.lifetimes();
        let own = batch.plan.topic;
        let attempt = &self.history.attempts[batch.attempts[0]];
        let cannot_wait = !attempt.expects_response || plan.is_member(own) || own == DEAD_LETTERS;
        plan.settings(topic).is_denied || (cannot_wait && self.may_be_unread(topic, batch))
    }

    /// Returns whether a batch was sent while the brokers failed to describe `topic`, to a proxy
    /// that had no earlier answer.
    fn may_be_unread(&self, topic: &str, batch: &Batch) -> bool {
        let may_be_unread = |attempt: &Attempt| {
            let session = self.session(attempt);
            let mut restarts = self.history.drains.iter().map(|drain| *drain.period.end());
            let started_at = restarts.rfind(|at| *at <= session.opened_at).unwrap_or(0);
            let is_read = self.history.descriptions.iter().any(|answer| {
                let (asked_at, answered_at) = answer.period.clone().into_inner();
                answer.topic == topic
                    && started_at < asked_at
                    && answered_at < attempt.started_at.min(asked_at + PROMPT_ANSWER_MS)
            });
            let period = started_at..=attempt.answered_at.min(session.closed_at);
            !is_read && self.faults(None, period).next().is_some()
        };
        let mut attempts = batch.attempts.iter();
        attempts.any(|id| may_be_unread(&self.history.attempts[*id]))
    }

    fn finding(&self, batch: &Batch, problem: &str) -> Finding {
        let id = *batch.attempts.last().unwrap();
        let attempt = &self.history.attempts[id];
        let topic = batch.plan.topic.name;
        let at = attempt.answered_at.min(self.session(attempt).closed_at);
        Finding::new(
            at,
            batch.client,
            format!("a batch of #{id} for {topic} {problem}"),
        )
    }
}

pub(super) fn no_object_expires_early(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let tickets = run.history.claims.tickets.iter();
    for (position, _) in tickets.filter(|(_, path)| path.starts_with(EXPIRING_FOLDER)) {
        let RecordId { batch, index, .. } =
            run.history.logs[&position.partition][position.offset as usize];
        let batch = &run.history.batches[batch];
        let BatchPlan { topic, values, .. } = &batch.plan;
        let is_excused = |holder: &Topic| {
            !run.lifetimes().has_reference_store
                && (run.may_ignore_settings(holder.name, batch)
                    || (run.stores_originals(*topic) && batch.wire_bytes > topic.max_message_bytes))
        };
        let mut outliving = run.outliving(*topic, values[index]).into_iter();
        if let Some(holder) = outliving.find(|holder| !is_excused(holder)) {
            let problem = format!(
                "has an object that expires before its record in {}",
                holder.name
            );
            findings.push(run.finding(batch, &problem));
        }
    }
}

pub(super) fn no_compacted_record_is_diverted(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let copies = run.history.appends.iter();
    for copy in copies.filter(|append| append.attempt.is_none() && append.is_stored) {
        let batch = &run.history.batches[copy.records[0].batch];
        let origin = batch.plan.topic.name;
        for topic in [origin, &side_topic(origin)] {
            if run.lifetimes().settings(topic).is_compacted()
                && !run.may_ignore_settings(topic, batch)
            {
                let problem = format!("was diverted although {topic} is compacted");
                findings.push(run.finding(batch, &problem));
            }
        }
    }
}

pub(super) fn members_are_not_refused(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let is_for_member = |batch: &Batch| run.lifetimes().is_member(batch.plan.topic);
    for error in &run.history.errors {
        let batch = &run.history.batches[error.batch];
        let period = 0..=run.history.attempts[error.attempt].answered_at;
        let has_other_cause = error.code == NOT_ENOUGH_REPLICAS
            && (run.has_store_fault(period.clone())
                || run
                    .faults(None, period)
                    .any(|it| !it.affects_only_configs()));
        if is_for_member(batch) && !has_other_cause {
            let problem = format!("got error {}: {}", error.code, error.message);
            findings.push(run.finding(batch, &problem));
        }
    }
    let dropped = lost_batches(run).filter(|(batch, ..)| is_for_member(batch));
    findings.extend(dropped.map(|(batch, ..)| run.finding(batch, "was dropped")));
}

/// Checks that retention causes no refusal that the table does not call for.
pub(super) fn safe_values_are_offloaded(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let plan = run.lifetimes();
    for batch in run
        .history
        .batches
        .iter()
        .filter(|_| !plan.topics.is_empty())
    {
        let BatchPlan { topic, values, .. } = &batch.plan;
        let largest_bytes = values.iter().max().unwrap() + BatchPlan::RECORD_OVERHEAD_BYTES;
        let is_safe = plan.has_reference_store || run.outliving(*topic, largest_bytes).is_empty();
        if let Some(code) = batch.error_code.filter(|code| *code != 0)
            && batch.plan.may_be_offloaded()
            && is_safe
        {
            let problem =
                format!("failed with error {code}, although no object would expire early");
            findings.push(run.finding(batch, &problem));
        }
    }
}
