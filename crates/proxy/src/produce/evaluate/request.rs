//! Compares every partition of a buffered request with its limits.

use std::collections::BTreeSet;
use std::sync::Arc;

use sizegate_policy::Policy;
use sizegate_protocol::error_code::{UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION};
use sizegate_protocol::wire::{Malformed, MalformedReason};
use uuid::Uuid;

use super::batch::BatchEvaluator;
use super::broker_checks::leave_to_broker;
use super::confirm::NO_RECORDS;
use super::step::Batch;
use super::ticket_header::apply_verifications;
use crate::pipeline::Context;
use crate::produce::evaluator::{Evaluator, records_of};
use crate::produce::state::{Acks, Evaluated, Outcome, Phase, Progress, Resolution};
use crate::topics::Resolved;

/// The maximum number of unknown topics that are looked up for one request. The rest are treated as
/// not found.
const MAX_LOOKUPS: usize = 1000;

impl Evaluator {
    /// Determines the outcome of every partition of a complete frame. Returns the phase that must
    /// come first if an outcome depends on an unknown topic or on a long decode.
    #[inline]
    pub(super) fn measure(
        &mut self,
        frame: &[u8],
        version: i16,
        policy: &Arc<Policy>,
        progress: &mut Progress,
        ctx: &mut Context,
    ) -> Result<Option<Phase>, Malformed> {
        self.layout.read(frame, version)?;
        self.begin(frame, policy, ctx);
        let mut evaluated = std::mem::take(&mut self.evaluated);
        evaluated.clear();
        self.ticket_topics.clear();
        // `None` costs nothing to drop in the usual case, where every topic is known.
        let mut unknown_ids: Option<BTreeSet<Uuid>> = None;
        let mut unknown_names: Option<BTreeSet<Arc<str>>> = None;
        let may_look_up =
            progress.resolution != Resolution::Complete && self.shared.cluster.is_reached();
        let mut batches = BatchEvaluator::new(&self.layout, self.acks(), policy.decode(), progress)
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
                        frame,
                        &resolved,
                        partition_entry,
                        policy,
                        progress,
                    ),
                });
            }
        }
        let decodes = batches.into_decodes();
        let deferred = decodes.and_then(|decodes| decodes.settle(progress));
        self.evaluated = evaluated;
        if let Some(verifications) = &progress.verified {
            apply_verifications(&mut self.evaluated, &self.ticket_topics, verifications);
        }
        self.check_tagged_fields()?;
        if let Some(ids) = unknown_ids
            && progress.resolution == Resolution::Cached
        {
            return Ok(Some(Phase::ResolvingIds(Vec::from_iter(ids))));
        }
        // Look each topic up once, so that a limit set at its creation applies from the first
        // batch.
        if let Some(names) = unknown_names {
            return Ok(Some(Phase::ResolvingNames(Vec::from_iter(names))));
        }
        if deferred.is_some() {
            return Ok(deferred);
        }
        let mut outcomes = self.evaluated.iter().map(|evaluated| &evaluated.outcome);
        if outcomes.any(Outcome::invalidates_request) {
            // The broker's error will be the response, but a batch that a rule forbids must not
            // reach it anyway.
            let learned = self.over_learned();
            return Ok(self.evaluate_by_rules(frame, &learned, progress));
        }
        Ok(None)
    }

    /// Handles a request with more than 10,000 tagged fields, on which Kafka 4.4 closes the
    /// connection and other versions do not. The broker applies its own limits to such a request;
    /// if a rule forbids a batch, sizegate closes the connection.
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
        frame: &[u8],
        resolved: &Resolved,
        partition_entry: usize,
        policy: &Policy,
        progress: &Progress,
    ) -> Outcome {
        let records = records_of(&self.layout, partition_entry);
        let Some(records) = records else {
            return self.null_records(resolved, progress);
        };
        let leave = |records| leave_to_broker(&self.layout, frame.get(records).unwrap_or_default());
        match resolved {
            // The final outcome replaces this one when the request is committed.
            _ if progress
                .settled
                .as_ref()
                .is_some_and(|all| all.contains_key(&partition_entry)) =>
            {
                Outcome::Pass
            }
            // The broker refuses any other `acks` before it checks sizes.
            _ if self.acks() == Acks::Invalid => leave(records),
            Resolved::Topic(handle) => {
                batches.evaluate(&Batch::new(frame, handle, partition_entry, records))
            }
            // This error is retriable, and the broker returns the same for an id that it does not
            // know.
            Resolved::UnknownId(_)
                if progress.resolution != Resolution::Cached && policy.is_governed() =>
            {
                Outcome::Error(
                    UNKNOWN_TOPIC_ID,
                    "sizegate: the topic's name is not known yet, so its limits cannot be determined",
                )
            }
            Resolved::UnknownId(_) | Resolved::Impossible => leave(records),
        }
    }

    /// Returns the outcome for a partition whose records are null. Such a partition is never
    /// forwarded: a broker that leads another partition of the request stores that one, and then
    /// neither answers nor closes the connection.
    fn null_records(&self, resolved: &Resolved, progress: &Progress) -> Outcome {
        match resolved {
            // Kafka 4 closes the connection on these versions.
            _ if self.layout.version < 3 => Outcome::Pass,
            Resolved::Topic(handle) => Outcome::NoRecords(Arc::clone(handle)),
            Resolved::UnknownId(_) if progress.resolution == Resolution::Cached => Outcome::Pass,
            Resolved::UnknownId(_) => Outcome::Error(UNKNOWN_TOPIC_ID, NO_RECORDS),
            Resolved::Impossible => Outcome::Error(UNKNOWN_TOPIC_OR_PARTITION, NO_RECORDS),
        }
    }
}

/// Returns whether one more topic may be looked up.
fn has_lookup_capacity<T>(unknown: &Option<BTreeSet<T>>) -> bool {
    unknown
        .as_ref()
        .is_none_or(|unknown| unknown.len() < MAX_LOOKUPS)
}
