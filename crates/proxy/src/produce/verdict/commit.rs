//! Stage 5: turns the final evaluation of a request into its [`Verdict`].
//!
//! A request may be evaluated several times, but it is committed exactly once, in arrival order. All counting, logging
//! and reporting therefore happens here.

use std::sync::Arc;
use std::time::Instant;

use sizegate_policy::{Arrival, Enforcement, LoopDetector, ResendKey, Violation};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::error_code::{INVALID_RECORD, NOT_ENOUGH_REPLICAS};
use sizegate_protocol::inspect::key_of;
use sizegate_protocol::vocabulary::{Action, ErrorCode, Gate, RecordKey};
use sizegate_protocol::wire::produce_response::PartitionResult;
use sizegate_store::Failure;
use sizegate_ticket::{Class, MARK_HEADER};

use super::measure::{look_inside, with_scratch};
use super::offload::Undone;
use super::sampling::sample;
use super::sent::Forwarded;
use super::{
    Evaluated, Forward, Gathered, Judge, Measured, Outcome, RefusedPartition, SentBatches, Stage,
    Verdict,
};
use crate::ClientInfo;
use crate::pipeline::Context;
use crate::refusal_topic::shown;
use crate::topics::TopicHandle;

/// The maximum length of `record_errors`. The record count comes from the peer and cannot be trusted.
const MOST_FLAGGED: i32 = 65_536;

impl Judge {
    /// Counts and reports the result of [`Judge::evaluate`], and decides what is forwarded and what is refused.
    pub(crate) fn commit(
        &mut self,
        frame: &[u8],
        asked: &Gathered,
        ctx: &mut Context,
        arrival: &Arrival,
    ) -> Verdict {
        let (client, topics) = (&ctx.client, &mut ctx.topics);
        if let Some(limit_bytes) = asked.frame_limit {
            self.over_frame(request_bytes(frame), limit_bytes);
        }
        if self.has_failed_batches() {
            self.hold_back_later_batches(frame, topics);
        }
        self.keep_shape(frame);
        let now = arrival.ended;
        let mut verdict = Verdict {
            sent: SentBatches::with_capacity(self.evaluated.len()),
            ..Verdict::default()
        };
        let mut forwarded = Forwarded::default();
        let may_linger = client.may_linger();
        if may_linger {
            self.linger.request(arrival);
        }
        let mut evaluated = std::mem::take(&mut self.evaluated);
        let is_whole = evaluated.len() == self.layout.partitions.len()
            && !evaluated
                .iter()
                .any(|evaluated| evaluated.outcome.is_refused())
            && !self.repeated.has_topics();
        let mut kept: Vec<(usize, usize)> = Vec::new();
        for Evaluated {
            topic_entry,
            partition_entry,
            outcome,
        } in evaluated.drain(..)
        {
            let Some(entry) = self.layout.partitions.get(partition_entry) else {
                continue;
            };
            let partition = entry.index;
            let batch = entry
                .records
                .clone()
                .and_then(|range| frame.get(range))
                .unwrap_or_default();
            if let Some(measured) = outcome.measured().filter(|_| may_linger) {
                self.watch_linger(measured, client);
            }
            let result = match outcome {
                Outcome::Pass | Outcome::Invalid | Outcome::SpoilsRequest => None,
                Outcome::Within(mut measured) => {
                    self.count(&mut measured, batch, now);
                    self.count_near(&measured, request_bytes(frame));
                    let mut created = 0;
                    match &asked.offload {
                        None => forwarded.add(&measured.topic),
                        Some(offload) => {
                            let stage = offload.stages.get(&partition_entry);
                            self.count_forwarded(&measured.topic, stage, client);
                            created = stage.map_or(0, Stage::created);
                        }
                    }
                    let mut sent = measured.sent(partition);
                    sent.objects = created;
                    verdict.sent.push(sent);
                    None
                }
                Outcome::Over(mut measured, violation) => match measured.topic.policy.action {
                    Action::Observe => {
                        self.count(&mut measured, batch, now);
                        look_inside(&mut measured, batch);
                        let also = std::mem::take(&mut measured.also);
                        self.observe(&measured, violation, also, (partition, batch), client);
                        verdict.sent.push(measured.sent(partition));
                        None
                    }
                    Action::Reject | Action::Offload | Action::Redeem => {
                        look_inside(&mut measured, batch);
                        Some(self.refuse(&measured, violation, (partition, batch), client, now))
                    }
                },
                Outcome::Undone(topic, undone) => {
                    let Some(result) = self.undone(&topic, undone, (partition, batch), client)
                    else {
                        continue;
                    };
                    Some(result)
                }
                Outcome::NoRecords(_) => Some(PartitionResult::refused(
                    partition,
                    INVALID_RECORD,
                    "sizegate: the request holds no records for this partition".to_owned(),
                    Vec::new(),
                )),
                Outcome::Response(code, text) => Some(PartitionResult::refused(
                    partition,
                    code,
                    text.to_owned(),
                    Vec::new(),
                )),
            };
            match result {
                Some(mut result) => {
                    self.count_orphans(asked, partition_entry);
                    self.note_refusal(
                        frame,
                        topics,
                        (topic_entry, partition_entry),
                        result.error_code,
                    );
                    client.fit(&mut result);
                    verdict.refused.push(RefusedPartition {
                        topic_key: self.encoded_key(frame, topic_entry),
                        result,
                    });
                }
                None if !is_whole => kept.push((topic_entry, partition_entry)),
                None => {}
            }
        }
        self.evaluated = evaluated;
        verdict.forward = match (is_whole, kept.is_empty()) {
            (true, _) => Forward::Whole,
            (false, true) => Forward::Nothing,
            (false, false) => Forward::Spliced(self.grouped(frame, &kept)),
        };
        verdict
    }

    /// Counts the objects of a batch that is refused although its values were uploaded.
    fn count_orphans(&self, asked: &Gathered, partition_entry: usize) {
        let stage = asked
            .offload
            .as_ref()
            .and_then(|offload| offload.stages.get(&partition_entry));
        if let Some(Stage::Done { topic, created, .. }) = stage {
            self.shared
                .metrics
                .claims()
                .topic(topic)
                .orphans
                .inc_by(*created);
        }
    }

    /// Counts a batch that is within all limits, either unchanged or with tickets.
    fn count_forwarded(&self, topic: &TopicHandle, stage: Option<&Stage>, client: &ClientInfo) {
        match stage {
            Some(Stage::Done { records, bytes, .. }) => {
                topic.metrics.offloaded.inc();
                let counts = self.shared.metrics.claims().topic(&topic.name);
                counts.offloaded_records.inc_by(*records);
                counts.offloaded_bytes.inc_by(*bytes);
                let client_id = client.client_id.as_deref().unwrap_or_default();
                self.shared
                    .offload_log
                    .log_offload(&topic.name, client_id, *records, *bytes);
            }
            Some(Stage::Inline(failure)) => {
                topic.metrics.forwarded.inc();
                self.shared.offload_log.log_failure(
                    &topic.name,
                    "forwarded as it came",
                    failure.told(),
                );
            }
            None
            | Some(
                Stage::Left
                | Stage::Forged(..)
                | Stage::Planned(_)
                | Stage::GivenUp
                | Stage::Unauthorized(_)
                | Stage::Failed(_),
            ) => {
                topic.metrics.forwarded.inc();
            }
        }
    }

    /// Reports a batch that could not be offloaded and returns its error. Returns `None` if the client expects no
    /// response, in which case the batch is dropped.
    fn undone(
        &self,
        topic: &TopicHandle,
        undone: Undone,
        (partition, batch): (i32, &[u8]),
        client: &ClientInfo,
    ) -> Option<PartitionResult> {
        topic.refusal_metrics(&self.shared).refused.inc();
        let log = &self.shared.offload_log;
        match undone {
            Undone::Forged(record, why) => {
                self.shared.metrics.claims().topic(&topic.name).forged.inc();
                let problem = format!(
                    "record {record} has the header {MARK_HEADER} but is not a valid ticket of this topic"
                );
                let failure = Failure::new(Class::Config, why.label(), &problem);
                log.log_failure(&topic.name, "refused", failure.told());
                let text = format!("sizegate: {problem} ({why}): remove the header (source=claim)");
                let at = (partition, record);
                self.shared
                    .report_invalid_ticket(topic, at, batch, &text, client);
                let flagged = vec![i32::try_from(record).unwrap_or(0)];
                Some(PartitionResult::refused(
                    partition,
                    INVALID_RECORD,
                    text,
                    flagged,
                ))
            }
            Undone::Failed(failure) => {
                let failure = failure.unwrap_or_else(|| {
                    Failure::new(Class::Transient, "Changed", "the limits changed meanwhile")
                });
                if self.layout.acks == 0 {
                    log.log_failure(
                        &topic.name,
                        "dropped: acks=0 has no response",
                        failure.told(),
                    );
                    return None;
                }
                log.log_failure(&topic.name, "refused with code 19", failure.told());
                let text = format!(
                    "sizegate: too large to be stored as it is, and the object store did not take its values in time \
                     ({}); send it again",
                    failure.code
                );
                Some(PartitionResult::refused(
                    partition,
                    NOT_ENOUGH_REPLICAS,
                    text,
                    Vec::new(),
                ))
            }
        }
    }

    /// Checks whether a record lingered needlessly in its producer. This costs a few integer operations.
    pub(super) fn watch_linger(&mut self, measured: &Measured, client: &ClientInfo) {
        let Measured { topic, header, .. } = measured;
        let sent = sizegate_policy::SentBatch {
            max_timestamp_ms: header.max_timestamp_ms,
            records: header.records_count,
            wire_bytes: header.wire_bytes(),
            crc: header.crc,
        };
        if let Some(suspect) = self.linger.batch(&sent, || Arc::clone(topic)) {
            self.shared.report_linger(suspect, client);
        }
    }

    fn encoded_key(&self, frame: &[u8], topic_entry: usize) -> Vec<u8> {
        let topic = self.layout.topics.get(topic_entry);
        topic
            .and_then(|topic| frame.get(topic.key.clone()))
            .unwrap_or_default()
            .to_vec()
    }

    /// Counts the inspection of a forwarded batch, and samples it for the histograms.
    pub(super) fn count(&self, measured: &mut Measured, batch: &[u8], now: Instant) {
        self.count_proof(measured);
        if measured.facts.codec.is_none() {
            return;
        }
        sample(measured, batch, self.decode, &self.shared.metrics, now);
    }

    /// Counts the kind of proof that decided the limits inside a batch.
    pub(super) fn count_proof(&self, measured: &Measured) {
        if let (Some(proof), Some(codec)) = (measured.proof, measured.facts.codec) {
            self.shared.metrics.inspection(proof.label(), codec);
        }
    }

    /// Counts each gate at which a batch is near the limit. Call it only for a batch that is within all limits: an
    /// enforcing rule would not have inspected any other.
    pub(super) fn count_near(&self, measured: &Measured, request_bytes: u64) {
        let topic = &measured.topic;
        for gate in measured.near_gates() {
            topic.metrics.near_limit(gate);
        }
        let limit = self.shared.frame_bytes.into();
        if topic.policy.is_near(request_bytes, limit) {
            topic.metrics.near_limit(Gate::Frame);
        }
    }

    fn refuse(
        &mut self,
        measured: &Measured,
        violation: Violation,
        (partition, batch): (i32, &[u8]),
        client: &ClientInfo,
        now: Instant,
    ) -> PartitionResult {
        let Measured { topic, header, .. } = measured;
        // No client resends a batch after POLICY_VIOLATION.
        let is_policy = violation.limit.gate == Gate::Codec;
        let is_loop = topic.policy.error_code == ErrorCode::Auto
            && !is_policy
            && self.is_loop(topic, header, partition, client, now);
        let error_code = sizegate_policy::error_code(
            topic.policy.error_code,
            violation.limit.gate,
            violation.unreadable.is_some(),
            is_loop,
        );
        let flagged = flagged_records(error_code, is_loop, header, &violation, client);
        let metrics = topic.refusal_metrics(&self.shared);
        metrics.refused.inc();
        if is_loop {
            metrics.loops.inc();
        }
        metrics.violation(violation.limit.gate, violation.limit.source, Action::Reject);
        let key = self.key_of_record(measured, &violation, batch);
        let refusal = self.refusal(measured, violation, partition, Enforcement::Refused, client);
        self.shared
            .report(&refusal, error_code, is_loop, key, client);
        PartitionResult::refused(partition, error_code, refusal.text, flagged)
    }

    fn observe(
        &self,
        measured: &Measured,
        violation: Violation,
        also: Vec<Violation>,
        (partition, batch): (i32, &[u8]),
        client: &ClientInfo,
    ) {
        let topic = &measured.topic;
        let metrics = topic.refusal_metrics(&self.shared);
        metrics.observed.inc();
        let would_offload = |violation: &Violation| {
            let is_mended =
                violation.unreadable.is_none() && violation.limit.gate.is_mended_by_a_ticket();
            topic.policy.offload.is_some() && is_mended
        };
        let also = also.into_iter().map(|violation| (violation, true));
        for (violation, is_beside) in std::iter::once((violation, false)).chain(also) {
            let enforcement = match (would_offload(&violation), is_beside) {
                (false, false) => Enforcement::Observed,
                (false, true) => Enforcement::AlsoObserved,
                (true, false) => Enforcement::WouldOffload,
                (true, true) => Enforcement::AlsoWouldOffload,
            };
            let limit = &violation.limit;
            metrics.violation(limit.gate, limit.source, Action::Observe);
            let key = self.key_of_record(measured, &violation, batch);
            let refusal = self.refusal(measured, violation, partition, enforcement, client);
            if is_beside {
                self.shared.report_beside(&refusal, key, client);
            } else {
                self.shared.report(&refusal, 0, false, key, client);
            }
        }
    }

    /// Returns the formatted key of the offending record, if the violation names one or the batch has only one.
    fn key_of_record(
        &self,
        measured: &Measured,
        violation: &Violation,
        batch: &[u8],
    ) -> Option<String> {
        let how = self.shared.record_key;
        if how == RecordKey::None {
            return None;
        }
        let header = &measured.header;
        let index = match violation.record {
            Some(record) => record.index,
            None if header.records_count == 1 => 0,
            None => return None,
        };
        let key = with_scratch(|scratch| key_of(header, batch, index, scratch))?;
        shown(how, &key)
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

impl Measured {
    /// Returns the gates at which the batch is near its limit.
    pub(crate) fn near_gates(&self) -> impl Iterator<Item = Gate> + '_ {
        let policy = &self.topic.policy;
        // The offload threshold is not a limit.
        let is_limit = |gate: &Gate| *gate != Gate::Value || policy.inside.value_bytes.is_some();
        self.is_near
            .then_some(Gate::Batch)
            .into_iter()
            .chain(self.near.gates().filter(is_limit))
    }
}

impl ClientInfo {
    /// Returns whether the client may be the Java producer, the only one known to hold back a record that no other can
    /// join. Other producers send a batch as soon as it exceeds the batch size.
    pub(super) fn may_linger(&self) -> bool {
        let software = self.software.as_ref();
        software.is_none_or(|software| LoopDetector::is_java(&software.name))
    }
}

/// Returns the size that the `frame` gate compares: the request without its length prefix.
pub(super) fn request_bytes(frame: &[u8]) -> u64 {
    (frame.len() as u64).saturating_sub(4)
}

/// Returns the indexes for `record_errors`. Only INVALID_RECORD (87) gets any: with MESSAGE_TOO_LARGE (10) or
/// POLICY_VIOLATION (44), they make librdkafka lose the error code.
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
            (0..header.records_count.min(MOST_FLAGGED)).collect()
        }
        _ => Vec::new(),
    }
}
