//! The byte positions of the fields in a magic 2 record batch (`DefaultRecordBatch`), for all code that reads, writes
//! or skips them.
//!
//! The base offset, length and magic have the same positions in every format.

/// `baseOffset`, int64.
pub const BASE_OFFSET_AT: usize = 0;
/// `batchLength`, int32: the number of bytes after this field.
pub const BATCH_LENGTH_AT: usize = 8;
/// `partitionLeaderEpoch`, int32. Older formats have the CRC here.
pub const PARTITION_LEADER_EPOCH_AT: usize = 12;
/// `magic`, int8.
pub const MAGIC_AT: usize = 16;
/// `crc`, uint32.
pub const CRC_AT: usize = 17;
/// `attributes`, int16: the first byte that the CRC covers.
pub const ATTRIBUTES_AT: usize = 21;
/// The low byte of `attributes`, which holds all assigned bits: codec (0–2), timestamp type (3), transactional (4),
/// control (5) and delete horizon (6).
pub const ATTRIBUTES_LOW_AT: usize = 22;
/// `lastOffsetDelta`, int32.
pub const LAST_OFFSET_DELTA_AT: usize = 23;
/// `baseTimestamp`, int64.
pub const BASE_TIMESTAMP_AT: usize = 27;
/// `maxTimestamp`, int64.
pub const MAX_TIMESTAMP_AT: usize = 35;
/// `producerId`, int64.
pub const PRODUCER_ID_AT: usize = 43;
/// `producerEpoch`, int16.
pub const PRODUCER_EPOCH_AT: usize = 51;
/// `baseSequence`, int32.
pub const BASE_SEQUENCE_AT: usize = 53;
/// `recordsCount`, int32.
pub const RECORDS_COUNT_AT: usize = 57;
/// The size of a batch before its first record (`RECORD_BATCH_OVERHEAD`).
pub const BATCH_HEADER_BYTES: usize = 61;

/// The bits of `attributes` that name the codec. Older formats use the same bits.
#[doc(hidden)]
pub const CODEC_BITS: i16 = 0x07;
/// The bit of `attributes` that marks a transactional batch.
#[doc(hidden)]
pub const TRANSACTIONAL_FLAG: i16 = 0x10;

/// The size of the base offset and length fields, which the length does not include (`LOG_OVERHEAD`).
pub const LOG_OVERHEAD_BYTES: usize = PARTITION_LEADER_EPOCH_AT;
/// The number of bytes needed to determine a batch's length and format (`HEADER_SIZE_UP_TO_MAGIC`).
pub const UP_TO_MAGIC_BYTES: usize = CRC_AT;
/// The minimum value of the length field: the CRC, magic, attributes, key length and value length of a magic 0 message
/// (`LegacyRecord.RECORD_OVERHEAD_V0`).
pub const MIN_LENGTH: i32 = 14;
