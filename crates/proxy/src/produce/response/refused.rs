//! The partitions that sizegate answers itself, and their grouping in a response.

use std::collections::HashMap;

use sizegate_protocol::count::total;
use sizegate_protocol::wire::produce_response::{PartitionResult, TopicResult};

/// A partition that is not forwarded.
#[derive(Debug)]
pub(crate) struct RefusedPartition {
    /// The topic's name or id, as the request encodes it.
    pub topic_key: Vec<u8>,
    /// The partition's entry in the response.
    pub result: PartitionResult,
}

impl RefusedPartition {
    /// Returns the approximate memory in use.
    pub(crate) fn remembered_bytes(&self) -> usize {
        total([
            size_of::<Self>(),
            self.topic_key.len(),
            self.result.heap_bytes(),
        ])
    }
}

/// Groups refusals by topic, as the response does.
pub(crate) fn by_topic(refused: Vec<RefusedPartition>) -> Vec<TopicResult> {
    let mut topics: Vec<TopicResult> = Vec::new();
    let mut positions: HashMap<Vec<u8>, usize> = HashMap::new();
    for RefusedPartition { topic_key, result } in refused {
        let next = topics.len();
        let position = *positions.entry(topic_key).or_insert_with_key(|key| {
            topics.push(TopicResult {
                key: key.clone(),
                partitions: Vec::new(),
                tags: vec![0],
            });
            next
        });
        if let Some(topic) = topics.get_mut(position) {
            topic.partitions.push(result);
        }
    }
    topics
}
