//! Decides what must be confirmed with the broker before a batch is refused.
//!
//! A learned limit may be out of date, so it is read again unless it is at most 5 ms old. It is
//! read from the connection's own broker, because brokers may have different defaults. If it cannot
//! be confirmed, the batch is forwarded and the broker checks it.
//!
//! A configured limit needs no confirmation, but its topic and partition must exist. An unknown
//! partition may have just been added, so the connection's broker is asked for Metadata. If it has
//! no such partition, sizegate returns the broker's own retriable error: UNKNOWN_TOPIC_OR_PARTITION
//! (3) or UNKNOWN_TOPIC_ID (100). If the broker does not answer or hides the topic, the rule
//! refuses. A batch that violates a rule is never forwarded just because its partition is unknown.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use sizegate_policy::Limit;
use sizegate_protocol::error_code::{UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION};
use sizegate_protocol::vocabulary::{Action, LimitSource};
use sizegate_protocol::wire::produce::FIRST_TOPIC_ID_VERSION;

use super::batch::BatchEvaluator;
use super::step::Batch;
use crate::produce::evaluator::{Evaluator, records_of};
use crate::produce::state::{MAX_LIMIT_AGE, Outcome, Phase, Progress, ToConfirm};
use crate::topics::TopicHandle;

/// The error text for a violation on an unknown partition.
const PARTITION_UNKNOWN: &str =
    "sizegate: the batch violates a rule, and the broker does not know the partition (yet)";

/// The error text for null records on an unknown partition.
pub(super) const NO_RECORDS: &str = "sizegate: the request holds no records for this partition, \
                                     and the cluster has no such partition";

/// Whether a violation justifies a refusal.
enum ViolationStatus {
    Valid,
    /// A learned limit may be out of date.
    StaleLimit,
    /// The topic or partition is not known yet.
    UnknownPartition,
    /// The broker was asked and has no such topic or partition.
    NoSuchPartition,
}

impl Evaluator {
    /// Returns the phase that must come before a refusal: confirming that the topic and partition
    /// exist, so that the broker would check the batch's size at all, and that a learned limit is
    /// still in force.
    pub(super) fn confirmation(&mut self, frame: &[u8], progress: &mut Progress) -> Option<Phase> {
        let mut outcomes = self.evaluated.iter().map(|evaluated| &evaluated.outcome);
        if outcomes.all(|outcome| outcome.to_confirm().is_none()) {
            return None;
        }
        let (to_confirm, inapplicable) = self.check_violations(progress);
        if !to_confirm.is_empty() {
            return Some(Phase::Confirming(to_confirm));
        }
        if inapplicable.is_empty() {
            return None;
        }
        if let Some(decoding) = self.evaluate_by_rules(frame, &inapplicable, progress) {
            return Some(decoding);
        }
        // Only configured limits remain, and everything they need has been looked up.
        self.check_violations(progress);
        None
    }

    /// Returns the indexes in `evaluated` of the batches that exceed a learned limit.
    pub(super) fn over_learned(&self) -> Vec<usize> {
        let all = self.evaluated.iter().enumerate();
        all.filter(|(_, evaluated)| evaluated.outcome.learned_limit().is_some())
            .map(|(index, _)| index)
            .collect()
    }

    /// Evaluates these batches again with the configured limits only. A learned limit that does not
    /// apply must not hide a rule that is violated inside the batch.
    pub(super) fn evaluate_by_rules(
        &mut self,
        frame: &[u8],
        indexes: &[usize],
        progress: &mut Progress,
    ) -> Option<Phase> {
        let mut batches = BatchEvaluator::new(&self.layout, self.acks(), self.decode, progress)
            .with_measures(self.measures.as_ref());
        batches.use_rules_only();
        for index in indexes {
            let Some(evaluated) = self.evaluated.get_mut(*index) else {
                continue;
            };
            let entry = evaluated.partition_entry;
            let records = records_of(&self.layout, entry);
            if let (Some((measured, _)), Some(records)) = (evaluated.outcome.violation(), records) {
                let topic = Arc::clone(&measured.topic);
                evaluated.outcome = batches.evaluate(&Batch::new(frame, &topic, entry, records));
            }
        }
        batches.into_decodes()?.settle(progress)
    }

    /// Returns the topics to confirm, and the indexes in `evaluated` whose learned limit does not
    /// apply. A rule is never waived for an unknown partition: another broker, or this one a moment
    /// later, may know it and store the batch.
    fn check_violations(&mut self, progress: &Progress) -> (Vec<ToConfirm>, Vec<usize>) {
        let mut topics: BTreeMap<Arc<str>, ToConfirm> = BTreeMap::new();
        let mut needs_confirmation = false;
        let mut inapplicable = Vec::new();
        let is_by_id = self.layout.version >= FIRST_TOPIC_ID_VERSION;
        let mut evaluated = std::mem::take(&mut self.evaluated);
        for (index, evaluated) in evaluated.iter_mut().enumerate() {
            let Some((topic, limit)) = evaluated.outcome.to_confirm() else {
                continue;
            };
            let topic = Arc::clone(topic);
            let learned = limit.filter(|limit| !topic.policy.is_configured(limit));
            let Some(entry) = self.layout.partitions.get(evaluated.partition_entry) else {
                continue;
            };
            let partition = entry.index;
            let members = topic.policy.members.iter().map(|bound| &bound.topic);
            for name in members.chain([&topic.name]) {
                if let Entry::Vacant(entry) = topics.entry(Arc::clone(name)) {
                    entry.insert(ToConfirm {
                        topic: Arc::clone(name),
                        is_partition_unknown: false,
                        id: None,
                    });
                }
            }
            match self.violation_status(&topic, learned, partition, progress) {
                ViolationStatus::Valid => {}
                ViolationStatus::StaleLimit => needs_confirmation = true,
                ViolationStatus::UnknownPartition => {
                    needs_confirmation = true;
                    if let Some(topic_to_confirm) = topics.get_mut(&topic.name) {
                        topic_to_confirm.is_partition_unknown = true;
                        topic_to_confirm.id = match &topic.known {
                            Some(known) if is_by_id => Some(known.id),
                            _ => None,
                        };
                    }
                }
                // The broker does not know a family's limit, so that limit holds like a rule.
                ViolationStatus::NoSuchPartition
                    if learned.is_some_and(|limit| limit.source != LimitSource::Family) =>
                {
                    inapplicable.push(index)
                }
                ViolationStatus::NoSuchPartition => {
                    let is_gone = is_by_id && progress.is_absent(&topic.name);
                    evaluated.outcome.replace_with_error(if is_gone {
                        UNKNOWN_TOPIC_ID
                    } else {
                        UNKNOWN_TOPIC_OR_PARTITION
                    });
                }
            }
        }
        self.evaluated = evaluated;
        // Confirm all of them: a limit that is fresh now may be stale once the others are
        // confirmed.
        let to_confirm = needs_confirmation.then(|| topics.into_values().collect());
        (to_confirm.unwrap_or_default(), inapplicable)
    }

    /// Classifies one violation. `learned` is the exceeded limit, or `None` if the limit is
    /// configured or none is involved.
    fn violation_status(
        &self,
        topic: &TopicHandle,
        learned: Option<&Limit>,
        partition: i32,
        progress: &Progress,
    ) -> ViolationStatus {
        match topic.known.as_ref().and_then(|known| known.partitions()) {
            // After a confirmation, evaluation uses only the confirmed limits.
            Some(count) if (0..count).contains(&partition) => {
                if progress.is_confirmed()
                    || (!progress.needs_confirmation
                        && learned.is_none_or(|limit| self.is_current(topic, limit)))
                {
                    ViolationStatus::Valid
                } else {
                    ViolationStatus::StaleLimit
                }
            }
            // No broker has such a partition.
            _ if partition < 0 => ViolationStatus::NoSuchPartition,
            _ if !progress.is_confirmed() => ViolationStatus::UnknownPartition,
            // A topic that sizegate may not see can still exist, so a configured limit applies.
            _ if learned.is_none() && progress.is_unavailable(&topic.name) => {
                ViolationStatus::Valid
            }
            _ => ViolationStatus::NoSuchPartition,
        }
    }

    /// Returns whether a learned limit has just been read and is the one that this connection's
    /// broker applies.
    fn is_current(&self, topic: &TopicHandle, limit: &Limit) -> bool {
        let owner = match (limit.source, &limit.name) {
            (LimitSource::Family, Some(member)) => topic.member(member),
            _ => topic.known.as_ref(),
        };
        let Some(owner) = owner else {
            return false;
        };
        let cluster = &self.shared.cluster;
        cluster
            .known_limits(owner, self.node_id, MAX_LIMIT_AGE)
            .and_then(|limits| limits.batch_limit())
            .is_some_and(|(bytes, _)| bytes == limit.value.saturating_add(limit.headroom_bytes))
    }
}

impl Outcome {
    /// Returns the topic that must exist and the limit that must hold for this outcome to be a
    /// refusal.
    const fn to_confirm(&self) -> Option<(&Arc<TopicHandle>, Option<&Limit>)> {
        match self {
            Self::Over(measured, violation) => Some((&measured.topic, Some(&violation.limit))),
            Self::NoRecords(topic) => Some((topic, None)),
            Self::Pass
            | Self::InvalidPartition
            | Self::InvalidRequest
            | Self::Within(_)
            | Self::OffloadError(..)
            | Self::Rewritten(_)
            | Self::Error(..)
            | Self::Held(_) => None,
        }
    }

    /// Replaces a refusal with the retriable error that the broker would return for a partition
    /// that it does not have.
    fn replace_with_error(&mut self, error_code: i16) {
        *self = match std::mem::replace(self, Self::Pass) {
            Self::Over(measured, _) => match measured.topic.policy.action {
                Action::Observe => Self::Within(measured),
                Action::Reject | Action::Offload | Action::Redeem | Action::Divert => {
                    Self::Error(error_code, PARTITION_UNKNOWN)
                }
            },
            Self::NoRecords(_) => Self::Error(error_code, NO_RECORDS),
            other @ (Self::Pass
            | Self::InvalidPartition
            | Self::InvalidRequest
            | Self::Within(_)
            | Self::OffloadError(..)
            | Self::Rewritten(_)
            | Self::Error(..)
            | Self::Held(_)) => other,
        };
    }
}
