//! Builds and reports the refusal of a batch, or the observation of one that is forwarded anyway.

use std::time::Instant;

use sizegate_policy::{
    Enforcement, LoopDetector, RefusalNote, ResendKey, Size, Violation, is_record_at_fault, java,
};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::error_code::{INVALID_RECORD, NOT_ENOUGH_REPLICAS};
use sizegate_protocol::inspect::{ContentLimits, InspectOptions, inspect, key_of};
use sizegate_protocol::vocabulary::{Action, ErrorCode, Gate, RecordKey};
use sizegate_protocol::wire::produce_response::PartitionResult;
use sizegate_store::Failure;
use sizegate_telemetry::{FailedBatch, Fault};
use sizegate_ticket::{FailureClass, TICKET_HEADER, TicketVerifyError};

use super::cost::failed_transaction;
use super::message::Subject;
use super::senders;
use crate::client::ClientInfo;
use crate::cpu::{with_inline_allowance, with_scratch};
use crate::produce::evaluate::divert_obstacle;
use crate::produce::evaluator::Evaluator;
use crate::produce::state::{Attempt, DivertError, Measured, OffloadError};
use crate::refusal_topic::format_key;
use crate::report::{ReceivedBatch, Report};
use crate::topics::{Learned, TopicHandle};

/// The maximum length of `record_errors`. The record count comes from the peer and cannot be
/// trusted.
const MAX_FLAGGED_RECORDS: i32 = 65_536;

/// The bytes that any refusal message may decompress: under a millisecond of zstd.
const MIN_REFUSAL_DECODED_BYTES: u64 = 512 * 1024;

/// The maximum bytes decompressed for a refusal message. Decoding as many bytes as arrived shows
/// whether compression saved anything, and incompressible data decodes as fast as a copy.
const MAX_REFUSAL_DECODED_BYTES: u64 = 4 * 1024 * 1024;

impl Evaluator {
    /// Refuses a batch.
    pub(super) fn refuse(
        &mut self,
        measured: &Measured,
        violation: Violation,
        batch: ReceivedBatch<'_>,
        learned: Learned,
        now: Instant,
    ) -> PartitionResult {
        let Measured { topic, header, .. } = measured;
        let ReceivedBatch {
            partition, client, ..
        } = batch;
        let obstacle = obstacle(measured);
        let is_transient = obstacle.as_ref().is_some_and(DivertError::is_retriable);
        // No client resends a batch after POLICY_VIOLATION.
        let is_policy = violation.limit.gate == Gate::Codec;
        let is_loop = topic.policy.error_code == ErrorCode::Auto
            && !is_policy
            && !is_transient
            && self.is_loop(topic, header, partition, client, now);
        let error_code = if is_transient {
            NOT_ENOUGH_REPLICAS
        } else {
            error_code_of(measured, &violation, is_loop, client)
        };
        if let Some((error, side_topic)) = obstacle.as_ref().zip(topic.policy.side_topic.as_ref())
            && let Some(fault) = error.fault(side_topic)
        {
            self.note_failed_write(fault, topic, client, &error.cause(), error_code);
        }
        let fails_whole = is_loop || is_noticed_too_late(measured, &violation, client);
        let flagged = flagged_records(error_code, fails_whole, header, &violation, client);
        let metrics = topic.refusal_metrics(&self.shared);
        metrics.refused.inc();
        senders::note_largest(&metrics, measured, client);
        if is_loop {
            metrics.loops.inc();
        }
        let is_resent =
            self.acks().client_waits() && client.resends(error_code, header.records_count);
        if !is_resent && client.sends_dead_letters(&self.shared.policy.load(), &topic.name) {
            metrics.dead_letters_refused.inc();
        }
        metrics.violation(violation.limit.gate, violation.limit.source, Action::Reject);
        let key = self.key_of_record(measured, &violation, batch.bytes);
        let cost = self.count_cost(
            measured,
            &violation,
            Enforcement::Refused,
            error_code,
            client,
        );
        let id = self.shared.next_refusal_id();
        let subject = subject(measured, batch, learned);
        let refusal = self
            .message(id, Enforcement::Refused, violation, subject)
            .notes(self.batch_notes(measured))
            .notes(obstacle.map(|reason| reason.note()))
            .notes(cost)
            .build();
        let report = Report {
            action: Action::Reject,
            error_code,
            is_loop,
            key,
        };
        self.shared.report_batch(&refusal, report, client);
        PartitionResult::refused(partition, error_code, refusal.text, flagged)
    }

    /// Reports what enforcing would do with a batch.
    pub(super) fn observe(
        &self,
        measured: &Measured,
        violation: Violation,
        also: Vec<Violation>,
        batch: ReceivedBatch<'_>,
        learned: Learned,
    ) {
        let topic = &measured.topic;
        let client = batch.client;
        let metrics = topic.refusal_metrics(&self.shared);
        let is_inherited = topic.policy.is_inherited(&violation);
        if is_inherited && also.iter().all(|it| topic.policy.is_inherited(it)) {
            metrics.exempt.inc();
        } else {
            metrics.observed.inc();
        }
        senders::note_largest(&metrics, measured, client);
        let may_offload = !matches!(measured.attempt.as_deref(), Some(Attempt::Outlives(_)));
        let (would_divert, note) = if is_inherited {
            (false, Some(RefusalNote::Exempt))
        } else {
            predict_diversion(measured, &violation)
        };
        let also = also.into_iter().map(|violation| (violation, true));
        for (violation, is_additional) in std::iter::once((violation, false)).chain(also) {
            let would_offload = may_offload && topic.policy.would_offload(&violation);
            let enforcement = match (would_offload, is_additional) {
                _ if would_divert && violation.limit.gate != Gate::Codec => {
                    Enforcement::WouldDivert
                }
                (false, false) => Enforcement::Observed,
                (false, true) => Enforcement::AlsoObserved,
                (true, false) => Enforcement::WouldOffload,
                (true, true) => Enforcement::AlsoWouldOffload,
            };
            let limit = &violation.limit;
            metrics.violation(limit.gate, limit.source, Action::Observe);
            let key = self.key_of_record(measured, &violation, batch.bytes);
            let error_code = error_code_of(measured, &violation, false, client);
            let cost = match enforcement {
                Enforcement::Observed if !is_inherited => {
                    self.count_cost(measured, &violation, enforcement, error_code, client)
                }
                // The first violation has counted the records, but splitting the batch may have
                // cured only that one.
                Enforcement::AlsoObserved if !topic.policy.is_inherited(&violation) => {
                    Vec::from_iter(failed_transaction(measured, &violation, error_code, client))
                }
                _ => Vec::new(),
            };
            let id = self.shared.next_refusal_id();
            let subject = subject(measured, batch, learned);
            let refusal = self
                .message(id, enforcement, violation, subject)
                .notes(self.batch_notes(measured))
                .notes(if is_additional { None } else { note.clone() })
                .notes(cost)
                .build();
            if is_additional {
                self.shared.report_additional(&refusal, key, client);
                continue;
            }
            let report = Report {
                action: Action::Observe,
                error_code: 0,
                is_loop: false,
                key,
            };
            self.shared.report_batch(&refusal, report, client);
        }
    }

    /// Reports a batch that could not be offloaded and returns its error.
    pub(super) fn offload_error(
        &self,
        topic: &TopicHandle,
        offload_error: OffloadError,
        batch: ReceivedBatch<'_>,
    ) -> PartitionResult {
        topic.refusal_metrics(&self.shared).refused.inc();
        let log = &self.shared.offload_log;
        let outcome = if self.acks().client_waits() {
            "refused with NOT_ENOUGH_REPLICAS (19)"
        } else {
            "dropped: acks=0 has no response"
        };
        match offload_error {
            OffloadError::Forged(record, reason) => {
                self.shared.metrics.claims().topic(&topic.name).forged.inc();
                let problem = format!(
                    "record {record} has the header {TICKET_HEADER} but is not a valid ticket of this topic"
                );
                let failure = Failure::new(FailureClass::Config, reason.label(), &problem);
                log.log_failure(&topic.name, "refused", failure.log_fields());
                let alternative = match reason {
                    TicketVerifyError::WrongMac => {
                        ", or have the ticket's origin trusted with claim_check.trusted_origins or a family's trust_tickets"
                    }
                    TicketVerifyError::UnknownKey => {
                        ", or have the ticket's key added to claim_check.keys"
                    }
                    TicketVerifyError::ForeignUri => {
                        ", or have the ticket's store added to claim_check.earlier_stores or earlier_reference_stores"
                    }
                    TicketVerifyError::Malformed | TicketVerifyError::NotATicket => "",
                };
                let text = format!(
                    "sizegate: {problem} ({reason}): remove the header{alternative} (source=claim)"
                );
                self.shared
                    .report_invalid_ticket(topic, batch, record, &text);
                let flagged = vec![i32::try_from(record).unwrap_or(0)];
                PartitionResult::refused(batch.partition, INVALID_RECORD, text, flagged)
            }
            OffloadError::Unread(unread) => {
                let problem = format!(
                    "the settings of {unread} could not be read yet, and it may outlive the objects"
                );
                let advice = format!("{problem}: check the brokers and the login of cluster.admin");
                let failure = Failure::new(FailureClass::Transient, "SettingsUnread", &advice);
                log.log_failure(&topic.name, outcome, failure.log_fields());
                let cause = "no broker has reported the topic's retention to sizegate";
                let fault = Fault::SettingsUnread(unread);
                self.note_failed_write(fault, topic, batch.client, cause, NOT_ENOUGH_REPLICAS);
                let text = format!(
                    "sizegate: the batch's values were not offloaded, because {problem}; retry the request"
                );
                PartitionResult::refused(batch.partition, NOT_ENOUGH_REPLICAS, text, Vec::new())
            }
            OffloadError::Failed(fault, failure) => {
                log.log_failure(&topic.name, outcome, failure.log_fields());
                let cause = failure.without_urls();
                self.note_failed_write(fault, topic, batch.client, &cause, NOT_ENOUGH_REPLICAS);
                let text = format!(
                    "sizegate: the batch is too large to store in Kafka, and its values could not be written to the \
                     object store in time ({}); retry the request",
                    failure.code
                );
                PartitionResult::refused(batch.partition, NOT_ENOUGH_REPLICAS, text, Vec::new())
            }
        }
    }

    fn note_failed_write(
        &self,
        fault: Fault,
        topic: &TopicHandle,
        client: &ClientInfo,
        cause: &str,
        error_code: i16,
    ) {
        self.shared.failed_writes.failed(FailedBatch {
            fault,
            cause,
            topic: &topic.name,
            client_id: client.client_id_text(),
            software: &client.software_text(),
            error_code,
        });
    }

    /// Returns the formatted key of the offending record, if the violation names one or the batch
    /// has only one.
    fn key_of_record(
        &self,
        measured: &Measured,
        violation: &Violation,
        batch: &[u8],
    ) -> Option<String> {
        let format = self.shared.record_key;
        if format == RecordKey::None {
            return None;
        }
        let header = &measured.header;
        let index = match violation.record {
            Some(record) => record.index,
            None if header.records_count == 1 => 0,
            None => return None,
        };
        let key = match measured.key.as_ref().filter(|found| found.index == index) {
            Some(found) => found.key.clone(),
            None => with_inline_allowance(|scratch| key_of(header, batch, index, scratch))?,
        }?;
        format_key(format, &key)
    }

    fn is_loop(
        &mut self,
        topic: &TopicHandle,
        header: &BatchHeader,
        partition: i32,
        client: &ClientInfo,
        now: Instant,
    ) -> bool {
        let key = ResendKey {
            topic: topic.name.to_string(),
            partition,
            identity: (
                header.producer_id,
                header.producer_epoch,
                header.base_sequence,
                header.crc,
            ),
        };
        let is_old_java = header.records_count > 1
            && client
                .software
                .as_ref()
                .is_some_and(|s| LoopDetector::is_old_java(&s.name, &s.version));
        self.loops.is_loop(key, now, is_old_java)
    }
}

fn subject<'a>(measured: &'a Measured, batch: ReceivedBatch<'a>, learned: Learned) -> Subject<'a> {
    Subject {
        topic: &measured.topic,
        partition: batch.partition,
        facts: measured.facts_for_report(),
        learned,
        client: batch.client,
    }
}

/// Returns whether enforcing would divert or divide an observed batch, and the note that explains
/// the result.
fn predict_diversion(measured: &Measured, violation: &Violation) -> (bool, Option<RefusalNote>) {
    match (obstacle(measured), measured.attempt.as_deref()) {
        (
            None,
            Some(Attempt::Observed {
                has_placeholders: true,
                ..
            }),
        ) => (true, Some(RefusalNote::Placeholders)),
        (None, Some(Attempt::Observed { has_copies, .. })) => {
            (true, (!has_copies).then_some(RefusalNote::WouldDivide))
        }
        (None, _) => (false, None),
        (Some(error), _) if error.is_retriable() => (
            is_record_at_fault(violation, &measured.facts),
            Some(RefusalNote::SideTopicUnchecked),
        ),
        (Some(reason), _) => (false, Some(reason.note())),
    }
}

fn error_code_of(
    measured: &Measured,
    violation: &Violation,
    is_loop: bool,
    client: &ClientInfo,
) -> i16 {
    let is_loop = is_loop || is_noticed_too_late(measured, violation, client);
    let setting = measured.topic.policy.error_code;
    let gate = violation.limit.gate;
    sizegate_policy::error_code(setting, gate, violation.unreadable.is_some(), is_loop)
}

/// Returns whether the client would split the batch unsuccessfully, and fail it only after its
/// `flush()` has returned.
fn is_noticed_too_late(measured: &Measured, violation: &Violation, client: &ClientInfo) -> bool {
    client.flushes_early() && java::is_split_futile(violation, &measured.facts)
}

/// Returns the reason why a rule that diverts did not divert this batch.
fn obstacle(measured: &Measured) -> Option<DivertError> {
    measured.topic.policy.side_topic.as_ref()?;
    match measured.attempt.as_deref() {
        Some(Attempt::NotDiverted(error)) => Some(error.clone()),
        _ => divert_obstacle(measured),
    }
}

/// Measures the contents of a refused batch for the error message, as far as that is cheap.
pub(super) fn measure_for_message(measured: &mut Measured, batch: &[u8]) {
    if measured.header.magic < 2 || (batch.len() as u64) < measured.facts.wire_bytes {
        return;
    }
    // Allow a little more than the wire size, so that a barely compressed batch is measured to its
    // end.
    let wire_bytes = measured.facts.wire_bytes;
    let enough = wire_bytes.saturating_add(wire_bytes / 4);
    let max_bytes = enough.clamp(MIN_REFUSAL_DECODED_BYTES, MAX_REFUSAL_DECODED_BYTES);
    // The inspection that found the violation has usually read at least as far.
    let is_measured = match measured.facts.uncompressed {
        Some(Size::Exact(_)) => measured.facts.largest.is_some(),
        Some(Size::AtLeast(bytes)) => bytes > max_bytes && measured.facts.seen.is_some(),
        None => false,
    };
    if is_measured {
        return;
    }
    let effort = InspectOptions::MEASURES.decode_at_most(max_bytes);
    let inspection = with_scratch(|scratch| {
        inspect(
            &measured.header,
            batch,
            &ContentLimits::NONE,
            effort,
            scratch,
        )
    });
    measured.add_sizes(&inspection);
}

/// Returns the indexes for `record_errors`. Only INVALID_RECORD (87) gets any: with
/// MESSAGE_TOO_LARGE (10) or POLICY_VIOLATION (44), they make librdkafka lose the error code.
fn flagged_records(
    error_code: i16,
    is_loop: bool,
    header: &BatchHeader,
    violation: &Violation,
    client: &ClientInfo,
) -> Vec<i32> {
    if error_code != INVALID_RECORD {
        return Vec::new();
    }
    match violation.record {
        Some(record) if !is_loop => vec![i32::try_from(record.index).unwrap_or(0)],
        _ if header.records_count == 1 => vec![0],
        _ if is_loop
            && client
                .software
                .as_ref()
                .is_some_and(|s| LoopDetector::is_java(&s.name)) =>
        {
            (0..header.records_count.min(MAX_FLAGGED_RECORDS)).collect()
        }
        _ => Vec::new(),
    }
}
