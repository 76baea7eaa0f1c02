//! Derives the sizes of the refused record from an error message.

use sizegate_protocol::vocabulary::{Field, Gate};

use super::reader::{Fact, Found};
use super::table::Suspect;
use crate::explain::clients::client_limit;
use crate::explain::record::{BATCH_HEADER_BYTES, smallest};
use crate::explain::{EstimatedRecord, Question};

/// The most that a request or a response adds to its only batch.
const FRAME_OVERHEAD_BYTES: u64 = 1024;

/// Sets the sizes that the message implies.
pub(super) fn add_sizes(found: &Found, question: &mut Question) {
    if !describes_a_record(found) {
        return;
    }
    question.key_bytes = key_bytes(found);
    question.headers_bytes = headers_bytes(found);
    if is_averaged(found) {
        let records = u32::try_from(records(found)).ok();
        question.records = records.filter(|records| *records > 1);
    }
    // The value takes the rest, so it depends on the sizes above.
    question.value_bytes = value_bytes(found, question);
    question.compressed_bytes = compressed_bytes(found);
}

fn describes_a_record(found: &Found) -> bool {
    let is_of_batch = match found.gate() {
        Some(Gate::Frame) => has_one_batch(found),
        Some(Gate::Config) => false,
        _ => true,
    };
    is_of_batch && !found.is_unreadable() && !found.hides_records() && !found.lacks_basis()
}

/// Returns whether one batch accounts for a request or a response, which can hold any number.
fn has_one_batch(found: &Found) -> bool {
    let Some(batch_bytes) = found.number(Field::BatchBytes) else {
        return false;
    };
    let max_bytes = batch_bytes.saturating_add(FRAME_OVERHEAD_BYTES);
    found.size().is_none_or(|bytes| bytes <= max_bytes)
}

fn key_bytes(found: &Found) -> Option<u64> {
    if found.gate() == Some(Gate::Key) {
        return found.size();
    }
    let large_bytes = found.number(Field::LargeKeyBytes);
    let bytes = large_bytes.or(found.number(Field::KeyBytes));
    bytes.filter(|bytes| *bytes > 0)
}

fn headers_bytes(found: &Found) -> Option<u64> {
    if found.gate() == Some(Gate::Headers) {
        return found.size();
    }
    found.number(Field::LargeHeadersBytes)
}

fn records(found: &Found) -> u64 {
    found.number(Field::Records).unwrap_or(1)
}

/// Returns whether the question is about a batch of equal records.
fn is_averaged(found: &Found) -> bool {
    // A sample's bound grows with the length that one record declares, and an average would hide
    // that record.
    let is_of_one = uncompressed_bound(found).is_some() && found.is_of_unnamed_record();
    found.is_total() && !is_of_one || found.gate() == Some(Gate::Codec)
}

/// Returns whether the question is about the whole batch. Its sizes say nothing about one of its
/// records, but new limits must allow them if they are too large as well.
fn is_whole(found: &Found) -> bool {
    records(found) == 1
        || !found.is_alone() && !found.gate().is_some_and(Gate::is_per_record)
        || found.lists(Field::AlsoGates, Gate::Uncompressed.label())
}

fn batch_bytes(found: &Found) -> Option<u64> {
    if !is_whole(found) {
        return None;
    }
    found.number(Field::BatchBytes)
}

/// Returns the lower bound on the batch's uncompressed size. It is ignored if the message names one
/// record among several, whose size says more.
fn uncompressed_bound(found: &Found) -> Option<u64> {
    if records(found) != 1 && !found.is_total() {
        return None;
    }
    found.number(Field::UncompressedAtLeastBytes)
}

fn uncompressed_bytes(found: &Found) -> Option<u64> {
    if !is_whole(found) {
        return None;
    }
    let stated = found.number(Field::UncompressedBytes);
    let stated = stated.or(uncompressed_bound(found));
    if found.is_compressed() {
        return stated;
    }
    stated.or(batch_bytes(found))
}

fn record_bytes(found: &Found) -> Option<u64> {
    found.fact_bytes(Fact::Encoded).or(found.blamed_bytes())
}

fn value_bytes(found: &Found, question: &Question) -> Option<u64> {
    if let Some(bytes) = found.fact_bytes(Fact::Payload) {
        return Some(bytes);
    }
    let size = found.size();
    let at_gate = |gate: Gate| fit_value(question, size, |record| record.size_at(gate));
    let uncompressed = uncompressed_bytes(found);
    let record = record_bytes(found);
    let value = match (found.suspects, found.gate()) {
        ([Suspect::Producer | Suspect::Buffer], _) => fit_value(question, size, |record| {
            client_limit(question, record).map_or(record.estimate_bytes, |own| own.size_bytes)
        }),
        ([Suspect::Topic(_)], _) => fit_value(question, size, |record| record.batch_bytes),
        _ if uncompressed.is_some() => {
            fit_value(question, uncompressed, |it| it.uncompressed_bytes)
        }
        _ if record.is_some() => fit_value(question, record, |it| it.record_bytes),
        (_, Some(Gate::Key | Gate::Headers)) => None,
        (_, Some(gate)) => at_gate(gate),
        (_, None) => fit_value(question, batch_bytes(found), |it| it.uncompressed_bytes),
    };
    // The size measured at the gate can imply a larger value than a lower bound on the whole batch
    // does.
    match found.gate() {
        Some(gate @ (Gate::Record | Gate::Estimate | Gate::Value)) => value.max(at_gate(gate)),
        _ => value,
    }
}

/// Returns the smallest value with which the question's record measures at least `bytes`.
fn fit_value(
    question: &Question,
    bytes: Option<u64>,
    measure: impl Fn(&EstimatedRecord) -> u64,
) -> Option<u64> {
    let bytes = bytes?;
    let mut sized = question.clone();
    Some(smallest(bytes, |value_bytes| {
        sized.value_bytes = Some(value_bytes);
        measure(&EstimatedRecord::of(&sized)) >= bytes
    }))
}

fn compressed_bytes(found: &Found) -> Option<u64> {
    let wire_bytes = if found.is_compressed() {
        batch_bytes(found)
    } else {
        None
    };
    // franz-go states the size without the batch's header.
    let by_franz = found
        .fact_bytes(Fact::Compressed)
        .filter(|bytes| Some(*bytes) != record_bytes(found))
        .map(|bytes| bytes.saturating_add(BATCH_HEADER_BYTES));
    let bytes = wire_bytes.or(by_franz);
    bytes.filter(|bytes| *bytes >= BATCH_HEADER_BYTES)
}
