//! Encodes sizegate's own records as an uncompressed batch of magic 2 (`DefaultRecordBatch`). The
//! broker applies the topic's `compression.type`.

use bytes::Bytes;
use sizegate_protocol::batch::{BatchHeader, Checksum, put_varint};
use sizegate_protocol::wire::record_batch::{
    ATTRIBUTES_AT, BATCH_HEADER_BYTES, LOG_OVERHEAD_BYTES,
};

use super::record::NewRecord;

/// The producer id, epoch and sequence number, by which the broker detects duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProducerIdentity {
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    /// The sequence number of the next record.
    pub(super) sequence: i32,
}

impl ProducerIdentity {
    /// The identity of a producer that is not idempotent.
    pub(super) const NONE: Self = Self {
        producer_id: -1,
        producer_epoch: -1,
        sequence: -1,
    };

    /// Advances the sequence by `records`, wrapping to 0 after `i32::MAX`
    /// (`DefaultRecordBatch.incrementSequence`).
    pub(super) const fn advance(&mut self, records: i32) {
        self.sequence = self.sequence.wrapping_add(records) & i32::MAX;
    }
}

/// Encodes `records` as one batch, all with the same timestamp.
pub(super) fn encode<'a>(
    records: impl ExactSizeIterator<Item = &'a NewRecord>,
    identity: ProducerIdentity,
    now_ms: i64,
) -> Bytes {
    let count = int32(records.len());
    let mut batch = vec![0; BATCH_HEADER_BYTES];
    let mut body = Vec::new();
    for (delta, record) in records.enumerate() {
        body.clear();
        // Attributes, then the timestamp delta.
        body.extend_from_slice(&[0, 0]);
        put_varint(&mut body, int32(delta));
        put_bytes(&mut body, record.key.as_deref());
        put_bytes(&mut body, record.value.as_deref());
        put_varint(&mut body, int32(record.headers.len()));
        for (name, value) in &record.headers {
            put_bytes(&mut body, Some(name.as_bytes()));
            put_bytes(&mut body, value.as_deref());
        }
        put_varint(&mut batch, int32(body.len()));
        batch.extend_from_slice(&body);
    }
    let header = BatchHeader {
        base_offset: 0,
        batch_length: int32(batch.len().saturating_sub(LOG_OVERHEAD_BYTES)),
        partition_leader_epoch: -1,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta: count.saturating_sub(1),
        base_timestamp_ms: now_ms,
        max_timestamp_ms: now_ms,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        records_count: count,
    };
    if let Some(front) = batch.first_chunk_mut() {
        *front = header.write();
    }
    with_identity(&[batch.into()], identity).concat().into()
}

/// Sets a batch's producer id, epoch and sequence, and computes its checksum.
pub(super) fn with_identity(batch: &[Bytes], identity: ProducerIdentity) -> Vec<Bytes> {
    let Some((first, rest)) = batch.split_first() else {
        return Vec::new();
    };
    let Ok(mut header) = BatchHeader::read(first) else {
        return batch.to_vec();
    };
    header.producer_id = identity.producer_id;
    header.producer_epoch = identity.producer_epoch;
    header.base_sequence = identity.sequence;
    let mut pieces = vec![first.slice(BATCH_HEADER_BYTES.min(first.len())..)];
    pieces.extend_from_slice(rest);
    let mut checksum = Checksum::new();
    checksum.add(header.write().get(ATTRIBUTES_AT..).unwrap_or_default());
    pieces.iter().for_each(|piece| checksum.add(piece));
    header.crc = checksum.value();
    pieces.insert(0, Bytes::copy_from_slice(&header.write()));
    pieces
}

fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        None => put_varint(out, -1),
        Some(bytes) => {
            put_varint(out, int32(bytes.len()));
            out.extend_from_slice(bytes);
        }
    }
}

fn int32(n: usize) -> i32 {
    i32::try_from(n).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::records::RecordBatchDecoder;

    use super::*;

    #[test]
    fn an_encoded_batch_round_trips_through_an_independent_decoder() {
        let records = [
            NewRecord {
                topic: "t".into(),
                key: Some(Bytes::from_static(b"orders")),
                value: Some(Bytes::from(vec![b'x'; 300])),
                headers: vec![
                    ("a".into(), Some(Bytes::from_static(b"1"))),
                    ("b".into(), None),
                ],
            },
            NewRecord::default(),
        ];
        let identity = ProducerIdentity {
            producer_id: 7,
            producer_epoch: 1,
            sequence: 40,
        };
        let mut bytes = encode(records.iter(), identity, 1_700_000_000_000);
        let decoded = RecordBatchDecoder::decode(&mut bytes).unwrap().records;
        assert_eq!(decoded.len(), 2);
        assert_eq!(
            (&decoded[0].key, &decoded[0].value),
            (&records[0].key, &records[0].value)
        );
        let headers: Vec<_> = decoded[0].headers.iter().collect();
        assert_eq!(headers[0].0.as_str(), "a");
        assert_eq!(
            (headers[0].1.as_deref(), headers[1].1.as_deref()),
            (Some(&b"1"[..]), None)
        );
        assert_eq!((&decoded[1].key, &decoded[1].value), (&None, &None));
        assert_eq!(
            decoded
                .iter()
                .map(|r| (r.offset, r.sequence, r.producer_id, r.timestamp))
                .collect::<Vec<_>>(),
            [(0, 40, 7, 1_700_000_000_000), (1, 41, 7, 1_700_000_000_000)]
        );
    }

    #[test]
    fn the_sequence_number_wraps_to_zero_after_i32_max() {
        let mut identity = ProducerIdentity {
            producer_id: 7,
            producer_epoch: 0,
            sequence: i32::MAX - 1,
        };
        identity.advance(1);
        assert_eq!(identity.sequence, i32::MAX);
        identity.advance(3);
        assert_eq!(identity.sequence, 2);
    }
}
