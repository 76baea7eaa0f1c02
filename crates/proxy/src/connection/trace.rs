//! Follows each of a client's requests to its end, for the log's `trace` level.
//!
//! A request is listed here from its first bytes. [`super::in_flight`] does not fit, because it
//! lists the requests that the broker receives: the parts of a split one and sizegate's probes, but
//! none that is still queued or has `acks=0`.
//!
//! Invariant: nothing of a SASL message is kept, not even its size.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sizegate_config::HostPort;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::text::printable;
use sizegate_protocol::wire::api::{self, FrameHead, frame_client_id};
use sizegate_telemetry::api_name;

use super::dispatch::Handler;
use crate::client::ClientInfo;
use crate::clock;
use crate::pipeline::PartitionCounts;

/// Longer client ids are truncated, so that the requests in flight keep little memory.
const MAX_CLIENT_ID_BYTES: usize = 255;

/// Returns whether requests are logged.
#[inline]
pub(super) fn is_enabled() -> bool {
    tracing::event_enabled!(target: "sizegate::proxy::request", tracing::Level::TRACE)
}

/// The requests of one connection that have not been logged.
#[derive(Debug, Default)]
pub(super) struct Trace {
    open: VecDeque<Traced>,
    ended: Vec<(Traced, Ending, Duration)>,
    /// The position in the client's byte stream at which the next response starts.
    response_start: u64,
    /// The time at which the client closed. Its requests still get their verdicts, but no later
    /// response counts as an answer.
    client_closed: Option<Instant>,
}

#[derive(Debug)]
struct Traced {
    /// The request's header. A frame that may be a raw SASL token has none.
    head: Option<FrameHead>,
    /// The correlation id under which the response is expected.
    correlation_id: i32,
    client_id: Option<Arc<str>>,
    started: Instant,
    partitions: Option<PartitionCounts>,
    stage: Stage,
}

/// The progress of a Produce request's verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Undecided,
    /// Each part gets a verdict of its own.
    Split,
    Decided,
}

#[derive(Debug, Clone, Copy)]
enum Ending {
    Answered { response_bytes: u64 },
    WithoutAcks,
    Unanswered,
}

impl Trace {
    /// Starts following a connection whose client has been sent `sent_bytes` so far.
    pub(super) fn new(sent_bytes: u64) -> Self {
        Self {
            response_start: sent_bytes,
            ..Self::default()
        }
    }

    /// Lists the request at the start of `input`.
    pub(super) fn begin(&mut self, head: FrameHead, input: &[u8], now: Instant) {
        let client_id =
            frame_client_id(input).map(|id| id.get(..MAX_CLIENT_ID_BYTES).unwrap_or(id));
        self.begin_token(head.correlation_id, now);
        if let Some(traced) = self.open.back_mut() {
            traced.head = Some(head);
            traced.client_id = client_id.map(|id| printable(id).into());
        }
    }

    /// Lists a frame that is, or may be, a raw SASL token.
    pub(super) fn begin_token(&mut self, correlation_id: i32, now: Instant) {
        self.open.push_back(Traced {
            head: None,
            correlation_id,
            client_id: None,
            started: now,
            partitions: None,
            stage: Stage::Undecided,
        });
    }

    /// Records that the last request is sent in parts.
    pub(super) fn begin_parts(&mut self) {
        if let Some(traced) = self.open.back_mut() {
            traced.stage = Stage::Split;
        }
    }

    /// Records that each part of the last request has its verdict.
    pub(super) fn end_parts(&mut self, head: &FrameHead, client_waits: bool) {
        if let Some(traced) = self.open.back_mut() {
            traced.stage = Stage::Undecided;
        }
        self.decide(head, None, client_waits);
    }

    /// Records the verdict on the oldest undecided Produce request, or on a part of it.
    pub(super) fn decide(
        &mut self,
        head: &FrameHead,
        partitions: Option<PartitionCounts>,
        client_waits: bool,
    ) {
        // The undecided requests are the last ones. A request that began before the level was
        // raised is not listed.
        let is_undecided = |traced: &Traced| {
            traced.stage != Stage::Decided
                && traced.head.is_some_and(|it| it.api_key == api::PRODUCE)
        };
        let Some((at, traced)) = self
            .open
            .iter_mut()
            .enumerate()
            .find(|(_, it)| is_undecided(it))
        else {
            return;
        };
        if traced.correlation_id != head.correlation_id {
            return;
        }
        if let Some(partitions) = partitions {
            traced.partitions.get_or_insert_default().add(partitions);
        }
        if traced.stage == Stage::Undecided {
            traced.stage = Stage::Decided;
            if !client_waits {
                self.end(at, Ending::WithoutAcks);
            }
        }
    }

    /// Records that the client has been sent `sent_bytes` at the end of a response. Nothing is
    /// answered if no bytes were added, as after the response to a part. Without a correlation id,
    /// the response is to the oldest request.
    pub(super) fn end_response(&mut self, correlation_id: Option<i32>, sent_bytes: u64) {
        let start = std::mem::replace(&mut self.response_start, sent_bytes);
        let response_bytes = sent_bytes.saturating_sub(start);
        let is_next = |it: &Traced| correlation_id.is_none_or(|id| id == it.correlation_id);
        if response_bytes > 0 && self.open.front().is_some_and(is_next) {
            let response_bytes = response_bytes.saturating_sub(api::PREFIX_BYTES as u64);
            self.end(0, Ending::Answered { response_bytes });
        }
    }

    /// Records that the next response has `bytes` bytes, although it has not been queued yet.
    pub(super) fn end_response_of(&mut self, correlation_id: i32, bytes: usize) {
        let mut sent_bytes = self.response_start;
        sent_bytes.increase_by(bytes as u64);
        self.end_response(Some(correlation_id), sent_bytes);
    }

    /// Records that the client has closed its side of the connection.
    pub(super) const fn on_client_close(&mut self, now: Instant) {
        self.client_closed = Some(now);
    }

    /// Ends the remaining requests, because the connection closes.
    pub(super) fn close(&mut self) {
        while !self.open.is_empty() {
            self.end(0, Ending::Unanswered);
        }
    }

    fn end(&mut self, at: usize, ending: Ending) {
        if let Some(traced) = self.open.remove(at) {
            let (ending, ended) = match (ending, self.client_closed) {
                (Ending::Answered { .. } | Ending::Unanswered, Some(closed)) => {
                    (Ending::Unanswered, closed)
                }
                _ => (ending, clock::now()),
            };
            let duration = ended.saturating_duration_since(traced.started);
            self.ended.push((traced, ending, duration));
        }
    }

    /// Estimates the memory of the listed requests.
    pub(super) fn memory_bytes(&self) -> usize {
        const ENTRY_BYTES: usize = size_of::<Traced>() + MAX_CLIENT_ID_BYTES;
        self.open.capacity().saturating_mul(ENTRY_BYTES)
    }

    /// Logs the requests that have ended.
    pub(super) fn log(
        &mut self,
        client: &ClientInfo,
        node_id: Option<i32>,
        broker: Option<&HostPort>,
    ) {
        for (traced, ending, duration) in std::mem::take(&mut self.ended) {
            let head = traced.head;
            let partitions = traced.partitions;
            let with_sizes = head.filter(|head| Handler::of(head.api_key) != Handler::Sasl);
            let (outcome, response_bytes) = match ending {
                Ending::Answered { response_bytes } => {
                    ("answered", with_sizes.and(Some(response_bytes)))
                }
                Ending::WithoutAcks => ("no_acks", None),
                Ending::Unanswered => ("unanswered", None),
            };
            tracing::trace!(
                target: "sizegate::proxy::request",
                client = %client.address,
                client_id = traced.client_id.as_deref().unwrap_or(client.client_id_text()),
                api = head.map_or("unknown", |head| api_name(head.api_key)),
                api_version = head.map(|head| head.api_version),
                correlation_id = head.map(|head| head.correlation_id),
                node_id,
                broker = broker.map(tracing::field::display),
                outcome,
                request_bytes = with_sizes.map(|head| head.request_bytes),
                response_bytes,
                duration_us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX),
                forwarded = partitions.map(|it| it.forwarded),
                refused = partitions.map(|it| it.refused),
                diverted = partitions.map(|it| it.diverted),
                offloaded = partitions.map(|it| it.offloaded),
                "request"
            );
        }
        if self.open.is_empty() {
            self.open = VecDeque::new();
        }
    }
}
