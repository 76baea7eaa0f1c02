//! Reads ShareFetch requests (KIP-932), removes topics from them, and writes errors for these topics.
//!
//! Versions 1 and 2.

mod response;

use std::ops::Range;

pub use self::response::ShareResponse;
use super::produce::MAX_ENTRIES;
use super::{Malformed, MalformedReason, Reader, Writer, api};

/// The requested partitions of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareTopic {
    /// `topic_id`
    pub id: [u8; 16],
    /// The `partition_index` of each partition.
    pub partitions: Vec<i32>,
}

/// The error for a refused partition.
#[derive(Debug, Clone, Copy)]
pub struct ShareRefusal<'a> {
    /// `error_code`
    pub error_code: i16,
    /// `error_message`
    pub text: &'a str,
}

/// Returns the topics in a whole request frame.
///
/// # Errors
/// Fails if Kafka would close the connection.
pub fn topics(frame: &[u8], version: i16) -> Result<Vec<ShareTopic>, Malformed> {
    ShareRequest::read(frame, version).map(|request| request.topics)
}

/// The topics of a request and their positions in its frame.
#[derive(Debug)]
pub struct ShareRequest {
    /// `share_session_epoch`
    pub epoch: i32,
    /// The partitions that are added to the session or acknowledged.
    pub topics: Vec<ShareTopic>,
    /// The partitions that are removed from the session.
    pub forgotten: Vec<ShareTopic>,
    /// The position of each of `topics`.
    entries: Vec<Range<usize>>,
    /// The array of topics, including its count.
    array: Range<usize>,
}

impl ShareRequest {
    /// Reads a whole frame, including its length prefix.
    pub fn read(frame: &[u8], version: i16) -> Result<Self, Malformed> {
        let r = &mut Reader::new(frame);
        r.take(api::HEAD_BYTES, "request_header")?;
        api::client_id(r)?;
        r.skip_tags("request_header_tags")?;
        r.string(true, "group_id")?;
        r.string(true, "member_id")?;
        let epoch = r.int32("share_session_epoch")?;
        // The maximum wait, the minimum and maximum bytes, the maximum records, and the batch size.
        for _ in 0..5 {
            r.int32("share_fetch")?;
        }
        if version >= 2 {
            r.int8("share_acquire_mode")?;
            r.int8("is_renew_ack")?;
        }
        let array_at = r.position();
        let (topics, entries) = read_topics(r, partition)?;
        let array = array_at..r.position();
        let (forgotten, _) = read_topics(r, |r| r.int32("partition_index"))?;
        Ok(Self {
            epoch,
            topics,
            forgotten,
            entries,
            array,
        })
    }

    /// Returns the frame without some topics, or `None` if it names none of them.
    pub fn without(&self, frame: &[u8], is_removed: impl Fn(&[u8; 16]) -> bool) -> Option<Vec<u8>> {
        let all = self.topics.iter().zip(&self.entries);
        let kept: Vec<_> = all.filter(|(topic, _)| !is_removed(&topic.id)).collect();
        if kept.len() == self.topics.len() {
            return None;
        }
        let part = |range: Range<usize>| frame.get(range).unwrap_or_default();
        let mut w = Writer::frame(frame.len());
        w.raw(part(api::PREFIX_BYTES..self.array.start));
        w.count(true, kept.len());
        for (_, entry) in kept {
            w.raw(part(entry.clone()));
        }
        w.raw(part(self.array.end..frame.len()));
        Some(w.into_frame())
    }
}

fn read_topics(
    r: &mut Reader<'_>,
    read_partition: fn(&mut Reader<'_>) -> Result<i32, Malformed>,
) -> Result<(Vec<ShareTopic>, Vec<Range<usize>>), Malformed> {
    let (mut topics, mut positions) = (Vec::new(), Vec::new());
    let mut entries = 0usize;
    for _ in 0..r.count(true, "topics")?.unwrap_or(0) {
        let entry_at = r.position();
        let id = r.array("topic_id")?;
        let count = r.count(true, "partitions")?.unwrap_or(0);
        entries = entries.saturating_add(count).saturating_add(1);
        if entries > MAX_ENTRIES {
            return Err(Malformed::new("topics", MalformedReason::TooLong));
        }
        let partitions = (0..count).map(|_| read_partition(r));
        let partitions = partitions.collect::<Result<_, _>>()?;
        r.skip_tags("topic_tags")?;
        topics.push(ShareTopic { id, partitions });
        positions.push(entry_at..r.position());
    }
    Ok((topics, positions))
}

fn partition(r: &mut Reader<'_>) -> Result<i32, Malformed> {
    let index = r.int32("partition_index")?;
    for _ in 0..r.count(true, "acknowledgement_batches")?.unwrap_or(0) {
        r.int64("first_offset")?;
        r.int64("last_offset")?;
        r.bytes(true, "acknowledge_types")?;
        r.skip_tags("acknowledgement_tags")?;
    }
    r.skip_tags("partition_tags")?;
    Ok(index)
}

/// Builds a response that consists only of errors for all partitions of these topics.
pub fn refusal_response<'a>(
    correlation_id: i32,
    topics: impl ExactSizeIterator<Item = (&'a ShareTopic, ShareRefusal<'a>)>,
) -> Vec<u8> {
    response_frame(correlation_id, 0, topics)
}

/// Returns a response that consists of an error for the whole request.
pub fn error_response(correlation_id: i32, error_code: i16) -> Vec<u8> {
    response_frame(correlation_id, error_code, std::iter::empty())
}

fn response_frame<'a>(
    correlation_id: i32,
    error_code: i16,
    refused: impl ExactSizeIterator<Item = (&'a ShareTopic, ShareRefusal<'a>)>,
) -> Vec<u8> {
    let mut w = Writer::frame(256);
    w.int32(correlation_id);
    w.unsigned_varint(0);
    // The throttle time, the error and its message, and the lock timeout.
    w.int32(0);
    w.int16(error_code);
    w.string(true, None);
    w.int32(0);
    w.count(true, refused.len());
    for (topic, refusal) in refused {
        write_refusal(&mut w, topic, refusal);
    }
    w.count(true, 0);
    w.unsigned_varint(0);
    w.into_frame()
}

fn write_refusal(w: &mut Writer, topic: &ShareTopic, refusal: ShareRefusal<'_>) {
    w.raw(&topic.id);
    w.count(true, topic.partitions.len());
    for index in &topic.partitions {
        w.int32(*index);
        w.int16(refusal.error_code);
        w.string(true, Some(refusal.text.as_bytes()));
        // Acknowledgements for this partition did not reach the broker either.
        w.int16(refusal.error_code);
        w.string(true, None);
        // No leader hint.
        w.int32(-1);
        w.int32(-1);
        w.unsigned_varint(0);
        // The records must be empty, not null: the Java client cannot parse a response with null records.
        w.count(true, 0);
        w.count(true, 0);
        w.unsigned_varint(0);
    }
    w.unsigned_varint(0);
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::share_fetch_request::{
        AcknowledgementBatch, FetchPartition, FetchTopic,
    };
    use kafka_protocol::messages::{
        ApiKey, GroupId, RequestHeader, ResponseHeader, ShareFetchRequest, ShareFetchResponse,
    };
    use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
    use uuid::Uuid;

    use super::*;

    fn frame() -> Vec<u8> {
        let acknowledged = AcknowledgementBatch::default().with_acknowledge_types(vec![1, 2]);
        let partition = |index| {
            FetchPartition::default()
                .with_partition_index(index)
                .with_acknowledgement_batches(vec![acknowledged.clone(); index as usize])
        };
        let topic = |n: u8| {
            FetchTopic::default()
                .with_topic_id(Uuid::from_bytes([n; 16]))
                .with_partitions(vec![partition(0), partition(2)])
        };
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(StrBytes::from_static_str("group"))))
            .with_member_id(Some(StrBytes::from_static_str("member")))
            .with_topics(vec![topic(1), topic(2)]);
        let mut body = bytes::BytesMut::new();
        let header_version = ApiKey::ShareFetch.request_header_version(1);
        RequestHeader::default()
            .with_request_api_key(ApiKey::ShareFetch as i16)
            .with_request_api_version(1)
            .encode(&mut body, header_version)
            .unwrap();
        request.encode(&mut body, 1).unwrap();
        let mut frame = (body.len() as u32).to_be_bytes().to_vec();
        frame.extend_from_slice(&body);
        frame
    }

    #[test]
    fn topics_are_read_and_refused_so_that_a_decoder_reads_it() {
        let topics = topics(&frame(), 1).unwrap();
        let expected = [1, 2].map(|n| ShareTopic {
            id: [n; 16],
            partitions: vec![0, 2],
        });
        assert_eq!(topics, expected);
        let refusal = ShareRefusal {
            error_code: 29,
            text: "no",
        };
        let refused = refusal_response(7, topics.iter().map(|topic| (topic, refusal)));
        let mut body = bytes::Bytes::from(refused).slice(4..);
        let header_version = ApiKey::ShareFetch.response_header_version(1);
        let header = ResponseHeader::decode(&mut body, header_version).unwrap();
        assert_eq!(header.correlation_id, 7);
        let response = ShareFetchResponse::decode(&mut body, 1).unwrap();
        assert!(body.is_empty());
        assert_eq!(response.responses.len(), 2);
        for topic in &response.responses {
            let codes: Vec<(i32, i16)> = topic
                .partitions
                .iter()
                .map(|entry| (entry.partition_index, entry.error_code))
                .collect();
            assert_eq!(codes, [(0, 29), (2, 29)]);
        }
    }

    #[test]
    fn no_prefix_and_no_flipped_byte_panics() {
        let frame = frame();
        for version in [1, 2] {
            for end in 0..frame.len() {
                let _ = topics(&frame[..end], version);
            }
            for at in 12..frame.len() {
                let mut changed = frame.clone();
                changed[at] ^= 0xff;
                let _ = topics(&changed, version);
            }
        }
    }
}
