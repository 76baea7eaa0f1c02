//! Finds the topics and partitions that one request names more than once.
//!
//! It sorts vectors that are reused between requests, so even a request with a thousand partitions
//! needs no hashing.

use sizegate_protocol::wire::Malformed;
use sizegate_protocol::wire::produce::{ProduceLayout, TopicKey};

use super::outcome::Evaluated;

/// The duplicates in the request last evaluated.
#[derive(Debug, Default)]
pub(crate) struct Duplicates {
    /// For each topic entry, the first entry of the same topic.
    first: Vec<usize>,
    has_topics: bool,
    /// The topic entry, partition index and position of each batch that may be a duplicate.
    positions: Vec<(usize, i32, usize)>,
    /// The positions of batches that a later one supersedes.
    superseded: Vec<usize>,
}

impl Duplicates {
    /// Returns whether any topic has several entries.
    pub(crate) fn has_topics(&self) -> bool {
        self.has_topics
    }

    /// Finds the topics with several entries.
    pub(crate) fn find(&mut self, frame: &[u8], layout: &ProduceLayout) -> Result<(), Malformed> {
        self.has_topics = false;
        self.first.clear();
        self.first.extend(0..layout.topics.len());
        if layout.topics.len() < 2 {
            return Ok(());
        }
        let keys = layout.topics.iter().enumerate();
        let keys = keys.map(|(position, topic)| Ok((layout.topic_key(frame, topic)?, position)));
        let mut keys = keys.collect::<Result<Vec<(TopicKey<'_>, usize)>, Malformed>>()?;
        keys.sort_unstable();
        for same in keys.chunk_by(|(a, _), (b, _)| a == b) {
            let [(_, first), others @ ..] = same else {
                continue;
            };
            for (_, other) in others {
                self.has_topics = true;
                if let Some(entry) = self.first.get_mut(*other) {
                    *entry = *first;
                }
            }
        }
        Ok(())
    }

    /// Returns whether no topic or partition is named twice.
    pub(crate) fn is_unique(
        &mut self,
        frame: &[u8],
        layout: &ProduceLayout,
    ) -> Result<bool, Malformed> {
        if layout.partitions.len() < 2 {
            return Ok(true);
        }
        self.find(frame, layout)?;
        if self.has_topics {
            return Ok(false);
        }
        self.positions.clear();
        for (position, topic) in layout.topics.iter().enumerate() {
            let entries = layout.partitions.get(topic.partitions.clone());
            let indexes = entries.unwrap_or_default().iter();
            let positions = indexes.map(|entry| (position, entry.index, 0));
            self.positions.extend(positions);
        }
        self.positions.sort_unstable();
        Ok(self.positions.is_sorted_by(|a, b| a < b))
    }

    /// Keeps only the last batch of a repeated partition, as the broker does. A batch that fails
    /// the broker's first checks is kept too, because it determines the response.
    pub(crate) fn keep_last(&mut self, layout: &ProduceLayout, evaluated: &mut Vec<Evaluated>) {
        self.positions.clear();
        let batches = evaluated.iter().enumerate();
        let batches = batches.filter(|(_, batch)| !batch.outcome.decides_response());
        self.positions
            .extend(batches.filter_map(|(position, batch)| {
                let partition = layout.partitions.get(batch.partition_entry)?;
                let topic = self.first.get(batch.topic_entry)?;
                Some((*topic, partition.index, position))
            }));
        self.positions.sort_unstable();
        self.superseded.clear();
        let pairs = self.positions.windows(2);
        self.superseded.extend(pairs.filter_map(|pair| match pair {
            [(topic, index, position), (next_topic, next_index, _)] => {
                ((topic, index) == (next_topic, next_index)).then_some(*position)
            }
            _ => None,
        }));
        if self.superseded.is_empty() {
            return;
        }
        self.superseded.sort_unstable();
        let mut superseded = self.superseded.iter().peekable();
        let mut positions = 0..;
        evaluated.retain(|_| {
            let position = positions.next();
            superseded
                .next_if(|superseded| Some(**superseded) == position)
                .is_none()
        });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use sizegate_protocol::wire::Writer;

    use super::*;
    use crate::produce::state::Outcome;

    const VERSION: i16 = 9;

    /// Builds a Produce request with these topic entries. Each listed partition has empty records.
    fn request(topics: &[(String, Vec<i32>)]) -> Vec<u8> {
        let mut w = Writer::frame(0);
        w.int16(0);
        w.int16(VERSION);
        w.int32(7);
        w.string(false, None);
        w.raw(&[0]);
        w.string(true, None);
        w.int16(-1);
        w.int32(1_000);
        w.count(true, topics.len());
        for (name, partitions) in topics {
            w.string(true, Some(name.as_bytes()));
            w.count(true, partitions.len());
            for partition in partitions {
                w.int32(*partition);
                w.count(true, 0);
                w.raw(&[0]);
            }
            w.raw(&[0]);
        }
        w.raw(&[0]);
        w.into_frame()
    }

    #[test]
    fn deduplication_keeps_the_last_batch_per_partition_and_all_invalid_partition_entries() {
        let mut state = 7_u64;
        let mut random = |below: u64| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) % below
        };
        let mut duplicates = Duplicates::default();
        for _ in 0..2_000 {
            let topics: Vec<(String, Vec<i32>)> = (0..1 + random(5))
                .map(|_| {
                    let name = format!("t{}", random(4));
                    let partitions = 0..random(5);
                    (name, partitions.map(|_| random(3) as i32).collect())
                })
                .collect();
            let frame = request(&topics);
            let mut layout = ProduceLayout::default();
            layout.read(&frame, VERSION).unwrap();
            let mut evaluated = Vec::new();
            let mut last = BTreeMap::new();
            let mut expected = Vec::new();
            for (topic_entry, (name, partitions)) in topics.iter().enumerate() {
                for partition in partitions {
                    let partition_entry = evaluated.len();
                    let outcome = if random(6) == 0 {
                        expected.push(partition_entry);
                        Outcome::InvalidPartition
                    } else {
                        last.insert((name, partition), partition_entry);
                        Outcome::Pass
                    };
                    evaluated.push(Evaluated {
                        topic_entry,
                        partition_entry,
                        outcome,
                    });
                }
            }
            expected.extend(last.into_values());
            expected.sort_unstable();
            duplicates.find(&frame, &layout).unwrap();
            duplicates.keep_last(&layout, &mut evaluated);
            let kept: Vec<usize> = evaluated.iter().map(|kept| kept.partition_entry).collect();
            assert_eq!(kept, expected, "{topics:?}");
            let names: std::collections::BTreeSet<_> =
                topics.iter().map(|(name, _)| name).collect();
            assert_eq!(duplicates.has_topics(), names.len() < topics.len());
        }
    }
}
