//! Builds the batch that takes a consumer past offsets that have no record for it.
//!
//! A batch without records would do that for most clients, but kafka-go then rewinds and kafkajs
//! stalls. The filler instead has one record just before the requested offset, which every client
//! discards, and a last offset that covers the others.
//!
//! librdkafka doubles its fetch size after each response that gives it no record, and reports
//! `MSG_SIZE_TOO_LARGE` from the tenth on. It does neither after a control batch
//! (`rd_kafka_msgset_reader_run`), so its fillers are marked as such.
//!
//! Skipped offsets before a record are only a gap, and need no filler. A client that asks for
//! skipped offsets again is served from the offset after them, however long it has paused.

use bytes::Bytes;
use sizegate_policy::Library;
use sizegate_protocol::batch::{BatchHeader, Checksum};
use sizegate_protocol::wire::record_batch::{
    ATTRIBUTES_AT, BATCH_HEADER_BYTES, LOG_OVERHEAD_BYTES,
};

/// The attribute of a control batch.
const CONTROL: i16 = 0x20;
const RECORD_BYTES: usize = 7;
const BATCH_LENGTH: usize = BATCH_HEADER_BYTES - LOG_OVERHEAD_BYTES + RECORD_BYTES;

/// Returns a batch that covers the offsets from `requested` to the end of the batch `last`, or
/// `None` if there are none.
pub(super) fn filler(
    requested: i64,
    last: &BatchHeader,
    library: Option<Library>,
) -> Option<Bytes> {
    if !(0..=last_offset(last)).contains(&requested) {
        return None;
    }
    // A base offset is never negative, because brod reads it as an unsigned number. At offset 0,
    // the record's own delta is −1 instead, which is 1 in zigzag encoding.
    let base_offset = requested.saturating_sub(1).max(0);
    let offset_delta = u8::from(requested == 0);
    // The record has a null key, a null value and no headers.
    let record: [u8; RECORD_BYTES] = [12, 0, 0, offset_delta, 1, 1, 0];
    let covered = last_offset(last).saturating_sub(base_offset);
    let mut header = BatchHeader {
        base_offset,
        batch_length: i32::try_from(BATCH_LENGTH).ok()?,
        // After a change of leader, the Java consumer checks this epoch against its position to
        // detect a truncation.
        partition_leader_epoch: last.partition_leader_epoch,
        magic: 2,
        crc: 0,
        attributes: if library == Some(Library::Librdkafka) {
            CONTROL
        } else {
            0
        },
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
    checksum.add(&record);
    header.crc = checksum.value();
    Some([header.write().as_slice(), &record].concat().into())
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
            let bytes = filler(requested, &skipped(base_offset), None).unwrap();
            let header = BatchHeader::read(&bytes).unwrap();
            assert_eq!(last_offset(&header), base_offset + 1);
            assert!(header.base_offset >= 0);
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
        assert_eq!(filler(5, &skipped(3), None), None);
        assert_eq!(filler(i64::MIN, &skipped(3), None), None);
    }
}
