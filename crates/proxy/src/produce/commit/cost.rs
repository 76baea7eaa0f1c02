//! Counts and reports what happened to the other records of a batch with an oversized one.

use sizegate_policy::{Enforcement, Refusal, collateral_records, describe_cost};
use sizegate_protocol::error_code::{MESSAGE_TOO_LARGE, is_retriable};
use sizegate_protocol::text::counted;
use sizegate_protocol::vocabulary::Action;

use crate::client::ClientInfo;
use crate::produce::evaluate::divert_obstacle;
use crate::produce::evaluator::Evaluator;
use crate::produce::state::{Diverted, Measured};
use crate::report::Report;
use crate::topics::TopicHandle;

/// The argument of [`Refusal::with_note`] that adds nothing to the tail.
pub(super) const NO_FIELD: (&str, u64) = ("", 0);

impl Evaluator {
    /// Counts the records of a batch that is or would be refused with `error_code`, and adds those that the client loses
    /// to the message. Also returns their number.
    pub(super) fn add_cost(
        &self,
        refusal: Refusal,
        measured: &Measured,
        (enforcement, error_code): (Enforcement, i16),
        client: &ClientInfo,
    ) -> (Refusal, u64) {
        let Measured {
            topic,
            facts,
            header,
            ..
        } = measured;
        if self.layout.acks != 0 && is_retriable(error_code) {
            return (refusal, 0);
        }
        let is_resent = self.layout.acks != 0
            && error_code == MESSAGE_TOO_LARGE
            && client.splits_refused_batches(header.producer_id >= 0);
        let violation = &refusal.violation;
        let collateral = if is_resent {
            0
        } else {
            collateral_records(violation, facts)
        };
        let action = match enforcement {
            Enforcement::Refused => Action::Reject,
            _ => Action::Observe,
        };
        let records = facts.records.max(0).unsigned_abs().into();
        topic
            .refusal_metrics(&self.shared)
            .refused_records(action, records, collateral);
        let policy = &topic.policy;
        // A rule that already diverts or offloads needs no advice to do so.
        let advised = match divert_obstacle(measured) {
            _ if policy.offload.is_some() || policy.side_topic.is_some() => None,
            Some(_) => Some(Action::Offload),
            None => Some(Action::Divert),
        };
        let note = describe_cost(
            enforcement,
            (violation, facts),
            collateral,
            client.library(),
            advised,
        );
        (
            refusal.with_note(&note, ("collateral_records", collateral)),
            collateral,
        )
    }

    /// Counts and reports a batch whose oversized records are in the side topic.
    pub(super) fn report_diverted(
        &self,
        topic: &TopicHandle,
        diverted: &Diverted,
        partition: i32,
        client: &ClientInfo,
    ) {
        let Diverted {
            side_topic,
            facts,
            violation,
            records,
            ..
        } = diverted;
        let metrics = topic.refusal_metrics(&self.shared);
        metrics.diverted.inc();
        metrics.diverted_records.inc_by(*records);
        metrics.violation(violation.limit.gate, violation.limit.source, Action::Divert);
        let note = format!(
            "The producer is told that the whole batch was delivered, but {} went to {side_topic} instead.",
            counted(*records, "record")
        );
        let refusal = (self.shared)
            .refusal(
                (topic, None),
                *facts,
                violation.clone(),
                partition,
                Enforcement::Diverted,
                client,
            )
            .with_note(&note, ("diverted_records", *records));
        let report = Report {
            action: Action::Divert,
            error_code: 0,
            is_loop: false,
            key: diverted.key.clone(),
            collateral: 0,
        };
        self.shared.report_batch(&refusal, report, client);
    }
}
