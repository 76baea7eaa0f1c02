//! Writes the Metadata requests that sizegate sends on a client's broker connection, and reads
//! their responses. They show whether the broker has accepted the client's login, which topics the
//! client may write to, and the names of topic ids.
//!
//! [`configs`] has the probe for config requests.
//!
//! Source: MetadataRequest.json and MetadataResponse.json of Apache Kafka; KIP-430 for authorized
//! operations.

pub mod configs;

use super::{FrameHead, Malformed, Reader, Writer, api};
use crate::error_code::TOPIC_AUTHORIZATION_FAILED;

/// The oldest version that cannot create topics (Kafka 0.11).
const LOGIN_VERSION: i16 = 4;
/// The oldest version with authorized operations (Kafka 2.3).
const PERMISSIONS_VERSION: i16 = 8;
/// The oldest version that looks up topics by id. It is as old as the first Fetch version with ids
/// (Kafka 3.1).
const BY_ID_VERSION: i16 = 12;

/// Responses are matched by order, so any value will do.
const CORRELATION_ID: i32 = 0x5347;
/// The client id that distinguishes these requests from the client's own in the broker's request
/// log.
const CLIENT_ID: &[u8] = b"sizegate";

/// The bit of `AclOperation.WRITE` in `topic_authorized_operations`.
const WRITE: i32 = 1 << 4;
/// `topic_authorized_operations` of a broker that does not report them.
const NOT_REPORTED: i32 = i32::MIN;

/// The broker's answer about the client's permission to write to a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteAccess {
    /// The client may write to the topic.
    Allowed,
    /// The client may not write to the topic.
    Denied,
    /// The broker did not report the permission.
    Unknown,
}

impl WriteAccess {
    /// Reads a topic's `topic_authorized_operations`.
    pub const fn of(operations: i32) -> Self {
        match operations {
            // A topic that is listed has at least Describe, so an empty set was not filled in.
            NOT_REPORTED | 0 => Self::Unknown,
            _ if operations & WRITE == 0 => Self::Denied,
            _ => Self::Allowed,
        }
    }
}

/// The response to a probe.
#[derive(Debug, PartialEq, Eq)]
pub struct ProbeResult<'a> {
    /// Whether the broker served the request. During a SASL exchange it sends an error response
    /// instead, which lists no brokers, and then closes the connection.
    pub is_served: bool,
    /// Each topic's name and the client's access to it.
    pub topics: Vec<(&'a [u8], WriteAccess)>,
}

/// Builds a probe that asks for the client's permissions on `topics`, which may be empty.
pub fn request(topics: &[&str]) -> (FrameHead, Vec<u8>) {
    let version = if topics.is_empty() {
        LOGIN_VERSION
    } else {
        PERMISSIONS_VERSION
    };
    request_by_name(topics, version)
}

/// Builds a probe for a broker that cannot report permissions. It shows only whether the client may
/// describe `topics`.
pub fn request_without_permissions(topics: &[&str]) -> (FrameHead, Vec<u8>) {
    request_by_name(topics, LOGIN_VERSION)
}

/// Builds a probe that asks for the topics with these ids. [`read_result`] does not read its
/// response.
pub fn request_by_id(ids: impl ExactSizeIterator<Item = [u8; 16]>) -> (FrameHead, Vec<u8>) {
    let mut w = begin(api::METADATA, BY_ID_VERSION);
    // The header's tagged fields.
    w.unsigned_varint(0);
    w.count(true, ids.len());
    for id in ids {
        w.raw(&id);
        w.string(true, None);
        w.unsigned_varint(0);
    }
    // allow_auto_topic_creation, include_topic_authorized_operations, tagged fields
    w.raw(&[0, 0, 0]);
    finish(w, api::METADATA, BY_ID_VERSION)
}

fn request_by_name(topics: &[&str], version: i16) -> (FrameHead, Vec<u8>) {
    let mut w = begin(api::METADATA, version);
    w.count(false, topics.len());
    for topic in topics {
        w.string(false, Some(topic.as_bytes()));
    }
    // allow_auto_topic_creation
    w.raw(&[0]);
    if version >= PERMISSIONS_VERSION {
        // include_cluster_authorized_operations, include_topic_authorized_operations
        w.raw(&[0, 1]);
    }
    finish(w, api::METADATA, version)
}

fn begin(api_key: i16, version: i16) -> Writer {
    let mut w = Writer::frame(64);
    w.int16(api_key);
    w.int16(version);
    w.int32(CORRELATION_ID);
    w.string(false, Some(CLIENT_ID));
    w
}

fn finish(w: Writer, api_key: i16, version: i16) -> (FrameHead, Vec<u8>) {
    let frame = w.into_frame();
    let head = FrameHead {
        request_bytes: u32::try_from(frame.len().saturating_sub(api::PREFIX_BYTES))
            .unwrap_or(u32::MAX),
        api_key,
        api_version: version,
        correlation_id: CORRELATION_ID,
    };
    (head, frame)
}

/// Reads a whole response frame to a probe of this version.
pub fn read_result(frame: &[u8], version: i16) -> Result<ProbeResult<'_>, Malformed> {
    let r = &mut Reader::new(frame);
    r.take(8, "response_header")?;
    r.int32("throttle_time_ms")?;
    let brokers = r.count(false, "brokers")?.unwrap_or(0);
    for _ in 0..brokers {
        r.int32("node_id")?;
        r.string(false, "host")?;
        r.int32("port")?;
        r.string(false, "rack")?;
    }
    r.string(false, "cluster_id")?;
    r.int32("controller_id")?;
    let mut topics = Vec::new();
    for _ in 0..r.count(false, "topics")?.unwrap_or(0) {
        topics.push(read_topic(r, version >= PERMISSIONS_VERSION)?);
    }
    Ok(ProbeResult {
        is_served: brokers > 0,
        topics,
    })
}

/// Reads a topic in [`PERMISSIONS_VERSION`] if `has_permissions` is true, and otherwise in
/// [`LOGIN_VERSION`].
fn read_topic<'a>(
    r: &mut Reader<'a>,
    has_permissions: bool,
) -> Result<(&'a [u8], WriteAccess), Malformed> {
    let error_code = r.int16("error_code")?;
    let name = r.string(false, "name")?.unwrap_or_default();
    r.int8("is_internal")?;
    for _ in 0..r.count(false, "partitions")?.unwrap_or(0) {
        // error_code, partition_index, leader_id
        r.take(2 + 4 + 4, "partition")?;
        if has_permissions {
            r.int32("leader_epoch")?;
        }
        let offline = has_permissions.then_some("offline_replicas");
        for field in ["replica_nodes", "isr_nodes"].into_iter().chain(offline) {
            let nodes = r.count(false, field)?.unwrap_or(0);
            r.take(nodes.saturating_mul(4), field)?;
        }
    }
    let operations = if has_permissions {
        r.int32("topic_authorized_operations")?
    } else {
        NOT_REPORTED
    };
    let access = match error_code {
        TOPIC_AUTHORIZATION_FAILED => WriteAccess::Denied,
        _ => WriteAccess::of(operations),
    };
    Ok((name, access))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kafka_protocol::messages::metadata_response::{
        MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    };
    use kafka_protocol::messages::{
        BrokerId, MetadataRequest, MetadataResponse, RequestHeader, TopicName,
    };
    use kafka_protocol::protocol::{Decodable as _, Encodable as _, StrBytes};

    use super::*;

    fn encoded(response: &MetadataResponse, version: i16) -> Vec<u8> {
        let mut frame = vec![0; 8];
        response.encode(&mut frame, version).unwrap();
        frame
    }

    #[test]
    fn a_probe_names_only_its_topics_and_creates_none() {
        for topics in [&[][..], &["orders", "scans"]] {
            let (head, frame) = request(topics);
            assert_eq!(FrameHead::read(&frame), Ok(head));
            let mut body = Bytes::from(frame).split_off(4);
            RequestHeader::decode(&mut body, 1).unwrap();
            let decoded = MetadataRequest::decode(&mut body, head.api_version).unwrap();
            assert!(body.is_empty() && !decoded.allow_auto_topic_creation);
            assert_eq!(
                decoded.include_topic_authorized_operations,
                !topics.is_empty()
            );
            assert_eq!(decoded.topics.unwrap().len(), topics.len());
        }
    }

    #[test]
    fn a_probe_by_id_names_only_its_ids_and_creates_no_topic() {
        let (head, frame) = request_by_id([[1; 16], [2; 16]].into_iter());
        assert_eq!(FrameHead::read(&frame), Ok(head));
        let mut body = Bytes::from(frame).split_off(4);
        RequestHeader::decode(&mut body, 2).unwrap();
        let decoded = MetadataRequest::decode(&mut body, head.api_version).unwrap();
        assert!(body.is_empty() && !decoded.allow_auto_topic_creation);
        let topics = decoded.topics.unwrap().into_iter();
        let topics: Vec<_> = topics
            .map(|topic| (topic.topic_id.into_bytes(), topic.name))
            .collect();
        assert_eq!(topics, [([1; 16], None), ([2; 16], None)]);
    }

    #[test]
    fn a_broker_without_permissions_denies_only_hidden_topics() {
        let (head, _) = request_without_permissions(&["orders"]);
        let topic = |error_code| {
            MetadataResponseTopic::default()
                .with_name(Some(TopicName(StrBytes::from_static_str("orders"))))
                .with_error_code(error_code)
                .with_partitions(vec![
                    MetadataResponsePartition::default().with_isr_nodes(vec![BrokerId(1)]),
                ])
        };
        let response = MetadataResponse::default().with_topics(vec![topic(0), topic(29)]);
        let frame = encoded(&response, head.api_version);
        let answer = read_result(&frame, head.api_version).unwrap();
        let access: Vec<_> = answer.topics.iter().map(|(_, access)| *access).collect();
        assert_eq!(access, [WriteAccess::Unknown, WriteAccess::Denied]);
    }

    #[test]
    fn a_response_without_brokers_is_no_proof_of_a_login() {
        let frame = encoded(&MetadataResponse::default(), LOGIN_VERSION);
        assert!(!read_result(&frame, LOGIN_VERSION).unwrap().is_served);
    }

    #[test]
    fn write_access_follows_the_error_code_and_the_authorized_operations() {
        const DESCRIBE: i32 = 1 << 8;
        for (error_code, operations, access) in [
            (0, DESCRIBE | WRITE, WriteAccess::Allowed),
            (0, DESCRIBE, WriteAccess::Denied),
            (29, NOT_REPORTED, WriteAccess::Denied),
            (3, NOT_REPORTED, WriteAccess::Unknown),
            (0, 0, WriteAccess::Unknown),
        ] {
            let partition = MetadataResponsePartition::default().with_isr_nodes(vec![BrokerId(1)]);
            let topic = MetadataResponseTopic::default()
                .with_name(Some(TopicName(StrBytes::from_static_str("orders"))))
                .with_error_code(error_code)
                .with_partitions(vec![partition])
                .with_topic_authorized_operations(operations);
            let response = MetadataResponse::default()
                .with_brokers(vec![MetadataResponseBroker::default()])
                .with_topics(vec![topic]);
            let frame = encoded(&response, PERMISSIONS_VERSION);
            let answer = read_result(&frame, PERMISSIONS_VERSION).unwrap();
            assert!(answer.is_served);
            assert_eq!(answer.topics, [(&b"orders"[..], access)]);
            // The last field (the cluster's authorized operations) is not read. A truncation
            // anywhere before it is an error.
            for cut in 0..frame.len() - 4 {
                assert!(read_result(&frame[..cut], PERMISSIONS_VERSION).is_err());
            }
        }
    }
}
