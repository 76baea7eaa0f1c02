//! Parses a buffered Fetch response, and replaces the records of its partitions without copying the
//! unchanged bytes.
//!
//! Supports versions 4–18.

use std::ops::Range;

use bytes::Bytes;

use super::addresses::{self, AddressMap, TailKind};
use super::fetch_request::{
    FIRST_FLEXIBLE_VERSION, FIRST_SESSION_VERSION, FetchTopicEntry, read_key,
};
use super::produce::{MAX_ENTRIES, TopicKey};
use super::splice::{Piece, SpliceBuilder, chain_bytes};
use super::{Malformed, MalformedReason, Reader, Writer, api};

/// The first version that lists the endpoints of new leaders (KIP-951).
const FIRST_ENDPOINTS_VERSION: i16 = 16;

/// An aborted transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// `producer_id`
    pub producer_id: i64,
    /// `first_offset`
    pub first_offset: i64,
}

/// One partition entry of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchResponsePartition {
    /// `partition_index`
    pub index: i32,
    /// `error_code`
    pub error_code: i16,
    /// The position of `error_code` in the frame.
    error_code_at: usize,
    /// `high_watermark`
    pub high_watermark: i64,
    /// `last_stable_offset`
    pub last_stable_offset: i64,
    /// The position of `last_stable_offset` in the frame.
    last_stable_offset_at: usize,
    /// The partition's range in [`FetchResponseLayout::aborted`].
    pub aborted: Range<usize>,
    /// The position of the length of `records`.
    records_at: usize,
    /// The position of the content of `records`; `None` if it is null.
    pub records: Option<Range<usize>>,
    /// The position after `records`.
    records_end: usize,
}

impl FetchResponsePartition {
    /// Lowers this partition's `last_stable_offset` in `frame` to at most `max`.
    pub fn lower_last_stable_offset(&self, frame: &mut [u8], max: i64) {
        let field = frame.get_mut(self.last_stable_offset_at..);
        if let Some(field) = field.and_then(<[u8]>::first_chunk_mut) {
            *field = self.last_stable_offset.min(max).to_be_bytes();
        }
    }
}

/// The new content of a partition entry.
#[derive(Debug, Clone, Default)]
pub struct Replacement {
    /// The new records.
    pub records: Vec<Bytes>,
    /// The new error code; `None` keeps the broker's.
    pub error_code: Option<i16>,
}

/// The fields of one response frame and their positions.
#[derive(Debug, Default)]
pub struct FetchResponseLayout {
    version: i16,
    /// The top-level `error_code`; 0 before version 7.
    pub error_code: i16,
    /// `session_id`; 0 without a session.
    pub session_id: i32,
    /// All topic entries, in response order.
    pub topics: Vec<FetchTopicEntry>,
    /// All partition entries, in response order.
    pub partitions: Vec<FetchResponsePartition>,
    /// All aborted transactions.
    pub aborted: Vec<AbortedTransaction>,
    /// The position of the top-level tagged fields.
    tail_at: usize,
}

impl FetchResponseLayout {
    /// Parses a complete frame, including its length prefix.
    ///
    /// # Errors
    /// Fails if the response is malformed.
    pub fn read(frame: &[u8], version: i16) -> Result<Self, Malformed> {
        let r = &mut Reader::new(frame);
        r.int32("response_length")?;
        r.int32("correlation_id")?;
        if version >= FIRST_FLEXIBLE_VERSION {
            r.skip_tags("response_header_tags")?;
        }
        Self::read_body(r, version)
    }

    /// Parses the part of a response that follows its header. Positions are relative to the start
    /// of `r`.
    ///
    /// # Errors
    /// Fails if the response is malformed.
    pub fn read_body(r: &mut Reader<'_>, version: i16) -> Result<Self, Malformed> {
        let flexible = version >= FIRST_FLEXIBLE_VERSION;
        let mut layout = Self {
            version,
            ..Self::default()
        };
        r.int32("throttle_time_ms")?;
        if version >= FIRST_SESSION_VERSION {
            layout.error_code = r.int16("error_code")?;
            layout.session_id = r.int32("session_id")?;
        }
        for _ in 0..layout.count(r, "responses")? {
            layout.read_topic(r)?;
        }
        layout.tail_at = r.position();
        if flexible {
            r.skip_tags("fetch_response_tags")?;
        }
        Ok(layout)
    }

    fn count(&self, r: &mut Reader<'_>, field: &'static str) -> Result<usize, Malformed> {
        let flexible = self.version >= FIRST_FLEXIBLE_VERSION;
        let count = r.count(flexible, field)?.unwrap_or(0);
        let existing = [self.topics.len(), self.partitions.len(), self.aborted.len()];
        let existing = existing.into_iter().fold(0, usize::saturating_add);
        if existing.saturating_add(count) > MAX_ENTRIES {
            return Err(Malformed::new(field, MalformedReason::TooLong));
        }
        Ok(count)
    }

    fn read_topic(&mut self, r: &mut Reader<'_>) -> Result<(), Malformed> {
        let key_at = r.position();
        read_key(r, self.version)?;
        let key = key_at..r.position();
        let first = self.partitions.len();
        for _ in 0..self.count(r, "partitions")? {
            let partition = self.read_partition(r)?;
            self.partitions.push(partition);
        }
        if self.version >= FIRST_FLEXIBLE_VERSION {
            r.skip_tags("topic_tags")?;
        }
        self.topics.push(FetchTopicEntry {
            key,
            partitions: first..self.partitions.len(),
        });
        Ok(())
    }

    fn read_partition(&mut self, r: &mut Reader<'_>) -> Result<FetchResponsePartition, Malformed> {
        let version = self.version;
        let flexible = version >= FIRST_FLEXIBLE_VERSION;
        let index = r.int32("partition_index")?;
        let error_code_at = r.position();
        let error_code = r.int16("error_code")?;
        let high_watermark = r.int64("high_watermark")?;
        let last_stable_offset_at = r.position();
        let last_stable_offset = r.int64("last_stable_offset")?;
        if version >= 5 {
            r.int64("log_start_offset")?;
        }
        let aborted_at = self.aborted.len();
        for _ in 0..self.count(r, "aborted_transactions")? {
            self.aborted.push(AbortedTransaction {
                producer_id: r.int64("producer_id")?,
                first_offset: r.int64("first_offset")?,
            });
            if flexible {
                r.skip_tags("aborted_transaction_tags")?;
            }
        }
        if version >= 11 {
            r.int32("preferred_read_replica")?;
        }
        let records_at = r.position();
        let records = r.bytes(flexible, "records")?;
        let records_end = r.position();
        if flexible {
            r.skip_tags("partition_tags")?;
        }
        Ok(FetchResponsePartition {
            index,
            error_code,
            error_code_at,
            high_watermark,
            last_stable_offset,
            last_stable_offset_at,
            aborted: aborted_at..self.aborted.len(),
            records_at,
            records: records.map(|records| records_end.saturating_sub(records.len())..records_end),
            records_end,
        })
    }

    /// Returns the name or id of a topic entry.
    ///
    /// # Errors
    /// Fails if `frame` is not the frame that was parsed.
    pub fn topic_key<'a>(
        &self,
        frame: &'a [u8],
        topic: &FetchTopicEntry,
    ) -> Result<TopicKey<'a>, Malformed> {
        topic.key(frame, self.version)
    }

    /// Returns the response in pieces, with broker addresses rewritten by `map`. `replaced` is
    /// called with the index of each partition entry and may return new content for it.
    ///
    /// # Errors
    /// Fails if the broker addresses are malformed.
    pub fn splice(
        &self,
        frame: &Bytes,
        mut replaced: impl FnMut(usize) -> Option<Replacement>,
        map: &dyn AddressMap,
    ) -> Result<Vec<Bytes>, Malformed> {
        let flexible = self.version >= FIRST_FLEXIBLE_VERSION;
        let mut pieces = SpliceBuilder::default();
        let mut copied_to = api::PREFIX_BYTES;
        for (entry, partition) in self.partitions.iter().enumerate() {
            let Some(Replacement {
                records,
                error_code,
            }) = replaced(entry)
            else {
                continue;
            };
            if let Some(code) = error_code {
                pieces.push_original(copied_to..partition.error_code_at);
                pieces.push_written(|w| w.int16(code));
                copied_to = partition.error_code_at.saturating_add(2);
            }
            pieces.push_original(copied_to..partition.records_at);
            pieces.push_written(|w| w.count(flexible, chain_bytes(&records)));
            for bytes in records {
                pieces.push_buffer(bytes);
            }
            copied_to = partition.records_end;
        }
        pieces.push_original(copied_to..self.tail_at);
        self.splice_tail(frame, &mut pieces, map)?;
        Ok(into_bytes(frame, pieces.finish()))
    }

    fn splice_tail(
        &self,
        frame: &[u8],
        pieces: &mut SpliceBuilder,
        map: &dyn AddressMap,
    ) -> Result<(), Malformed> {
        let tail = frame.get(self.tail_at..).unwrap_or_default();
        let names_brokers = self.version >= FIRST_ENDPOINTS_VERSION
            && addresses::has_addresses(tail, TailKind::Fetch)?;
        if names_brokers {
            let tail = addresses::rewrite_tail(tail, TailKind::Fetch, map)?;
            pieces.push_buffer(tail.into());
        } else {
            pieces.push_original(self.tail_at..frame.len());
        }
        Ok(())
    }
}

pub(super) fn into_bytes(frame: &Bytes, pieces: Vec<Piece>) -> Vec<Bytes> {
    let bytes = |piece| match piece {
        Piece::Original(range) => frame
            .get(range)
            .map_or_default(|part| frame.slice_ref(part)),
        Piece::Made(bytes) => bytes,
    };
    pieces.into_iter().map(bytes).collect()
}

/// Builds a response with a top-level error and no partitions. `version` must support fetch
/// sessions.
pub fn error_response(version: i16, correlation_id: i32, error_code: i16) -> Vec<u8> {
    let flexible = version >= FIRST_FLEXIBLE_VERSION;
    let mut w = Writer::frame(32);
    w.int32(correlation_id);
    if flexible {
        w.unsigned_varint(0);
    }
    w.int32(0);
    w.int16(error_code);
    w.int32(0);
    w.count(flexible, 0);
    if flexible {
        w.unsigned_varint(0);
    }
    w.into_frame()
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects
)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::fetch_response::{
        AbortedTransaction, FetchableTopicResponse, NodeEndpoint, PartitionData,
    };
    use kafka_protocol::messages::{
        ApiKey, BrokerId, FetchResponse, ProducerId, ResponseHeader, TopicName,
    };
    use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
    use uuid::Uuid;

    use super::*;

    struct Fixed;

    impl AddressMap for Fixed {
        fn address(&self, node_id: i32) -> (Vec<u8>, i32) {
            (b"proxy.example".to_vec(), 9_000 + node_id)
        }

        fn learn(&self, _: i32, _: &[u8], _: i32) {}
    }

    fn response(version: i16) -> FetchResponse {
        let topic = |n: u8| {
            let partitions = (0..3).map(|p| {
                let aborted = AbortedTransaction::default()
                    .with_producer_id(ProducerId(i64::from(p)))
                    .with_first_offset(10 * i64::from(n));
                PartitionData::default()
                    .with_partition_index(p)
                    .with_high_watermark(77)
                    .with_last_stable_offset(66)
                    .with_aborted_transactions((p > 0).then(|| vec![aborted; p as usize]))
                    .with_records(Some(vec![n * 16 + p as u8; 100 * p as usize].into()))
            });
            let topic = FetchableTopicResponse::default().with_partitions(partitions.collect());
            if version >= 13 {
                topic.with_topic_id(Uuid::from_bytes([n; 16]))
            } else {
                topic.with_topic(TopicName(StrBytes::from_string(format!("topic-{n}"))))
            }
        };
        let mut response = FetchResponse::default().with_responses(vec![topic(1), topic(2)]);
        if version >= 7 {
            response.session_id = 4_711;
        }
        if version >= 16 {
            let endpoint = NodeEndpoint::default()
                .with_node_id(BrokerId(3))
                .with_host(StrBytes::from_static_str("broker-3.internal.example.com"))
                .with_port(9_092);
            response = response.with_node_endpoints(vec![endpoint]);
        }
        response
    }

    fn frame(response: &FetchResponse, version: i16) -> Bytes {
        let mut body = BytesMut::new();
        ResponseHeader::default()
            .with_correlation_id(9)
            .encode(&mut body, ApiKey::Fetch.response_header_version(version))
            .unwrap();
        response.encode(&mut body, version).unwrap();
        let mut frame = BytesMut::from(&(body.len() as u32).to_be_bytes()[..]);
        frame.extend_from_slice(&body);
        frame.freeze()
    }

    fn decoded(frame: &Bytes, version: i16) -> FetchResponse {
        assert_eq!(
            frame.len(),
            4 + u32::from_be_bytes(frame[..4].try_into().unwrap()) as usize
        );
        let mut body = frame.slice(4..);
        let header_version = ApiKey::Fetch.response_header_version(version);
        let header = ResponseHeader::decode(&mut body, header_version).unwrap();
        assert_eq!(header.correlation_id, 9);
        let response = FetchResponse::decode(&mut body, version).unwrap();
        assert!(body.is_empty());
        response
    }

    #[test]
    fn splicing_replaces_partition_records_and_preserves_the_rest_of_the_response() {
        for version in 4..=18 {
            let written = response(version);
            let original = frame(&written, version);
            let layout = FetchResponseLayout::read(&original, version).unwrap();
            assert_eq!(layout.partitions.len(), 6, "{version}");
            let aborted: Vec<i64> = layout.aborted[layout.partitions[2].aborted.clone()]
                .iter()
                .map(|aborted| aborted.producer_id)
                .collect();
            assert_eq!(aborted, [2, 2]);
            let records = layout.partitions[4].records.clone().unwrap();
            assert_eq!(&original[records], [33; 100]);
            let replaced = |entry| match entry {
                1 => Some(Replacement {
                    records: vec![
                        Bytes::from_static(b"other "),
                        Bytes::from(vec![b'x'; 40_000]),
                    ],
                    error_code: None,
                }),
                5 => Some(Replacement {
                    records: Vec::new(),
                    error_code: Some(100),
                }),
                _ => None,
            };
            let spliced = layout.splice(&original, replaced, &Fixed).unwrap();
            let mut expected = written;
            let other = [b"other ".to_vec(), vec![b'x'; 40_000]].concat();
            expected.responses[0].partitions[1].records = Some(other.into());
            expected.responses[1].partitions[2].records = Some(Bytes::new());
            expected.responses[1].partitions[2].error_code = 100;
            for endpoint in &mut expected.node_endpoints {
                endpoint.host = StrBytes::from_static_str("proxy.example");
                endpoint.port = 9_003;
            }
            let spliced: Bytes = spliced.concat().into();
            assert_eq!(decoded(&spliced, version), expected, "{version}");
        }
    }

    #[test]
    fn the_last_stable_offset_is_lowered_and_never_raised() {
        for (version, (max, lowered)) in (4..=18).zip([(65, 65), (67, 66)].into_iter().cycle()) {
            let mut expected = response(version);
            let mut frame = frame(&expected, version).to_vec();
            let layout = FetchResponseLayout::read(&frame, version).unwrap();
            layout.partitions[4].lower_last_stable_offset(&mut frame, max);
            expected.responses[1].partitions[1].last_stable_offset = lowered;
            assert_eq!(decoded(&frame.into(), version), expected, "{version}");
        }
    }

    #[test]
    fn truncated_or_corrupted_responses_never_panic() {
        for version in [4, 7, 12, 13, 18] {
            let frame = frame(&response(version), version);
            for end in 0..frame.len() {
                assert!(
                    FetchResponseLayout::read(&frame[..end], version).is_err(),
                    "{version} {end}"
                );
            }
            for at in 8..frame.len() {
                for bits in [0xff, 0x80, 0x01] {
                    let mut changed = BytesMut::from(&frame[..]);
                    changed[at] ^= bits;
                    let changed = changed.freeze();
                    if let Ok(layout) = FetchResponseLayout::read(&changed, version) {
                        let _ = layout.splice(&changed, |_| Some(Replacement::default()), &Fixed);
                    }
                }
            }
        }
    }

    #[test]
    fn an_error_response_decodes_with_its_error_code_in_every_version() {
        for version in 7..=18 {
            let frame: Bytes = error_response(version, 9, 70).into();
            let response = decoded(&frame, version);
            assert_eq!((response.error_code, response.session_id), (70, 0));
            assert!(response.responses.is_empty());
        }
    }
}
