//! Checks the limits inside a batch, and measures a large batch that no limit decodes.

use std::ops::ControlFlow::{self, Break, Continue};

use sizegate_config::Decode;
use sizegate_policy::Violation;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{BatchMaxima, ContentLimits, InspectVerdict};
use sizegate_protocol::vocabulary::{Action, Codec};

use super::{Batch, BatchEvaluator, Stop, observe_codec};
use crate::memory::budget::NoMemory;
use crate::produce::decode_key::Pass;
use crate::produce::inspect::{Contents, InspectScope};
use crate::produce::sampling::{needs_background, wants_sample};
use crate::produce::state::Measured;
use crate::topics::TopicHandle;

impl BatchEvaluator<'_> {
    /// Checks the limits inside the batch, using the cheapest sufficient proof.
    #[inline]
    pub(super) fn check_contents(
        &mut self,
        batch: &Batch<'_>,
        measured: &mut Measured,
    ) -> ControlFlow<Stop> {
        let topic = batch.topic;
        if self.limits_inside(topic).is_none() {
            return Continue(());
        }
        let (contents, is_final) = self.inspect_contents(batch, measured, false);
        if self.must_retry(topic, &contents) {
            return Break(Stop::NoMemory);
        }
        let inspection = contents.inspection;
        let unreadable = self.unreadable(topic, &contents, is_final);
        measured.inspected(&inspection);
        measured.sample = contents.sample;
        measured.key = contents.key;
        measured.is_unmeasured = contents.error.is_some();
        let violation = match inspection.finding {
            InspectVerdict::Within => return Continue(()),
            InspectVerdict::Over(over) => topic
                .policy
                .violation(&over)
                .or_else(|| topic.policy.above_threshold(&over)),
            _ => unreadable,
        };
        let Some(violation) = violation else {
            return Break(Stop::Undecided);
        };
        measured.record_other_violations(&contents.overs, &violation);
        observe_codec(&mut self.inspector, batch, measured);
        Break(Stop::Over(violation))
    }

    /// Returns whether the client should send a batch again, because there was no memory to decode
    /// it. A producer with `acks=0` cannot retry, so its batch is reported as one that could not be
    /// measured.
    #[inline]
    pub(super) fn must_retry(&self, topic: &TopicHandle, contents: &Contents) -> bool {
        contents.error == Some(NoMemory::Unavailable)
            && topic.policy.action != Action::Observe
            && self.acks.client_waits()
    }

    /// Returns the violation of a batch that no decode can compare with its limits.
    #[inline]
    pub(super) fn unreadable(
        &self,
        topic: &TopicHandle,
        contents: &Contents,
        is_final: bool,
    ) -> Option<Violation> {
        match contents.inspection.finding {
            InspectVerdict::Undecodable(reason) => topic.policy.unreadable(reason.label()),
            // A background decode has failed or has not reached the end either.
            InspectVerdict::Unfinished if is_final || self.inspector.is_decode_exhausted() => {
                topic.policy.unreadable(contents.unfinished_reason())
            }
            // The broker will refuse a batch with a wrong checksum.
            InspectVerdict::BadCrc
            | InspectVerdict::Unfinished
            | InspectVerdict::Within
            | InspectVerdict::Over(_) => None,
        }
    }

    /// Records the further violations inside an observed batch that exceeds the `batch` gate.
    pub(super) fn observe_contents(
        &mut self,
        batch: &Batch<'_>,
        measured: &mut Measured,
        first: &Violation,
    ) {
        let policy = &batch.topic.policy;
        if policy.action != Action::Observe || policy.inside.is_none() {
            return;
        }
        let (contents, _) = self.inspect_contents(batch, measured, true);
        measured.record_other_violations(&contents.overs, first);
        if contents.inspection.decoded_bytes > 0 {
            // These spare the sample and the message a second decode. The header remains the proof.
            let proof = measured.proof;
            let near = measured.near;
            measured.inspected(&contents.inspection);
            measured.proof = proof;
            measured.near = near;
            measured.sample = contents.sample;
        }
    }

    /// Returns the limits inside a batch.
    #[inline]
    pub(super) fn limits_inside(&self, topic: &TopicHandle) -> ContentLimits {
        if self.has_threshold {
            topic.policy.inside_before_offload()
        } else {
            topic.policy.inside
        }
    }

    /// Inspects a batch for the limits inside it.
    fn inspect_contents(
        &mut self,
        batch: &Batch<'_>,
        measured: &Measured,
        is_over: bool,
    ) -> (Contents, bool) {
        let header = measured.header;
        let limits = ContentLimits {
            is_rewritten: header.magic == 2 && measured.topic.is_rewritten(header.codec()),
            ..self.limits_inside(&measured.topic)
        };
        let policy = &measured.topic.policy;
        let scope = InspectScope {
            near_share: Some(policy.near_limit),
            all_gates: policy.action == Action::Observe,
            is_over,
            samples: header.codec() != Some(Codec::None) && wants_sample(self.inspector.decode),
            searches: measured.topic.verifies_tickets,
            measures: false,
            can_defer: false,
            alone_bytes: None,
        };
        self.inspect(batch, Pass::Contents, header, limits, scope)
    }

    /// Inspects a batch if the decode budget allows, and schedules a background decode otherwise.
    /// Also returns whether the result is final.
    pub(super) fn inspect(
        &mut self,
        batch: &Batch<'_>,
        pass: Pass,
        header: BatchHeader,
        limits: ContentLimits,
        scope: InspectScope,
    ) -> (Contents, bool) {
        let key = batch.key(pass);
        if let Some(contents) = self.inspector.earlier_result(key, &limits) {
            return (contents.clone(), true);
        }
        let by_measures =
            |measures: &BatchMaxima| measures.within(&header, &limits, scope.effort());
        if let Some(inspection) = self.measures.and_then(by_measures) {
            return (Contents::of(inspection), true);
        }
        let contents = self
            .inspector
            .inspect_now(key, &header, batch.bytes, &limits, scope);
        if contents.is_cut()
            && !self.inspector.is_decode_exhausted()
            && self.inspector.decode != Decode::Never
        {
            self.inspector
                .decode_later(batch, key, header, limits, scope);
        }
        (contents, false)
    }

    /// Measures a forwarded batch that no limit decodes, if it is too large to be sampled on the
    /// connection's thread.
    pub(super) fn sample_in_background(&mut self, batch: &Batch<'_>, measured: &mut Measured) {
        if measured.is_unmeasured || !needs_background(self.inspector.decode, measured, batch.bytes)
        {
            return;
        }
        let key = batch.key(Pass::Sample);
        let limits = ContentLimits::NONE;
        if let Some(contents) = self.inspector.earlier_result(key, &limits) {
            measured.sample.clone_from(&contents.sample);
            measured.add_sizes(&contents.inspection);
        } else if !self.inspector.is_decode_exhausted() {
            let scope = InspectScope {
                samples: true,
                measures: true,
                ..InspectScope::VERDICT
            };
            self.inspector
                .decode_later(batch, key, measured.header, limits, scope);
        }
    }
}
