//! Derives a question from the facts in an error message.
//!
//! Each party reports the size that it measures, so the record's value is the one that has this size by that measure.

use sizegate_protocol::vocabulary::Gate;

use super::table::{Found, Kind};
use crate::explain::clients::{client_limit, label_of};
use crate::explain::record::BATCH_HEADER_BYTES;
use crate::explain::{EstimatedRecord, Question, with_margin};

/// Returns the question about the record in the message. The fields of `given` take precedence.
pub(super) fn derive(found: &Found, given: &Question) -> Question {
    let mut question = given.clone();
    if question.topic.is_empty() {
        found
            .text("topic")
            .unwrap_or_default()
            .clone_into(&mut question.topic);
    }
    question.client = given
        .client
        .as_deref()
        .and_then(label_of)
        .or(found.text("client"))
        .map(str::to_owned);
    if !given.has_sizes() {
        add_sizes(found, &mut question);
    }
    if !question.has_sizes() {
        return question;
    }
    let Some(own) = client_limit(question.library(), &EstimatedRecord::of(&question)) else {
        return question;
    };
    let (enough, too_little) = (
        Some(with_margin(own.size_bytes)),
        own.size_bytes.saturating_sub(1),
    );
    let (limit, buffer) = match found.kind {
        // A producer that refuses less than its default has a lower limit.
        Kind::Client => (
            found
                .number("limit")
                .or(Some(too_little).filter(|bytes| *bytes < own.default_bytes)),
            None,
        ),
        Kind::BufferMemory => (enough, Some(too_little)),
        Kind::TooLargeAnywhere => (None, None),
        // The producer has sent the record, so its limits are large enough.
        _ => (enough, enough),
    };
    question.max_request_size = given.max_request_size.or(limit);
    question.buffer_memory = given.buffer_memory.or(buffer);
    question
}

fn add_sizes(found: &Found, question: &mut Question) {
    let (size, library) = (found.number("size"), question.library());
    let gate = found.text("gate").and_then(Gate::from_label);
    question.key_bytes = found.number("key").filter(|bytes| *bytes > 0);
    match gate {
        Some(Gate::Key) => question.key_bytes = size,
        Some(Gate::Headers) => question.headers_bytes = size,
        _ => {}
    }
    let records = found.number("records").unwrap_or(1);
    let is_compressed = found.text("codec").is_some_and(|codec| codec != "none");
    // The sizes of a batch say nothing about one of its records.
    let is_whole = records == 1
        || found.text("alone").is_none()
            && matches!(
                gate,
                None | Some(Gate::Batch | Gate::Uncompressed | Gate::Ratio | Gate::Codec)
            );
    let batch = found.number("batch").filter(|_| is_whole);
    let uncompressed = found
        .number("uncompressed")
        .or(batch.filter(|_| !is_compressed))
        .filter(|_| is_whole);
    if found.text("many").is_some() {
        question.records = u32::try_from(records).ok().filter(|records| *records > 1);
    }
    let fit = |bytes: Option<u64>, measure: &dyn Fn(&EstimatedRecord) -> u64| {
        Some(value_with(question, bytes?, measure))
    };
    let value = match (found.kind, gate) {
        (Kind::Client | Kind::BufferMemory, _) => fit(size, &|record| {
            client_limit(library, record).map_or(record.estimate_bytes, |own| own.size_bytes)
        }),
        (Kind::TooLarge, _) => fit(found.number("record"), &|record| record.record_bytes),
        (Kind::Request, _) | (_, Some(Gate::Frame)) => fit(size, &|record| record.request_bytes),
        (Kind::Response, _) | (_, Some(Gate::Config)) => None,
        _ if uncompressed.is_some() => fit(uncompressed, &|record| record.uncompressed_bytes),
        (_, Some(Gate::Key | Gate::Headers)) => None,
        (_, Some(gate)) => fit(size, &|record| record.size_at(gate)),
        (_, None) => fit(batch, &|record| record.uncompressed_bytes),
    };
    question.value_bytes = found.number("value").or(value);
    let by_franz = found
        .number("compressed")
        .filter(|bytes| Some(*bytes) != found.number("record"));
    let compressed = batch
        .filter(|_| is_compressed)
        .or(by_franz.map(|bytes| bytes.saturating_add(BATCH_HEADER_BYTES)));
    question.compressed_bytes = compressed.filter(|bytes| *bytes >= BATCH_HEADER_BYTES);
}

/// Returns the smallest value with which the record measures at least `bytes`.
fn value_with(question: &Question, bytes: u64, measure: &dyn Fn(&EstimatedRecord) -> u64) -> u64 {
    let (mut question, mut low, mut high) = (question.clone(), 0_u64, bytes);
    while low < high {
        let middle = low.midpoint(high);
        question.value_bytes = Some(middle);
        match measure(&EstimatedRecord::of(&question)) < bytes {
            true => low = middle.saturating_add(1),
            false => high = middle,
        }
    }
    low
}
