//! A blocking Kafka client for a single connection. It can send any request at any version,
//! pipeline requests, and send arbitrary bytes.
//!
//! The client decodes responses with `kafka-protocol`. To send a malformed request, use
//! [`Connection::send_bytes`].

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use kafka_protocol::messages::produce_response::ProduceResponse;
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader,
    SaslAuthenticateRequest, SaslHandshakeRequest, TopicName, TransactionalId,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use uuid::Uuid;

use crate::HANG_TIMEOUT;

/// The time for a response to begin. A Fetch request with a longer `max_wait_ms` therefore fails
/// its test unless it is answered early.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);

/// A topic's name and id. Produce uses the name up to v12, and the id from v13.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    pub name: String,
    pub id: Uuid,
}

/// One partition's entry in a Produce request.
#[derive(Debug, Clone)]
pub struct Part {
    pub topic: Topic,
    pub partition: i32,
    /// The `records` field, or `None` for null.
    pub records: Option<Bytes>,
}

impl Part {
    /// Returns an entry for partition 0 of `topic`.
    pub fn new(topic: &Topic, records: Bytes) -> Self {
        Self::at(topic, 0, records)
    }

    /// Returns an entry for the given partition of `topic`.
    pub fn at(topic: &Topic, partition: i32, records: Bytes) -> Self {
        Self {
            topic: topic.clone(),
            partition,
            records: Some(records),
        }
    }
}

/// One partition's entry in a Produce response. Entries that compare equal are indistinguishable to
/// a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The topic's name (up to v12) or id (from v13).
    pub topic: String,
    pub partition: i32,
    /// Kafka's error code, or 0 on success.
    pub code: i16,
    /// The `error_message` field (from v8).
    pub text: Option<String>,
    /// The invalid records, each as its index in the batch and its error message (from v8).
    pub record_errors: Vec<(i32, Option<String>)>,
    /// The offset of the first record, or −1 if the batch was refused.
    pub base_offset: i64,
    /// The append time, or −1 unless the topic uses `LogAppendTime`.
    pub log_append_time_ms: i64,
    /// The log start offset (from v5), or −1 if the batch was refused before it reached the log.
    pub log_start_offset: i64,
}

/// The reason why a read returned no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The peer closed the connection.
    Closed,
    /// The read timed out.
    TimedOut,
}

/// A client connection to a broker or to the proxy.
pub struct Connection {
    stream: TcpStream,
    next_correlation: i32,
    /// The client id that is sent with every request.
    pub client_id: Option<String>,
}

impl Connection {
    /// Connects without sending anything, and panics on failure.
    pub fn open(address: impl ToSocketAddrs) -> Self {
        Self::try_open(address).unwrap_or_else(|error| panic!("connect: {error}"))
    }

    /// Connects without sending anything, and returns the error on failure.
    pub fn try_open(address: impl ToSocketAddrs) -> io::Result<Self> {
        let address = address
            .to_socket_addrs()?
            .next()
            .ok_or(io::ErrorKind::AddrNotAvailable)?;
        let stream = TcpStream::connect_timeout(&address, HANG_TIMEOUT)?;
        stream.set_nodelay(true)?;
        Ok(Self::from_stream(stream))
    }

    /// Wraps an established TCP connection.
    pub fn from_stream(stream: TcpStream) -> Self {
        Self {
            stream,
            next_correlation: 1,
            client_id: Some("raw".into()),
        }
    }

    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// Sends `request` and returns its response. No other request may be in flight.
    pub fn ask<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        let sent = self.send(request, version);
        let (correlation, response) = self.receive::<R::Response>(version);
        assert_eq!(
            correlation, sent,
            "the response has the wrong correlation id"
        );
        response
    }

    /// Sends `request` and returns its correlation id.
    pub fn send<R: Request>(&mut self, request: &R, version: i16) -> i32 {
        let correlation = self.next_correlation;
        self.next_correlation += 1;
        let bytes = frame(request, version, correlation, self.client_id.as_deref());
        self.send_bytes(&bytes);
        correlation
    }

    /// Reads the next response, which must have type `R`, and returns its correlation id and body.
    pub fn receive<R: Decodable + HeaderVersion>(&mut self, version: i16) -> (i32, R) {
        match self.try_receive(version) {
            Ok(response) => response,
            Err(end) => panic!("no response: {end:?}"),
        }
    }

    /// Reads the next response, or returns an error if the connection closes or the read times out.
    pub fn try_receive<R: Decodable + HeaderVersion>(
        &mut self,
        version: i16,
    ) -> Result<(i32, R), ErrorKind> {
        let mut body = Bytes::from(self.read_frame()?);
        let header = ResponseHeader::decode(&mut body, R::header_version(version))
            .expect("a response header");
        let response = R::decode(&mut body, version)
            .unwrap_or_else(|error| panic!("cannot decode the response: {error}"));
        assert!(
            body.is_empty(),
            "{} trailing bytes after the response",
            body.len()
        );
        Ok((header.correlation_id, response))
    }

    /// Sends raw bytes. If the peer has closed the connection, the error is ignored, because the
    /// next read will report it.
    pub fn send_bytes(&mut self, bytes: &[u8]) {
        if let Err(error) = self.stream.write_all(bytes) {
            let closed = matches!(
                error.kind(),
                io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset
            );
            assert!(closed, "send: {error}");
        }
    }

    /// Reads the next frame and returns it without its length prefix.
    pub fn read_frame(&mut self) -> Result<Vec<u8>, ErrorKind> {
        self.read_frame_within(RESPONSE_TIMEOUT)
    }

    /// Reads the next frame like [`Self::read_frame`], but waits at most `limit` for it to begin.
    pub fn read_frame_within(&mut self, limit: Duration) -> Result<Vec<u8>, ErrorKind> {
        let mut prefix = [0; 4];
        self.read_exact(&mut prefix, limit)?;
        let mut body = vec![
            0;
            usize::try_from(i32::from_be_bytes(prefix))
                .expect("a length that is not negative")
        ];
        self.read_exact(&mut body, HANG_TIMEOUT)?;
        Ok(body)
    }

    fn read_exact(&mut self, buffer: &mut [u8], limit: Duration) -> Result<(), ErrorKind> {
        self.stream.set_read_timeout(Some(limit)).unwrap();
        self.stream
            .read_exact(buffer)
            .map_err(|error| match error.kind() {
                io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => ErrorKind::TimedOut,
                _ => ErrorKind::Closed,
            })
    }

    /// Shuts down the write side of the socket. Responses can still be read.
    pub fn half_close(&mut self) {
        self.stream.shutdown(Shutdown::Write).unwrap();
    }

    /// Returns whether the peer closes the connection within `limit`. Panics if the peer sends any
    /// data.
    pub fn is_closed_within(&mut self, limit: Duration) -> bool {
        let start = Instant::now();
        let mut byte = [0];
        match self.read_exact(&mut byte, limit) {
            Err(ErrorKind::Closed) => true,
            Err(ErrorKind::TimedOut) => false,
            Ok(()) => panic!(
                "received a byte ({}) after {:?}, but expected a close",
                byte[0],
                start.elapsed()
            ),
        }
    }

    /// Sends a Produce request and returns the responses, sorted by topic and partition. `acks`
    /// must not be 0.
    pub fn produce(&mut self, version: i16, acks: i16, parts: &[Part]) -> Vec<Response> {
        assert_ne!(acks, 0, "acks=0 has no response: use send_produce");
        let correlation = self.send_produce(version, acks, parts);
        let (answered, responses) = self
            .receive_produce(version)
            .unwrap_or_else(|end| panic!("no response: {end:?}"));
        assert_eq!(
            answered, correlation,
            "the response has the wrong correlation id"
        );
        responses
    }

    /// Sends a Produce request and returns its correlation id. Consecutive parts of the same topic
    /// share a topic entry.
    pub fn send_produce(&mut self, version: i16, acks: i16, parts: &[Part]) -> i32 {
        self.send(&produce_request(None, acks, parts), version)
    }

    /// Reads the next Produce response, and returns its correlation id and its entries, sorted by
    /// topic and partition.
    pub fn receive_produce(&mut self, version: i16) -> Result<(i32, Vec<Response>), ErrorKind> {
        let (correlation, response) = self.try_receive::<ProduceResponse>(version)?;
        Ok((correlation, responses(&response, version)))
    }

    /// Returns the API versions that the peer advertises. The request identifies the client
    /// software with this name and version.
    pub fn api_versions(&mut self, software: &str, software_version: &str) -> ApiVersionsResponse {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text(software))
            .with_client_software_version(text(software_version));
        self.ask(&request, 3)
    }

    /// Authenticates with SASL PLAIN.
    pub fn sasl_plain(&mut self, user: &str, password: &str) {
        let hands = self.ask(
            &SaslHandshakeRequest::default().with_mechanism(text("PLAIN")),
            1,
        );
        assert_eq!(hands.error_code, 0, "SaslHandshake");
        let bytes = Bytes::from(format!("\0{user}\0{password}"));
        let response = self.ask(
            &SaslAuthenticateRequest::default().with_auth_bytes(bytes),
            2,
        );
        assert_eq!(
            response.error_code, 0,
            "SaslAuthenticate: {:?}",
            response.error_message
        );
    }
}

/// Builds a Produce request. Consecutive parts of the same topic share a topic entry.
pub fn produce_request(
    transactional_id: Option<&str>,
    acks: i16,
    parts: &[Part],
) -> ProduceRequest {
    let mut topics: Vec<TopicProduceData> = Vec::new();
    for part in parts {
        if topics
            .last()
            .is_none_or(|last| last.name.as_str() != part.topic.name)
        {
            topics.push(
                TopicProduceData::default()
                    .with_name(TopicName(text(&part.topic.name)))
                    .with_topic_id(part.topic.id),
            );
        }
        let data = PartitionProduceData::default()
            .with_index(part.partition)
            .with_records(part.records.clone());
        topics.last_mut().unwrap().partition_data.push(data);
    }
    ProduceRequest::default()
        .with_transactional_id(transactional_id.map(|id| TransactionalId(text(id))))
        .with_acks(acks)
        .with_timeout_ms(30_000)
        .with_topic_data(topics)
}

/// Encodes a request as a complete frame: length prefix, header and body.
pub fn frame<R: Request>(
    request: &R,
    version: i16,
    correlation: i32,
    client_id: Option<&str>,
) -> Vec<u8> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation)
        .with_client_id(client_id.map(text));
    // Reserve four bytes for the length prefix.
    let mut buffer = vec![0; 4];
    header
        .encode(&mut buffer, R::header_version(version))
        .expect("an encodable header");
    // A Produce request may have both a topic name and an id: the encoder omits the field that the
    // version lacks.
    request
        .encode(&mut buffer, version)
        .unwrap_or_else(|error| panic!("not encodable at v{version}: {error}"));
    let length = buffer.len() as i32 - 4;
    buffer[..4].copy_from_slice(&length.to_be_bytes());
    buffer
}

/// Returns the partition entries of a Produce response, sorted by topic and partition.
pub fn responses(response: &ProduceResponse, version: i16) -> Vec<Response> {
    let mut found = Vec::new();
    for topic in &response.responses {
        let name = if version >= 13 {
            topic.topic_id.to_string()
        } else {
            topic.name.to_string()
        };
        for part in &topic.partition_responses {
            found.push(Response {
                topic: name.clone(),
                partition: part.index,
                code: part.error_code,
                text: part.error_message.as_ref().map(ToString::to_string),
                record_errors: part
                    .record_errors
                    .iter()
                    .map(|error| {
                        (
                            error.batch_index,
                            error
                                .batch_index_error_message
                                .as_ref()
                                .map(ToString::to_string),
                        )
                    })
                    .collect(),
                base_offset: part.base_offset,
                log_append_time_ms: part.log_append_time_ms,
                log_start_offset: part.log_start_offset,
            });
        }
    }
    found.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    found
}

/// Converts a string to the string type of `kafka-protocol`.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_string())
}
