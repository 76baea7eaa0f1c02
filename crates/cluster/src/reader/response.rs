//! Extracts the batches from a Fetch response, without copying the records.

use std::collections::{HashMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use sizegate_protocol::batch::{BatchHeader, BatchPrefix, prefix};
use sizegate_protocol::wire::fetch_response::FetchResponseLayout;
use sizegate_protocol::wire::produce::TopicKey;
use sizegate_protocol::wire::{Malformed, MalformedReason, Reader};

use super::batch::StoredBatch;
use crate::client::responses::throttle_time;

/// The versions that return record batches as they are stored (Kafka 0.11) and identify topics by
/// name.
pub(crate) const FETCH_VERSIONS: RangeInclusive<i16> = 4..=12;

/// The error code and the records of each partition of one topic.
type Partitions = HashMap<i32, (i16, Bytes)>;

/// A response.
#[derive(Debug)]
pub(crate) struct FetchResponse {
    /// The size of the response.
    pub(crate) bytes: usize,
    /// The time for which a quota delays the client's next request.
    pub(crate) throttle_time: Duration,
    error_code: i16,
    topics: HashMap<Bytes, Partitions>,
}

impl FetchResponse {
    /// Parses the body of a response.
    pub(crate) fn read(body: &Bytes, version: i16) -> Result<Self, Malformed> {
        let layout = FetchResponseLayout::read_body(&mut Reader::new(body), version)?;
        let mut topics = HashMap::<_, Partitions>::new();
        for topic in &layout.topics {
            let TopicKey::Name(name) = layout.topic_key(body, topic)? else {
                continue;
            };
            let of_topic = topics.entry(Bytes::copy_from_slice(name)).or_default();
            let partitions = layout.partitions.get(topic.partitions.clone());
            for partition in partitions.unwrap_or_default() {
                let records = body.slice(partition.records.clone().unwrap_or_default());
                of_topic.insert(partition.index, (partition.error_code, records));
            }
        }
        Ok(Self {
            bytes: body.len(),
            throttle_time: throttle_time(Reader::new(body).int32("throttle_time_ms")?),
            error_code: layout.error_code,
            topics,
        })
    }

    /// Returns the results of some partitions of a topic.
    pub(crate) fn topic(&self, name: &str, partitions: impl Iterator<Item = i32>) -> FetchedTopic {
        let all = self.topics.get(name.as_bytes());
        let partitions = partitions.filter_map(|at| Some((at, all?.get(&at)?.clone())));
        FetchedTopic {
            error_code: self.error_code,
            partitions: partitions.collect(),
        }
    }
}

/// The result of fetching some partitions of one topic.
#[derive(Debug, Default)]
pub(crate) struct FetchedTopic {
    error_code: i16,
    partitions: Partitions,
}

impl FetchedTopic {
    pub(crate) fn records_bytes(&self) -> usize {
        let sizes = self.partitions.values().map(|(_, records)| records.len());
        sizes.fold(0, usize::saturating_add)
    }

    /// Returns a copy that does not share the response's memory.
    pub(crate) fn copied(mut self) -> Self {
        for (_, records) in self.partitions.values_mut() {
            *records = Bytes::copy_from_slice(records);
        }
        self
    }

    /// Returns one partition's result. A partition that the response omits has no records.
    pub(crate) fn partition(&self, partition: i32) -> FetchedPartition {
        let (error_code, records) = self.partitions.get(&partition).cloned().unwrap_or_default();
        FetchedPartition {
            partition,
            error_code: match self.error_code {
                0 => error_code,
                code => code,
            },
            records,
        }
    }
}

/// The result of fetching one partition.
#[derive(Debug)]
pub(crate) struct FetchedPartition {
    partition: i32,
    /// The top-level error code if there is one, otherwise the partition's.
    pub(crate) error_code: i16,
    records: Bytes,
}

impl FetchedPartition {
    pub(crate) fn records_bytes(&self) -> usize {
        self.records.len()
    }

    /// Returns whether the partition has neither an error nor a complete first batch.
    pub(crate) fn is_left_out(&self) -> bool {
        self.error_code == 0 && matches!(prefix(&self.records), BatchPrefix::Cut)
    }

    /// Returns a copy that does not share the response's memory.
    pub(crate) fn copied(&self) -> Self {
        Self {
            records: Bytes::copy_from_slice(&self.records),
            ..*self
        }
    }

    /// Returns the complete batches that contain offsets from `from` on. The broker may truncate
    /// the last batch.
    pub(crate) fn batches(&self, from: i64) -> Result<VecDeque<StoredBatch>, Malformed> {
        let mut rest = self.records.clone();
        let mut found = VecDeque::new();
        let mut complete_batches = 0u64;
        while let BatchPrefix::Whole { magic, bytes } = prefix(&rest) {
            let batch = rest.split_to(bytes);
            complete_batches = complete_batches.saturating_add(1);
            let base_offset = Reader::new(&batch).int64("base_offset")?;
            let last_offset = match magic {
                2 => base_offset
                    .saturating_add(BatchHeader::read(&batch)?.last_offset_delta.max(0).into()),
                _ => base_offset,
            };
            if last_offset >= from {
                found.push_back(StoredBatch {
                    partition: self.partition,
                    base_offset,
                    last_offset,
                    bytes: batch,
                });
            }
        }
        match prefix(&rest) {
            BatchPrefix::Broken(malformed) => return Err(malformed),
            BatchPrefix::Overflowing => {
                return Err(Malformed::new("batch_length", MalformedReason::TooLong));
            }
            BatchPrefix::Cut | BatchPrefix::Whole { .. } => {}
        }
        // Since Fetch version 3, the first batch is always complete and contains the requested
        // offset.
        if found.is_empty() && (complete_batches > 0 || !rest.is_empty()) {
            return Err(Malformed::new("records", MalformedReason::Truncated));
        }
        Ok(found)
    }
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects
)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn batch(base_offset: i64, last_offset_delta: i32, bytes: usize) -> Vec<u8> {
        let mut batch = vec![0; bytes];
        batch[..8].copy_from_slice(&base_offset.to_be_bytes());
        batch[8..12].copy_from_slice(&(bytes as i32 - 12).to_be_bytes());
        batch[16] = 2;
        batch[23..27].copy_from_slice(&last_offset_delta.to_be_bytes());
        batch
    }

    fn fetched(records: Vec<u8>) -> FetchedPartition {
        FetchedPartition {
            partition: 0,
            error_code: 0,
            records: records.into(),
        }
    }

    fn offsets(fetched: &FetchedPartition, from: i64) -> Vec<(i64, i64)> {
        let batches = fetched.batches(from).unwrap();
        batches
            .iter()
            .map(|batch| (batch.base_offset, batch.last_offset))
            .collect()
    }

    #[test]
    fn complete_batches_are_returned_starting_with_the_one_that_contains_the_offset() {
        let mut records = [batch(5, 2, 70), batch(8, 0, 61), batch(20, 9, 100)].concat();
        assert_eq!(
            offsets(&fetched(records.clone()), 7),
            [(5, 7), (8, 8), (20, 29)]
        );
        assert_eq!(offsets(&fetched(records.clone()), 8), [(8, 8), (20, 29)]);
        // A truncated last batch is left for the next request.
        records.truncate(records.len() - 1);
        assert_eq!(offsets(&fetched(records.clone()), 8), [(8, 8)]);
        // Records without a usable batch are an error: the same request would be repeated forever.
        assert!(fetched(records).batches(30).is_err());
        assert!(fetched(batch(5, 2, 70)[..60].to_vec()).batches(5).is_err());
        assert_eq!(offsets(&fetched(Vec::new()), 5), []);
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..300), version in FETCH_VERSIONS) {
            let body = Bytes::from(bytes);
            if let Ok(fetched) = FetchResponse::read(&body, version) {
                let _ = fetched.topic("", 0..1).partition(0).batches(0);
            }
            let _ = FetchedPartition { partition: 0, error_code: 0, records: body }.batches(0);
        }
    }
}
