//! Describes the consequences of a violation, and advises how to protect the other records.

use std::sync::Arc;

use sizegate_protocol::text::{counted, grouped};
use sizegate_protocol::vocabulary::{Action, Codec, Field, Gate, Note};

use super::builder::RefusalBuilder;
use super::cost::{PLACEHOLDER_CONDITION, UNTIL_REDRIVEN};
use super::message::{Message, Role};
use crate::libraries::java;
use crate::libraries::library::Library;
use crate::violation::cause::is_record_at_fault;
use crate::violation::{Enforcement, Outliving};

/// The explanation for a batch that exceeds only a limit which its topic inherits.
pub const EXEMPT_MEMBER: &str =
    "A family member accepts records above the limits that it inherits, so no change is needed.";

/// The smallest `message.max.bytes` that librdkafka accepts.
const MIN_CLIENT_LIMIT_BYTES: u64 = 1_000;

/// The reason why no action helps a message set.
const OLD_FORMAT: &str =
    "The client writes the record format from before Kafka 0.11, which sizegate cannot rewrite.";

/// The remedy for a batch that is too large to offload.
pub(super) const MAKE_ROOM_TO_OFFLOAD: &str =
    "Send it uncompressed, or raise sizegate's memory.limit or memory.budget.";

/// A fact about a batch or its producer that only the proxy knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RefusalNote {
    /// The client fails the whole batch, with this many other records.
    BatchFails(u64),
    /// The client splits the batch, but fails this many records behind the oversized one.
    LaterRecordsFail(u64),
    /// The rule neither diverts nor offloads, so the message advises how to keep those records.
    /// Holds the action that would.
    Unprotected(Option<Action>),
    /// The Java client cannot split the batch, because its `batch.size` is above the limit.
    Unsplittable,
    /// The Java client's `flush()` can return before it has noticed the failure.
    EarlyFlush,
    /// The producer also fails the records that wait behind the batch.
    WaitingRecordsFail,
    /// The idempotent producer can fail all later records. Holds whether to advise diverting with a
    /// placeholder.
    ProducerStops(bool),
    /// The batch has the record format from before Kafka 0.11.
    OldFormat,
    /// The rule diverts, but did not this time.
    NotDiverted {
        /// The words that complete "Nothing was diverted, because …".
        reason: String,
        /// The kind of reason.
        kind: Note,
        /// The side topic, if it must be created or enlarged.
        side_topic: Option<Arc<str>>,
        /// The `max.message.bytes` that an existing side topic needs.
        needed_bytes: Option<u64>,
    },
    /// The side topic could not be checked in time for an observed batch.
    SideTopicUnchecked,
    /// This many records went to the rule's side topic.
    Diverted(u64),
    /// Each diverted record leaves a placeholder, or would.
    Placeholders,
    /// The observed batch would be divided, and nothing would be diverted.
    WouldDivide,
    /// The batch is too large even with tickets.
    TooLargeWithTickets,
    /// Nothing is offloaded, because this topic or family member would outlive the objects.
    Outlives(Outliving),
    /// The batch decompresses to more than this many bytes, so it cannot be offloaded.
    TooLargeToOffload(u64),
    /// The topic only inherits the limit.
    Exempt,
    /// The batches of this main topic use this codec, but those of its member do not.
    MainTopicCompresses(Arc<str>, Codec),
    /// A sample of the batch shrinks by this percentage with this codec.
    CodecGain(Codec, u64),
    /// The client reports this software name, which decides the syntax of its codec setting.
    Software(String),
    /// The batch is transactional and its producer cannot deliver it, so the whole transaction
    /// fails.
    TransactionFails,
}

/// Adds the sentences for the refusal's notes.
pub(super) fn write(refusal: &RefusalBuilder<'_>, message: &mut Message) {
    let is_refused = refusal.enforcement == Enforcement::Refused;
    let tense = |actual, observed| if is_refused { actual } else { observed };
    let fails = tense("fails", "would fail");
    let client = refusal.library.map_or("The client", Library::label);
    let has_placeholders = refusal.notes.contains(&RefusalNote::Placeholders);
    let side_topic = refusal.policy.and_then(|it| it.side_topic.as_deref());
    let side_topic = message.topic(side_topic.unwrap_or_default());
    for note in &refusal.notes {
        add_fields(note, refusal.library, message);
        let (role, text) = match note {
            RefusalNote::BatchFails(records) => {
                let including = if refusal.is_record_at_fault() {
                    format!(", including {}", counted(*records, "other record"))
                } else {
                    String::new()
                };
                let text = format!("{client} {fails} the whole batch{including}.");
                (Role::LostRecords, text)
            }
            RefusalNote::LaterRecordsFail(records) => {
                let others = counted(*records, "other record");
                let text =
                    format!("{client} splits the batch, but {fails} {others} behind this one.");
                (Role::LostRecords, text)
            }
            RefusalNote::Unprotected(action) => {
                advise_protection(refusal, *action, message);
                continue;
            }
            RefusalNote::Unsplittable => (
                Role::Producer,
                format!(
                    "This version cannot split a batch that its batch.size allows, so set batch.size below {} to deliver the \
                     other records.",
                    refusal.violation.limit.value
                ),
            ),
            RefusalNote::EarlyFlush => (Role::Producer, java::EARLY_FLUSH_WARNING.to_owned()),
            RefusalNote::WaitingRecordsFail => (
                Role::Producer,
                format!(
                    "{client} also {fails} the records that wait behind this batch, so the counts of lost records are a lower \
                     bound."
                ),
            ),
            RefusalNote::ProducerStops(may_divert) => {
                message.push(
                    Role::Protection,
                    "Disable the producer's idempotence, or use action: offload.",
                );
                if *may_divert {
                    let text = format!(
                        "Diverting with divert.placeholder also works, but {PLACEHOLDER_CONDITION}."
                    );
                    message.push(Role::Alternative, text);
                }
                let stops = tense("stops", "would stop");
                let text = format!(
                    "This idempotent {client} producer {stops}: its later sends can fail too, so the counts of lost records are \
                     a lower bound."
                );
                (Role::Producer, text)
            }
            RefusalNote::TransactionFails => {
                (Role::Transaction, format!("The whole transaction {fails}."))
            }
            RefusalNote::OldFormat => (Role::Rewriting, OLD_FORMAT.to_owned()),
            RefusalNote::NotDiverted { reason, .. } => {
                let was = tense("was", "would be");
                (
                    Role::Rewriting,
                    format!("Nothing {was} diverted, because {reason}."),
                )
            }
            RefusalNote::SideTopicUnchecked => (
                Role::Rewriting,
                "The side topic could not be checked in time.".to_owned(),
            ),
            RefusalNote::Diverted(records) => {
                let text = describe_diversion(*records, &side_topic, has_placeholders);
                (Role::Rewriting, text)
            }
            RefusalNote::Placeholders if refusal.enforcement != Enforcement::Diverted => (
                Role::Rewriting,
                "Consumers would see a placeholder for each diverted record.".to_owned(),
            ),
            RefusalNote::WouldDivide => (
                Role::Rewriting,
                "No record is too large on its own, so all would be delivered in several batches."
                    .to_owned(),
            ),
            RefusalNote::Outlives(outliving) => (
                Role::Rewriting,
                not_offloaded(&message.name(&outliving.topic), outliving),
            ),
            RefusalNote::TooLargeWithTickets => (
                Role::Rewriting,
                "That size includes the tickets for its large values, so nothing was offloaded."
                    .to_owned(),
            ),
            RefusalNote::TooLargeToOffload(max_bytes) => {
                (Role::Rewriting, cannot_offload(*max_bytes))
            }
            RefusalNote::Exempt => (Role::Rewriting, EXEMPT_MEMBER.to_owned()),
            RefusalNote::CodecGain(codec, 0) => (
                Role::Detail,
                format!("A sample of the batch does not shrink with {codec}."),
            ),
            RefusalNote::CodecGain(codec, percent) => (
                Role::Detail,
                format!("A sample of the batch shrinks by {percent}% with {codec}."),
            ),
            // These only change other sentences.
            RefusalNote::Placeholders
            | RefusalNote::MainTopicCompresses(..)
            | RefusalNote::Software(_) => continue,
        };
        message.push(role, text);
    }
}

/// Adds the facts of a note to the fields.
fn add_fields(note: &RefusalNote, library: Option<Library>, message: &mut Message) {
    let Message { details, notes, .. } = message;
    let mut about_client = |field, count| {
        details.add_number(field, count);
        if let Some(library) = library {
            details.add(Field::Library, library.label());
        }
    };
    match note {
        RefusalNote::BatchFails(records) | RefusalNote::LaterRecordsFail(records) => {
            about_client(Field::CollateralRecords, *records);
        }
        RefusalNote::WaitingRecordsFail => about_client(Field::ProducerStops, 1),
        RefusalNote::ProducerStops(_) => {
            about_client(Field::ProducerStops, 1);
            notes.insert(Note::Sequenced);
        }
        RefusalNote::TransactionFails => _ = details.add_number(Field::ProducerStops, 1),
        RefusalNote::Diverted(records @ 1..) => {
            _ = details.add_number(Field::DivertedRecords, *records)
        }
        RefusalNote::NotDiverted {
            kind,
            side_topic,
            needed_bytes,
            ..
        } => {
            notes.extend([Note::NotDiverted, *kind]);
            details.add_number(Field::SideTopicBytes, *needed_bytes);
            if let Some(topic) = side_topic {
                details.add(Field::SideTopic, topic);
            }
        }
        RefusalNote::Unsplittable => _ = notes.insert(Note::Unsplittable),
        RefusalNote::OldFormat => _ = notes.insert(Note::OldFormat),
        RefusalNote::Exempt => _ = notes.insert(Note::Exempt),
        _ => {}
    }
}

/// Describes a diversion. The broker has acknowledged only the copies so far.
fn describe_diversion(records: u64, side_topic: &str, has_placeholders: bool) -> String {
    let placeholders = if has_placeholders {
        ", and consumers see a placeholder for each diverted record"
    } else {
        ""
    };
    format!(
        "{} went to {side_topic} instead. Unless the broker refuses the rest of the batch, the producer is told that all of it \
         was delivered{placeholders}.",
        counted(records, "record")
    )
}

/// Advises how to keep the records that fail with a batch, the safest way first. `action` is the
/// action that would help.
fn advise_protection(refusal: &RefusalBuilder<'_>, action: Option<Action>, message: &mut Message) {
    let limit = &refusal.violation.limit;
    if !refusal.is_record_at_fault() {
        if action == Some(Action::Divert) && matches!(limit.gate, Gate::Batch | Gate::Uncompressed)
        {
            message.notes.insert(Note::Divertible);
            let text = "To keep the batch's records, use action: divert, which divides the batch.";
            message.push(Role::Protection, format!("{text} {UNTIL_REDRIVEN}"));
        }
        return;
    }
    if action == Some(Action::Divert) {
        message.notes.insert(Note::Divertible);
        let text = "sizegate check --cluster prints the command that creates the side topic.";
        message.push(Role::Prerequisite, text);
    }
    let action = action.map(|action| match action {
        Action::Divert => format!("use action: divert. {UNTIL_REDRIVEN}"),
        Action::Offload => "use action: offload, which needs an object store.".to_owned(),
        other => format!("use action: {other}."),
    });
    let setting = if matches!(limit.gate, Gate::Record | Gate::Estimate | Gate::Value)
        && limit.value >= MIN_CLIENT_LIMIT_BYTES
        && let Some(setting) = refusal.library.and_then(Library::record_limit_setting)
    {
        Some(format!(
            "set {setting}={} in the producer, but only if the application skips a record that its library rejects: some \
             retry it forever.",
            limit.value
        ))
    } else {
        None
    };
    let mut ways = action.into_iter().chain(setting);
    if let Some(first) = ways.next() {
        message.push(
            Role::Protection,
            format!("To protect the other records, {first}"),
        );
    }
    if let Some(second) = ways.next() {
        message.push(Role::Alternative, format!("Or {second}"));
    }
}

fn cannot_offload(max_bytes: u64) -> String {
    format!(
        "The batch cannot be offloaded, because it decompresses to more than {} bytes, a quarter of the memory budget.",
        grouped(max_bytes)
    )
}

/// Explains that the topic named `outliving` prevents offloading, and what to change.
pub fn not_offloaded(outliving: &str, why: &Outliving) -> String {
    match why.room_bytes {
        None if why.is_forever => format!(
            "No value is offloaded, because {outliving} can keep records for longer than any store keeps objects: set \
             claim_check.reference_store."
        ),
        None => format!(
            "No value is offloaded, because {outliving} keeps records for longer than the store keeps objects: set \
             claim_check.reference_store, or extend the store's expiry and then claim_check.retention."
        ),
        Some(bytes) => format!(
            "A record above {} bytes is not offloaded, because its dead letter would not fit {outliving}, which outlives the \
             store's objects: raise that topic's max.message.bytes, or set claim_check.reference_store.",
            grouped(bytes)
        ),
    }
}

/// Explains why a compressed batch is not offloaded, and what to change.
pub fn too_large_to_offload(max_bytes: u64) -> String {
    format!("{} {MAKE_ROOM_TO_OFFLOAD}", cannot_offload(max_bytes))
}

impl RefusalBuilder<'_> {
    fn is_record_at_fault(&self) -> bool {
        let facts = self.facts.as_ref();
        facts.is_some_and(|facts| is_record_at_fault(&self.violation, facts))
    }
}
