//! Searches a batch for the name of the ticket header without keeping its decompressed records.

use std::ops::ControlFlow;
use std::sync::LazyLock;

use memchr::memmem::Finder;
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader};
use sizegate_protocol::codec::{DecodeOutcome, DecodeSink, Decoders};
use sizegate_protocol::vocabulary::Codec;

use crate::keys::TICKET_HEADER;

/// The maximum that is decompressed of one batch. No replica with a plausible budget offloads from
/// a larger one.
pub const MAX_SEARCHED_BYTES: u64 = 1024 * 1024 * 1024;

/// The result of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchResult {
    /// The batch has no ticket: the name does not occur, or the batch cannot be decoded.
    Absent,
    /// The name occurs, possibly inside a key or value.
    Found {
        /// The memory that opening the batch takes.
        decoded_bytes: u64,
    },
    /// The name does not occur in the part that could be searched.
    Incomplete,
}

/// Searches one whole batch and subtracts the bytes that it decompresses from `budget_bytes`.
pub fn search(batch: &[u8], budget_bytes: &mut u64, decoders: &mut Decoders) -> SearchResult {
    let header = BatchHeader::read(batch).ok();
    let header = header.filter(|header| header.magic == 2 && !header.is_control());
    let (Some(codec), Some(payload)) = (
        header.and_then(|header| header.codec()),
        batch.get(BATCH_HEADER_BYTES..),
    ) else {
        return SearchResult::Absent;
    };
    if codec == Codec::None {
        return if has_header_name(payload) {
            SearchResult::Found { decoded_bytes: 0 }
        } else {
            SearchResult::Absent
        };
    }
    let mut searcher = Searcher::default();
    let end = decoders
        .decoder(codec, *budget_bytes)
        .decode(payload, &mut searcher);
    *budget_bytes = budget_bytes.saturating_sub(searcher.bytes);
    match end {
        // Kafka's readers stop after the last record, so an error after it does not hide a ticket.
        _ if searcher.is_found && end != Ok(DecodeOutcome::OverCap) => SearchResult::Found {
            decoded_bytes: searcher.bytes,
        },
        Ok(DecodeOutcome::OverCap) => SearchResult::Incomplete,
        Ok(DecodeOutcome::Complete | DecodeOutcome::Stopped) | Err(_) => SearchResult::Absent,
    }
}

/// Returns whether the name of the ticket header occurs in uncompressed bytes.
pub fn has_header_name(bytes: &[u8]) -> bool {
    static NAME: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(TICKET_HEADER));
    NAME.find(bytes).is_some()
}

/// A decoder sink that looks for the name of the ticket header.
#[derive(Debug, Default)]
pub struct Searcher {
    /// The end of the previous pieces, for a name that spans two of them.
    overlap: Vec<u8>,
    bytes: u64,
    is_found: bool,
}

impl Searcher {
    /// Returns whether the name has occurred so far.
    pub const fn is_found(&self) -> bool {
        self.is_found
    }
}

impl DecodeSink for Searcher {
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        self.bytes = self.bytes.saturating_add(bytes.len() as u64);
        if !self.is_found {
            let name_bytes = TICKET_HEADER.len();
            self.overlap.extend(bytes.iter().take(name_bytes));
            self.is_found = has_header_name(&self.overlap) || has_header_name(bytes);
            if let Some(end) = bytes.last_chunk::<{ TICKET_HEADER.len() }>() {
                self.overlap.extend(end);
            }
            self.overlap
                .drain(..self.overlap.len().saturating_sub(name_bytes));
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_name_is_found_across_chunk_boundaries() {
        for (text, expected) in [
            ("some bytes before x-claim-check and some after it", true),
            ("some bytes before x-claim-chec, and some after it", false),
        ] {
            for piece_bytes in 1..text.len() {
                let mut searcher = Searcher::default();
                for piece in text.as_bytes().chunks(piece_bytes) {
                    let _ = searcher.piece(piece);
                }
                assert_eq!(searcher.is_found, expected, "{piece_bytes}");
                assert_eq!(searcher.bytes, text.len() as u64);
            }
        }
    }
}
