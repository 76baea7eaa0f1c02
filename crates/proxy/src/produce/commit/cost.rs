//! Counts and reports what happened to the other records of a batch with an oversized one.

use sizegate_policy::{
    BatchFacts, Enforcement, Library, RefusalNote, Size, Violation, collateral_records,
    is_record_at_fault, java,
};
use sizegate_protocol::error_code::{INVALID_RECORD, MESSAGE_TOO_LARGE, is_retriable};
use sizegate_protocol::vocabulary::{Action, Codec, ErrorCode, Gate};

use super::message::Subject;
use crate::client::ClientInfo;
use crate::produce::evaluate::divert_obstacle;
use crate::produce::evaluator::Evaluator;
use crate::produce::state::{Diverted, Measured};
use crate::report::Report;
use crate::topics::TopicHandle;

impl Evaluator {
    /// Counts the records of a batch that is or would be refused with `error_code`, and returns
    /// what its client loses.
    pub(super) fn count_cost(
        &self,
        measured: &Measured,
        violation: &Violation,
        enforcement: Enforcement,
        error_code: i16,
        client: &ClientInfo,
    ) -> Vec<RefusalNote> {
        let Measured {
            topic,
            facts,
            header,
            ..
        } = measured;
        if self.acks().client_waits() && is_retriable(error_code) {
            return Vec::new();
        }
        let may_split = self.acks().client_waits() && error_code == MESSAGE_TOO_LARGE;
        // An idempotent kafka-python 3 splits the batch, but delivers only the records before the
        // oversized one.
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
        let mut notes = Vec::new();
        if collateral > 0 && is_split {
            notes.push(RefusalNote::LaterRecordsFail(collateral));
        } else if collateral > 0 {
            notes.push(RefusalNote::BatchFails(collateral));
            notes.extend(protection(measured, violation, error_code, client));
        }
        if is_split && client.flushes_early() && java::causes_split(violation, facts) {
            notes.push(RefusalNote::EarlyFlush);
        }
        let is_final = error_code != MESSAGE_TOO_LARGE || is_record_at_fault(violation, facts);
        if (is_final || !is_split) && self.acks().client_waits() {
            notes.extend(producer_stop(measured, client));
        }
        notes.extend(failed_transaction(measured, violation, error_code, client));
        notes.extend((header.magic != 2).then_some(RefusalNote::OldFormat));
        notes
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
            violation, indexes, ..
        } = diverted;
        let records = indexes.len() as u64;
        let metrics = topic.refusal_metrics(&self.shared);
        metrics.diverted.inc();
        metrics.diverted_records.inc_by(records);
        metrics.violation(violation.limit.gate, violation.limit.source, Action::Divert);
        let subject = Subject {
            topic,
            partition,
            facts: diverted.facts,
            learned: topic.learned(),
            client,
        };
        let id = diverted.refusal_id.clone();
        let refusal = self
            .message(id, Enforcement::Diverted, violation.clone(), subject)
            .notes([RefusalNote::Diverted(records)])
            .notes(
                diverted
                    .has_placeholders
                    .then_some(RefusalNote::Placeholders),
            )
            .build();
        let report = Report {
            action: Action::Divert,
            error_code: 0,
            is_loop: false,
            key: diverted.key.clone(),
        };
        self.shared.report_batch(&refusal, report, client);
    }
}

/// Counts the records behind the oversized one, for a client that halves a refused batch and stops
/// at that record.
fn lost_behind(index: u32, records: u32, enforcement: Enforcement) -> u64 {
    u64::from(match enforcement {
        // The half with the oversized record is refused again, and is counted then.
        Enforcement::Refused if index < records.div_ceil(2) => records / 2,
        Enforcement::Refused => 0,
        _ => records.saturating_sub(index).saturating_sub(1),
    })
}

/// Returns the note on how to keep the records that fail with a batch, unless the refusal says why
/// the rule's action did not.
fn protection(
    measured: &Measured,
    violation: &Violation,
    error_code: i16,
    client: &ClientInfo,
) -> Option<RefusalNote> {
    let topic = &measured.topic;
    let policy = &measured.topic.policy;
    // `error_code: auto` answers a Java client in this way only if splitting the batch cannot help.
    if (policy.error_code, error_code) == (ErrorCode::Auto, INVALID_RECORD)
        && client.library() == Some(Library::Java)
        && !java::only_fills_first_records_buffer(violation, &measured.facts)
    {
        return Some(RefusalNote::Unsplittable);
    }
    let action = match divert_obstacle(measured) {
        _ if measured.header.magic != 2 => None,
        Some(_) => Some(Action::Offload),
        None => topic
            .is_diverting_advisable(client.framework())
            .then_some(Action::Divert),
    };
    let has_action = policy.side_topic.is_some() || policy.offload.is_some();
    (!has_action).then_some(RefusalNote::Unprotected(action))
}

/// Returns the note for a producer that fails its later records after a refusal. sizegate never
/// sees them, so it cannot count them.
fn producer_stop(
    Measured { header, topic, .. }: &Measured,
    client: &ClientInfo,
) -> Option<RefusalNote> {
    match client.library()? {
        Library::FranzGo => Some(RefusalNote::WaitingRecordsFail),
        Library::KafkaPython | Library::Aiokafka if header.producer_id >= 0 => {
            // A rule that diverts already says why it did not.
            let may_divert =
                topic.policy.side_topic.is_none() && topic.is_diverting_advisable(None);
            Some(RefusalNote::ProducerStops(may_divert))
        }
        _ => None,
    }
}

/// Returns the note for a transactional batch whose refusal with `error_code` is final.
pub(super) fn failed_transaction(
    Measured { header, facts, .. }: &Measured,
    violation: &Violation,
    error_code: i16,
    client: &ClientInfo,
) -> Option<RefusalNote> {
    let may_be_delivered = error_code == MESSAGE_TOO_LARGE
        && client.splits(header)
        && !is_too_large_alone(violation, facts);
    (header.is_transactional() && !may_be_delivered).then_some(RefusalNote::TransactionFails)
}

/// Returns whether one of a batch's records would be refused in a batch of its own too.
fn is_too_large_alone(violation: &Violation, facts: &BatchFacts) -> bool {
    let is_of_compressed_total = violation.limit.gate == Gate::Batch
        && violation.record.is_none()
        && facts.codec != Some(Codec::None);
    if !is_of_compressed_total {
        return is_record_at_fault(violation, facts);
    }
    let (Some(Size::Exact(bytes)), Some(largest)) = (facts.uncompressed, facts.largest) else {
        return false;
    };
    // The largest record may compress to fit. The others take at most their uncompressed size on
    // the wire.
    let others_bytes = bytes.saturating_sub(largest.record_bytes);
    facts.wire_bytes.saturating_sub(others_bytes) > violation.limit.value
}
