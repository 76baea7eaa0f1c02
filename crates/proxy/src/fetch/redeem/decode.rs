//! Decompresses the batches of a response that may contain tickets, within the memory for values.
//!
//! A compressed batch is decompressed once, searched, and opened if the header's name occurs. Only
//! a batch above [`MAX_DIRECT_BYTES`] is first searched without keeping the output, because its
//! memory must be reserved. Batches without tickets are remembered for all consumers.
//!
//! A batch is **urgent** if the broker may archive its records unless this response delivers them.
//! It is never deferred for time. If the memory for values is full, it uses a small reserve, and
//! beyond that it waits ahead of all reads.

use std::sync::Arc;

use bytes::Bytes;
use sizegate_protocol::batch::is_crc_valid;
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::inspect::CompressedRecords;
use sizegate_ticket::{MAX_SEARCHED_BYTES, OpenBatch, has_header_name, search};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::job::{CandidateBatch, TicketSign};
use crate::claims::{BatchId, Claims};
use crate::cpu::Cpu;
use crate::memory::large_buffers::LARGE_BUFFERS;

/// The maximum number of bytes of a response that are kept decompressed without a reservation, so
/// that small batches never wait behind large values.
const MAX_UNRESERVED_BYTES: u64 = 64 * 1024;
/// The maximum that is decompressed before its memory is reserved. The number of concurrent decodes
/// bounds the total.
const MAX_DIRECT_BYTES: u64 = 4 * 1024 * 1024;

/// The result of looking into a batch.
pub(super) enum Decoded {
    /// The batch has no tickets, or cannot be opened: sizegate offloads only from batches that it
    /// can open.
    Ordinary,
    /// The name of the ticket header occurs in the batch.
    Open(OpenBatch),
    /// There is no time or memory for the batch at the moment.
    Deferred,
    /// The batch needs more memory than the budget allows.
    TooLarge,
}

/// The memory that a response has to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shortage {
    pub bytes: u64,
    /// Whether it is for all urgent batches so far, instead of for the first batch.
    pub is_urgent: bool,
}

/// The memory that a response has waited for.
pub(super) struct Reserved {
    /// The part that no batch uses yet.
    pub left: Shortage,
    pub permit: Arc<OwnedSemaphorePermit>,
}

/// The decoder for the batches of one response.
pub(super) struct BatchDecoder<'a> {
    claims: &'a Claims,
    cpu: &'a Cpu,
    decoders: &'a mut Decoders,
    /// The time after which only the first compressed batch is searched.
    stop_at: Instant,
    has_searched: bool,
    /// Whether a batch has needed memory. Only the first one may wait for it.
    has_needed_memory: bool,
    unreserved_bytes: u64,
    /// The limit of the current [`Self::peek`].
    max_peeked_bytes: Option<u64>,
    reserved: Option<Reserved>,
    /// The size of the urgent batches that have needed memory.
    urgent_bytes: u64,
    pub shortage: Option<Shortage>,
}

impl<'a> BatchDecoder<'a> {
    pub(super) fn new(
        claims: &'a Claims,
        cpu: &'a Cpu,
        decoders: &'a mut Decoders,
        stop_at: Instant,
        reserved: Option<Reserved>,
    ) -> Self {
        Self {
            claims,
            cpu,
            decoders,
            stop_at,
            has_searched: false,
            has_needed_memory: false,
            unreserved_bytes: MAX_UNRESERVED_BYTES,
            max_peeked_bytes: None,
            reserved,
            urgent_bytes: 0,
            shortage: None,
        }
    }

    /// Looks into one of the batches in `records`, and updates its `kind`.
    pub(super) fn decode(
        &mut self,
        records: &Bytes,
        batch: &mut CandidateBatch,
        is_urgent: bool,
    ) -> Decoded {
        if matches!(batch.kind, TicketSign::Absent) {
            return Decoded::Ordinary;
        }
        let bytes = records.slice(batch.range.clone());
        let mut opened = None;
        if let TicketSign::Unsearched(id) = batch.kind {
            // Check again: another consumer may have searched this batch meanwhile.
            if self.claims.ticket_free().contains(id) {
                return Decoded::Ordinary;
            }
            let is_first = !std::mem::replace(&mut self.has_searched, true);
            if !is_first && !is_urgent && Instant::now() >= self.stop_at {
                return Decoded::Deferred;
            }
            let max_bytes = MAX_DIRECT_BYTES.min(self.claims.max_opened_bytes());
            let kind;
            (kind, opened) = search_and_open(batch, &bytes, max_bytes, self.decoders);
            if let Some(given_up) = self.given_up() {
                return given_up;
            }
            batch.kind = kind;
            self.remember(id, batch, &bytes);
        }
        let TicketSign::Marked { decoded_bytes } = batch.kind else {
            return Decoded::Ordinary;
        };
        let permit = match self.reserve(decoded_bytes, is_urgent) {
            Ok(permit) => permit,
            Err(decoded) => return decoded,
        };
        match opened.or_else(|| OpenBatch::open(&bytes, u64::MAX, self.decoders).ok()) {
            Some(batch) => Decoded::Open(batch.with_permit(permit)),
            None => self.given_up().unwrap_or(Decoded::Ordinary),
        }
    }

    /// Like [`Self::decode`], for a batch that nobody has asked for and that is dropped before the
    /// next one. It reserves nothing, so it neither waits nor evicts, and is deferred if it needs
    /// more than `max_bytes`.
    pub(super) fn peek(
        &mut self,
        records: &Bytes,
        batch: &mut CandidateBatch,
        max_bytes: u64,
    ) -> Decoded {
        self.max_peeked_bytes = Some(max_bytes);
        let decoded = self.decode(records, batch, false);
        self.max_peeked_bytes = None;
        decoded
    }

    /// Returns the result for a batch whose decode was given up, and therefore says nothing about
    /// it.
    fn given_up(&mut self) -> Option<Decoded> {
        self.decoders.shortage()?;
        Some(if self.cpu.skip_if_never_fits(self.decoders) {
            Decoded::TooLarge
        } else {
            Decoded::Deferred
        })
    }

    /// Remembers a batch without tickets. A damaged copy says nothing about the stored batch.
    fn remember(&self, id: BatchId, batch: &CandidateBatch, bytes: &[u8]) {
        if let (TicketSign::Absent, Some(header)) = (batch.kind, &batch.header)
            && is_crc_valid(header, bytes)
        {
            self.claims.ticket_free().insert(id);
        }
    }

    /// Reserves the memory for a batch's records, if they need a reservation.
    fn reserve(
        &mut self,
        bytes: u64,
        is_urgent: bool,
    ) -> Result<Option<Arc<OwnedSemaphorePermit>>, Decoded> {
        if let Some(max_bytes) = self.max_peeked_bytes {
            return (bytes <= max_bytes)
                .then_some(None)
                .ok_or(Decoded::Deferred);
        }
        let is_first = !self.has_needed_memory;
        if bytes <= self.unreserved_bytes {
            self.has_needed_memory |= bytes > 0;
            self.unreserved_bytes.decrease_by(bytes);
            return Ok(None);
        }
        if bytes > self.claims.max_opened_bytes() {
            return Err(Decoded::TooLarge);
        }
        self.has_needed_memory = true;
        if is_urgent {
            self.urgent_bytes.increase_by(bytes);
        }
        if let Some(Reserved { left, permit }) = &mut self.reserved
            && left.is_urgent == is_urgent
            && bytes <= left.bytes
        {
            left.bytes.decrease_by(bytes);
            return Ok(Some(Arc::clone(permit)));
        }
        let mut permit = self.claims.handle().values().try_reserve(bytes);
        if permit.is_none() && is_urgent {
            permit = self.claims.try_use_reserve(bytes);
        }
        if permit.is_none() && (is_first || is_urgent) {
            let bytes = if is_urgent { self.urgent_bytes } else { bytes };
            if bytes <= self.claims.max_opened_bytes() {
                self.shortage = Some(Shortage { bytes, is_urgent });
            }
        }
        permit
            .map(|permit| Some(Arc::new(permit)))
            .ok_or(Decoded::Deferred)
    }
}

/// Searches a compressed batch for the header's name. Also opens it if the name occurs and it has
/// at most `max_bytes`.
fn search_and_open(
    batch: &CandidateBatch,
    bytes: &Bytes,
    max_bytes: u64,
    decoders: &mut Decoders,
) -> (TicketSign, Option<OpenBatch>) {
    let records = batch
        .header
        .as_ref()
        .and_then(|header| CompressedRecords::of(header, bytes))
        .filter(|compressed| compressed.max_bytes() <= max_bytes)
        .and_then(|compressed| LARGE_BUFFERS.decompress(&compressed, decoders));
    let Some(records) = records else {
        let found = search(bytes, &mut { MAX_SEARCHED_BYTES }, decoders);
        return (found.into(), None);
    };
    let decoded_bytes = records.len() as u64;
    let opened =
        has_header_name(&records).then(|| OpenBatch::from_decompressed(bytes, records.freeze()));
    match opened {
        Some(Ok(opened)) => (TicketSign::Marked { decoded_bytes }, Some(opened)),
        Some(Err(_)) | None => (TicketSign::Absent, None),
    }
}
