//! Refuses a Produce request without buffering it, if it exceeds `frame_bytes`. Only its topics and
//! partitions are kept, because the response must name them.

use std::collections::HashSet;
use std::sync::Arc;

use sizegate_policy::{
    Enforcement, Limit, RefusalBuilder, RefusalNote, Size, TopicPartition, Violation,
};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader};
use sizegate_protocol::count::Count as _;
use sizegate_protocol::error_code::MESSAGE_TOO_LARGE;
use sizegate_protocol::text::printable;
use sizegate_protocol::vocabulary::{Action, Gate, LimitSource};
use sizegate_protocol::wire::api::{FrameHead, HEAD_BYTES};
use sizegate_protocol::wire::produce::{FIRST_FLEXIBLE_VERSION, TopicKey};
use sizegate_protocol::wire::produce_response::PartitionResult;
use sizegate_protocol::wire::walk::Visitor;
use sizegate_protocol::wire::{Malformed, MalformedReason, Walker, Writer, produce, walk};
use uuid::Uuid;

use super::commit::AddressedBatch;
use super::response::RefusedPartition;
use crate::client::ClientInfo;
use crate::shared::Shared;

/// The maximum memory for topics and partitions, which is enough for 40,000 partitions.
const MAX_RETAINED_BYTES: usize = 1024 * 1024;

/// The maximum number of batch headers that are kept. No producer has a batch for more partitions
/// of one broker.
const MAX_HEADERS: usize = 4096;

/// An oversized request that is being read.
pub(crate) struct OversizedFrame {
    /// The request's header.
    pub head: FrameHead,
    /// The limit is only observed, so the request is forwarded.
    pub is_forwarded: bool,
    left: usize,
    /// The bytes of the header that remain to be skipped.
    head_left: usize,
    walker: Walker,
    contents: OversizedContents,
}

/// The parts of an oversized request that its response needs.
#[derive(Debug, Default)]
pub(crate) struct OversizedContents {
    flexible: bool,
    /// The request's `acks`.
    pub acks: i16,
    /// The request's `client_id`.
    pub client_id: Option<Vec<u8>>,
    topic_key: Arc<[u8]>,
    /// Each partition's encoded topic key and index.
    pub partitions: Vec<(Arc<[u8]>, i32)>,
    /// The first bytes of their records, with which a producer's later batches are kept in order.
    headers: Vec<Vec<u8>>,
    memory_bytes: usize,
}

impl OversizedFrame {
    /// Starts reading the request that begins with `head`.
    pub(crate) fn new(head: FrameHead, shared: &Shared) -> Self {
        let is_forwarded = shared.policy.load().observes();
        let body = head.frame_bytes().saturating_sub(HEAD_BYTES);
        Self {
            head,
            is_forwarded,
            left: head.frame_bytes(),
            head_left: HEAD_BYTES,
            walker: Walker::new(&walk::PRODUCE_REQUEST, head.api_version, body as u64),
            contents: OversizedContents {
                flexible: head.api_version >= FIRST_FLEXIBLE_VERSION,
                ..OversizedContents::default()
            },
        }
    }

    /// Returns the bytes of the frame that have not been read.
    pub(crate) const fn left(&self) -> usize {
        self.left
    }

    /// Returns the memory used for the topics and partitions so far.
    pub(crate) const fn memory_bytes(&self) -> usize {
        let headers_bytes = self
            .contents
            .headers
            .len()
            .saturating_mul(2 * BATCH_HEADER_BYTES);
        self.contents.memory_bytes.saturating_add(headers_bytes)
    }

    /// Reads the next bytes of the frame, at most [`OversizedFrame::left`] of them.
    pub(crate) fn read(&mut self, chunk: &[u8]) -> Result<(), Malformed> {
        self.left = self.left.saturating_sub(chunk.len());
        let skipped = self.head_left.min(chunk.len());
        self.head_left.decrease_by(skipped);
        self.walker
            .advance(chunk.get(skipped..).unwrap_or_default(), &mut self.contents)?;
        if self.contents.memory_bytes > MAX_RETAINED_BYTES {
            return Err(Malformed::new("partition_data", MalformedReason::TooLong));
        }
        if self.left == 0 && !self.walker.is_at_tail() {
            return Err(Malformed::new("topic_data", MalformedReason::Truncated));
        }
        Ok(())
    }

    /// Returns the contents, once the whole frame has been read.
    pub(crate) fn into_contents(self) -> OversizedContents {
        self.contents
    }
}

impl OversizedContents {
    /// Lists the batches whose headers were kept.
    pub(crate) fn batches(&self, version: i16) -> impl Iterator<Item = AddressedBatch<'_>> {
        self.partitions
            .iter()
            .zip(&self.headers)
            .filter_map(move |((key, partition), header)| {
                Some(AddressedBatch {
                    topic: produce::encoded_key(key, version).ok()?,
                    partition: *partition,
                    header: BatchHeader::read(header).ok()?,
                })
            })
    }
}

impl Visitor for OversizedContents {
    fn bytes(&mut self, _field: &'static str, piece: &[u8]) {
        if let Some(header) = self
            .headers
            .get_mut(self.partitions.len().saturating_sub(1))
        {
            header.extend(
                piece
                    .iter()
                    .take(BATCH_HEADER_BYTES.saturating_sub(header.len())),
            );
        }
    }

    fn fixed(&mut self, field: &'static str, bytes: &[u8]) {
        match field {
            "acks" => self.acks = bytes.first_chunk().map_or(0, |b| i16::from_be_bytes(*b)),
            "topic_id" => self.topic_key = bytes.into(),
            "index" => {
                let index = bytes.first_chunk().map_or(0, |b| i32::from_be_bytes(*b));
                self.memory_bytes.increase_by(size_of::<(Arc<[u8]>, i32)>());
                if self.memory_bytes <= MAX_RETAINED_BYTES {
                    self.partitions.push((Arc::clone(&self.topic_key), index));
                    self.headers
                        .resize(self.partitions.len().min(MAX_HEADERS), Vec::new());
                }
            }
            _ => {}
        }
    }

    fn text(&mut self, field: &'static str, bytes: Option<&[u8]>) {
        match field {
            "client_id" => self.client_id = bytes.map(<[u8]>::to_vec),
            "topic" => {
                let mut w = Writer::part();
                w.string(self.flexible, bytes);
                self.memory_bytes.increase_by(w.len());
                self.topic_key = w.into_part().into();
            }
            _ => {}
        }
    }
}

/// Refuses every partition of a request above the frame limit, or only reports it if it was
/// forwarded. Returns `None` if the client expects no response.
pub(crate) fn refuse_oversized(
    shared: &Shared,
    client: &ClientInfo,
    head: &FrameHead,
    is_forwarded: bool,
    contents: OversizedContents,
) -> Option<Vec<RefusedPartition>> {
    let request_bytes = head.request_bytes;
    let version = head.api_version;

    let (action, enforcement, error_code, reason) = if is_forwarded {
        (Action::Observe, Enforcement::Observed, 0, "observed")
    } else {
        (
            Action::Reject,
            Enforcement::Refused,
            MESSAGE_TOO_LARGE,
            "answered",
        )
    };
    shared.metrics.frames_refused(reason);
    let mut seen = HashSet::new();
    let mut refused = Vec::with_capacity(contents.partitions.len());
    for (entry, (topic_key, partition)) in contents.partitions.into_iter().enumerate() {
        // A partition named twice gets one response.
        let is_first = seen.insert((Arc::clone(&topic_key), partition));
        if !is_first {
            continue;
        }
        let limit = Limit {
            gate: Gate::Frame,
            value: shared.frame_bytes.into(),
            source: LimitSource::Rule,
            name: None,
            headroom_bytes: 0,
            is_room: false,
            member_limit: None,
        };
        let violation = Violation {
            limit,
            size: Size::Exact(u64::from(request_bytes)),
            record: None,
            unreadable: None,
        };
        let topic = topic_name(shared, &topic_key, version);
        let known = shared.cluster.topic(&topic);
        let metrics = shared.metrics.topic_with_refusals(
            known
                .as_ref()
                .map_or(sizegate_telemetry::OTHER, |known| &known.name),
        );
        metrics.violation(Gate::Frame, LimitSource::Rule, action);
        let header = contents.headers.get(entry);
        let header = header.and_then(|bytes| BatchHeader::read(bytes).ok());
        let is_split = header.is_some_and(|header| client.splits(&header));
        let is_resent = contents.acks != 0 && is_split;
        if !is_forwarded && !is_resent && client.sends_dead_letters(&shared.policy.load(), &topic) {
            metrics.dead_letters_refused.inc();
        }
        let place = TopicPartition {
            topic: topic.into(),
            partition,
        };
        let fails_transaction = !is_split && header.is_some_and(|it| it.is_transactional());
        let refusal = RefusalBuilder::new(shared.next_refusal_id(), enforcement, place, violation)
            .client(client.library(), client.framework())
            .notes(fails_transaction.then_some(RefusalNote::TransactionFails))
            .build();
        shared.report(&refusal, error_code, false, None, client);
        let mut result = PartitionResult::refused(partition, error_code, refusal.text, Vec::new());
        client.fit(&mut result);
        refused.push(RefusedPartition {
            topic_key: topic_key.to_vec(),
            result,
        });
    }
    (contents.acks != 0).then_some(refused)
}

/// Returns a topic's name for display.
fn topic_name(shared: &Shared, encoded_key: &[u8], version: i16) -> String {
    match produce::encoded_key(encoded_key, version) {
        Ok(TopicKey::Name(name)) => printable(name),
        Ok(TopicKey::Id(id)) => {
            let id = Uuid::from_bytes(id);
            shared
                .cluster
                .topic_by_id(id)
                .map_or_else(|| id.to_string(), |topic| topic.name.to_string())
        }
        Err(_) => String::new(),
    }
}
