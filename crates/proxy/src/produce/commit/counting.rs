//! Updates the metrics and logs for the batches that are forwarded.

use std::sync::Arc;
use std::time::Instant;

use sizegate_policy::{LoopDetector, RequestArrival};
use sizegate_protocol::inspect::NearGates;
use sizegate_protocol::vocabulary::Gate;

use crate::client::ClientInfo;
use crate::clock;
use crate::produce::evaluator::Evaluator;
use crate::produce::sampling::sample;
use crate::produce::state::{Measured, Offloaded};
use crate::topics::TopicHandle;

impl Evaluator {
    /// Counts the inspection of a forwarded batch, and samples it for the histograms.
    #[inline]
    pub(crate) fn count(&self, measured: &mut Measured, batch: &[u8], now: Instant) {
        self.count_proof(measured);
        if measured.facts.codec.is_none() {
            return;
        }
        let metrics = &self.shared.metrics;
        sample(measured, batch, self.decode, &self.chosen, metrics, now);
    }

    /// Counts the kind of proof that decided the limits inside a batch.
    pub(crate) fn count_proof(&self, measured: &Measured) {
        if let (Some(proof), Some(codec)) = (measured.proof, measured.facts.codec) {
            self.shared.metrics.inspection(proof.label(), codec);
        }
    }

    /// Counts each gate at which a batch is near the limit. Call it only for a batch that is within
    /// all limits: an enforcing rule would not have inspected any other.
    #[inline]
    pub(crate) fn count_near(&self, measured: &Measured, request_bytes: u64) {
        let topic = &measured.topic;
        // Few batches are near a limit, and listing the gates tests each of them.
        if measured.is_near || measured.near != NearGates::NONE {
            for gate in measured.near_gates() {
                topic.metrics.near_limit(gate);
            }
        }
        let limit = self.shared.frame_bytes.into();
        if measured.is_request_near(request_bytes, limit) {
            topic.metrics.near_limit(Gate::Frame);
        }
    }

    /// Checks whether a record lingered needlessly in its producer. This costs a few integer
    /// operations, and a read of the clock for a large record.
    pub(crate) fn watch_linger(
        &mut self,
        measured: &Measured,
        arrival: &RequestArrival,
        client: &ClientInfo,
    ) {
        let Measured { topic, header, .. } = measured;
        let sent = sizegate_policy::SentBatch {
            max_timestamp_ms: header.max_timestamp_ms,
            records: header.records_count,
            wire_bytes: header.wire_bytes(),
            crc: header.crc,
        };
        if let Some(age) = self
            .linger
            .unconfirmed_wait(&sent, || clock::unix_ms(arrival.begun))
        {
            self.shared
                .list_unconfirmed_wait(topic, age, sent.wire_bytes, client);
        }
        if let Some(suspect) = self.linger.batch(&sent, || Arc::clone(topic)) {
            self.shared.report_linger(suspect, client);
        }
    }

    /// Counts a batch whose tickets are forwarded, or will be when it is retried. Returns the
    /// number of its new objects.
    pub(super) fn count_offloaded(
        &self,
        topic: &TopicHandle,
        offloaded: &Offloaded,
        client: &ClientInfo,
    ) -> u64 {
        let Offloaded {
            records,
            bytes,
            new_objects,
            ..
        } = offloaded;
        topic.metrics.offloaded.inc();
        let counts = self.shared.metrics.claims().topic(&topic.name);
        counts.offloaded_records.inc_by(*records);
        counts.offloaded_bytes.inc_by(*bytes);
        let client_id = client.client_id.as_deref().unwrap_or_default();
        self.shared
            .offload_log
            .log_offload(&topic.name, client_id, *records, *bytes);
        new_objects.iter().for_each(|object| object.keep());
        new_objects.len() as u64
    }
}

/// Returns whether the client may be the Java producer, the only one known to hold back a record
/// that no other can join. Other producers send a batch as soon as it exceeds the batch size.
pub(crate) fn may_linger(client: &ClientInfo) -> bool {
    let software = client.software.as_ref();
    software.is_none_or(|software| LoopDetector::is_java(&software.name))
}
