//! Counts and reports what happened to the other records of a batch with an oversized one.

use std::sync::Arc;

use sizegate_policy::{
    Enforcement, Library, PLACEHOLDER_CONDITION, Refusal, TopicPartition, collateral_records,
    describe_cost, describe_loss, is_record_at_fault, java,
};
use sizegate_protocol::error_code::{INVALID_RECORD, MESSAGE_TOO_LARGE, is_retriable};
use sizegate_protocol::text::counted;
use sizegate_protocol::vocabulary::{Action, ErrorCode};

use crate::client::ClientInfo;
use crate::produce::evaluate::divert_obstacle;
use crate::produce::evaluator::Evaluator;
use crate::produce::state::{Diverted, Measured};
use crate::report::Report;
use crate::topics::TopicHandle;

/// The argument of [`Refusal::with_note`] that adds nothing to the tail.
pub(super) const NO_FIELD: (&str, u64) = ("", 0);

/// The reason why no action helps a message set. `explain` recognises such a refusal by these words.
const OLD_FORMAT: &str =
    "The client writes the record format from before Kafka 0.11, which sizegate cannot rewrite.";

impl Evaluator {
    /// Counts the records of a batch that is or would be refused with `error_code`, and adds those that the client loses
    /// to the message. Also returns their number.
    pub(super) fn add_cost(
        &self,
        refusal: Refusal,
        measured: &Measured,
        enforcement: Enforcement,
        error_code: i16,
        client: &ClientInfo,
    ) -> (Refusal, u64) {
        let Measured {
            topic,
            facts,
            header,
            ..
        } = measured;
        if self.acks().client_waits() && is_retriable(error_code) {
            return (refusal, 0);
        }
        let may_split = self.acks().client_waits() && error_code == MESSAGE_TOO_LARGE;
        let violation = &refusal.violation;
        // An idempotent kafka-python 3 splits the batch, but delivers only the records before the oversized one.
        let is_split = may_split && client.splits_refused_batches(false);
        let collateral = if may_split && client.splits_refused_batches(header.producer_id >= 0) {
            0
        } else if is_split {
            violation.record.map_or(0, |record| {
                lost_behind(record.index, facts.records.unsigned_abs(), enforcement)
            })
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
        let is_old_format = header.magic != 2;
        let advised = match divert_obstacle(measured) {
            _ if is_old_format => None,
            Some(_) => Some(Action::Offload),
            None => topic
                .is_diverting_advisable(client.framework())
                .then_some(Action::Divert),
        };
        // `error_code: auto` answers a Java client in this way only if splitting the batch cannot help.
        let is_unsplittable = (policy.error_code, error_code) == (ErrorCode::Auto, INVALID_RECORD)
            && client.library() == Some(Library::Java)
            && collateral > 0;
        let loss = || {
            describe_loss(
                enforcement,
                (violation, facts),
                collateral,
                client.library(),
            )
        };
        let note = if is_split && client.flushes_early() && java::causes_split(violation, facts) {
            java::EARLY_FLUSH_WARNING.to_owned()
        } else if is_split {
            String::new()
        } else if is_unsplittable {
            format!(
                "{} This version cannot split a batch that its batch.size allows, so set batch.size below {} to deliver the \
                 other records.",
                loss(),
                violation.limit.value
            )
        } else if policy.side_topic.is_some() || policy.offload.is_some() {
            // The refusal says why the action did not help, which is the one thing to fix.
            loss()
        } else {
            describe_cost(
                enforcement,
                (violation, facts),
                collateral,
                client.library(),
                advised,
            )
        };
        let note = if is_old_format {
            format!("{note} {OLD_FORMAT}").trim_start().to_owned()
        } else {
            note
        };
        let is_final = error_code != MESSAGE_TOO_LARGE || is_record_at_fault(violation, facts);
        let stop = describe_stop(enforcement, measured, client)
            .filter(|_| (is_final || !is_split) && self.acks().client_waits());
        (
            refusal
                .with_note(
                    stop.as_deref().unwrap_or_default(),
                    ("producer_stops", stop.is_some().into()),
                )
                .with_note(&note, ("collateral_records", collateral)),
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
            indexes,
            ..
        } = diverted;
        let records = indexes.len() as u64;
        let metrics = topic.refusal_metrics(&self.shared);
        metrics.diverted.inc();
        metrics.diverted_records.inc_by(records);
        metrics.violation(violation.limit.gate, violation.limit.source, Action::Divert);
        // The broker has acknowledged only the copies so far.
        let note = format!(
            "{} went to {side_topic} instead. Unless the broker refuses the rest of the batch, the producer is told that all \
             of it was delivered{}.",
            counted(records, "record"),
            if diverted.has_placeholders {
                ", and consumers see a placeholder for each diverted record"
            } else {
                ""
            }
        );
        let place = TopicPartition {
            topic: Arc::clone(&topic.name),
            partition,
        };
        let to_compress = self
            .shared
            .remedy_for_uncompressed(&topic.name, facts, violation);
        let refusal = Refusal::new(
            diverted.refusal_id.clone(),
            Enforcement::Diverted,
            place,
            violation.clone(),
            Some(*facts),
            topic.policy.remedy.as_deref().or(to_compress.as_deref()),
            (client.library(), client.framework()),
        )
        .with_note(&note, ("diverted_records", records));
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

/// Counts the records behind the oversized one, for a client that halves a refused batch and stops at that record.
fn lost_behind(index: u32, records: u32, enforcement: Enforcement) -> u64 {
    u64::from(match enforcement {
        // The half with the oversized record is refused again, and is counted then.
        Enforcement::Refused if index < records.div_ceil(2) => records / 2,
        Enforcement::Refused => 0,
        _ => records.saturating_sub(index).saturating_sub(1),
    })
}

/// Warns about a producer that fails its later records after a refusal. sizegate never sees them, so it cannot count them.
fn describe_stop(
    enforcement: Enforcement,
    Measured { header, topic, .. }: &Measured,
    client: &ClientInfo,
) -> Option<String> {
    let (library, is_refused) = (client.library()?, enforcement == Enforcement::Refused);
    let (stops, fails) = if is_refused {
        ("stops", "fails")
    } else {
        ("would stop", "would fail")
    };
    if library == Library::FranzGo {
        return Some(format!(
            "{library} also {fails} the records that wait behind this batch, so the counts of lost records are a lower bound."
        ));
    }
    (header.producer_id >= 0 && matches!(library, Library::KafkaPython | Library::Aiokafka)).then(|| {
        // A rule that diverts already says why it did not.
        let divert = if topic.policy.side_topic.is_none() && topic.is_diverting_advisable(None) {
            format!(" Diverting with divert.placeholder also works, but {PLACEHOLDER_CONDITION}.")
        } else {
            String::new()
        };
        format!(
            "This idempotent {library} producer {stops}: its later sends can fail too, so the counts of lost records are a \
             lower bound. Disable its idempotence, or use action: offload.{divert}"
        )
    })
}
