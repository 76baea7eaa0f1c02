//! Selects the batches to rewrite, and judges the parts that are planned for them.

use std::sync::Arc;

use sizegate_policy::LearnedBatchLimit;
use sizegate_policy::lifetime::Placement;
use sizegate_protocol::inspect::Scratch;
use sizegate_protocol::wire::produce::{FIRST_FLEXIBLE_VERSION, ProduceLayout};

use super::batch::BatchEvaluator;
use super::broker_checks::FIRST_BATCH_VERSION;
use super::step::Batch;
use crate::produce::evaluator::Evaluator;
use crate::produce::inspect::inspect_deferred;
use crate::produce::state::{
    DivertError, Evaluated, FrameLimit, Measured, Outcome, Phase, Progress, RewriteKind, ToRewrite,
};
use crate::shared::Shared;
use crate::topics::{Learned, TopicHandle};

/// The room for a request's header, client id and topic name.
const MAX_FRAMING_BYTES: u64 = 1024;
/// The age, in refresh intervals, up to which a cached limit counts as recent. It allows for one
/// failed refresh.
const RECENT_REFRESH_INTERVALS: u32 = 2;

/// Returns the reason why none of a batch's records can be diverted, as far as its header shows.
pub(crate) fn divert_obstacle(measured: &Measured) -> Option<DivertError> {
    let header = &measured.header;
    if header.magic != 2 {
        Some(DivertError::Unreadable)
    } else if header.is_transactional() {
        Some(DivertError::Transactional)
    } else if header.producer_id >= 0 && measured.topic.policy.placeholder.is_none() {
        // Removing a record would leave a gap in the producer's sequence numbers.
        Some(DivertError::Sequenced)
    } else {
        None
    }
}

impl Evaluator {
    /// Returns the batches that diverting or offloading may fix.
    #[cold]
    pub(super) fn select_rewrites(&mut self, frame: &[u8], progress: &Progress) -> Vec<ToRewrite> {
        let layout = &self.layout;
        let is_invalid = |evaluated: &Evaluated| evaluated.outcome.invalidates_request();
        if layout.has_many_tags
            || layout.version < FIRST_BATCH_VERSION
            || self.evaluated.iter().any(is_invalid)
        {
            return Vec::new();
        }
        let limit_bytes = match progress.frame_limit {
            FrameLimit::Bytes(bytes) => bytes,
            FrameLimit::Unread | FrameLimit::Unknown => self.shared.cluster.min_frame_limit(),
        };
        let limit_bytes = limit_bytes.saturating_sub(MAX_FRAMING_BYTES);
        // Rewriting can make a batch larger, so the request's batches share the room that is left.
        let room_bytes = limit_bytes.saturating_sub(frame.len() as u64);
        let growth_bytes = room_bytes
            .checked_div(self.evaluated.len() as u64)
            .unwrap_or(0);
        let mut attempts = std::mem::take(&mut self.attempts);
        let mut candidate = |evaluated: &Evaluated| {
            let (measured, violation) = evaluated.outcome.violation()?;
            let topic = &measured.topic;
            let partition_entry = evaluated.partition_entry;
            let kind = RewriteKind::of(&topic.policy, violation).or_else(|| {
                // Observe mode only estimates an offload. It plans one if the topic's retention may
                // prevent the offload.
                let is_in_doubt = topic.policy.would_offload(violation) && self.may_outlive(topic);
                is_in_doubt.then_some(RewriteKind::Offload)
            })?;
            let is_fixable = match kind {
                RewriteKind::Divert => divert_obstacle(measured).is_none(),
                RewriteKind::Offload => true,
            };
            let verification = progress
                .verified
                .as_ref()
                .and_then(|all| all.get(&partition_entry));
            if !is_fixable || verification.is_some_and(Result::is_err) {
                return None;
            }
            let entry = layout.partitions.get(partition_entry)?;
            let learned = progress.learned(topic);
            let key = layout
                .topic_key(frame, layout.topics.get(evaluated.topic_entry)?)
                .ok()?;
            let attempt = match kind {
                RewriteKind::Divert => {
                    Some(attempts.current(key, entry.index, || self.shared.next_id()))
                }
                RewriteKind::Offload => None,
            };
            Some(ToRewrite {
                attempt,
                kind,
                partition_entry,
                partition: entry.index,
                records: entry.records.clone()?,
                topic: Arc::clone(topic),
                measured: measured.clone(),
                violation: violation.clone(),
                learned,
                likely: Learned {
                    own: learned.own.or_else(|| self.recent_limit(topic)),
                    ..learned
                },
                max_sendable_bytes: limit_bytes
                    .min(measured.facts.wire_bytes.saturating_add(growth_bytes)),
                node_id: self.node_id,
                decode: self.decode,
                acks: self.acks(),
                timeout_ms: layout.timeout_ms,
            })
        };
        let mut batches = Vec::new();
        for evaluated in &self.evaluated {
            batches.extend(candidate(evaluated));
        }
        self.attempts = attempts;
        batches
    }

    /// Returns whether the cached settings show that a topic or one of its members keeps tickets
    /// longer than their objects.
    fn may_outlive(&self, topic: &TopicHandle) -> bool {
        let policy = self.shared.policy.load();
        let cluster = &self.shared.cluster;
        let placement = topic.policy.offload.as_ref().map(|it| {
            policy.placement_under(it, &topic.name, false, |name| cluster.settings(name))
        });
        matches!(
            placement,
            Some(Placement::Limited(_) | Placement::LastResort(_))
        )
    }

    /// Returns a topic's cached limit if the broker probably still applies it. An older one may
    /// have been raised, and would divert valid records.
    fn recent_limit(&self, topic: &TopicHandle) -> Option<LearnedBatchLimit> {
        let age = topic.known.as_ref()?.limits_age()?;
        let max_age = self
            .shared
            .refresh_interval
            .saturating_mul(RECENT_REFRESH_INTERVALS);
        if age > max_age {
            return None;
        }
        topic.own_limit()
    }
}

/// The limits against which a batch is judged.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Limits {
    Enforced,
    /// Those, and the ones that a family member only inherits.
    Reported,
}

/// Evaluates `records` as if the client had sent them in place of `batch`. Decodes on the calling
/// thread.
pub(crate) fn judge(
    batch: &ToRewrite,
    records: &[u8],
    limits: Limits,
    shared: &Shared,
    scratch: &mut Scratch,
) -> Outcome {
    // The client's request was valid for its batch, and so is this one.
    let mut layout = ProduceLayout::default();
    let mut progress = Progress::default();
    layout.version = FIRST_FLEXIBLE_VERSION;
    layout.is_transactional = true;
    let part = Batch::new(records, &batch.topic, 0, 0..records.len());
    loop {
        let mut batches =
            BatchEvaluator::new(&layout, batch.acks, batch.decode, &progress).in_place_of(batch);
        let outcome = match limits {
            Limits::Enforced => batches.apply_policy(&part),
            Limits::Reported => batches.evaluate(&part),
        };
        let next = batches
            .into_decodes()
            .and_then(|decodes| decodes.settle(&mut progress));
        let Some(Phase::Decoding(decodes)) = next else {
            return outcome;
        };
        progress.add_inspected(inspect_deferred(records, &decodes, shared, scratch));
    }
}
