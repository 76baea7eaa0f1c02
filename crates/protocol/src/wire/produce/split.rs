//! Splits a Produce request at partition boundaries while it arrives.
//!
//! Every part is a valid request with the original's header. Small partitions share a part, and a
//! larger one is a part of its own whose records are passed on as they arrive. The tagged fields
//! behind the records are dropped, because a part's length is written before they arrive. No
//! supported version defines any.
//!
//! Invariant: the output depends only on the request, not on the pieces in which it arrives.

use std::ops::Range;

use bytes::{Buf as _, Bytes, BytesMut};

use super::partial::empty_tags;
use super::{FIRST_FLEXIBLE_VERSION, ProduceLayout, read_key};
use crate::count::{Count as _, total};
use crate::wire::api::{FrameHead, PREFIX_BYTES};
use crate::wire::record_batch::BATCH_HEADER_BYTES;
use crate::wire::{Malformed, MalformedReason, Reader, Writer};

/// The size up to which partitions share a part, and the most that may lie between two batches.
const MAX_HELD_BYTES: usize = 64 * 1024;
/// The most that the counts, lengths and empty tags around one partition take.
const MAX_FRAMING_BYTES: usize = 32;
/// The maximum number of topics and partitions, whose results are kept until the last part is
/// answered.
const MAX_SPLIT_ENTRIES: usize = 48 * 1024;

/// The fields of a request up to the records of its first partition.
#[derive(Debug, Clone)]
pub struct RequestStart {
    /// Whether the request has no other partition.
    pub is_single: bool,
    /// Whether it has no other topic.
    pub has_one_topic: bool,
    /// Whether the client expects a response.
    pub wants_response: bool,
    /// The position of the encoded name or id of the first partition's topic.
    pub key: Range<usize>,
    /// The position of the first records, which may not have arrived completely.
    pub records: Range<usize>,
    head: FrameHead,
    topics_at: usize,
    length_at: usize,
}

impl RequestStart {
    /// Parses the beginning of a frame. Returns `None` if it is too short or malformed, or has no
    /// partition.
    pub fn read(input: &[u8], head: &FrameHead) -> Option<Self> {
        let flexible = head.api_version >= FIRST_FLEXIBLE_VERSION;
        let mut layout = ProduceLayout::default();
        let r = &mut Reader::new(input);
        layout.read_start(r, head.api_version).ok()?;
        let topics = r.length(flexible, "topic_data").ok()??;
        let mut left = 0..topics;
        let (key, partitions) = loop {
            left.next()?;
            let key_at = r.position();
            read_key(r, head.api_version).ok()?;
            let key = key_at..r.position();
            match r.length(flexible, "partition_data").ok()?? {
                0 if flexible => drop(r.skip_tags("tagged_fields").ok()?),
                0 => {}
                partitions => break (key, partitions),
            }
        };
        r.int32("index").ok()?;
        let length_at = r.position();
        let bytes = r.length(flexible, "records").ok()?.unwrap_or(0);
        let records = r.position()..r.position().saturating_add(bytes);
        (records.end <= head.frame_bytes()).then_some(Self {
            is_single: topics == 1 && partitions == 1,
            has_one_topic: topics == 1,
            wants_response: layout.acks != 0,
            key,
            records,
            head: *head,
            topics_at: layout.topics_at,
            length_at,
        })
    }

    /// Returns a copy of a single-partition request whose records end after their batch header.
    pub fn without_contents(&self, input: &[u8]) -> Option<Bytes> {
        let header = input.get(self.records.start..)?.get(..BATCH_HEADER_BYTES)?;
        let mut w = Writer::frame(0);
        w.raw(input.get(PREFIX_BYTES..self.length_at)?);
        w.count(
            self.head.api_version >= FIRST_FLEXIBLE_VERSION,
            header.len(),
        );
        w.raw(header);
        w.raw(empty_tags(self.head.api_version));
        (self.is_single && self.records.len() >= header.len()).then(|| w.into_frame().into())
    }
}

/// The next field of the original request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Field {
    TopicCount,
    Topic,
    Partition,
    /// This many more bytes of a partition that is a part of its own.
    Records(usize),
    PartitionTags,
    /// Bytes behind the last field, which the broker ignores too.
    Trailing,
}

/// The small partitions of one topic that wait for their part to fill.
#[derive(Debug)]
struct HeldTopic {
    key: Vec<u8>,
    partitions: usize,
    entries: Writer,
}

/// A converter from the bytes of one request to the bytes of its parts.
#[derive(Debug)]
pub struct Splitter {
    version: i16,
    /// The bytes between the length prefix and the topic count.
    header: Vec<u8>,
    max_held_bytes: usize,
    next: Field,
    /// The bytes of the original that have not been consumed.
    remaining_bytes: usize,
    topics: usize,
    partitions: usize,
    entries: usize,
    key: Vec<u8>,
    held: Vec<HeldTopic>,
    held_bytes: usize,
}

impl Splitter {
    /// Starts with the request at the front of `input`. No part with several partitions exceeds
    /// `max_request_bytes`.
    pub fn new(start: &RequestStart, input: &mut BytesMut, max_request_bytes: usize) -> Self {
        let header = input.split_to(start.topics_at.min(input.len()));
        Self {
            version: start.head.api_version,
            header: header.get(PREFIX_BYTES..).unwrap_or_default().to_vec(),
            max_held_bytes: max_request_bytes
                .saturating_sub(header.len())
                .min(MAX_HELD_BYTES),
            next: Field::TopicCount,
            remaining_bytes: start.head.frame_bytes().saturating_sub(header.len()),
            topics: 0,
            partitions: 0,
            entries: 0,
            key: Vec::new(),
            held: Vec::new(),
            held_bytes: 0,
        }
    }

    /// Gives every part `acks=1`. With `acks=0`, a broker closes the connection after a part with
    /// an error, which loses the others.
    pub fn request_responses(&mut self) {
        // The header ends with `acks` and `timeout_ms`.
        if let Some([high, low, ..]) = self.header.last_chunk_mut::<6>() {
            [*high, *low] = 1i16.to_be_bytes();
        }
    }

    /// Returns whether the whole request has been consumed and all its parts have been returned.
    pub fn is_finished(&self) -> bool {
        self.next == Field::Trailing && self.remaining_bytes == 0 && self.held.is_empty()
    }

    /// Consumes bytes of the request from `input`, and returns the next bytes of its parts. Returns
    /// `None` if that needs more input, or if the request is finished.
    ///
    /// # Errors
    /// Fails if the request is malformed or has too many entries. The parts before the fault are
    /// valid.
    pub fn next_bytes(&mut self, input: &mut BytesMut) -> Result<Option<Bytes>, Malformed> {
        loop {
            let available = input.len().min(self.remaining_bytes);
            let r = &mut Reader::new(input.get(..available).unwrap_or_default());
            let output = match self.next {
                Field::Records(0) => {
                    self.next = Field::PartitionTags;
                    Ok(Bytes::from_static(empty_tags(self.version)))
                }
                Field::Records(missing) => {
                    let bytes = missing.min(available);
                    self.next = Field::Records(missing.saturating_sub(bytes));
                    self.remaining_bytes.decrease_by(bytes);
                    return Ok((bytes > 0).then(|| input.split_to(bytes).freeze()));
                }
                Field::Trailing => {
                    input.advance(available);
                    self.remaining_bytes.decrease_by(available);
                    return Ok((!self.held.is_empty()).then(|| self.flush()));
                }
                Field::Partition if self.partitions > 0 => self.read_partition(r),
                _ => self.read_framing(r).map(|()| Bytes::new()),
            };
            let output = match output {
                Err(error)
                    if error.reason == MalformedReason::Truncated
                        && available < self.remaining_bytes.min(MAX_HELD_BYTES) =>
                {
                    return Ok(None);
                }
                output => output?,
            };
            let consumed = r.position();
            if consumed > MAX_HELD_BYTES {
                return Err(Malformed::new("topic_data", MalformedReason::TooLong));
            }
            input.advance(consumed);
            self.remaining_bytes.decrease_by(consumed);
            if !output.is_empty() {
                return Ok(Some(output));
            }
        }
    }

    const fn is_flexible(&self) -> bool {
        self.version >= FIRST_FLEXIBLE_VERSION
    }

    /// Reads a count, the start of a topic or a section of tagged fields. Changes nothing if the
    /// field is incomplete.
    fn read_framing(&mut self, r: &mut Reader<'_>) -> Result<(), Malformed> {
        self.next = match self.next {
            Field::TopicCount => {
                self.topics = self.read_count(r, "topic_data")?;
                Field::Topic
            }
            Field::Topic if self.topics > 0 => {
                let mut key = Writer::part();
                key.copy(r, |r| read_key(r, self.version))?;
                self.partitions = self.read_count(r, "partition_data")?;
                // An ordinary name counts as one entry, and a longer one as several.
                self.entries.increase_by(key.len() / 128);
                self.key = key.into_part();
                self.topics.decrement();
                Field::Partition
            }
            ended => {
                if self.is_flexible() {
                    r.skip_tags("tagged_fields")?;
                }
                match ended {
                    Field::PartitionTags => Field::Partition,
                    Field::Partition => Field::Topic,
                    _ => Field::Trailing,
                }
            }
        };
        Ok(())
    }

    fn read_count(&mut self, r: &mut Reader<'_>, field: &'static str) -> Result<usize, Malformed> {
        let count = r.length(self.is_flexible(), field)?;
        let count = count.ok_or(Malformed::new(field, MalformedReason::NegativeLength))?;
        self.entries.increase_by(count);
        if self.entries > MAX_SPLIT_ENTRIES {
            return Err(Malformed::new(field, MalformedReason::TooLong));
        }
        Ok(count)
    }

    /// Holds a small partition, or starts the part of a large one. If the held partitions must
    /// leave first, returns their part and reads nothing.
    fn read_partition(&mut self, r: &mut Reader<'_>) -> Result<Bytes, Malformed> {
        let flexible = self.is_flexible();
        let mut ahead = r.clone();
        ahead.int32("index")?;
        let records_bytes = ahead.length(flexible, "records")?.unwrap_or(0);
        let entry_bytes = ahead.position().saturating_add(records_bytes);
        if entry_bytes > self.remaining_bytes {
            return Err(Malformed::new("records", MalformedReason::TooLong));
        }
        let held_bytes = total([
            self.held_bytes,
            self.key.len(),
            records_bytes,
            MAX_FRAMING_BYTES,
        ]);
        let mut output = Bytes::new();
        if held_bytes <= self.max_held_bytes {
            self.hold(r.take(entry_bytes, "records")?);
            self.held_bytes = held_bytes;
            self.next = Field::PartitionTags;
        } else if self.held.is_empty() {
            let mut w = Writer::part();
            w.raw(&self.header);
            w.count(flexible, 1);
            w.raw(&self.key);
            w.count(flexible, 1);
            w.raw(r.take(ahead.position(), "records")?);
            let length = total([w.len(), records_bytes, empty_tags(self.version).len()]);
            let prefix = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
            output = [prefix.as_slice(), &w.into_part()].concat().into();
            self.next = Field::Records(records_bytes);
        } else {
            return Ok(self.flush());
        }
        self.partitions.decrement();
        Ok(output)
    }

    fn no_tags(&self) -> &'static [u8] {
        empty_tags(self.version).get(..1).unwrap_or_default()
    }

    fn hold(&mut self, entry: &[u8]) {
        let no_tags = self.no_tags();
        if self.held.last().is_none_or(|topic| topic.key != self.key) {
            self.held.push(HeldTopic {
                key: self.key.clone(),
                partitions: 0,
                entries: Writer::part(),
            });
        }
        if let Some(topic) = self.held.last_mut() {
            topic.partitions.increment();
            topic.entries.raw(entry);
            topic.entries.raw(no_tags);
        }
    }

    /// Returns the part with the held partitions.
    fn flush(&mut self) -> Bytes {
        let mut w = Writer::frame(total([
            self.header.len(),
            std::mem::take(&mut self.held_bytes),
        ]));
        w.raw(&self.header);
        w.count(self.is_flexible(), self.held.len());
        for topic in std::mem::take(&mut self.held) {
            w.raw(&topic.key);
            w.count(self.is_flexible(), topic.partitions);
            w.raw(&topic.entries.into_part());
            w.raw(self.no_tags());
        }
        w.raw(self.no_tags());
        w.into_frame().into()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::request;
    use super::*;

    /// Feeds `frame` to a `Splitter` in chunks of `piece_bytes`, and returns the output. The input
    /// ends with the start of another frame, which must remain unread.
    fn split(frame: &[u8], piece_bytes: usize, limit: usize) -> Option<Vec<u8>> {
        let start = RequestStart::read(frame, &FrameHead::read(frame).ok()?)?;
        let stream = [frame, b"next"].concat();
        let mut input = BytesMut::from(&stream[..start.records.start]);
        let mut splitter = Splitter::new(&start, &mut input, limit);
        let mut output = Vec::new();
        for piece in stream[start.records.start..].chunks(piece_bytes) {
            input.extend_from_slice(piece);
            while let Some(bytes) = splitter.next_bytes(&mut input).ok()? {
                output.extend_from_slice(&bytes);
            }
        }
        assert!(splitter.is_finished() && input == b"next"[..]);
        Some(output)
    }

    type Partition<'a> = (&'a [u8], i32, Option<&'a [u8]>);

    /// Lists the topic, index and records of every partition in a series of frames.
    fn partitions(mut frames: &[u8], limit: usize) -> Vec<Partition<'_>> {
        let mut layout = ProduceLayout::default();
        let mut all = Vec::new();
        while let Ok(head) = FrameHead::read(frames) {
            let frame = frames.split_off(..head.frame_bytes()).unwrap();
            layout.read(frame, head.api_version).unwrap();
            assert!(layout.partitions.len() == 1 || head.request_bytes as usize <= limit);
            for topic in &layout.topics {
                for entry in &layout.partitions[topic.partitions.clone()] {
                    let records = entry.records.clone().map(|range| &frame[range]);
                    all.push((&frame[topic.key.clone()], entry.index, records));
                }
            }
        }
        all
    }

    #[test]
    fn the_parts_hold_every_partition_in_order_however_the_request_arrives() {
        for version in [3, 8, 9, 12, 13] {
            for sizes in [
                [0, 1, 2, 3],
                [300, 70_000, 10, 40_000],
                [70_000, 30_000, 30_000, 70_000],
            ] {
                let frame = request(version, |topic, index| {
                    vec![topic ^ index; sizes[usize::from(topic * 2 + index - 2)]]
                });
                for limit in [0, 200, 50_000, usize::MAX] {
                    let parts = split(&frame, usize::MAX, limit).unwrap();
                    assert!(partitions(&parts, limit) == partitions(&frame, usize::MAX));
                    assert!(
                        [1, 4_099]
                            .iter()
                            .all(|bytes| split(&frame, *bytes, limit).unwrap() == parts)
                    );
                }
            }
        }
    }

    #[test]
    fn a_damaged_request_fails_or_is_read_as_the_full_parser_reads_it() {
        for version in [8, 13] {
            let valid = request(version, |_, _| vec![1; 20]);
            for (at, byte) in
                (12..valid.len()).flat_map(|at| [0, 1, 2, 0x7f, 0xff].map(|byte| (at, byte)))
            {
                let mut frame = valid.clone();
                frame[at] = byte;
                if let Some(parts) = split(&frame, 3, 160) {
                    assert_eq!(partitions(&parts, 160), partitions(&frame, usize::MAX));
                }
            }
        }
    }
}
