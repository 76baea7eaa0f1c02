//! Merges the broker's responses and sizegate's own results into the one response to a client's
//! request.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::wire::addresses::merge_endpoint_tags;
use sizegate_protocol::wire::produce_response::{PartitionResult, ProduceResponse, TopicResult};

/// The memory above which the results of further responses keep only their error codes.
const MAX_DETAILED_BYTES: usize = 1024 * 1024;

/// A partition that sizegate answers itself.
#[derive(Debug)]
pub(crate) struct RefusedPartition {
    /// The topic's name or id, as the request encodes it.
    pub topic_key: Vec<u8>,
    /// The partition's entry in the response.
    pub result: PartitionResult,
}

impl RefusedPartition {
    /// Returns the approximate memory in use.
    pub(crate) fn memory_bytes(&self) -> usize {
        total([
            size_of::<Self>(),
            self.topic_key.len(),
            self.result.heap_bytes(),
        ])
    }
}

/// The results so far. A partition has its first error, or else its first result, which has the
/// lowest offset.
#[derive(Debug)]
pub(crate) struct MergedResponse {
    pub response: ProduceResponse,
    /// The positions of the topics, and of each topic's partitions.
    topics: HashMap<Vec<u8>, usize>,
    partitions: HashMap<(usize, i32), usize>,
    bytes: usize,
}

impl MergedResponse {
    pub(crate) fn new(correlation_id: i32) -> Self {
        Self {
            response: ProduceResponse::new(correlation_id, Vec::new()),
            topics: HashMap::new(),
            partitions: HashMap::new(),
            bytes: 0,
        }
    }

    pub(crate) fn add(&mut self, part: ProduceResponse) {
        let response = &mut self.response;
        let is_full = self.bytes > MAX_DETAILED_BYTES;
        response.throttle_time_ms = response.throttle_time_ms.max(part.throttle_time_ms);
        if response.tags.len() <= MAX_DETAILED_BYTES
            && let Ok(tags) = merge_endpoint_tags(&response.tags, &part.tags)
        {
            response.tags = tags;
        }
        for topic in part.topics {
            let position = self.position(topic.key, topic.tags);
            for mut result in topic.partitions {
                if is_full {
                    result.error_message = None;
                    result.record_errors = Vec::new();
                }
                self.insert(position, result);
            }
        }
    }

    pub(crate) fn add_refused(&mut self, refused: Vec<RefusedPartition>) {
        for RefusedPartition { topic_key, result } in refused {
            let position = self.position(topic_key, Vec::new());
            self.insert(position, result);
        }
    }

    /// Returns a topic's position, and adds the topic if it is new.
    fn position(&mut self, key: Vec<u8>, tags: Vec<u8>) -> usize {
        let topics = &mut self.response.topics;
        *self.topics.entry(key).or_insert_with_key(|key| {
            self.bytes.increase_by(key.len());
            let key = key.clone();
            let partitions = Vec::new();
            topics.push(TopicResult {
                key,
                partitions,
                tags,
            });
            topics.len().saturating_sub(1)
        })
    }

    fn insert(&mut self, position: usize, result: PartitionResult) {
        let Some(topic) = self.response.topics.get_mut(position) else {
            return;
        };
        self.bytes = total([self.bytes, size_of_val(&result), result.heap_bytes()]);
        match self.partitions.entry((position, result.index)) {
            Entry::Vacant(entry) => {
                entry.insert(topic.partitions.len());
                topic.partitions.push(result);
            }
            Entry::Occupied(entry) => {
                if let Some(known) = topic.partitions.get_mut(*entry.get())
                    && known.error_code == 0
                    && result.error_code != 0
                {
                    *known = result;
                }
            }
        }
    }

    /// Returns a partition's result, if it has one.
    pub(crate) fn result_mut(
        &mut self,
        topic_key: &[u8],
        partition: i32,
    ) -> Option<&mut PartitionResult> {
        let topic = *self.topics.get(topic_key)?;
        let position = *self.partitions.get(&(topic, partition))?;
        self.response
            .topics
            .get_mut(topic)?
            .partitions
            .get_mut(position)
    }

    /// Estimates the memory in use.
    pub(crate) const fn memory_bytes(&self) -> usize {
        self.bytes
    }
}
