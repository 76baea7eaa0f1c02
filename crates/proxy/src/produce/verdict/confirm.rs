//! Decides what must be confirmed with the broker before a batch is refused.
//!
//! A learned limit may be out of date, so it is read again unless it is at most [`CURRENT`] old. It is read from the
//! connection's own broker, because brokers may have different defaults. If it cannot be confirmed, the batch is
//! forwarded and the broker checks it.
//!
//! A configured limit needs no confirmation, but its topic and partition must exist. An unknown partition may have just
//! been added, so the connection's broker is asked for Metadata. If it has no such partition, sizegate returns the
//! broker's own retriable error: UNKNOWN_TOPIC_OR_PARTITION (3) or UNKNOWN_TOPIC_ID (100). If the broker does not
//! answer or hides the topic, the rule refuses. A batch that violates a rule is never forwarded just because its
//! partition is unknown.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use sizegate_policy::Limit;
use sizegate_protocol::error_code::{UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION};
use sizegate_protocol::vocabulary::{Action, Source};
use sizegate_protocol::wire::produce::FIRST_TOPIC_ID_VERSION;
use uuid::Uuid;

use super::{
    CURRENT, ClusterQuestion, Gathered, Judge, NO_RECORDS, Outcome, PLACE_UNKNOWN, Step,
    TopicHandle,
};

/// A topic to be confirmed before a batch is refused.
#[derive(Debug)]
pub(crate) struct ToConfirm {
    /// The topic's name.
    pub topic: Arc<str>,
    /// Whether to ask the broker for a partition that the control plane does not know. Otherwise only the limits are
    /// read.
    pub is_place_in_doubt: bool,
    /// The topic's id, if the request names the topic by id.
    pub id: Option<Uuid>,
}

/// Whether a violation justifies a refusal.
enum Standing {
    Stands,
    /// A learned limit may be out of date.
    LimitDoubtful,
    /// The topic or partition is not known yet.
    PlaceDoubtful,
    /// The broker was asked and has no such topic or partition.
    Falls,
}

impl Judge {
    /// Returns the step that must come before a refusal: confirming that the topic and partition exist, so that the
    /// broker would check the batch's size at all, and that a learned limit is still in force.
    #[expect(
        clippy::wrong_self_convention,
        reason = "a list of what is to be confirmed, not a conversion"
    )]
    pub(super) fn to_confirm(&mut self, frame: &[u8], asked: &Gathered) -> Step {
        let mut outcomes = self.evaluated.iter().map(|evaluated| &evaluated.outcome);
        if outcomes.all(|outcome| outcome.to_confirm().is_none()) {
            return Step::Done;
        }
        let (to_confirm, fallen) = self.look_at_each(asked);
        if !to_confirm.is_empty() {
            return Step::Ask(ClusterQuestion::Topics(to_confirm));
        }
        if fallen.is_empty() {
            return Step::Done;
        }
        if let Some(work) = self.evaluate_by_rules(frame, &fallen, asked) {
            return Step::Do(work);
        }
        // Only configured limits remain, and everything they need has been looked up.
        self.look_at_each(asked);
        Step::Done
    }

    /// Returns the topics to confirm, and the indexes in `evaluated` whose learned limit does not apply. A rule is
    /// never waived for an unknown partition: another broker, or this one a moment later, may know it and store the
    /// batch.
    fn look_at_each(&mut self, asked: &Gathered) -> (Vec<ToConfirm>, Vec<usize>) {
        let mut over: BTreeMap<Arc<str>, ToConfirm> = BTreeMap::new();
        let (mut is_doubtful, mut fallen) = (false, Vec::new());
        let is_by_id = self.layout.version >= FIRST_TOPIC_ID_VERSION;
        let mut evaluated = std::mem::take(&mut self.evaluated);
        for (at, evaluated) in evaluated.iter_mut().enumerate() {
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
                if let Entry::Vacant(entry) = over.entry(Arc::clone(name)) {
                    entry.insert(ToConfirm {
                        topic: Arc::clone(name),
                        is_place_in_doubt: false,
                        id: None,
                    });
                }
            }
            match self.standing(&topic, learned, partition, asked) {
                Standing::Stands => {}
                Standing::LimitDoubtful => is_doubtful = true,
                Standing::PlaceDoubtful => {
                    is_doubtful = true;
                    if let Some(topic_to_confirm) = over.get_mut(&topic.name) {
                        topic_to_confirm.is_place_in_doubt = true;
                        topic_to_confirm.id = topic.known.as_ref().map(|known| known.id);
                        topic_to_confirm.id = topic_to_confirm.id.filter(|_| is_by_id);
                    }
                }
                Standing::Falls if learned.is_some() => fallen.push(at),
                Standing::Falls => {
                    let is_gone = is_by_id && asked.is_absent(&topic.name);
                    evaluated.outcome.demote(if is_gone {
                        UNKNOWN_TOPIC_ID
                    } else {
                        UNKNOWN_TOPIC_OR_PARTITION
                    });
                }
            }
        }
        self.evaluated = evaluated;
        // Confirm all of them: a limit that is fresh now may be stale once the others are confirmed.
        let to_confirm = is_doubtful.then(|| over.into_values().collect());
        (to_confirm.unwrap_or_default(), fallen)
    }

    /// Classifies one violation. `learned` is the exceeded limit, or `None` if the limit is configured or none is
    /// involved.
    fn standing(
        &self,
        topic: &TopicHandle,
        learned: Option<&Limit>,
        partition: i32,
        asked: &Gathered,
    ) -> Standing {
        match topic.known.as_ref().and_then(|known| known.partitions()) {
            // After a confirmation, evaluation uses only the confirmed limits.
            Some(count) if (0..count).contains(&partition) => {
                if asked.limits || learned.is_none_or(|limit| self.is_current(topic, limit)) {
                    Standing::Stands
                } else {
                    Standing::LimitDoubtful
                }
            }
            // No broker has such a partition.
            _ if partition < 0 => Standing::Falls,
            _ if !asked.limits => Standing::PlaceDoubtful,
            // A topic that sizegate may not see can still exist, so a configured limit applies.
            _ if learned.is_none() && asked.is_unseen(&topic.name) => Standing::Stands,
            _ => Standing::Falls,
        }
    }

    /// Returns whether a learned limit has just been read and is the one that this connection's broker applies.
    fn is_current(&self, topic: &TopicHandle, limit: &Limit) -> bool {
        let whose = match (limit.source, &limit.name) {
            (Source::Family, Some(member)) => topic.member(member),
            _ => topic.known.as_ref(),
        };
        let Some(whose) = whose else {
            return false;
        };
        let cluster = &self.shared.cluster;
        cluster
            .known_limits(whose, self.node_id, CURRENT)
            .and_then(|limits| limits.batch_limit())
            .is_some_and(|(bytes, _)| bytes == limit.value.saturating_add(limit.headroom_bytes))
    }
}

impl Outcome {
    /// Returns the topic that must exist and the limit that must hold for this outcome to be a refusal.
    const fn to_confirm(&self) -> Option<(&Arc<TopicHandle>, Option<&Limit>)> {
        match self {
            Self::Over(measured, violation) => Some((&measured.topic, Some(&violation.limit))),
            Self::NoRecords(topic) => Some((topic, None)),
            Self::Pass
            | Self::Invalid
            | Self::SpoilsRequest
            | Self::Within(_)
            | Self::Undone(..)
            | Self::Response(..) => None,
        }
    }

    /// Replaces a refusal with the retriable error that the broker would return for a partition that it does not have.
    fn demote(&mut self, error_code: i16) {
        *self = match std::mem::replace(self, Self::Pass) {
            Self::Over(measured, _) => match measured.topic.policy.action {
                Action::Observe => Self::Within(measured),
                Action::Reject | Action::Offload | Action::Redeem => {
                    Self::Response(error_code, PLACE_UNKNOWN)
                }
            },
            Self::NoRecords(_) => Self::Response(error_code, NO_RECORDS),
            other @ (Self::Pass
            | Self::Invalid
            | Self::SpoilsRequest
            | Self::Within(_)
            | Self::Undone(..)
            | Self::Response(..)) => other,
        };
    }
}
