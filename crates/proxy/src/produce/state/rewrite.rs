//! The input and the results of rewriting a batch.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sizegate_config::Decode;
use sizegate_policy::lifetime::Outliving;
use sizegate_policy::{BatchFacts, PLACEHOLDER_CONDITION, RefusalNote, TopicPolicy, Violation};
use sizegate_protocol::vocabulary::{Note, StoreKind};
use sizegate_store::{Failure, NewObject};
use sizegate_telemetry::{Fault, SideTopicFault};
use sizegate_ticket::TicketVerifyError;

use super::acks::Acks;
use super::attempts::AttemptId;
use super::outcome::Measured;
use crate::topics::{Learned, TopicHandle};

/// A batch whose rule may fix its violation by diverting or offloading.
#[derive(Debug)]
pub(crate) struct ToRewrite {
    pub kind: RewriteKind,
    /// The index in the layout's `partitions`.
    pub partition_entry: usize,
    pub partition: i32,
    /// The batch's position in the frame.
    pub records: Range<usize>,
    pub topic: Arc<TopicHandle>,
    pub measured: Measured,
    pub violation: Violation,
    /// The learned limits that may refuse the batch.
    pub learned: Learned,
    /// Those, or else a recently cached limit of the topic. They choose the records to divert and
    /// their placeholders.
    pub likely: Learned,
    /// The largest part with which the request stays within the broker's limit.
    pub max_sendable_bytes: u64,
    /// The broker of the client's connection. It answers the lookups, because any other one may be
    /// down.
    pub node_id: Option<i32>,
    pub decode: Decode,
    pub acks: Acks,
    pub timeout_ms: i32,
    /// The id that distinguishes this batch's copies from those of a retry, or `None` if the batch
    /// is offloaded.
    pub attempt: Option<AttemptId>,
}

impl ToRewrite {
    /// Returns whether the batch has sequence numbers, so that it must stay one batch with as many
    /// records.
    pub(crate) const fn is_sequenced(&self) -> bool {
        self.measured.header.producer_id >= 0
    }
}

/// The action that rewrites a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RewriteKind {
    Divert,
    Offload,
}

impl RewriteKind {
    /// Returns the action that may fix a violation of this policy. In observe mode, a diversion is
    /// planned too.
    pub(crate) fn of(policy: &TopicPolicy, violation: &Violation) -> Option<Self> {
        let offload = policy.offloads(violation).then_some(Self::Offload);
        offload.or_else(|| policy.diverts(violation).then_some(Self::Divert))
    }

    /// Returns whether the action's writes must follow the order of the requests, and must not be
    /// repeated.
    pub(crate) const fn is_ordered(self) -> bool {
        match self {
            Self::Divert => true,
            Self::Offload => false,
        }
    }
}

/// The batches that replace the client's. Each is within all limits.
#[derive(Debug)]
pub(crate) struct Rewrite {
    pub topic: Arc<TopicHandle>,
    /// The part that takes the batch's place in the request; `None` if every record is diverted.
    pub first: Option<Part>,
    /// The parts that follow in requests of their own.
    pub later: Vec<Vec<Bytes>>,
    pub moved: Moved,
    /// The size of the largest record in the client's batch.
    pub largest_record_bytes: u64,
}

#[derive(Debug)]
pub(crate) struct Part {
    pub batch: Bytes,
    pub measured: Measured,
}

/// The data of the client's batch that no part holds.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a rewrite is boxed as a whole")]
pub(crate) enum Moved {
    /// The batch is only divided.
    Nothing,
    Records(Diverted),
    Values(Offloaded),
}

impl Moved {
    /// Returns the client's indexes of the records that have no position in any part.
    pub(crate) fn removed(&self) -> &[u32] {
        match self {
            Self::Records(diverted) if diverted.has_placeholders => &[],
            moved => moved.copied(),
        }
    }

    /// Returns the client's indexes of the records that go to the side topic.
    pub(crate) fn copied(&self) -> &[u32] {
        match self {
            Self::Records(diverted) => &diverted.indexes,
            Self::Nothing | Self::Values(_) => &[],
        }
    }
}

/// The records of a batch that go to its side topic.
#[derive(Debug)]
pub(crate) struct Diverted {
    pub side_topic: Arc<str>,
    /// The id in the copies' headers, under which the batch is reported.
    pub refusal_id: String,
    /// The batch as the client sent it.
    pub facts: BatchFacts,
    /// The violation of the first diverted record.
    pub violation: Violation,
    /// That record's key, in the form that `refusals.record_key` allows.
    pub key: Option<String>,
    /// The indexes of the diverted records, in ascending order.
    pub indexes: Vec<u32>,
    /// Whether placeholders take their positions.
    pub has_placeholders: bool,
}

/// The values of a batch that go to the object store.
#[derive(Debug)]
pub(crate) struct Offloaded {
    pub store: StoreKind,
    pub records: u64,
    pub bytes: u64,
    /// The objects that did not exist before. They count as orphans unless their batch is forwarded
    /// or held.
    pub new_objects: Vec<Arc<NewObject>>,
}

/// The result of trying to rewrite a batch that stays as the client sent it.
#[derive(Debug, Clone)]
pub(crate) enum Attempt {
    /// The plan is complete, but the rule is only observed.
    Observed {
        has_copies: bool,
        has_placeholders: bool,
    },
    NotDiverted(DivertError),
    /// The decompressed batch does not fit into the memory for offloading.
    TooLargeToOffload,
    /// The batch would exceed the limit only with its tickets.
    TooLargeWithTickets,
    /// This topic or family member would keep a ticket for longer than its object.
    Outlives(Outliving),
    /// The store has failed, and the batch fits without offloading.
    Inline(Failure),
}

/// The reason why a batch is refused by the claim check.
#[derive(Debug)]
pub(crate) enum OffloadError {
    /// The record with this index has the ticket header but is not a valid ticket.
    Forged(u32, TicketVerifyError),
    Failed(Fault, Failure),
    /// The settings of this topic or family member have not been read yet.
    Unread(Arc<str>),
}

/// The reason why a batch's records were not diverted. Its text completes "Nothing was diverted,
/// because …".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DivertError {
    #[error(
        "the batch is idempotent; use action: offload, or set divert.placeholder, but {PLACEHOLDER_CONDITION}"
    )]
    Sequenced,
    #[error(
        "the batch is idempotent, and its consumers could not read divert.placeholder in place of a value with a schema \
         registry's framing; use action: offload"
    )]
    Framed,
    #[error(
        "the batch is transactional, and a copy would outlive an abort; use action: offload for this producer"
    )]
    Transactional,
    #[error("the topic is compacted, so the key would keep its old value; use action: offload")]
    Compacted,
    #[error(
        "the batch is idempotent, and divert.placeholder needs Describe and DescribeConfigs on the topic to rule out compaction"
    )]
    MayBeCompacted,
    #[error(
        "the batch is idempotent, so it cannot be divided, and it is too large even with divert.placeholder"
    )]
    Indivisible,
    #[error("divert.placeholder exceeds a limit even without the record's key and headers")]
    PlaceholderTooLarge,
    #[error("the batch has an obsolete format or cannot be decoded")]
    Unreadable,
    #[error("the other records would still exceed a limit")]
    RestTooLarge,
    #[error("the batch is too large to open within the memory limit: raise memory.limit")]
    NoMemory,
    #[error("the oversized record has the header x-claim-check")]
    Ticket,
    #[error(
        "the side topic {0} does not exist: create it with the command that sizegate check --cluster prints"
    )]
    Missing(Arc<str>),
    #[error(
        "the side topic {topic} is too small: set its max.message.bytes to {needed_bytes} or more"
    )]
    TooSmall { topic: Arc<str>, needed_bytes: u64 },
    #[error("sizegate has no login that may write to {0}: see cluster.admin")]
    NoLogin(Arc<str>),
    #[error("the broker refused sizegate's own write ({0})")]
    Refused(String),
    #[error(
        "the side topic {0} is compacted, and would lose records: set its cleanup.policy to delete"
    )]
    SideCompacted(Arc<str>),
    #[error(
        "sizegate could not read the settings of {0} yet, and it may be compacted; retry the request"
    )]
    Unread(Arc<str>),
    #[error("the side topic could not be written in time ({0}); retry the request")]
    Transient(String),
    /// The control plane cannot look up the side topic, for this reason.
    #[error("the side topic could not be written in time ({0}); retry the request")]
    NoControlPlane(&'static str),
    #[error(
        "the side topic could not be written in time (there is not enough free memory); retry the request"
    )]
    NoFreeMemory,
}

impl DivertError {
    /// Returns whether a retry by the client may succeed.
    pub(crate) const fn is_retriable(&self) -> bool {
        self.is_transient() || matches!(self, Self::Unread(_))
    }

    /// Returns whether the request's other batches for this side topic would fail in the same way.
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Transient(_) | Self::NoControlPlane(_) | Self::NoFreeMemory
        )
    }

    /// Returns the fault that would stop any other copy too, or `None` if the batch is the cause.
    pub(crate) fn fault(&self, side_topic: &Arc<str>) -> Option<Fault> {
        let of_side_topic = |fault| Fault::SideTopic(Arc::clone(side_topic), fault);
        Some(match self {
            Self::Missing(_) => of_side_topic(SideTopicFault::Missing),
            Self::SideCompacted(_) => of_side_topic(SideTopicFault::Compacted),
            Self::NoLogin(_) | Self::Refused(_) => of_side_topic(SideTopicFault::Refused),
            Self::Transient(_) => of_side_topic(SideTopicFault::Unavailable),
            Self::Unread(topic) => Fault::SettingsUnread(Arc::clone(topic)),
            Self::NoControlPlane(_) => Fault::SettingsUnread(Arc::clone(side_topic)),
            Self::NoFreeMemory => Fault::NoMemory,
            Self::Sequenced
            | Self::Framed
            | Self::Transactional
            | Self::Compacted
            | Self::MayBeCompacted
            | Self::Indivisible
            | Self::PlaceholderTooLarge
            | Self::Unreadable
            | Self::RestTooLarge
            | Self::NoMemory
            | Self::Ticket
            | Self::TooSmall { .. } => return None,
        })
    }

    /// Describes the error for an operator, without the advice for the producer.
    pub(crate) fn cause(&self) -> String {
        match self {
            Self::Transient(reason) => format!("a copy could not be written in time ({reason})"),
            Self::NoControlPlane(reason) => (*reason).to_owned(),
            Self::NoFreeMemory => "there is not enough free memory to divert a batch".to_owned(),
            Self::Unread(_) => {
                "no broker has reported the topic's cleanup.policy to sizegate".to_owned()
            }
            Self::Missing(_) => "the topic does not exist".to_owned(),
            Self::SideCompacted(_) => "the topic is compacted, and would lose records".to_owned(),
            error => error.to_string(),
        }
    }

    /// Returns the note that tells the producer about this error.
    pub(crate) fn note(&self) -> RefusalNote {
        let (kind, side_topic, needed_bytes) = match self {
            Self::Sequenced
            | Self::Framed
            | Self::Transactional
            | Self::MayBeCompacted
            | Self::Indivisible => (Note::Sequenced, None, None),
            Self::Missing(topic) => (Note::SideFailed, Some(topic), None),
            Self::TooSmall {
                topic,
                needed_bytes,
            } => (Note::SideFailed, Some(topic), Some(*needed_bytes)),
            Self::NoLogin(_)
            | Self::Refused(_)
            | Self::SideCompacted(_)
            | Self::Transient(_)
            | Self::NoControlPlane(_)
            | Self::NoFreeMemory => (Note::SideFailed, None, None),
            Self::NoMemory => (Note::Memory, None, None),
            Self::Compacted
            | Self::Unread(_)
            | Self::PlaceholderTooLarge
            | Self::Unreadable
            | Self::RestTooLarge
            | Self::Ticket => (Note::NotDiverted, None, None),
        };
        RefusalNote::NotDiverted {
            reason: self.to_string(),
            kind,
            side_topic: side_topic.cloned(),
            needed_bytes,
        }
    }
}
