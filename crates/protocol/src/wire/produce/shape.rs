//! A fast path that parses a Produce request by comparing it with the previous one.
//!
//! A producer of small requests sends one batch in each, with the same client id, acks and topic
//! every time. These bytes are the request's *shape*. Only the shape is cached, never a verdict, so
//! a changed rule or limit has nothing to invalidate.
//!
//! Invariant: [`ProduceLayout::read`] would give the same result. Every byte that it depends on is
//! compared or read here.

use super::partial::empty_tags;
use super::{FIRST_FLEXIBLE_VERSION, ProduceLayout};
use crate::wire::Reader;
use crate::wire::api::{self, FrameHead};

/// The maximum size of a cached shape. A topic name has at most 249 bytes, and client and
/// transactional ids are usually shorter.
const MAX_SHAPE_BYTES: usize = 512;

/// A request that differs from the cached one only in its correlation id, partition and records.
#[derive(Debug, PartialEq, Eq)]
pub struct SameShape<'a> {
    /// The frame head.
    pub head: FrameHead,
    /// `index`
    pub partition: i32,
    /// `records`
    pub records: &'a [u8],
}

impl ProduceLayout {
    /// Caches the shape of `frame`, which was parsed last, if it has a single partition. The next
    /// parse clears the cache.
    #[inline]
    pub fn keep_shape(&mut self, frame: &[u8]) {
        self.shape.clear();
        if let ([_], [partition]) = (self.topics.as_slice(), self.partitions.as_slice())
            && let Some(shape) = frame.get(api::HEAD_BYTES..partition.entry.start)
            && shape.len() <= MAX_SHAPE_BYTES
        {
            self.shape.extend_from_slice(shape);
        }
    }

    /// Parses the frame at the start of `input` if it is complete and has the cached shape. This
    /// layout's client id, acks and topic then apply to it too.
    #[inline]
    pub fn read_same_shape<'a>(&self, input: &'a [u8]) -> Option<SameShape<'a>> {
        let head = FrameHead::read(input).ok()?;
        if self.shape.is_empty() || (head.api_key, head.api_version) != (api::PRODUCE, self.version)
        {
            return None;
        }
        let request = input.get(api::HEAD_BYTES..head.frame_bytes())?;
        let r = &mut Reader::new(request.strip_prefix(self.shape.as_slice())?);
        let partition = r.int32("index").ok()?;
        let records = r
            .bytes(self.version >= FIRST_FLEXIBLE_VERSION, "records")
            .ok()??;
        (r.rest() == empty_tags(self.version)).then_some(SameShape {
            head,
            partition,
            records,
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
    use kafka_protocol::messages::{ProduceRequest, RequestHeader, TopicName};
    use kafka_protocol::protocol::{Encodable as _, HeaderVersion as _};

    use super::*;

    /// Encodes a request with an independent library.
    fn frame(version: i16, partitions: &[i32], records: &[u8]) -> Vec<u8> {
        let records = Some(Bytes::copy_from_slice(records));
        let data = PartitionProduceData::default().with_records(records);
        let data = partitions.iter().map(|at| data.clone().with_index(*at));
        let topic = TopicProduceData::default()
            .with_name(TopicName("orders".into()))
            .with_partition_data(data.collect());
        let request = ProduceRequest::default().with_topic_data(vec![topic]);
        let header = RequestHeader::default().with_request_api_version(version);
        let mut body = Vec::new();
        header
            .encode(&mut body, ProduceRequest::header_version(version))
            .unwrap();
        request.encode(&mut body, version).unwrap();
        [&(body.len() as u32).to_be_bytes()[..], &body].concat()
    }

    fn kept(frame: &[u8], version: i16) -> ProduceLayout {
        let mut layout = ProduceLayout::default();
        layout.read(frame, version).unwrap();
        layout.keep_shape(frame);
        layout
    }

    #[test]
    fn requests_of_the_same_shape_differ_only_in_correlation_id_partition_and_records() {
        for version in 3..=13 {
            let layout = kept(&frame(version, &[0], b"first"), version);
            let next = frame(version, &[7], &[b'x'; 300]);
            let two = next.repeat(2);
            let read = layout.read_same_shape(&two).unwrap();
            assert_eq!((read.partition, read.records), (7, &[b'x'; 300][..]));
            assert_eq!(read.head.frame_bytes(), next.len());
            let is_free = |at: &usize| {
                assert_eq!(layout.read_same_shape(&next[..*at]), None);
                let mut changed = two.clone();
                changed[*at] ^= 1;
                layout.read_same_shape(&changed).is_some()
            };
            assert_eq!((0..next.len()).filter(is_free).count(), 4 + 4 + 300);
        }
    }

    #[test]
    fn a_shape_covers_only_one_partition_and_is_invalidated_by_the_next_parse() {
        let one = frame(9, &[0], b"x");
        let two = frame(9, &[0, 1], b"x");
        assert_eq!(kept(&two, 9).read_same_shape(&two), None);
        let mut layout = kept(&one, 9);
        assert_eq!(layout.read_same_shape(&two), None);
        layout.read_ahead(&two[..20], two.len(), 9);
        assert_eq!(layout.read_same_shape(&one), None);
    }
}
