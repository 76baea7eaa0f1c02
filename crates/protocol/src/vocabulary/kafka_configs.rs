//! The names of the Kafka topic and broker configs that sizegate reads in several places.

/// The topic config for the maximum batch size.
pub const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
/// The topic config for the segment size, which also limits the batch size.
pub const SEGMENT_BYTES: &str = "segment.bytes";
/// The topic config for the maximum batch size after decompression.
pub const MAX_DECOMPRESSED_MESSAGE_BYTES: &str = "max.decompressed.message.bytes";
/// The topic config for the retention time.
pub const RETENTION_MS: &str = "retention.ms";
/// The topic config for the time after which a segment is rolled.
pub const SEGMENT_MS: &str = "segment.ms";
/// The topic config that selects deletion or compaction.
pub const CLEANUP_POLICY: &str = "cleanup.policy";
/// The topic config that selects the producer's or the broker's timestamps.
pub const TIMESTAMP_TYPE: &str = "message.timestamp.type";
/// The topic and broker config for the number of replicas that a write with `acks=all` needs.
pub const MIN_IN_SYNC_REPLICAS: &str = "min.insync.replicas";
/// The topic and broker config for the codec of stored batches.
pub const COMPRESSION_TYPE: &str = "compression.type";
/// The broker config that provides the default for [`MAX_MESSAGE_BYTES`].
pub const MESSAGE_MAX_BYTES: &str = "message.max.bytes";
/// The broker config that provides the default for [`SEGMENT_BYTES`].
pub const LOG_SEGMENT_BYTES: &str = "log.segment.bytes";
/// The broker config for the maximum request size. The broker closes a connection that exceeds it.
pub const SOCKET_REQUEST_MAX_BYTES: &str = "socket.request.max.bytes";
