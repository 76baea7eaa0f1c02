//! The errors of a topic reader.

use std::sync::Arc;

use crate::client::call_error::CallError;

/// The reason why stored records cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The cluster has no such topic.
    #[error("there is no topic {0}")]
    NoTopic(String),
    /// The topic has fewer partitions.
    #[error("topic {topic} has no partition {partition}")]
    NoPartition {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
    },
    /// sizegate's principal lacks the Describe or Read permission on the topic.
    #[error("not authorized to read topic {0}: the Describe and Read permissions are required")]
    Forbidden(String),
    /// A batch is larger than [`TopicReader::largest_batch`](crate::TopicReader::largest_batch)
    /// allows.
    #[error("{place} holds a batch of more than {limit} bytes")]
    BatchTooLarge {
        /// The topic, partition and offset.
        place: String,
        /// The limit in bytes.
        limit: u32,
    },
    /// There was no progress for too long, or an error that is not retriable.
    #[error("{place} cannot be read: {why}")]
    Stuck {
        /// The topic, the partition and, if there is one, the offset.
        place: String,
        /// The last error.
        why: String,
    },
    /// No broker responded, or a response violated the protocol.
    #[error(transparent)]
    Call(Arc<CallError>),
}
