//! Updates the metrics and logs for the batches that are forwarded, and for objects that end up without a ticket.

use std::sync::Arc;
use std::time::Instant;

use sizegate_policy::LoopDetector;
use sizegate_protocol::vocabulary::Gate;

use crate::client::ClientInfo;
use crate::produce::evaluator::Evaluator;
use crate::produce::sampling::sample;
use crate::produce::state::{Measured, OffloadState, Progress};
use crate::topics::TopicHandle;

impl Evaluator {
    /// Counts the inspection of a forwarded batch, and samples it for the histograms.
    pub(crate) fn count(&self, measured: &mut Measured, batch: &[u8], now: Instant) {
        self.count_proof(measured);
        if measured.facts.codec.is_none() {
            return;
        }
        sample(measured, batch, self.decode, &self.shared.metrics, now);
    }

    /// Counts the kind of proof that decided the limits inside a batch.
    pub(crate) fn count_proof(&self, measured: &Measured) {
        if let (Some(proof), Some(codec)) = (measured.proof, measured.facts.codec) {
            self.shared.metrics.inspection(proof.label(), codec);
        }
    }

    /// Counts each gate at which a batch is near the limit. Call it only for a batch that is within all limits: an
    /// enforcing rule would not have inspected any other.
    pub(crate) fn count_near(&self, measured: &Measured, request_bytes: u64) {
        let topic = &measured.topic;
        for gate in measured.near_gates() {
            topic.metrics.near_limit(gate);
        }
        let limit = self.shared.frame_bytes.into();
        if topic.policy.is_near(request_bytes, limit) {
            topic.metrics.near_limit(Gate::Frame);
        }
    }

    /// Checks whether a record lingered needlessly in its producer. This costs a few integer operations.
    pub(crate) fn watch_linger(&mut self, measured: &Measured, client: &ClientInfo) {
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

    /// Counts a batch that is within all limits, either unchanged or with tickets.
    pub(super) fn count_forwarded(
        &self,
        topic: &TopicHandle,
        state: Option<&OffloadState>,
        client: &ClientInfo,
    ) {
        match state {
            Some(OffloadState::Done { records, bytes, .. }) => {
                topic.metrics.offloaded.inc();
                let counts = self.shared.metrics.claims().topic(&topic.name);
                counts.offloaded_records.inc_by(*records);
                counts.offloaded_bytes.inc_by(*bytes);
                let client_id = client.client_id.as_deref().unwrap_or_default();
                self.shared
                    .offload_log
                    .log_offload(&topic.name, client_id, *records, *bytes);
            }
            Some(OffloadState::Inline(failure)) => {
                topic.metrics.forwarded.inc();
                self.shared.offload_log.log_failure(
                    &topic.name,
                    "forwarded unchanged",
                    failure.log_fields(),
                );
            }
            None
            | Some(
                OffloadState::Unchanged
                | OffloadState::TooLarge
                | OffloadState::Forged(..)
                | OffloadState::Planned(_)
                | OffloadState::Abandoned
                | OffloadState::Unauthorized(_)
                | OffloadState::Failed(_),
            ) => {
                topic.metrics.forwarded.inc();
            }
        }
    }

    /// Counts the objects of a batch that is refused although its values were uploaded.
    pub(super) fn count_orphans(&self, progress: &Progress, partition_entry: usize) {
        let state = progress
            .offload
            .as_ref()
            .and_then(|offload| offload.states.get(&partition_entry));
        if let Some(OffloadState::Done { topic, created, .. }) = state {
            self.shared
                .metrics
                .claims()
                .topic(topic)
                .orphans
                .inc_by(*created);
        }
    }
}

/// Returns whether the client may be the Java producer, the only one known to hold back a record that no other can
/// join. Other producers send a batch as soon as it exceeds the batch size.
pub(crate) fn may_linger(client: &ClientInfo) -> bool {
    let software = client.software.as_ref();
    software.is_none_or(|software| LoopDetector::is_java(&software.name))
}
