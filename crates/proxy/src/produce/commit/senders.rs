//! Notes the senders of large records, from the sizes that a batch's verdict or sample has already
//! shown.

use std::time::SystemTime;

use sizegate_policy::Size;
use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_telemetry::{MIN_SENDER_BYTES, Sender, TopicMetrics};

use crate::client::ClientInfo;
use crate::produce::state::Measured;

/// Notes the sender of a batch that is as the client sent it, if it is known to hold a large
/// record.
#[inline]
pub(crate) fn note_batch(metrics: &TopicMetrics, measured: &Measured, client: &ClientInfo) {
    let facts = &measured.facts;
    if facts
        .uncompressed
        .is_some_and(|size| size.bytes() > MIN_SENDER_BYTES)
        || facts.seen.is_some()
    {
        note_largest(metrics, measured, client);
    }
}

/// Notes the largest record of a batch, regardless of the batch's size.
pub(crate) fn note_largest(metrics: &TopicMetrics, measured: &Measured, client: &ClientInfo) {
    note_record(metrics, largest_record(measured), client);
}

/// Notes a record's size, and its sender if the record is large.
pub(super) fn note_record(metrics: &TopicMetrics, size: Size, client: &ClientInfo) {
    metrics.sent_record(size.bytes(), matches!(size, Size::Exact(_)));
    if size.bytes() >= MIN_SENDER_BYTES {
        metrics.add_sender(Sender {
            client_id: client.client_id_text().to_owned(),
            principal: client.principal.as_deref().map(str::to_owned),
            software: client.software_text(),
            address: client.address.to_string(),
            size_bytes: size.bytes(),
            at_least: matches!(size, Size::AtLeast(_)),
            at: SystemTime::now(),
        });
    }
}

/// Returns the size of a batch's largest record. In an unopened batch, that record has at least the
/// average size.
fn largest_record(measured: &Measured) -> Size {
    let facts = measured.facts_for_report();
    let all_bytes = facts
        .uncompressed
        .map_or(0, Size::bytes)
        .saturating_sub(BATCH_HEADER_BYTES as u64);
    match (facts.largest, facts.uncompressed) {
        (Some(largest), _) => Size::Exact(largest.record_bytes),
        (None, Some(Size::Exact(_))) if facts.records == 1 && measured.header.magic == 2 => {
            Size::Exact(all_bytes)
        }
        (None, _) => {
            let average_bytes = all_bytes.checked_div(facts.records.unsigned_abs().into());
            Size::AtLeast(
                average_bytes
                    .max(facts.seen.map(|seen| seen.record_bytes))
                    .unwrap_or(0),
            )
        }
    }
}
