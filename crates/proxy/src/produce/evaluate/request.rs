//! Evaluates all partitions of a buffered request, and chooses its next step.

use std::collections::BTreeSet;
use std::sync::Arc;

use sizegate_policy::Policy;
use sizegate_protocol::error_code::{UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION};
use sizegate_protocol::wire::{Malformed, MalformedReason};
use uuid::Uuid;

use super::batch::BatchEvaluator;
use super::confirm::NO_RECORDS;
use crate::pipeline::Context;
use crate::produce::evaluator::{Evaluator, records_of};
use crate::produce::state::{
    ClusterQuery, Diversion, Diverted, Evaluated, EvaluationInputs, Outcome, Step, Work,
};
use crate::topics::Resolved;

/// The maximum number of unknown topics that are looked up for one request. The rest are treated as not found.
const MAX_LOOKUPS: usize = 1000;

impl Evaluator {
    /// Evaluates every partition of a complete frame, and returns the step that must come before [`Evaluator::commit`].
    pub(crate) fn evaluate(
        &mut self,
        frame: &[u8],
        version: i16,
        policy: &Arc<Policy>,
        inputs: &mut EvaluationInputs,
        ctx: &mut Context,
    ) -> Result<Step, Malformed> {
        self.layout.read(frame, version)?;
        self.begin(frame, policy, ctx);
        let mut evaluated = std::mem::take(&mut self.evaluated);
        evaluated.clear();
        self.ticket_topics.clear();
        // `None` costs nothing to drop in the usual case, where every topic is known.
        let mut unknown_ids: Option<BTreeSet<Uuid>> = None;
        let mut unknown_names: Option<BTreeSet<Arc<str>>> = None;
        let may_look_up = !inputs.has_resolved_names && self.shared.cluster.is_reached();
        let mut batches = BatchEvaluator::new(frame, &self.layout, policy.decode(), inputs)
            .with_measures(self.measures.as_ref());
        if self.layout.has_many_tags {
            batches.use_rules_only();
        }
        for (topic_entry, topic) in self.layout.topics.iter().enumerate() {
            let resolved = ctx
                .topics
                .resolve(&self.shared, self.layout.topic_key(frame, topic)?);
            match &resolved {
                Resolved::UnknownId(id) if has_lookup_capacity(&unknown_ids) => {
                    unknown_ids.get_or_insert_default().insert(*id);
                }
                Resolved::Topic(handle)
                    if may_look_up
                        && handle.take_lookup_request()
                        && has_lookup_capacity(&unknown_names) =>
                {
                    let names = unknown_names.get_or_insert_default();
                    names.insert(Arc::clone(&handle.name));
                }
                Resolved::Topic(_) | Resolved::UnknownId(_) | Resolved::Impossible => {}
            }
            if let Resolved::Topic(handle) = &resolved
                && handle.verifies_tickets
            {
                let entries = topic.partitions.clone();
                self.ticket_topics.push((Arc::clone(handle), entries));
            }
            for partition_entry in topic.partitions.clone() {
                evaluated.push(Evaluated {
                    topic_entry,
                    partition_entry,
                    outcome: self.evaluate_partition(
                        &mut batches,
                        &resolved,
                        partition_entry,
                        policy,
                        inputs,
                    ),
                });
                if let (Some(offload), Resolved::Topic(topic), Some(last)) =
                    (&inputs.offload, &resolved, evaluated.last_mut())
                {
                    let outcome = std::mem::replace(&mut last.outcome, Outcome::Pass);
                    last.outcome = offload.adjust(partition_entry, topic, outcome);
                }
            }
        }
        let decodes = batches.into_decodes();
        let deferred = decodes.and_then(|decodes| decodes.settle(inputs));
        self.evaluated = evaluated;
        if let Some(verifications) = &inputs.verified {
            self.apply_verifications(verifications);
        }
        self.check_tagged_fields()?;
        if let Some(ids) = unknown_ids.filter(|_| !inputs.has_resolved_ids) {
            let ids = ids.into_iter().collect();
            return Ok(Step::Query(ClusterQuery::Ids(ids)));
        }
        // Look each topic up once, so that a limit set at its creation applies from the first batch.
        if let Some(names) = unknown_names {
            let names = names.into_iter().collect();
            return Ok(Step::Query(ClusterQuery::Names(names)));
        }
        if let Some(work) = deferred {
            return Ok(Step::Run(work));
        }
        let mut outcomes = self.evaluated.iter().map(|evaluated| &evaluated.outcome);
        if outcomes.any(Outcome::invalidates_request) {
            // The broker's error will be the response, but a batch that a rule forbids must not reach it anyway.
            let learned = self.over_learned();
            if let Some(work) = self.evaluate_by_rules(frame, &learned, inputs) {
                return Ok(Step::Run(work));
            }
        }
        self.duplicates.find(frame, &self.layout)?;
        if self.layout.partitions.len() > 1 {
            self.duplicates.keep_last(&self.layout, &mut self.evaluated);
        }
        if let Some(step) = self.authorization_step(inputs) {
            return Ok(step);
        }
        Ok(match self.confirmation_step(frame, inputs) {
            Step::Done => self.last_step(frame, inputs),
            step => step,
        })
    }

    /// Returns the next step once everything is confirmed: verifying tickets, diverting, planning the offload, uploading, and
    /// checking that the request fits into the broker's socket limit.
    fn last_step(&self, frame: &[u8], inputs: &mut EvaluationInputs) -> Step {
        if !self.ticket_topics.is_empty() {
            let to_verify = self.to_verify(frame, inputs);
            if !to_verify.is_empty() {
                return Step::Run(Work::Verify(to_verify));
            }
        }
        let to_divert = self.to_divert(inputs);
        if !to_divert.is_empty() {
            return Step::Run(Work::Divert(to_divert));
        }
        let to_offload = self.to_offload(inputs);
        if !to_offload.is_empty() {
            return Step::Run(Work::Plan(to_offload));
        }
        let to_upload = self.to_upload(inputs);
        if !to_upload.is_empty() {
            return Step::Run(Work::Upload(to_upload));
        }
        if !inputs.has_read_frame_limit && self.may_be_too_large(frame) {
            return Step::Query(ClusterQuery::FrameLimit);
        }
        Step::Done
    }

    /// Handles a request with more than 10,000 tagged fields, on which Kafka 4.4 closes the connection and other
    /// versions do not. The broker applies its own limits to such a request; if a rule forbids a batch, sizegate closes
    /// the connection.
    fn check_tagged_fields(&self) -> Result<(), Malformed> {
        if !self.layout.has_many_tags {
            return Ok(());
        }
        let is_forbidden = |evaluated: &Evaluated| {
            evaluated.outcome.violation().is_some() && evaluated.outcome.is_refused()
        };
        if self.evaluated.iter().any(is_forbidden) {
            return Err(Malformed::new(
                "tagged_fields",
                MalformedReason::UnsupportedVersion,
            ));
        }
        Ok(())
    }

    fn evaluate_partition(
        &self,
        batches: &mut BatchEvaluator<'_>,
        resolved: &Resolved,
        partition_entry: usize,
        policy: &Policy,
        inputs: &EvaluationInputs,
    ) -> Outcome {
        let records = records_of(&self.layout, partition_entry);
        let Some(records) = records else {
            return self.null_records(resolved, inputs);
        };
        let diversion = inputs.diversion(partition_entry);
        match resolved {
            Resolved::Topic(handle) if diversion.is_some_and(is_whole) => {
                Outcome::Diverted(Arc::clone(handle))
            }
            // The broker refuses any other `acks` before it checks sizes.
            _ if !matches!(self.layout.acks, -1..=1) => batches.leave_to_broker(records),
            Resolved::Topic(handle) => batches.evaluate(handle, partition_entry, records),
            // This error is retriable, and the broker returns the same for an id that it does not know.
            Resolved::UnknownId(_) if inputs.has_resolved_ids && policy.is_governed() => {
                Outcome::Error(
                    UNKNOWN_TOPIC_ID,
                    "sizegate: the topic's name is not known yet, so its limits cannot be determined",
                )
            }
            Resolved::UnknownId(_) | Resolved::Impossible => batches.leave_to_broker(records),
        }
    }

    /// Returns the outcome for a partition whose records are null. Such a partition is never forwarded: a broker that
    /// leads another partition of the request stores that one, and then neither answers nor closes the connection.
    fn null_records(&self, resolved: &Resolved, inputs: &EvaluationInputs) -> Outcome {
        match resolved {
            // Kafka 4 closes the connection on these versions.
            _ if self.layout.version < 3 => Outcome::Pass,
            Resolved::Topic(handle) => Outcome::NoRecords(Arc::clone(handle)),
            Resolved::UnknownId(_) if !inputs.has_resolved_ids => Outcome::Pass,
            Resolved::UnknownId(_) => Outcome::Error(UNKNOWN_TOPIC_ID, NO_RECORDS),
            Resolved::Impossible => Outcome::Error(UNKNOWN_TOPIC_OR_PARTITION, NO_RECORDS),
        }
    }
}

const fn is_whole(diversion: &Diversion) -> bool {
    matches!(diversion, Ok(Diverted { is_whole: true, .. }))
}

/// Returns whether one more topic may be looked up.
fn has_lookup_capacity<T>(inputs: &Option<BTreeSet<T>>) -> bool {
    inputs
        .as_ref()
        .is_none_or(|inputs| inputs.len() < MAX_LOOKUPS)
}
