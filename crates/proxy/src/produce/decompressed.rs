//! Keeps the decompressed records of a batch on an offloading topic, so that its verdict, the verification of its tickets
//! and its offload share one decode.
//!
//! The records use only spare memory. Without it, each of those steps decodes the batch itself.

use std::sync::Arc;

use bytes::Bytes;
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::inspect::CompressedRecords;

use crate::budget::{Budget, Lease};
use crate::large_buffers::LARGE_BUFFERS;

/// The decompressed records of one batch, and their charge to the budget.
#[derive(Debug, Clone)]
pub(crate) struct Decompressed {
    /// A caller that keeps these longer than `self` must reserve their memory itself.
    pub records: Bytes,
    _lease: Arc<Lease>,
}

impl Decompressed {
    /// Returns `None` if there is no spare memory or the records cannot be decompressed in one piece.
    pub(super) fn new(
        compressed: &CompressedRecords<'_>,
        memory: &Arc<Budget>,
        decoders: &mut Decoders,
    ) -> Option<Self> {
        let lease = memory.try_reserve_spare(usize::try_from(compressed.max_bytes()).ok()?)?;
        let records = LARGE_BUFFERS.decompress(compressed, decoders)?;
        Some(Self {
            records: records.freeze(),
            _lease: Arc::new(lease),
        })
    }
}
