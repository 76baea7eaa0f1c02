//! Observes the requests that show how a consumer chose its offset: ListOffsets (by timestamp),
//! OffsetFetch (the group's committed offsets), JoinGroup and ConsumerGroupHeartbeat (KIP-848).
//! They stream through unchanged.
//!
//! Invariant: memory is bounded by one string, whatever the client declares. Anything that cannot
//! be parsed is ignored.

use std::ops::RangeInclusive;

use super::walk::{
    CONSUMER_GROUP_HEARTBEAT_REQUEST, JOIN_GROUP_REQUEST, LIST_OFFSETS_REQUEST,
    OFFSET_FETCH_REQUEST, Schema, Visitor, Walker,
};
use super::{HEAD_BYTES, Malformed, api};

/// `ListOffsetsRequest.LATEST_TIMESTAMP`, which consumers use to compute their lag.
const LATEST: i64 = -1;

/// An observer of a consumer's requests.
pub trait ConsumerRequestVisitor {
    /// Receives the request's `client_id`. This is always called first.
    fn client_id(&mut self, client_id: Option<&[u8]>);
    /// Receives the group that the request refers to.
    fn group(&mut self, group_id: &[u8]);
    /// Reports that the consumer joins a group. It has no member id when it joins for the first
    /// time.
    fn joins(&mut self, has_member_id: bool);
    /// Reports a heartbeat of a KIP-848 group member with this epoch.
    fn is_in(&mut self, member_id: &[u8], epoch: i32);
    /// Reports a lookup of a partition's earliest offset, or of its offset for a timestamp.
    fn resets(&mut self, topic: &[u8], partition: i32);
}

/// A streaming parser for one request.
#[derive(Debug)]
pub struct ConsumerRequest {
    walker: Walker,
    /// The number of bytes of the frame head that remain to be skipped.
    head_left: usize,
    /// The current topic name or member id.
    name: Vec<u8>,
    partition: i32,
}

impl ConsumerRequest {
    /// Creates a parser for a frame of `frame_bytes`, including its length prefix. Returns `None`
    /// for other APIs and unsupported versions.
    pub fn new(api_key: i16, version: i16, frame_bytes: usize) -> Option<Self> {
        let (message, versions) = message(api_key)?;
        let body_bytes = frame_bytes.saturating_sub(HEAD_BYTES);
        versions.contains(&version).then(|| Self {
            walker: Walker::new(message, version, body_bytes as u64),
            head_left: HEAD_BYTES,
            name: Vec::new(),
            partition: 0,
        })
    }

    /// Parses the next chunk of the frame.
    ///
    /// # Errors
    /// Fails if the request is malformed. The broker reports that to the client.
    pub fn read(
        &mut self,
        chunk: &[u8],
        observer: &mut dyn ConsumerRequestVisitor,
    ) -> Result<(), Malformed> {
        let skipped = self.head_left.min(chunk.len());
        self.head_left = self.head_left.saturating_sub(skipped);
        let body = chunk.get(skipped..).unwrap_or_default();
        let mut fields = Fields {
            name: &mut self.name,
            partition: &mut self.partition,
            observer,
        };
        self.walker.advance(body, &mut fields).map(|_| ())
    }
}

fn message(api_key: i16) -> Option<(&'static Schema, RangeInclusive<i16>)> {
    match api_key {
        api::LIST_OFFSETS => Some((&LIST_OFFSETS_REQUEST, 0..=11)),
        api::OFFSET_FETCH => Some((&OFFSET_FETCH_REQUEST, 0..=10)),
        api::JOIN_GROUP => Some((&JOIN_GROUP_REQUEST, 0..=9)),
        api::CONSUMER_GROUP_HEARTBEAT => Some((&CONSUMER_GROUP_HEARTBEAT_REQUEST, 0..=1)),
        _ => None,
    }
}

struct Fields<'a> {
    name: &'a mut Vec<u8>,
    partition: &'a mut i32,
    observer: &'a mut dyn ConsumerRequestVisitor,
}

impl Visitor for Fields<'_> {
    fn fixed(&mut self, field: &'static str, bytes: &[u8]) {
        match field {
            "partition" => {
                *self.partition = bytes.first_chunk().map_or(0, |b| i32::from_be_bytes(*b));
            }
            "timestamp" => {
                let timestamp = bytes.first_chunk().map_or(0, |b| i64::from_be_bytes(*b));
                if timestamp != LATEST {
                    self.observer.resets(self.name, *self.partition);
                }
            }
            "member_epoch" => {
                let epoch = bytes.first_chunk().map_or(0, |b| i32::from_be_bytes(*b));
                self.observer.is_in(self.name, epoch);
            }
            _ => {}
        }
    }

    fn text(&mut self, field: &'static str, bytes: Option<&[u8]>) {
        let text = bytes.unwrap_or_default();
        match field {
            "client_id" => self.observer.client_id(bytes),
            "group_id" => self.observer.group(text),
            "member_id" => self.observer.joins(!text.is_empty()),
            "topic" | "member" => {
                self.name.clear();
                self.name.extend_from_slice(text);
            }
            _ => {}
        }
    }
}
