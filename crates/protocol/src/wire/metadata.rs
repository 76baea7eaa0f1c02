//! Reads the cluster id and the topics of a Metadata response as it streams through the proxy.
//!
//! Most of a large response is partitions, of which only the number matters. This reader skips each
//! of them in one step, whereas [`Walker`](super::Walker) would report every field.
//!
//! Invariant: memory is bounded by `MAX_ITEM_BYTES`, whatever the peer declares.

use super::{Malformed, MalformedReason, Reader};

/// The largest item that may span two chunks. It holds the longest string that Kafka accepts.
const MAX_ITEM_BYTES: usize = 33 * 1024;

/// A part of a Metadata response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetadataEntry<'a> {
    /// The cluster id, from version 2. It is empty if the broker sent null.
    ClusterId(&'a [u8]),
    /// A topic that has a name and no error.
    Topic {
        /// The name.
        name: &'a [u8],
        /// The id, which is zero before version 10.
        id: [u8; 16],
        /// Whether this is one of Kafka's internal topics.
        is_internal: bool,
        /// The number of partitions.
        partitions: usize,
    },
}

/// A group of fields that is parsed in one step.
#[derive(Debug, Clone, Copy)]
enum Item {
    /// The fields before the first topic.
    Cluster,
    /// A topic's fields before its partitions.
    Topic,
    /// One of this many remaining partitions or, at zero, the topic's fields after them.
    Partitions(usize),
}

/// A resumable reader for the part of a Metadata response that follows its broker list.
#[derive(Debug)]
pub struct MetadataReader {
    version: i16,
    /// The size of that part, which bounds every count.
    message_bytes: usize,
    next: Item,
    topics_left: usize,
    /// The beginning of an item that the last chunk did not complete.
    partial: Vec<u8>,
}

impl MetadataReader {
    /// Creates a reader for the `message_bytes` bytes after the broker list.
    pub const fn new(version: i16, message_bytes: usize) -> Self {
        Self {
            version,
            message_bytes,
            next: Item::Cluster,
            topics_left: 0,
            partial: Vec::new(),
        }
    }

    /// Returns whether the last topic has been reported. Its partitions need not be read.
    pub const fn is_finished(&self) -> bool {
        self.topics_left == 0 && !matches!(self.next, Item::Cluster)
    }

    /// Parses the next chunk, and reports each entry that it completes.
    pub fn read(
        &mut self,
        mut chunk: &[u8],
        report: &mut dyn FnMut(MetadataEntry<'_>),
    ) -> Result<(), Malformed> {
        while !chunk.is_empty() && !self.is_finished() {
            let mut partial = std::mem::take(&mut self.partial);
            let earlier_bytes = partial.len();
            if earlier_bytes == 0 {
                chunk = self.read_items(chunk, report)?;
            }
            let room = MAX_ITEM_BYTES.saturating_sub(earlier_bytes);
            let (added, beyond) = chunk.split_at(room.min(chunk.len()));
            partial.extend_from_slice(added);
            let unread_bytes = self.read_items(&partial, report)?.len();
            if unread_bytes < partial.len() {
                chunk = chunk
                    .get(added.len().saturating_sub(unread_bytes)..)
                    .unwrap_or_default();
            } else if beyond.is_empty() {
                self.partial = partial;
                break;
            } else {
                return Err(Malformed::new("topics", MalformedReason::TooLong));
            }
        }
        Ok(())
    }

    /// Parses all complete items. Returns the beginning of the incomplete one.
    fn read_items<'a>(
        &mut self,
        mut rest: &'a [u8],
        report: &mut dyn FnMut(MetadataEntry<'_>),
    ) -> Result<&'a [u8], Malformed> {
        while !self.is_finished() {
            let r = &mut Reader::new(rest);
            match self.read_item(r, report) {
                Ok(next) => (self.next, rest) = (next, r.rest()),
                Err(error) if error.reason == MalformedReason::Truncated => return Ok(rest),
                Err(error) => return Err(error),
            }
        }
        Ok(&[])
    }

    /// Parses one item and returns the next. An incomplete item has no effect.
    #[inline]
    fn read_item(
        &mut self,
        r: &mut Reader<'_>,
        report: &mut dyn FnMut(MetadataEntry<'_>),
    ) -> Result<Item, Malformed> {
        let version = self.version;
        let flexible = self.version >= 9;
        let since = |first: i16, bytes: usize| if version >= first { bytes } else { 0 };
        let count = |r: &mut Reader<'_>, field| match r.length(flexible, field)?.unwrap_or(0) {
            count if count <= self.message_bytes => Ok(count),
            _ => Err(Malformed::new(field, MalformedReason::ImpossibleCount)),
        };
        match self.next {
            Item::Cluster => {
                let id = (version >= 2)
                    .then(|| r.string(flexible, "cluster_id"))
                    .transpose()?;
                r.take(since(1, 4), "controller_id")?;
                self.topics_left = count(r, "topics")?;
                if let Some(id) = id {
                    report(MetadataEntry::ClusterId(id.unwrap_or_default()));
                }
                Ok(Item::Topic)
            }
            Item::Topic => {
                let error_code = r.int16("error_code")?;
                let name = r.string(flexible, "name")?.unwrap_or_default();
                let id = r
                    .take(since(10, 16), "topic_id")?
                    .try_into()
                    .unwrap_or_default();
                let is_internal = version >= 1 && r.int8("is_internal")? != 0;
                let partitions = count(r, "partitions")?;
                if error_code == 0 && !name.is_empty() {
                    report(MetadataEntry::Topic {
                        name,
                        id,
                        is_internal,
                        partitions,
                    });
                }
                self.topics_left = self.topics_left.saturating_sub(1);
                Ok(Item::Partitions(partitions))
            }
            Item::Partitions(0) => {
                r.take(since(8, 4), "topic_authorized_operations")?;
                if flexible {
                    r.skip_tags("topic_tags")?;
                }
                Ok(Item::Topic)
            }
            Item::Partitions(left) => {
                // The error code, the index and the leader's id.
                r.take(2 + 4 + 4, "partition")?;
                r.take(since(7, 4), "leader_epoch")?;
                skip_nodes(r, flexible, "replica_nodes")?;
                skip_nodes(r, flexible, "isr_nodes")?;
                if version >= 5 {
                    skip_nodes(r, flexible, "offline_replicas")?;
                }
                if flexible {
                    r.skip_tags("partition_tags")?;
                }
                Ok(Item::Partitions(left.saturating_sub(1)))
            }
        }
    }
}

#[inline]
fn skip_nodes(r: &mut Reader<'_>, flexible: bool, field: &'static str) -> Result<(), Malformed> {
    let nodes = r.length(flexible, field)?.unwrap_or(0);
    r.take(nodes.saturating_mul(4), field).map(drop)
}

#[cfg(test)]
mod tests;
