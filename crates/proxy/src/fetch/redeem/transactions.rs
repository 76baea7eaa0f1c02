//! Identifies the batches of aborted transactions, which a `read_committed` consumer discards.

use std::collections::HashSet;

use sizegate_protocol::batch::{BatchHeader, RecordCursor};
use sizegate_protocol::wire::fetch_response::AbortedTransaction;
use sizegate_protocol::wire::record_batch::BATCH_HEADER_BYTES;

/// A tracker of aborted transactions that follows the Java consumer's `CompletedFetch`.
pub(super) struct Transactions<'a> {
    /// The transactions that have not started yet, by ascending first offset.
    upcoming: std::vec::IntoIter<&'a AbortedTransaction>,
    next: Option<&'a AbortedTransaction>,
    aborted: HashSet<i64>,
}

impl<'a> Transactions<'a> {
    pub(super) fn new(aborted: &'a [AbortedTransaction]) -> Self {
        let mut sorted: Vec<&AbortedTransaction> = aborted.iter().collect();
        sorted.sort_by_key(|aborted| aborted.first_offset);
        let mut upcoming = sorted.into_iter();
        let next = upcoming.next();
        Self {
            upcoming,
            next,
            aborted: HashSet::new(),
        }
    }

    pub(super) fn is_aborted(&mut self, header: &BatchHeader, batch: &[u8]) -> bool {
        let delta = i64::from(header.last_offset_delta);
        let last_offset = header.base_offset.saturating_add(delta);
        while let Some(started) = self.next.filter(|next| next.first_offset <= last_offset) {
            self.aborted.insert(started.producer_id);
            self.next = self.upcoming.next();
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

/// Returns whether a control batch is an abort marker. A control record's key is its version and its type, where 0 is
/// ABORT (`ControlRecordType`). A marker is alone in its batch and never compressed.
fn is_abort_marker(batch: &[u8]) -> bool {
    let records = batch.get(BATCH_HEADER_BYTES..).unwrap_or_default();
    let first = RecordCursor::new(records, 1).next();
    let key = first.and_then(Result::ok).and_then(|parts| parts.key);
    let kind = key.and_then(|key| records.get(key)?.get(2..4)?.first_chunk());
    kind.is_some_and(|kind| i16::from_be_bytes(*kind) == 0)
}
