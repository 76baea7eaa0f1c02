//! Parses an incomplete Produce request and determines whether its layout is certain before the
//! last batch's records arrive.
//!
//! Invariant: a request reported as [`PartialParse::Known`] has only one valid parse, whatever the
//! remaining bytes are. The last batch is followed by exactly enough bytes for empty tagged-field
//! sections. Any other bytes in their place are malformed and make the broker close the connection.

use std::ops::Range;

use super::{FIRST_FLEXIBLE_VERSION, PartitionEntry, ProduceLayout, TopicEntry, read_key};
use crate::wire::record_batch::BATCH_HEADER_BYTES;
use crate::wire::{Malformed, MalformedReason, Reader};

/// Returns the empty tagged-field sections of the last partition, its topic and the request, which
/// take one byte each.
#[inline]
pub(super) const fn empty_tags(version: i16) -> &'static [u8] {
    if version >= FIRST_FLEXIBLE_VERSION {
        &[0; 3]
    } else {
        &[]
    }
}

/// The maximum number of partitions in a request that is parsed early. A larger request is buffered
/// instead, because its layout would cost as much as its records, and it would be parsed again
/// after every read.
const MAX_PARTITIONS: usize = 1_000;

/// The result of parsing an incomplete request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartialParse {
    /// The layout is complete. Only bytes of the last batch's records and the empty tagged fields
    /// are missing.
    Known,
    /// The result is unknown until at least this many bytes of the frame have arrived.
    Later(usize),
    /// The request must be complete before it can be parsed.
    Never,
}

impl ProduceLayout {
    /// Parses `input`, the start of a frame of `frame_bytes`, into this layout.
    pub fn read_ahead(&mut self, input: &[u8], frame_bytes: usize, version: i16) -> PartialParse {
        match self.parse_partial(input, frame_bytes, version) {
            Ok(ahead) => ahead,
            Err(malformed) if malformed.reason == MalformedReason::Truncated => {
                PartialParse::Later(input.len().saturating_add(1))
            }
            Err(_) => PartialParse::Never,
        }
    }

    fn parse_partial(
        &mut self,
        input: &[u8],
        frame_bytes: usize,
        version: i16,
    ) -> Result<PartialParse, Malformed> {
        let flexible = version >= FIRST_FLEXIBLE_VERSION;
        let r = &mut Reader::new(input);
        self.read_start(r, version)?;
        let topics = self.partial_count(r, frame_bytes, "topic_data")?;
        for topic in 1..=topics {
            let key_at = r.position();
            read_key(r, version)?;
            let key = key_at..r.position();
            let first = self.partitions.len();
            let partitions = self.partial_count(r, frame_bytes, "partition_data")?;
            for partition in 1..=partitions {
                let entry_at = r.position();
                let index = r.int32("index")?;
                let Some(bytes) = r.length(flexible, "records")? else {
                    return Ok(PartialParse::Never);
                };
                let records = r.position()..r.position().saturating_add(bytes);
                let is_last = topic == topics && partition == partitions;
                if is_last {
                    self.partitions.push(PartitionEntry {
                        index,
                        entry: entry_at..records.end,
                        records: Some(records.clone()),
                    });
                    self.topics.push(TopicEntry {
                        key,
                        partitions: first..self.partitions.len(),
                        tags: records.end..records.end,
                    });
                    return Ok(self.check_last_records(&records, input.len(), frame_bytes));
                }
                if records.end > input.len() {
                    // At least the next batch's header is needed too.
                    return Ok(PartialParse::Later(
                        records.end.saturating_add(BATCH_HEADER_BYTES),
                    ));
                }
                r.take(bytes, "records")?;
                self.end_partition(r, flexible, index, entry_at, Some(records))?;
            }
            self.end_topic(r, flexible, key, first)?;
        }
        Ok(PartialParse::Never)
    }

    /// Checks that the frame ends with the last partition's records, and that their batch header
    /// has arrived.
    fn check_last_records(
        &self,
        last: &Range<usize>,
        input_bytes: usize,
        frame_bytes: usize,
    ) -> PartialParse {
        let tags_bytes = empty_tags(self.version).len();
        let head_end = last.start.saturating_add(BATCH_HEADER_BYTES);
        if last.end.saturating_add(tags_bytes) != frame_bytes
            || head_end > last.end
            || self.has_many_tags
        {
            PartialParse::Never
        } else if head_end > input_bytes {
            PartialParse::Later(head_end)
        } else {
            PartialParse::Known
        }
    }

    /// Reads an entry count. Most entries have not arrived yet, so the count is checked against the
    /// frame's length.
    fn partial_count(
        &self,
        r: &mut Reader<'_>,
        frame_bytes: usize,
        field: &'static str,
    ) -> Result<usize, Malformed> {
        let flexible = self.version >= FIRST_FLEXIBLE_VERSION;
        let count = r
            .length(flexible, field)?
            .ok_or(Malformed::new(field, MalformedReason::NegativeLength))?;
        if count > frame_bytes.saturating_sub(r.position()) {
            return Err(Malformed::new(field, MalformedReason::ImpossibleCount));
        }
        if self.partitions.len().saturating_add(count) > MAX_PARTITIONS {
            return Err(Malformed::new(field, MalformedReason::TooLong));
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::wire::Writer;
    use crate::wire::produce::FIRST_TOPIC_ID_VERSION;

    /// Builds a request for two topics, without tagged fields. `sizes` gives the size of the
    /// records in each topic's partitions.
    fn frame(version: i16, sizes: [&[usize]; 2]) -> Vec<u8> {
        let flexible = version >= FIRST_FLEXIBLE_VERSION;
        let mut w = Writer::frame(0);
        w.int16(0);
        w.int16(version);
        w.int32(7);
        w.string(false, Some(b"client"));
        let no_tags = |w: &mut Writer| w.raw(if flexible { &[0] } else { &[] });
        no_tags(&mut w);
        w.string(flexible, None);
        w.int16(-1);
        w.int32(1_234);
        w.count(flexible, sizes.len());
        for (nth, sizes) in sizes.into_iter().enumerate() {
            if version >= FIRST_TOPIC_ID_VERSION {
                w.raw(&[nth as u8; 16]);
            } else {
                w.string(flexible, Some(&[b'a' + nth as u8; 3]));
            }
            w.count(flexible, sizes.len());
            for (index, bytes) in sizes.iter().enumerate() {
                w.int32(index as i32);
                w.count(flexible, *bytes);
                w.raw(&vec![nth as u8; *bytes]);
                no_tags(&mut w);
            }
            no_tags(&mut w);
        }
        no_tags(&mut w);
        w.into_frame()
    }

    #[test]
    fn read_ahead_of_a_partial_request_agrees_with_the_full_parse() {
        for version in [3, 8, 9, 12, 13] {
            for sizes in [[&[70, 300][..], &[61, 200, 500]], [&[100], &[61]]] {
                let frame = frame(version, sizes);
                let mut whole = ProduceLayout::default();
                let mut ahead = ProduceLayout::default();
                whole.read(&frame, version).unwrap();
                let last = whole.partitions.last().unwrap().records.clone().unwrap();
                for received in 0..frame.len() {
                    match ahead.read_ahead(&frame[..received], frame.len(), version) {
                        PartialParse::Known => {
                            assert!(
                                received >= last.start + BATCH_HEADER_BYTES,
                                "{version} {received}"
                            );
                            let key =
                                |topic: &TopicEntry| (topic.key.clone(), topic.partitions.clone());
                            let keys = |layout: &ProduceLayout| -> Vec<_> {
                                layout.topics.iter().map(key).collect()
                            };
                            assert_eq!(keys(&ahead), keys(&whole));
                            let position =
                                |entry: &PartitionEntry| (entry.index, entry.records.clone());
                            let positions = |layout: &ProduceLayout| -> Vec<_> {
                                layout.partitions.iter().map(position).collect()
                            };
                            assert_eq!(positions(&ahead), positions(&whole));
                            assert_eq!(
                                (ahead.acks, &ahead.client_id),
                                (whole.acks, &whole.client_id)
                            );
                        }
                        PartialParse::Later(bytes) => {
                            assert!(
                                received < last.start + BATCH_HEADER_BYTES,
                                "{version} {received}"
                            );
                            assert!(
                                bytes > received && bytes <= frame.len(),
                                "{version} {received} {bytes}"
                            );
                        }
                        PartialParse::Never => panic!("{version}: {received} bytes"),
                    }
                }
            }
        }
    }

    #[test]
    fn read_ahead_gives_up_on_an_unexpected_frame_length_or_a_short_last_batch() {
        for version in [8, 13] {
            let valid = frame(version, [&[100], &[200]]);
            let mut layout = ProduceLayout::default();
            let mut ahead = |frame: &[u8], bytes| layout.read_ahead(&frame[..250], bytes, version);
            assert_eq!(ahead(&valid, valid.len()), PartialParse::Known);
            for bytes in [valid.len() - 1, valid.len() + 1, valid.len() + 100] {
                assert_eq!(
                    ahead(&valid, bytes),
                    PartialParse::Never,
                    "{version} {bytes}"
                );
            }
            let short = frame(version, [&[200], &[60]]);
            let mut layout = ProduceLayout::default();
            for received in 0..=short.len() {
                let ahead = layout.read_ahead(&short[..received], short.len(), version);
                assert_matches!(
                    ahead,
                    PartialParse::Later(_) | PartialParse::Never,
                    "{version} {received}"
                );
            }
        }
    }

    #[test]
    fn only_empty_tagged_fields_are_valid_in_the_three_bytes_after_the_last_records() {
        let valid = frame(13, [&[100], &[200]]);
        for at in valid.len() - 3..valid.len() {
            for byte in 1..=u8::MAX {
                let mut frame = valid.clone();
                frame[at] = byte;
                assert!(
                    ProduceLayout::default().read(&frame, 13).is_err(),
                    "{at} {byte}"
                );
            }
        }
    }
}
