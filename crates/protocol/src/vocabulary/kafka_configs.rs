//! Names the configs of Kafka's topics and brokers that decide about sizes.

/// Of a topic: the largest batch that it takes.
pub const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
/// Of a topic: the size of its segments; no batch is larger.
pub const SEGMENT_BYTES: &str = "segment.bytes";
/// Of a topic: the largest batch after decompression.
pub const MAX_DECOMPRESSED_MESSAGE_BYTES: &str = "max.decompressed.message.bytes";
/// Of a topic: how long its records are kept.
pub const RETENTION_MS: &str = "retention.ms";
/// Of a topic: how long a segment is written to.
pub const SEGMENT_MS: &str = "segment.ms";
/// Of a topic: what becomes of its old records.
pub const CLEANUP_POLICY: &str = "cleanup.policy";
/// Of a topic or a broker: what batches are stored with.
pub const COMPRESSION_TYPE: &str = "compression.type";
/// Of a broker: [`MAX_MESSAGE_BYTES`] for topics that have none of their own.
pub const MESSAGE_MAX_BYTES: &str = "message.max.bytes";
/// Of a broker: the largest request; it closes the connection on more.
pub const SOCKET_REQUEST_MAX_BYTES: &str = "socket.request.max.bytes";
