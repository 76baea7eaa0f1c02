//! Derives a question from the facts in an error message.
//!
//! Each party reports the size that it measures, so the record's value is the one that has this
//! size by that measure.

use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Field, Note};

use super::Mistake;
use super::reader::{Fact, Found, can_write, library_behind};
use super::sizes::add_sizes;
use super::table::Suspect;
use crate::explain::clients::{label_of, library_of};
use crate::explain::record::BATCH_HEADER_BYTES;
use crate::explain::{EstimatedRecord, Producer, Question};

/// Returns the question about the record in the message. The fields of `given` take precedence.
pub(super) fn derive(found: &Found, given: &Question) -> Question {
    let text = |field| found.text(field).map(str::to_owned);
    let mut question = given.clone();
    if question.topic.is_empty() {
        question.topic = text(Field::Topic).unwrap_or_default();
    }
    question.client = given
        .client
        .as_deref()
        .and_then(label_of)
        .or(sender(found, given))
        .map(str::to_owned);
    question.client_id = given
        .client_id
        .clone()
        .or_else(|| found.fact(Fact::ClientId).map(str::to_owned));
    if !given.has_sizes() {
        add_sizes(found, &mut question);
    }
    if question.has_sizes() && (!given.has_sizes() || completes_message(found, &question)) {
        question.compressed_bytes = question
            .compressed_bytes
            .or(max_compressed_bytes(found, &question));
    }
    let is_suspect = found.suspects.contains(&Suspect::Producer);
    if is_suspect {
        question.max_request_size = given.max_request_size.or(found.number(Field::LimitBytes));
    }
    let refused_batch_bytes = if given.has_sizes() {
        None
    } else {
        found.refused_batch_bytes()
    };
    question.producer = Producer {
        compression: text(Field::Codec),
        idempotent: is_idempotent(found),
        software: found.software().map(str::to_owned),
        // Another party's error shows that the producer's limits are large enough, but not what
        // they are.
        skips_own_limits: !is_suspect && given.max_request_size.is_none(),
        principal: None,
        has_old_format: found.notes(Note::OldFormat),
        refused_batch_bytes,
        refused_batch_records: refused_batch_bytes.and(found.number(Field::Records)),
        refused_largest_bytes: if found.is_total() {
            refused_batch_bytes.and(found.number(Field::LargestBytes))
        } else {
            None
        },
    };
    question
}

/// Returns the client that the message identifies. If the user's `software` belongs to another
/// library, returns that library.
fn sender(found: &Found, given: &Question) -> Option<&'static str> {
    let software = given.producer.software.as_deref();
    let Some(library) = software.and_then(|software| library_of("", Some(software))) else {
        return found.client;
    };
    let client = found
        .client
        .filter(|client| library_behind(client) == Some(library));
    client.or(Some(library.label()))
}

/// Returns the fields of `given` that the message contradicts. `question` is the result of
/// [`derive()`].
pub(super) fn contradictions(found: &Found, given: &Question, question: &Question) -> Vec<Mistake> {
    let names = [
        (
            "topic",
            "topic",
            Some(&*given.topic),
            found.text(Field::Topic),
        ),
        (
            "client_id",
            "client id",
            given.client_id.as_deref(),
            found.fact(Fact::ClientId),
        ),
    ];
    let names = names
        .into_iter()
        .filter_map(|(field, what, given, stated)| {
            let (given, stated) = given
                .zip(stated)
                .filter(|(given, stated)| !given.is_empty() && !stated.is_empty())?;
            // Whitespace was removed from the message, so compare without spaces.
            let text =
                format!("The message names the {what} {stated}, but this answer is for {given}.");
            (given.replace(' ', "") != stated).then_some(Mistake { field, text })
        });
    let foreign = question
        .client
        .as_deref()
        .filter(|client| !can_write(client, &found.libraries));
    let library = foreign
        .zip(found.client)
        .map(|(given_client, stated)| Mistake {
            field: if given.client.is_some() {
                "client"
            } else {
                "software"
            },
            text: format!(
                "The message comes from {stated}, but this answer is for {given_client}."
            ),
        });
    names
        .chain(library)
        .chain(size_mismatch(found, given))
        .collect()
}

/// Returns a mistake if the message is about one record and the given sizes do not match it. A
/// message about several records contradicts no size, because a small record also fails with its
/// batch.
fn size_mismatch(found: &Found, given: &Question) -> Option<Mistake> {
    let is_of_one = found.number(Field::Records) == Some(1)
        || matches!(found.suspects, [Suspect::Producer | Suspect::Buffer]);
    let stated = derive(found, &given.without_sizes());
    if !is_of_one || given.value_bytes.is_none() || stated.value_bytes.is_none() {
        return None;
    }
    let stated_bytes = EstimatedRecord::of(&stated).record_bytes;
    let given_bytes = EstimatedRecord::of(given).record_bytes;
    // Users round sizes, and leave out keys and headers.
    let is_close = given_bytes.abs_diff(stated_bytes) <= stated_bytes / 10;
    if is_close || found.is_inexact() && given_bytes > stated_bytes {
        return None;
    }
    let about = if found.is_inexact() {
        "at least"
    } else {
        "about"
    };
    Some(Mistake {
        field: "value_bytes",
        text: format!(
            "The message is about a record of {about} {} bytes, but the given sizes make one of {}.",
            grouped(stated_bytes),
            grouped(given_bytes)
        ),
    })
}

/// Returns whether the user's sizes describe the refused batch, so that its compressed size
/// applies. That requires a message without the exact size. If it has a bound, the sizes may exceed
/// that by a tenth, which is the least margin of a new limit.
fn completes_message(found: &Found, question: &Question) -> bool {
    let refused_bytes = if found.has(Field::AtLeastBytes) {
        found.size()
    } else {
        None
    };
    let bound_bytes = [
        found.number(Field::UncompressedAtLeastBytes),
        found.number(Field::UncompressedBytes),
        found.fact_bytes(Fact::Encoded),
    ]
    .into_iter()
    .fold(refused_bytes.max(found.blamed_bytes()), Option::max);
    let given_bytes = EstimatedRecord::of(question).uncompressed_bytes;
    found.is_inexact()
        && bound_bytes.is_none_or(|bytes| given_bytes <= bytes.saturating_add(bytes / 10))
}

/// Returns what sizegate's message shows about the producer. Sequence numbers are the first
/// obstacle to diverting that it looks for, so any other reason rules them out, or shows that
/// placeholders make them irrelevant.
fn is_idempotent(found: &Found) -> Option<bool> {
    let is_sequenced = found.notes(Note::Sequenced);
    let is_known = is_sequenced
        || found.says(Fact::Diverted)
        || found.notes(Note::NotDiverted)
        || found.notes(Note::Divertible);
    is_known.then_some(is_sequenced)
}

/// Returns the wire size of a compressed batch, if that is a better estimate for one of its records
/// than no compression at all.
fn max_compressed_bytes(found: &Found, question: &Question) -> Option<u64> {
    let useful = BATCH_HEADER_BYTES..EstimatedRecord::of(question).uncompressed_bytes;
    let wire_bytes = found.number(Field::BatchBytes);
    wire_bytes.filter(|bytes| found.is_compressed() && useful.contains(bytes))
}
