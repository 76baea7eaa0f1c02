//! Reads the topic entries of a ShareFetch response, and replaces some of them with errors.

use std::ops::Range;

use super::{ShareRefusal, ShareTopic, write_refusal};
use crate::wire::produce::MAX_ENTRIES;
use crate::wire::{Malformed, MalformedReason, Reader, Writer, api};

/// One topic entry of a response.
#[derive(Debug)]
pub struct ResponseTopic {
    /// The topic and its partitions in this entry.
    pub topic: ShareTopic,
    /// The position of each partition's records, where it has any.
    pub records: Vec<Range<usize>>,
    entry: Range<usize>,
}

/// The positions of the topic entries in a response frame.
#[derive(Debug)]
pub struct ShareResponse {
    /// The error of the response as a whole.
    pub error_code: i16,
    /// The topic entries, in order.
    pub topics: Vec<ResponseTopic>,
    /// The array of topics, including its count.
    array: Range<usize>,
}

impl ShareResponse {
    /// Reads a whole frame of version 1 or 2, including its length prefix.
    pub fn read(frame: &[u8]) -> Result<Self, Malformed> {
        let r = &mut Reader::new(frame);
        r.take(8, "response_header")?;
        r.skip_tags("response_header_tags")?;
        r.int32("throttle_time_ms")?;
        let error_code = r.int16("error_code")?;
        r.string(true, "error_message")?;
        r.int32("acquisition_lock_timeout_ms")?;
        let array_at = r.position();
        let mut topics = Vec::new();
        let mut entries = 0usize;
        for _ in 0..r.count(true, "responses")?.unwrap_or(0) {
            let entry_at = r.position();
            let id = r.array("topic_id")?;
            let count = r.count(true, "partitions")?.unwrap_or(0);
            entries = entries.saturating_add(count).saturating_add(1);
            if entries > MAX_ENTRIES {
                return Err(Malformed::new("responses", MalformedReason::TooLong));
            }
            let (mut partitions, mut records) = (Vec::new(), Vec::new());
            for _ in 0..count {
                let (index, range) = read_partition(r)?;
                partitions.push(index);
                records.extend(Some(range).filter(|range| !range.is_empty()));
            }
            r.skip_tags("topic_tags")?;
            topics.push(ResponseTopic {
                topic: ShareTopic { id, partitions },
                records,
                entry: entry_at..r.position(),
            });
        }
        Ok(Self {
            error_code,
            topics,
            array: array_at..r.position(),
        })
    }

    /// Returns the frame with errors for these topics in place of the broker's entries for them.
    pub fn with_refusals(
        &self,
        frame: &[u8],
        refused: &[(ShareTopic, ShareRefusal<'_>)],
    ) -> Vec<u8> {
        let ids: std::collections::BTreeSet<_> =
            refused.iter().map(|(entry, _)| entry.id).collect();
        let kept = self
            .topics
            .iter()
            .filter(|entry| !ids.contains(&entry.topic.id));
        let part = |range: Range<usize>| frame.get(range).unwrap_or_default();
        let mut w = Writer::frame(frame.len());
        w.raw(part(api::PREFIX_BYTES..self.array.start));
        w.count(true, kept.clone().count().saturating_add(refused.len()));
        kept.for_each(|entry| w.raw(part(entry.entry.clone())));
        for (topic, refusal) in refused {
            write_refusal(&mut w, topic, *refusal);
        }
        w.raw(part(self.array.end..frame.len()));
        w.into_frame()
    }
}

fn read_partition(r: &mut Reader<'_>) -> Result<(i32, Range<usize>), Malformed> {
    let index = r.int32("partition_index")?;
    r.int16("error_code")?;
    r.string(true, "error_message")?;
    r.int16("acknowledge_error_code")?;
    r.string(true, "acknowledge_error_message")?;
    r.take(8, "current_leader")?;
    r.skip_tags("current_leader_tags")?;
    let records_bytes = r.bytes(true, "records")?.map_or(0, <[u8]>::len);
    let records = r.position().saturating_sub(records_bytes)..r.position();
    for _ in 0..r.count(true, "acquired_records")?.unwrap_or(0) {
        // The first and last offset, and the delivery count.
        r.take(18, "acquired_records")?;
        r.skip_tags("acquired_records_tags")?;
    }
    r.skip_tags("partition_tags")?;
    Ok((index, records))
}
