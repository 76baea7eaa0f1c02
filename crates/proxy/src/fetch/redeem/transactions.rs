//! Identifies the batches of aborted transactions, which a `read_committed` consumer discards.

use std::collections::HashSet;

use sizegate_protocol::batch::{BatchHeader, is_abort_marker};
use sizegate_protocol::wire::fetch_response::AbortedTransaction;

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
