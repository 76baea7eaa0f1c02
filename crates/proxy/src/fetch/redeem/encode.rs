//! Compresses a redeemed batch again, with a codec that its consumer can read.

use bytes::Bytes;
use sizegate_policy::Library;
use sizegate_protocol::codec::Encoding;
use sizegate_protocol::count::total;
use sizegate_store::ValueReader;
use sizegate_ticket::{Delivery, OpenBatch, RewriteError, attach_permit};

use crate::client::ClientInfo;

/// The first version of Fetch whose response may contain zstd (KIP-110).
const FIRST_ZSTD_VERSION: i16 = 10;
/// The version of Fetch that kafkajs and aiokafka use. Neither names its software, and their client
/// ids are arbitrary.
const KAFKAJS_VERSION: i16 = 11;

/// The codecs that a consumer is assumed to read. It receives gzip in place of any other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Codecs {
    All,
    WithoutZstd,
    /// The client's library needs optional packages for the other codecs.
    Gzip,
}

impl Codecs {
    /// Returns the codecs of a client that sends this version of Fetch.
    pub(crate) fn of(client: &ClientInfo, version: i16) -> Self {
        match client.library() {
            Some(Library::Kafkajs | Library::KafkaPython | Library::Aiokafka) => Self::Gzip,
            None if version == KAFKAJS_VERSION && client.software.is_none() => Self::Gzip,
            _ if version < FIRST_ZSTD_VERSION => Self::WithoutZstd,
            _ => Self::All,
        }
    }

    const fn encoding(self, stored: Encoding) -> Encoding {
        match (self, stored) {
            (_, Encoding::None) => Encoding::None,
            (Self::Gzip, _) | (Self::WithoutZstd, Encoding::Zstd) => Encoding::Gzip,
            (Self::All | Self::WithoutZstd, _) => stored,
        }
    }
}

/// Returns the size of a record in the response at most. Every codec expands incompressible data by
/// less than 0.1%.
pub(super) fn max_encoded_bytes(batch: &OpenBatch, record_bytes: u64) -> u64 {
    match batch.encoding() {
        Encoding::None => record_bytes,
        _ => record_bytes.saturating_add(record_bytes / 1000),
    }
}

/// Builds the batch for a consumer from the first `records` records. Without memory for the
/// compressed copy, the batch is sent uncompressed, which needs none.
pub(super) fn encode(
    batch: &OpenBatch,
    records: u32,
    deliveries: &[(u32, Delivery)],
    codecs: Codecs,
    memory: &ValueReader,
) -> Result<Vec<Bytes>, RewriteError> {
    let encoding = codecs.encoding(batch.encoding());
    let values = deliveries.iter().map(|(_, delivery)| match delivery {
        Delivery::Redeemed(bytes) | Delivery::Explained(bytes) => bytes.len(),
        Delivery::LeftOut => 0,
    });
    let input_bytes = total([batch.records().len(), values.sum()]) as u64;
    let permit = match encoding {
        Encoding::None => None,
        // The encoder for a single block also buffers its input.
        Encoding::SnappyRaw => memory.try_reserve(input_bytes.saturating_mul(2)),
        _ => memory.try_reserve(input_bytes),
    };
    let Some(reservation) = permit else {
        return batch.deliver_as(Encoding::None, records, deliveries);
    };
    let mut pieces = batch.deliver_as(encoding, records, deliveries)?;
    if let Some(payload) = pieces.last_mut() {
        let permit = memory.try_reserve(payload.len() as u64);
        *payload = attach_permit(payload.clone(), permit.unwrap_or(reservation));
    }
    Ok(pieces)
}
