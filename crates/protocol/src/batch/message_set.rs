//! Parsers for the payload of Produce versions 0–2, which Kafka accepts up to 3.9: a set of magic 0
//! or 1 messages, or a sequence of batches.
//!
//! Each message counts as a batch of its own (`AbstractLegacyRecordBatch`). A compressed message
//! wraps other messages, one level deep. The offset, size and magic are at the same positions as in
//! a magic 2 batch.

use std::ops::ControlFlow;

use super::prefix::{BatchPrefix, prefix};
use super::{RecordError, RecordSizes, RewrittenBatch};
use crate::vocabulary::CODEC_BITS;
use crate::vocabulary::Codec;
use crate::wire::record_batch::{LOG_OVERHEAD_BYTES, MAGIC_AT, MIN_LENGTH};
use crate::wire::{Malformed, MalformedReason, Reader};

/// The position of the CRC: after the offset and size fields, which the size does not include.
const CRC_AT: usize = LOG_OVERHEAD_BYTES;
/// The position of the first byte that the CRC covers.
const CRC_START: usize = MAGIC_AT;
/// The size of the fields up to and including the key length, by magic. Magic 1 adds a timestamp.
const HEAD_BYTES: [usize; 2] = [22, 30];

/// One entry of a message set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Message<'a> {
    /// The format version: 0 or 1 for a message, 2 for a whole record batch.
    pub magic: i8,
    /// For magic 0 and 1, the CRC-32 (not CRC-32C) of everything after this field.
    pub crc: u32,
    /// The attributes. Bits 0–2 are the codec.
    pub attributes: i16,
    /// The whole entry, including its offset and size. The broker compares its length with
    /// `max.message.bytes`.
    pub bytes: &'a [u8],
}

impl<'a> Message<'a> {
    /// Returns the length of [`Self::bytes`].
    pub const fn wire_bytes(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Returns the bytes that the checksum covers.
    pub fn checked(&self) -> &'a [u8] {
        self.bytes.get(CRC_START..).unwrap_or_default()
    }

    /// Returns the sizes of the message itself, without decompressing it, or `None` if its key
    /// extends past its end.
    pub(crate) fn sizes(&self) -> Option<RecordSizes> {
        let bytes = self.wire_bytes();
        Some(sizes(self.bytes, bytes)?.at(bytes))
    }

    /// Returns the value. The value of a compressed message holds the wrapped messages.
    pub(crate) fn value(&self) -> Option<&'a [u8]> {
        let head = sizes(self.bytes, self.wire_bytes())?;
        let from = head
            .head_bytes
            .saturating_add(head.key_bytes)
            .saturating_add(4);
        self.bytes.get(usize::try_from(from).ok()?..)
    }
}

/// Iterates over the messages of a set. A truncated last message is ignored, as in the broker
/// (`ByteBufferLogInputStream.nextBatch`), which stores the messages before it.
///
/// # Errors
/// Yields an error and ends if a size or magic is invalid. The broker rejects the whole set for
/// that reason, regardless of its size.
pub fn messages(set: &[u8]) -> impl Iterator<Item = Result<Message<'_>, Malformed>> {
    let mut rest = set;
    std::iter::from_fn(move || {
        let message = next_message(&mut rest).transpose();
        if let Some(Err(_)) = message {
            rest = &[];
        }
        message
    })
}

fn next_message<'a>(rest: &mut &'a [u8]) -> Result<Option<Message<'a>>, Malformed> {
    let (magic, length) = match prefix(rest) {
        BatchPrefix::Cut | BatchPrefix::Overflowing => return Ok(None),
        BatchPrefix::Broken(malformed) => return Err(malformed),
        BatchPrefix::Whole { magic, bytes } => (magic, bytes),
    };
    let Some((bytes, after)) = rest.split_at_checked(length) else {
        return Ok(None);
    };
    *rest = after;
    let r = &mut Reader::new(bytes.get(CRC_AT..).unwrap_or_default());
    let crc = r.uint32("crc")?;
    r.int8("magic")?;
    let attributes = if magic == 2 {
        // In a magic 2 batch, the CRC comes between the magic and the attributes.
        r.uint32("crc")?;
        r.int16("attributes")?
    } else {
        i16::from(r.int8("attributes")?)
    };
    Ok(Some(Message {
        magic,
        crc,
        attributes,
        bytes,
    }))
}

/// Returns the largest message of a set and the number of messages.
///
/// # Errors
/// Fails if the set is empty or [`messages`] yields an error.
pub fn largest_message(set: &[u8]) -> Result<(Message<'_>, u32), Malformed> {
    let mut largest: Option<Message<'_>> = None;
    let mut count = 0u32;
    for message in messages(set) {
        let message = message?;
        count = count.saturating_add(1);
        if largest.is_none_or(|largest| message.wire_bytes() > largest.wire_bytes()) {
            largest = Some(message);
        }
    }
    match largest {
        Some(largest) => Ok((largest, count)),
        None => Err(Malformed::new("message", MalformedReason::Truncated)),
    }
}

/// Measures the single batch to which a broker converts a set
/// (`LogValidator.convertAndAssignOffsetsNonCompressed`).
///
/// Returns `None` if an entry is compressed, malformed or already a batch, because the result
/// cannot be predicted then.
pub fn as_one_batch(set: &[u8]) -> Option<RewrittenBatch> {
    let mut batch = RewrittenBatch::default();
    for message in messages(set) {
        let message = message.ok()?;
        if message.magic > 1 || Codec::from_attributes(message.attributes) != Some(Codec::None) {
            return None;
        }
        batch.message(&message.sizes()?);
    }
    Some(batch)
}

/// The parsed fields at the start of a message.
#[derive(Clone, Copy)]
struct MessageHead {
    head_bytes: u64,
    key_bytes: u64,
    /// The timestamp; −1 for magic 0, which has none.
    timestamp_ms: i64,
}

impl MessageHead {
    /// Returns the sizes of the first `bytes` bytes of the message. For these formats, the Java
    /// producer's estimate is the message's own size.
    fn at(self, bytes: u64) -> RecordSizes {
        let body_bytes = bytes.saturating_sub(self.head_bytes);
        let key_bytes = self.key_bytes.min(body_bytes);
        RecordSizes {
            record_bytes: bytes,
            estimate_bytes: bytes,
            key_bytes,
            // The whole remainder counts, even if the value declares a shorter length.
            value_bytes: body_bytes.saturating_sub(key_bytes).saturating_sub(4),
            timestamp_delta: self.timestamp_ms,
            ..RecordSizes::ZERO
        }
    }
}

/// Parses the first [`HEAD_BYTES`] of a message of `length` bytes. Returns `None` if its key
/// extends past its end.
fn sizes(front: &[u8], length: u64) -> Option<MessageHead> {
    let r = &mut Reader::new(front);
    r.take(CRC_START, "front").ok()?;
    let magic = r.int8("magic").ok()?;
    r.int8("attributes").ok()?;
    let timestamp_ms = match magic {
        1 => r.int64("timestamp").ok()?,
        _ => -1,
    };
    let key_bytes = u64::from(r.int32("key_length").ok()?.max(0).unsigned_abs());
    let head_bytes = r.position() as u64;
    let is_within = head_bytes.saturating_add(key_bytes).saturating_add(4) <= length;
    is_within.then_some(MessageHead {
        head_bytes,
        key_bytes,
        timestamp_ms,
    })
}

/// A streaming parser for the messages inside a compressed message. It accepts a decoder's output
/// in chunks of any size.
///
/// The rules are Kafka's (`AbstractLegacyRecordBatch.DeepRecordsIterator`): the messages end where
/// the input does, a truncated last message is ignored, and each message must be uncompressed and
/// have the wrapper's magic.
#[derive(Debug)]
pub(crate) struct MessageStream {
    magic: i8,
    front: [u8; HEAD_BYTES[1]],
    /// The number of bytes received of the current message.
    received_bytes: u64,
    /// The length of the current message, once it is known.
    length: u64,
    head: Option<RecordSizes>,
    messages: u32,
}

impl MessageStream {
    /// Creates a parser for the content of a wrapper message with this `magic`.
    pub(crate) const fn new(magic: i8) -> Self {
        Self {
            magic,
            front: [0; HEAD_BYTES[1]],
            received_bytes: 0,
            length: 0,
            head: None,
            messages: 0,
        }
    }

    /// Parses the next chunk and calls `each` at the end of every message.
    ///
    /// # Errors
    /// Fails on input that Kafka also rejects. The stream must not be used afterwards.
    pub(crate) fn feed(
        &mut self,
        mut bytes: &[u8],
        mut each: impl FnMut(&RecordSizes) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, RecordError> {
        while !bytes.is_empty() {
            let wanted = match self.head {
                None => (self.head_bytes() as u64).saturating_sub(self.received_bytes),
                Some(_) => self.length.saturating_sub(self.received_bytes),
            };
            let chunk_bytes = usize::try_from(wanted)
                .unwrap_or(usize::MAX)
                .min(bytes.len());
            let (taken, rest) = bytes.split_at_checked(chunk_bytes).unwrap_or((bytes, &[]));
            if self.head.is_none() {
                let from = usize::try_from(self.received_bytes).unwrap_or(usize::MAX);
                let target = self.front.get_mut(from..).unwrap_or_default();
                target
                    .iter_mut()
                    .zip(taken)
                    .for_each(|(to, byte)| *to = *byte);
            }
            self.received_bytes = self.received_bytes.saturating_add(chunk_bytes as u64);
            bytes = rest;
            if self.head.is_none() && self.received_bytes >= self.head_bytes() as u64 {
                self.read_head()?;
            }
            if let Some(sizes) = self.head
                && self.received_bytes >= self.length
            {
                self.messages = self.messages.saturating_add(1);
                self.received_bytes = 0;
                self.head = None;
                if each(&sizes).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns the sizes of the part of the current message that has been received.
    pub(crate) fn partial(&self) -> RecordSizes {
        match sizes(&self.front, self.length) {
            Some(head) if self.head.is_some() => head.at(self.received_bytes),
            _ => RecordSizes {
                record_bytes: self.received_bytes,
                ..RecordSizes::default()
            },
        }
    }

    /// Returns the number of messages. Call this at the end of the input.
    ///
    /// # Errors
    /// Fails if there were no messages, because Kafka rejects an empty wrapper.
    pub(crate) const fn finish(&self) -> Result<u32, RecordError> {
        match self.messages {
            0 => Err(RecordError::Truncated),
            messages => Ok(messages),
        }
    }

    const fn head_bytes(&self) -> usize {
        if self.magic == 1 {
            HEAD_BYTES[1]
        } else {
            HEAD_BYTES[0]
        }
    }

    fn read_head(&mut self) -> Result<(), RecordError> {
        let r = &mut Reader::new(&self.front);
        let mut read = || {
            r.int64("offset")?;
            let size = r.int32("message_size")?;
            r.uint32("crc")?;
            Ok::<_, Malformed>((size, r.int8("magic")?, r.int8("attributes")?))
        };
        let (size, magic, attributes) = read().map_err(|_| RecordError::Truncated)?;
        let size = u32::try_from(size).map_err(|_| RecordError::NegativeLength)?;
        self.length = u64::from(size).saturating_add(LOG_OVERHEAD_BYTES as u64);
        let is_valid = size >= MIN_LENGTH.unsigned_abs()
            && magic == self.magic
            && i16::from(attributes) & CODEC_BITS == 0;
        if !is_valid {
            return Err(RecordError::LengthMismatch);
        }
        let head = sizes(&self.front, self.length).ok_or(RecordError::LengthMismatch)?;
        self.head = Some(head.at(self.length));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(magic: u8, attributes: u8, body: usize) -> Vec<u8> {
        let mut bytes = vec![0; 8];
        bytes.extend_from_slice(&(6 + body as u32).to_be_bytes());
        bytes.extend_from_slice(&[0, 0, 0, 0, magic, attributes]);
        bytes.resize(18 + body, 0);
        bytes
    }

    #[test]
    fn the_largest_message_size_includes_its_offset_and_size_fields() {
        let set = [message(0, 0, 20), message(1, 1, 100), message(1, 0, 30)].concat();
        let (largest, count) = largest_message(&set).unwrap();
        assert_eq!(
            (largest.wire_bytes(), largest.attributes, count),
            (118, 1, 3)
        );
        assert_eq!(largest.bytes, message(1, 1, 100));
    }

    #[test]
    fn iteration_stops_after_an_invalid_message() {
        let set = [message(0, 0, 20), message(9, 0, 20), message(1, 0, 20)].concat();
        let all: Vec<bool> = messages(&set).map(|message| message.is_ok()).collect();
        assert_eq!(all, [true, false]);
    }

    #[test]
    fn key_and_value_sizes_are_measured_for_magic_0_and_1() {
        for (magic, head) in [(0, 22), (1, 30)] {
            let mut bytes = message(magic, 0, head - 18 + 7 + 4 + 50);
            bytes[head - 4..head].copy_from_slice(&7i32.to_be_bytes());
            let message = messages(&bytes).next().unwrap().unwrap();
            let sizes = message.sizes().unwrap();
            assert_eq!((sizes.key_bytes, sizes.value_bytes), (7, 50));
            assert_eq!(sizes.record_bytes, bytes.len() as u64);
            assert_eq!(message.value().unwrap().len(), 50);
            for length in [60i32, i32::MAX] {
                bytes[head - 4..head].copy_from_slice(&length.to_be_bytes());
                assert_eq!(messages(&bytes).next().unwrap().unwrap().sizes(), None);
            }
        }
    }

    #[test]
    fn inner_messages_are_measured_the_same_for_any_chunk_size() {
        let inner = [message(1, 0, 40), message(1, 0, 400), message(1, 0, 17)].concat();
        for piece in [1, 2, 7, 30, 31, 100, 1000] {
            let mut stream = MessageStream::new(1);
            let mut found = Vec::new();
            for bytes in inner.chunks(piece) {
                let flow = stream.feed(bytes, |sizes| {
                    found.push(sizes.record_bytes);
                    ControlFlow::Continue(())
                });
                assert_eq!(flow, Ok(ControlFlow::Continue(())));
                assert!(stream.partial().record_bytes < 418);
            }
            assert_eq!(
                (stream.finish(), &found[..]),
                (Ok(3), &[58, 418, 35][..]),
                "{piece}"
            );
        }
    }

    #[test]
    fn nested_compression_a_wrong_magic_or_an_invalid_size_in_an_inner_message_is_refused() {
        let feed = |magic, bytes: &[u8]| {
            MessageStream::new(magic).feed(bytes, |_| ControlFlow::Continue(()))
        };
        let compressed = message(1, 1, 40);
        let mut short = message(0, 0, 8);
        short[8..12].copy_from_slice(&13i32.to_be_bytes());
        let mut negative = message(0, 0, 8);
        negative[8] = 0xff;
        for (magic, bytes) in [
            (1, &compressed),
            (1, &message(0, 0, 40)),
            (0, &short),
            (0, &negative),
        ] {
            assert!(feed(magic, bytes).is_err());
        }
        // A truncated message is ignored.
        let mut stream = MessageStream::new(0);
        let flow = stream.feed(&message(0, 0, 40)[..50], |_| panic!("incomplete message"));
        assert_eq!(
            (flow, stream.finish()),
            (Ok(ControlFlow::Continue(())), Err(RecordError::Truncated))
        );
        assert_eq!(stream.partial().record_bytes, 50);
    }

    #[test]
    fn a_truncated_trailing_message_is_ignored() {
        let whole = message(0, 0, 100);
        let mut next = message(1, 0, 500);
        next.truncate(517);
        for cut in [1, 11, 12, 16, 17, 18, 30, 517] {
            let set = [&whole[..], &next[..cut]].concat();
            let (largest, count) = largest_message(&set).unwrap();
            assert_eq!((largest.bytes, count), (&whole[..], 1), "{cut}");
        }
    }

    #[test]
    fn an_empty_or_malformed_message_set_is_an_error() {
        for set in [
            vec![],
            message(3, 0, 20),
            message(0, 0, 20)[..30].to_vec(),
            message(0, 0, 4),
        ] {
            assert!(largest_message(&set).is_err());
        }
    }
}
