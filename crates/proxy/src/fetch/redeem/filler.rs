//! Builds the batch that takes a consumer past offsets that have no record for it.
//!
//! A batch without records would do that for most clients, but kafka-go then rewinds and kafkajs stalls. The filler instead has
//! one record just before the requested offset, which every client discards, and a last offset that covers the others.

use bytes::Bytes;
use sizegate_protocol::batch::{BatchHeader, Checksum};
use sizegate_protocol::wire::record_batch::{
    ATTRIBUTES_AT, BATCH_HEADER_BYTES, LOG_OVERHEAD_BYTES,
};

/// A record at the batch's base offset, with a null key, a null value and no headers.
const RECORD: [u8; 7] = [12, 0, 0, 0, 1, 1, 0];
const BATCH_LENGTH: usize = BATCH_HEADER_BYTES - LOG_OVERHEAD_BYTES + RECORD.len();

/// Returns a batch that covers the offsets from `requested` to the end of the batch `last`, or `None` if there are none.
pub(super) fn filler(requested: i64, last: &BatchHeader) -> Option<Bytes> {
    let base_offset = requested.checked_sub(1).filter(|offset| *offset >= -1)?;
    let covered = last_offset(last).saturating_sub(base_offset);
    let mut header = BatchHeader {
        base_offset,
        batch_length: i32::try_from(BATCH_LENGTH).ok()?,
        // After a change of leader, the Java consumer checks this epoch against its position to detect a truncation.
        partition_leader_epoch: last.partition_leader_epoch,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta: i32::try_from(covered).unwrap_or(i32::MAX),
        base_timestamp_ms: last.max_timestamp_ms,
        max_timestamp_ms: last.max_timestamp_ms,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        records_count: 1,
    };
    let mut checksum = Checksum::new();
    checksum.add(header.write().get(ATTRIBUTES_AT..)?);
    checksum.add(&RECORD);
    header.crc = checksum.value();
    (covered > 0).then(|| [header.write().as_slice(), &RECORD].concat().into())
}

/// Returns the last offset that a batch covers.
pub(super) fn last_offset(header: &BatchHeader) -> i64 {
    let delta = i64::from(header.last_offset_delta);
    header.base_offset.saturating_add(delta)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::records::RecordBatchDecoder;
    use sizegate_test_support::{Record, batch};

    use super::*;

    fn skipped(base_offset: i64) -> BatchHeader {
        let two = batch([Record::filled(1), Record::filled(1)]).producer(7, 0, 0);
        BatchHeader {
            partition_leader_epoch: 5,
            ..BatchHeader::read(&two.base_offset(base_offset).build()).unwrap()
        }
    }

    #[test]
    fn the_only_record_precedes_the_requested_offset_and_the_batch_ends_with_the_skipped_one() {
        for (requested, base_offset) in [(0, 0), (3, 3), (4, 3), (3, 20_000)] {
            let bytes = filler(requested, &skipped(base_offset)).unwrap();
            assert_eq!(
                last_offset(&BatchHeader::read(&bytes).unwrap()),
                base_offset + 1
            );
            let records = RecordBatchDecoder::decode(&mut bytes.clone())
                .unwrap()
                .records;
            let [record] = records.as_slice() else {
                panic!("{records:?}");
            };
            assert_eq!(record.offset, requested - 1);
            assert_eq!((record.partition_leader_epoch, record.producer_id), (5, -1));
        }
    }

    #[test]
    fn there_is_no_filler_for_earlier_offsets_or_an_unknown_position() {
        assert_eq!(filler(5, &skipped(3)), None);
        assert_eq!(filler(i64::MIN, &skipped(3)), None);
    }
}
