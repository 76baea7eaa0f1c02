//! Evaluates one partition's batch. [`BatchEvaluator::check_in_order`] lists the steps.

mod contents;
mod member;
mod message_set;
mod offload_maximum;

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use sizegate_config::Decode;
use sizegate_policy::Violation;
use sizegate_protocol::inspect::BatchMaxima;
use sizegate_protocol::wire::produce::ProduceLayout;

use super::alone::check_family_limit;
use super::broker_checks::{FIRST_BATCH_VERSION, header_if_checked_for_size, leave_to_broker};
use super::codec::{check_codec, observe_codec};
use super::inspector::{Decodes, Inspector};
use super::step::{Batch, Stop, outcome};
use super::unbuffered::evaluate_unbuffered;
use crate::produce::state::{Acks, Measured, Outcome, Progress, ToRewrite};
use crate::topics::{Learned, TopicHandle};

/// Evaluates the batches of one request.
pub(super) struct BatchEvaluator<'a> {
    layout: &'a ProduceLayout,
    acks: Acks,
    inspector: Inspector<'a>,
    /// The learned limit of the current topic, whose partitions are consecutive.
    learned: Option<(Arc<TopicHandle>, Learned)>,
    /// The topics' own limits are ignored.
    by_rules_only: bool,
    /// A value above the offload threshold is a violation, which starts the offload.
    has_threshold: bool,
    /// The sizes of the request's only batch, if the caller has measured it.
    measures: Option<&'a BatchMaxima>,
}

impl<'a> BatchEvaluator<'a> {
    /// Starts the evaluation of one request with the results of its earlier steps.
    pub(super) fn new(
        layout: &'a ProduceLayout,
        acks: Acks,
        decode: Decode,
        progress: &'a Progress,
    ) -> Self {
        Self {
            layout,
            acks,
            inspector: Inspector::new(decode, progress),
            learned: None,
            by_rules_only: false,
            has_threshold: true,
            measures: None,
        }
    }

    /// Supplies the measured sizes of the request's only batch.
    pub(super) const fn with_measures(mut self, measures: Option<&'a BatchMaxima>) -> Self {
        self.measures = measures;
        self
    }

    /// Applies the limits with which `batch` is rewritten. Every decode is deferred to the caller,
    /// which has decoders of its own.
    pub(super) fn in_place_of(mut self, batch: &ToRewrite) -> Self {
        self.learned = Some((Arc::clone(&batch.topic), batch.learned));
        self.has_threshold = false;
        self.inspector.decode_left = 0;
        self
    }

    /// Ignores the topics' own limits from here on, because the broker will apply them itself or
    /// refuse the whole request.
    pub(super) fn use_rules_only(&mut self) {
        self.by_rules_only = true;
    }

    /// Returns the decodes that were finished or deferred, if any.
    pub(super) fn into_decodes(self) -> Option<Box<Decodes>> {
        self.inspector.into_decodes()
    }

    /// Evaluates a batch against the limits that its topic enforces or only reports.
    #[inline]
    pub(super) fn evaluate(&mut self, batch: &Batch<'_>) -> Outcome {
        if batch.topic.policy.is_exempt {
            return self.check_member(batch);
        }
        self.apply_policy(batch)
    }

    /// Applies the policy of the batch's topic, without the limits that a family member only
    /// inherits.
    #[inline]
    pub(super) fn apply_policy(&mut self, batch: &Batch<'_>) -> Outcome {
        if let Some(sizes) = &self.inspector.progress.unbuffered {
            let learned = self.learned(batch.topic);
            return evaluate_unbuffered(sizes, self.layout, batch, learned, self.by_rules_only);
        }
        if self.inspector.decode != Decode::Always {
            return self.check_in_order(batch);
        }
        let deferred_count = self.inspector.deferred_count();
        let mut outcome = self.check_in_order(batch);
        // A decode that the limits have just scheduled may yield the sample too.
        if self.inspector.deferred_count() == deferred_count
            && !outcome.is_refused()
            && let Outcome::Within(measured) | Outcome::Over(measured, _) = &mut outcome
        {
            self.sample_in_background(batch, measured);
        }
        outcome
    }

    /// Makes the checks in the order in which they apply. The first that the batch does not pass
    /// decides.
    ///
    /// The fast paths (`produce/fast_path`) and `unbuffered.rs` decide without this function, so a
    /// new check concerns them too.
    fn check_in_order(&mut self, batch: &Batch<'_>) -> Outcome {
        if self.layout.version < FIRST_BATCH_VERSION {
            return self.check_message_set(batch);
        }
        let Some(header) = header_if_checked_for_size(self.layout, batch.bytes) else {
            return leave_to_broker(self.layout, batch.bytes);
        };
        let topic = batch.topic;
        let known = self.learned(batch.topic);
        // The broker checks that a transaction has begun before it checks sizes, and only the
        // broker knows that.
        let learned = known.leaving_own_to_broker(self.by_rules_only || header.is_transactional());
        // The usual case. Build the result in place, because `Measured` has hundreds of bytes.
        if learned.fits_alone(&topic.policy, header.wire_bytes())
            && topic.policy.codecs.is_none()
            && self.limits_inside(topic).is_none()
        {
            return Outcome::Within(Measured::new(topic, header, known));
        }
        let mut measured = Measured::new(topic, header, known);
        let mut check = || {
            self.check_wire_size(batch, &mut measured, learned)?;
            self.check_contents(batch, &mut measured)?;
            check_codec(&mut self.inspector, batch, &mut measured)?;
            check_family_limit(&mut self.inspector, batch, &measured, learned)
        };
        let flow = match check() {
            Break(Stop::Over(first)) => {
                Break(self.check_offload_maximum(batch, &mut measured, first))
            }
            flow => flow,
        };
        outcome(measured, flow)
    }

    /// Applies the `batch` gate, which needs only the header.
    #[inline]
    fn check_wire_size(
        &mut self,
        batch: &Batch<'_>,
        measured: &mut Measured,
        learned: Learned,
    ) -> ControlFlow<Stop> {
        let policy = &batch.topic.policy;
        if learned.fits_alone(policy, measured.facts.wire_bytes) {
            return Continue(());
        }
        match learned.judge(policy, &measured.facts) {
            Some(violation) => Break(self.over_wire_size(batch, measured, violation)),
            None => Continue(()),
        }
    }

    /// Stops at the `batch` gate. An observed batch is inspected anyway: an operator who enforces
    /// the rule later needs to know every gate that would refuse it.
    fn over_wire_size(
        &mut self,
        batch: &Batch<'_>,
        measured: &mut Measured,
        violation: Violation,
    ) -> Stop {
        self.observe_contents(batch, measured, &violation);
        observe_codec(&mut self.inspector, batch, measured);
        Stop::Over(violation)
    }

    fn learned(&mut self, topic: &Arc<TopicHandle>) -> Learned {
        match &self.learned {
            Some((cached, learned)) if Arc::ptr_eq(cached, topic) => *learned,
            _ => {
                let learned = self.inspector.progress.learned(topic);
                self.learned = Some((Arc::clone(topic), learned));
                learned
            }
        }
    }
}
