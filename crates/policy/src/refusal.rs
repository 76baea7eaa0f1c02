//! Builds the refusal message that the client, the log and the admin API share.
//!
//! A message has three parts and at most [`MAX_TEXT_BYTES`] bytes. The `sentence` names the gate, the sizes, the
//! limit's source and the record. The `remedy` says what to change. The `tail` repeats the facts as `key=value` fields
//! for searching, and is never truncated.

mod cause;
mod cost;
mod others;
mod remedy;
mod sentence;
mod tail;

use std::sync::Arc;

pub(crate) use cost::UNTIL_REDRIVEN;
pub use cost::{
    PLACEHOLDER_CONDITION, collateral_records, describe_cost, describe_loss,
    is_diverting_advisable, is_record_at_fault,
};
pub use others::{describe_other_limits, remedy_for_all_limits};
pub use remedy::{offloading_remedy, raising_rule_for};
pub use sentence::MEMORY_LIMIT;
pub use sentence::describe_batch;
use sizegate_protocol::text::first_bytes;
pub(crate) use tail::field_value;

use self::remedy::{default_remedy, with_framework_hint};
use self::sentence::sentence;
use self::tail::tail;
use crate::{BatchFacts, Framework, Library, Size, Violation};

/// The maximum length of an `error_message`.
pub(crate) const MAX_TEXT_BYTES: usize = 1024;

/// The maximum length of a topic name in a message, which is Kafka's limit. A client may send a longer name.
pub(crate) const MAX_TOPIC_NAME_BYTES: usize = 249;
/// The maximum length of a rule or family member name in a message.
pub(crate) const MAX_NAME_BYTES: usize = 100;

/// The partition that a refusal applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicPartition {
    /// The topic's name, or its id if the name is unknown.
    pub topic: Arc<str>,
    /// The partition index.
    pub partition: i32,
}

/// The way in which a violation is enforced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Enforcement {
    /// The batch is refused.
    Refused,
    /// The batch would be refused, but the violation is only observed.
    Observed,
    /// Like `Observed`, for a batch that already has a reported violation.
    AlsoObserved,
    /// Values would be offloaded, but the violation is only observed.
    WouldOffload,
    /// Like `WouldOffload`, for a batch that already has a reported violation.
    AlsoWouldOffload,
    /// The oversized records went to a side topic.
    Diverted,
    /// The oversized records would go to a side topic, but the violation is only observed.
    WouldDivert,
}

impl Enforcement {
    /// Returns the verb that opens the message.
    pub(crate) const fn verb(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Observed => "would refuse",
            Self::AlsoObserved => "would also refuse",
            Self::WouldOffload => "would offload",
            Self::AlsoWouldOffload => "would also offload",
            Self::Diverted => "diverted from",
            Self::WouldDivert => "would divert from",
        }
    }
}

/// The text that replaces the remedy if values would be offloaded.
const WOULD_OFFLOAD: &str =
    "In enforce mode, large values would be moved to the object store and replaced with tickets.";

/// Explains why a compressed batch is not offloaded.
pub fn too_large_to_offload(max_bytes: u64) -> String {
    format!(
        "The batch cannot be offloaded, because it decompresses to more than {} bytes, a quarter of the memory budget. Send \
         it uncompressed, or raise sizegate's memory.limit or memory.budget.",
        sizegate_protocol::text::grouped(max_bytes)
    )
}

/// One partition's refusal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The id that identifies the refusal in the message, the log and `/api/v1/refusals`.
    pub id: String,
    /// The partition.
    pub place: TopicPartition,
    /// The violation.
    pub violation: Violation,
    /// The batch's sizes and codec; `None` for the frame gate, which discards the request's content.
    pub facts: Option<BatchFacts>,
    /// The message: sentence, remedy and tail.
    pub text: String,
}

impl Refusal {
    /// Builds a refusal and its message. `remedy` is the rule's own remedy, if it has one. `library` and `framework`
    /// identify the client, if it was recognised.
    pub fn new(
        id: String,
        enforcement: Enforcement,
        place: TopicPartition,
        violation: Violation,
        facts: Option<BatchFacts>,
        remedy: Option<&str>,
        (library, framework): (Option<Library>, Option<Framework>),
    ) -> Self {
        let facts = facts.map(BatchFacts::without_weak_bound);
        let tail = tail(&id, &place, &violation, facts.as_ref());
        let sentence = sentence(enforcement, &place, &violation, facts.as_ref(), library);
        let remedy = match enforcement {
            Enforcement::WouldOffload | Enforcement::AlsoWouldOffload => WOULD_OFFLOAD.to_owned(),
            Enforcement::Refused
            | Enforcement::Observed
            | Enforcement::AlsoObserved
            | Enforcement::Diverted
            | Enforcement::WouldDivert => remedy.map_or_else(
                || {
                    with_framework_hint(
                        default_remedy(&violation, facts.as_ref(), library),
                        &violation.limit,
                        framework,
                    )
                },
                str::to_owned,
            ),
        };
        let text = with_tail(format!("{sentence} {remedy}"), &tail);
        Self {
            id,
            place,
            violation,
            facts,
            text,
        }
    }

    /// Adds a sentence after the remedy, and a count to the tail unless it is zero.
    #[must_use]
    pub fn with_note(mut self, note: &str, (field, count): (&str, u64)) -> Self {
        let Some((text, tail)) = self
            .text
            .rfind(" [gate=")
            .and_then(|at| self.text.split_at_checked(at))
        else {
            return self;
        };
        let tail = match tail.trim_start().rsplit_once(" id=") {
            Some((fields, id)) if count > 0 => format!("{fields} {field}={count} id={id}"),
            _ => tail.trim_start().to_owned(),
        };
        self.text = with_tail(format!("{text} {note}").trim_end().to_owned(), &tail);
        self
    }
}

/// Appends the tail to a message, truncating `text` so that the result has at most [`MAX_TEXT_BYTES`] bytes.
pub(crate) fn with_tail(text: String, tail: &str) -> String {
    let max_bytes = MAX_TEXT_BYTES.saturating_sub(tail.len()).saturating_sub(1);
    format!("{} {tail}", truncated(text, max_bytes))
}

/// Truncates text to `max_bytes` at a character boundary, and marks the cut with an ellipsis.
pub(crate) fn truncated(mut text: String, max_bytes: usize) -> String {
    if text.len() > max_bytes {
        text.truncate(first_bytes(&text, max_bytes.saturating_sub("…".len())).len());
        text.push('…');
    }
    text
}

impl BatchFacts {
    /// Drops a lower bound on the uncompressed size that is below the wire size, because it is uninformative.
    fn without_weak_bound(mut self) -> Self {
        let is_weak = |size: Size| matches!(size, Size::AtLeast(bytes) if bytes < self.wire_bytes);
        self.uncompressed = self.uncompressed.filter(|size| !is_weak(*size));
        self
    }
}
