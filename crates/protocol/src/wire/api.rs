//! API keys, the versions that sizegate supports, and the header fields common to all frames.

use super::{Malformed, MalformedReason, Reader};

/// The client id of sizegate's own requests, except Fetch and a connection's first one, whose id
/// detects a loop.
pub const OWN_CLIENT_ID: &str = "sizegate";

/// The client id of sizegate's own Fetch requests. A proxy never redeems tickets for it, so that a
/// command sees what is stored even if it is pointed at a proxy.
pub const STORED_RECORDS_CLIENT_ID: &str = "sizegate-stored-records";

/// The API key of Produce.
pub const PRODUCE: i16 = 0;
/// The API key of Fetch.
pub const FETCH: i16 = 1;
/// The API key of ListOffsets.
pub const LIST_OFFSETS: i16 = 2;
/// The API key of Metadata.
pub const METADATA: i16 = 3;
/// The API key of OffsetFetch.
pub const OFFSET_FETCH: i16 = 9;
/// The API key of FindCoordinator.
pub const FIND_COORDINATOR: i16 = 10;
/// The API key of JoinGroup.
pub const JOIN_GROUP: i16 = 11;
/// The API key of SyncGroup.
pub const SYNC_GROUP: i16 = 14;
/// The API key of SaslHandshake.
pub const SASL_HANDSHAKE: i16 = 17;
/// The API key of ApiVersions.
pub const API_VERSIONS: i16 = 18;
/// The API key of SaslAuthenticate.
pub const SASL_AUTHENTICATE: i16 = 36;
/// The API key of CreateTopics.
pub const CREATE_TOPICS: i16 = 19;
/// The API key of AlterConfigs.
pub const ALTER_CONFIGS: i16 = 33;
/// The API key of IncrementalAlterConfigs.
pub const INCREMENTAL_ALTER_CONFIGS: i16 = 44;
/// The API key of DescribeQuorum.
pub const DESCRIBE_QUORUM: i16 = 55;
/// The API key of DescribeCluster.
pub const DESCRIBE_CLUSTER: i16 = 60;
/// The API key of ConsumerGroupHeartbeat.
pub const CONSUMER_GROUP_HEARTBEAT: i16 = 68;
/// The API key of ShareFetch.
pub const SHARE_FETCH: i16 = 78;
/// The API key of ShareAcknowledge.
pub const SHARE_ACKNOWLEDGE: i16 = 79;
/// The API key of StreamsGroupHeartbeat.
pub const STREAMS_GROUP_HEARTBEAT: i16 = 88;

/// The maximum supported version of SaslAuthenticate.
pub(super) const MAX_SASL_AUTHENTICATE_VERSION: i16 = 2;

/// The maximum version of each API whose request sizegate parses or whose response it rewrites. The
/// ApiVersions response is clamped to these versions, because a message that sizegate cannot read
/// would let the client bypass the proxy or a rule. All other APIs are forwarded in any version.
///
/// Source: the message definitions of Apache Kafka 4.4.0.
const MAX_VERSIONS: [(i16, i16); 14] = [
    (PRODUCE, 13),
    (FETCH, 18),
    (METADATA, 13),
    (FIND_COORDINATOR, 6),
    (SASL_HANDSHAKE, 1),
    (API_VERSIONS, 5),
    (SASL_AUTHENTICATE, MAX_SASL_AUTHENTICATE_VERSION),
    (CREATE_TOPICS, 7),
    (ALTER_CONFIGS, 2),
    (INCREMENTAL_ALTER_CONFIGS, 1),
    (DESCRIBE_CLUSTER, 2),
    (SHARE_FETCH, 2),
    (SHARE_ACKNOWLEDGE, 2),
    (STREAMS_GROUP_HEARTBEAT, 1),
];

/// Returns the maximum supported version of `api_key`, or `None` if every version is forwarded.
#[inline]
pub fn highest_version(api_key: i16) -> Option<i16> {
    MAX_VERSIONS
        .iter()
        .find(|(key, _)| *key == api_key)
        .map(|(_, version)| *version)
}

/// The highest API key of Apache Kafka 4.4.0.
const LAST_KNOWN_KEY: i16 = 94;
/// The start of the keys that vendors use for their own APIs: AutoMQ from 501, and Confluent
/// from 10000.
const FIRST_VENDOR_KEY: i16 = 500;

/// Returns whether an API belongs to a later Kafka release. It might carry addresses or records
/// that sizegate must handle.
pub const fn is_newer_key(api_key: i16) -> bool {
    LAST_KNOWN_KEY < api_key && api_key < FIRST_VENDOR_KEY
}

/// The size of a request frame up to and including its correlation id.
pub const HEAD_BYTES: usize = 12;

/// The size of a frame's length prefix.
pub const PREFIX_BYTES: usize = 4;

/// The minimum size of a request: its API key, version and correlation id.
pub const MIN_REQUEST_BYTES: u32 = 8;

/// The first twelve bytes of a request frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameHead {
    /// The size of the request, excluding the length prefix.
    pub request_bytes: u32,
    /// The API key.
    pub api_key: i16,
    /// The API version.
    pub api_version: i16,
    /// The correlation id, which the response repeats.
    pub correlation_id: i32,
}

impl FrameHead {
    /// Parses the first [`HEAD_BYTES`] of a request frame.
    #[inline]
    pub fn read(bytes: &[u8]) -> Result<Self, Malformed> {
        let r = &mut Reader::new(bytes);
        Ok(Self {
            request_bytes: request_bytes(r.int32("request_length")?)?,
            api_key: r.int16("api_key")?,
            api_version: r.int16("api_version")?,
            correlation_id: r.int32("correlation_id")?,
        })
    }

    /// Returns the size of the whole frame, including its length prefix.
    #[inline]
    pub const fn frame_bytes(&self) -> usize {
        (self.request_bytes as usize).saturating_add(PREFIX_BYTES)
    }
}

/// Returns the response frame at the start of `input`, including its length prefix, if it is
/// complete and has this correlation id.
#[inline]
pub fn whole_response(input: &[u8], correlation_id: i32) -> Option<&[u8]> {
    let r = &mut Reader::new(input);
    let response = r.bytes(false, "response").ok()??;
    if !response.starts_with(&correlation_id.to_be_bytes()) {
        return None;
    }
    input.get(..r.position())
}

/// Returns whether `input` starts like the response to the request with this correlation id.
#[inline]
pub fn begins_response(input: &[u8], correlation_id: i32) -> bool {
    let r = &mut Reader::new(input);
    let has_length = r.int32("response_length").is_ok_and(|length| length >= 4);
    has_length && r.int32("correlation_id") == Ok(correlation_id)
}

/// The name that [`foreign_protocol`] gives to HAProxy's PROXY protocol.
pub const PROXY_PROTOCOL: &str = "proxy_protocol";

/// Validates a request's declared length. Kafka closes the connection if it is too short for a
/// header.
#[inline]
pub fn request_bytes(declared: i32) -> Result<u32, Malformed> {
    match u32::try_from(declared) {
        Err(_) => Err(Malformed::new(
            "request_length",
            MalformedReason::NegativeLength,
        )),
        Ok(n) if n < MIN_REQUEST_BYTES => {
            Err(Malformed::new("request_length", MalformedReason::Truncated))
        }
        Ok(n) => Ok(n),
    }
}

/// Identifies a protocol other than Kafka's from the first four bytes of a connection.
pub fn foreign_protocol(first: [u8; 4]) -> Option<&'static str> {
    match first {
        // A TLS record: handshake, major version 3 (RFC 8446, section 5.1).
        [0x16, 0x03, 0..=4, _] => Some("tls"),
        _ => match &first {
            b"GET " | b"POST" | b"PUT " | b"HEAD" | b"OPTI" | b"DELE" | b"PATC" | b"CONN"
            | b"TRAC" | b"PRI " => Some("http"),
            // The signatures of versions 1 and 2 (proxy-protocol.txt, sections 2.1 and 2.2).
            b"PROX" | b"\r\n\r\n" => Some(PROXY_PROTOCOL),
            _ => None,
        },
    }
}

/// Reads a request's client id, which has an INT16 length in every header version. Null and invalid
/// UTF-8 are legal.
#[inline]
pub(crate) fn client_id<'a>(r: &mut Reader<'a>) -> Result<Option<&'a [u8]>, Malformed> {
    r.string(false, "client_id")
}

/// Returns the client id of a whole request frame, or `None` if it is null or malformed.
pub fn frame_client_id(frame: &[u8]) -> Option<&[u8]> {
    let r = &mut Reader::new(frame);
    r.take(HEAD_BYTES, "request_header").ok()?;
    client_id(r).ok()?
}
