//! Reads the batch headers of a Fetch or ShareFetch response as it streams through.
//!
//! Only the first 17 bytes of a batch are read: base offset, length and magic, which have the same
//! position in every format (`LogOverhead`). Memory is bounded by one string and one header,
//! whatever the broker declares. Records that are not valid batches are skipped.
//!
//! Buffered messages are parsed by [`super::fetch_request`] and [`super::fetch_response`].

use super::produce::TopicKey;
use super::record_batch::{LOG_OVERHEAD_BYTES, MIN_LENGTH, UP_TO_MAGIC_BYTES};
use super::walk::{Visitor, Walker};

/// The Fetch versions whose responses can be read. Brokers dropped older versions in Kafka 4.
pub const VERSIONS: std::ops::RangeInclusive<i16> = 4..=18;

/// The requested position and size limit of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionRequest {
    /// `partition`
    pub partition: i32,
    /// `fetch_offset`
    pub offset: i64,
    /// `partition_max_bytes`
    pub max_bytes: i32,
}

/// A receiver of the topics and batches of a response. The methods are called in the order listed.
pub trait ResponseVisitor {
    /// Starts a topic. The batches that follow belong to it.
    fn topic(&mut self, topic: TopicKey<'_>);
    /// Announces the size of a partition's records.
    fn records(&mut self, _bytes: u64) {}
    /// Starts the first batch of a partition. Returns `false` to skip the partition's records,
    /// including this batch.
    fn first(&mut self, topic: TopicKey<'_>, partition: i32, wire_bytes: u64) -> bool;
    /// Ends a batch that the response contains completely.
    fn batch(&mut self, wire_bytes: u64);
    /// Reports the base offset of the batch that just ended, unless it was the first of its
    /// partition.
    fn behind(&mut self, _of: (TopicKey<'_>, i32), _base_offset: i64, _wire_bytes: u64) {}
}

/// The current topic, retained from one field to the next.
#[derive(Debug, Default)]
struct CurrentTopic {
    name: Vec<u8>,
    id: Option<[u8; 16]>,
}

impl CurrentTopic {
    fn set_name(&mut self, name: Option<&[u8]>) {
        self.id = None;
        self.name.clear();
        self.name.extend_from_slice(name.unwrap_or_default());
    }

    fn set_id(&mut self, id: &[u8]) {
        self.id = id.first_chunk().copied();
    }

    fn key(&self) -> TopicKey<'_> {
        self.id.map_or(TopicKey::Name(&self.name), TopicKey::Id)
    }
}

/// The current position in a response. The caller drives the walk over
/// [`super::walk::FETCH_RESPONSE`] or [`super::walk::SHARE_FETCH_RESPONSE`], with
/// [`ResponseReader::seen_by`] as its visitor.
#[derive(Debug, Default)]
pub struct ResponseReader {
    topic: CurrentTopic,
    partition: i32,
    batches: BatchScanner,
}

impl ResponseReader {
    /// Returns how many of the next bytes need not be read.
    pub fn opaque_bytes(&self, walker: &Walker) -> u64 {
        self.batches.opaque_bytes().min(walker.bytes_left())
    }

    /// Returns the walker's visitor for the next bytes.
    pub fn seen_by<'a, S: ResponseVisitor>(&'a mut self, visitor: &'a mut S) -> impl Visitor + 'a {
        ResponseFields {
            response: self,
            visitor,
        }
    }
}

struct ResponseFields<'a, S> {
    response: &'a mut ResponseReader,
    visitor: &'a mut S,
}

impl<S: ResponseVisitor> Visitor for ResponseFields<'_, S> {
    fn fixed(&mut self, field: &'static str, bytes: &[u8]) {
        match field {
            "topic_id" => {
                self.response.topic.set_id(bytes);
                self.visitor.topic(self.response.topic.key());
            }
            "partition_index" => {
                self.response.partition = int32(bytes);
                self.response.batches = BatchScanner::default();
            }
            _ => {}
        }
    }

    fn text(&mut self, field: &'static str, bytes: Option<&[u8]>) {
        if field == "topic" {
            self.response.topic.set_name(bytes);
            self.visitor.topic(self.response.topic.key());
        }
    }

    fn begins(&mut self, field: &'static str, bytes: u64) {
        if field == "records" {
            self.visitor.records(bytes);
        }
    }

    fn bytes(&mut self, field: &'static str, piece: &[u8]) {
        if field == "records" {
            let ResponseReader {
                topic,
                partition,
                batches,
            } = &mut *self.response;
            batches.read(piece, (topic.key(), *partition), self.visitor);
        }
    }

    fn passed(&mut self, field: &'static str, bytes: u64) {
        if field == "records" {
            let ResponseReader {
                topic,
                partition,
                batches,
            } = &mut *self.response;
            batches.pass(bytes, (topic.key(), *partition), self.visitor);
        }
    }
}

/// A scanner of the batch headers of one partition.
#[derive(Debug)]
struct BatchScanner {
    head: [u8; UP_TO_MAGIC_BYTES],
    /// The number of bytes of `head` that have arrived.
    head_bytes: usize,
    /// The size of the current batch.
    wire_bytes: u64,
    base_offset: i64,
    is_subsequent: bool,
    /// The number of bytes of the current batch that are still to come.
    remaining_bytes: u64,
    is_first: bool,
    /// Whether the remaining records are skipped, because the visitor declined them or they are not
    /// batches.
    is_skipping: bool,
}

impl Default for BatchScanner {
    fn default() -> Self {
        Self {
            head: [0; UP_TO_MAGIC_BYTES],
            head_bytes: 0,
            wire_bytes: 0,
            base_offset: 0,
            is_subsequent: false,
            remaining_bytes: 0,
            is_first: true,
            is_skipping: false,
        }
    }
}

impl BatchScanner {
    fn read<S: ResponseVisitor>(
        &mut self,
        mut rest: &[u8],
        partition_key: (TopicKey<'_>, i32),
        visitor: &mut S,
    ) {
        while !rest.is_empty() && !self.is_skipping {
            if self.remaining_bytes > 0 {
                let wanted = usize::try_from(self.remaining_bytes)
                    .unwrap_or(usize::MAX)
                    .min(rest.len());
                rest = rest.get(wanted..).unwrap_or_default();
                self.pass(wanted as u64, partition_key, visitor);
                continue;
            }
            let free = self.head.get_mut(self.head_bytes..).unwrap_or_default();
            let wanted = free.len().min(rest.len());
            let (taken, after) = rest.split_at_checked(wanted).unwrap_or((rest, &[]));
            for (slot, byte) in free.iter_mut().zip(taken) {
                *slot = *byte;
            }
            rest = after;
            self.head_bytes = self.head_bytes.saturating_add(wanted);
            if self.head_bytes == UP_TO_MAGIC_BYTES {
                let (topic, partition) = partition_key;
                self.begin(topic, partition, visitor);
            }
        }
    }

    /// Returns how many of the next bytes need not be read.
    fn opaque_bytes(&self) -> u64 {
        if self.is_skipping {
            u64::MAX
        } else {
            self.remaining_bytes
        }
    }

    /// Advances over `bytes` unread bytes, at most [`Self::opaque_bytes`].
    fn pass<S: ResponseVisitor>(
        &mut self,
        bytes: u64,
        partition_key: (TopicKey<'_>, i32),
        visitor: &mut S,
    ) {
        if self.is_skipping {
            return;
        }
        self.remaining_bytes = self.remaining_bytes.saturating_sub(bytes);
        if self.remaining_bytes == 0 {
            visitor.batch(self.wire_bytes);
            if self.is_subsequent {
                visitor.behind(partition_key, self.base_offset, self.wire_bytes);
            }
        }
    }

    fn begin<S: ResponseVisitor>(&mut self, topic: TopicKey<'_>, partition: i32, visitor: &mut S) {
        self.head_bytes = 0;
        let [o, p, q, r, s, t, u, v, a, b, c, d, _, _, _, _, magic] = self.head;
        let length = i32::from_be_bytes([a, b, c, d]);
        if length < MIN_LENGTH || magic > 2 {
            self.is_skipping = true;
            return;
        }
        self.wire_bytes =
            u64::from(length.unsigned_abs()).saturating_add(LOG_OVERHEAD_BYTES as u64);
        self.remaining_bytes = self.wire_bytes.saturating_sub(UP_TO_MAGIC_BYTES as u64);
        self.base_offset = i64::from_be_bytes([o, p, q, r, s, t, u, v]);
        self.is_subsequent = !self.is_first;
        if std::mem::take(&mut self.is_first) {
            self.is_skipping = !visitor.first(topic, partition, self.wire_bytes);
        }
    }
}

fn int32(bytes: &[u8]) -> i32 {
    bytes
        .first_chunk()
        .map_or(0, |bytes| i32::from_be_bytes(*bytes))
}
