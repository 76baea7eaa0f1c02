//! Identifies the batches of aborted transactions, which a `read_committed` consumer discards.

use std::collections::HashSet;

use sizegate_protocol::batch::{BatchHeader, RecordCursor};
use sizegate_protocol::wire::fetch_response::Aborted;
use sizegate_protocol::wire::record_batch::BATCH_HEADER_BYTES;

/// Follows transactions as a consumer does (`CompletedFetch`): which batches it will leave out.
pub(super) struct Transactions<'a> {
    /// By ascending first offset.
    to_come: std::vec::IntoIter<&'a Aborted>,
    next: Option<&'a Aborted>,
    aborted: HashSet<i64>,
}

impl<'a> Transactions<'a> {
    pub(super) fn new(aborted: &'a [Aborted]) -> Self {
        let mut sorted: Vec<&Aborted> = aborted.iter().collect();
        sorted.sort_by_key(|aborted| aborted.first_offset);
        let mut to_come = sorted.into_iter();
        let next = to_come.next();
        Self {
            to_come,
            next,
            aborted: HashSet::new(),
        }
    }

    pub(super) fn is_aborted(&mut self, header: &BatchHeader, batch: &[u8]) -> bool {
        let delta = i64::from(header.last_offset_delta);
        let last_offset = header.base_offset.saturating_add(delta);
        while let Some(begun) = self.next.filter(|next| next.first_offset <= last_offset) {
            self.aborted.insert(begun.producer_id);
            self.next = self.to_come.next();
        }
        if header.is_control() {
            if is_abort_marker(batch) {
                self.aborted.remove(&header.producer_id);
            }
            return false;
        }
        header.is_transactional() && self.aborted.contains(&header.producer_id)
    }
}

/// The key of a control record is its version and its type: 0 is ABORT (`ControlRecordType`). Markers are alone in
/// their batch, and never compressed.
fn is_abort_marker(batch: &[u8]) -> bool {
    let records = batch.get(BATCH_HEADER_BYTES..).unwrap_or_default();
    let first = RecordCursor::new(records, 1).next();
    let key = first.and_then(Result::ok).and_then(|parts| parts.key);
    let kind = key.and_then(|key| records.get(key)?.get(2..4)?.first_chunk());
    kind.is_some_and(|kind| i16::from_be_bytes(*kind) == 0)
}
