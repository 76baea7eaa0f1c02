//! Brings responses from the broker to the client: matches them with the requests in flight, rewrites the few that
//! carry addresses, merges refusals in, and passes everything else on as it comes.

pub(crate) mod splice;
pub(crate) mod walk;

use std::io;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use sizegate_net::Stream;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::wire::addresses::TailKind;
use sizegate_protocol::wire::api::PREFIX_BYTES;
use sizegate_protocol::wire::walk::Walker;
use sizegate_protocol::wire::{Malformed, Reader, Reason, addresses, api, api_versions, fetch};

use super::Close;
pub(crate) use super::Session;
use super::buffers::{self, BUFFER_BYTES};
use super::splice::PEEK_BYTES;
use crate::configs::handler;
use crate::connection::in_flight::{Expected, InFlight, Response};
use crate::fetch::response::Redeeming;
use crate::handshake::metadata_tap::MetadataTap;
use crate::handshake::sasl;

/// Length prefix and correlation id.
pub(crate) const HEAD_BYTES: usize = 8;
/// The largest response that is held to be rewritten: a Produce response for 100,000 partitions has 4 MB.
const LONGEST_HELD: usize = 64 * 1024 * 1024;
/// The longest broker list, and the longest tail of a Fetch response.
const LONGEST_ADDRESSES: usize = 4 * 1024 * 1024;

/// The way back.
#[derive(Default)]
pub(crate) struct Responses {
    pub(crate) intake: Intake,
    pub(crate) rest: Bytes,
    /// A run is in hand: it passes to its end.
    is_in_run: bool,
    /// The last run is over, and most likely another follows behind a few bytes: no more is read than these.
    peeks: bool,
    /// What is in `rest` was read so.
    was_peek: bool,
    /// For how long the Produce response in hand asks its client to be silent.
    pub(crate) throttle_ms: i32,
    /// Read to the end in this turn: whatever comes now wakes the task.
    pub is_read: bool,
}

/// Where in a response the stream stands.
pub(crate) enum Intake {
    /// Between responses, or in the head of one whose first bytes came alone.
    Head(Vec<u8>),
    /// A response streams through: bytes to come, and what is read of them on the way.
    Pass {
        left: usize,
        expected: Expected,
        metadata_tap: Option<Box<MetadataTap>>,
    },
    /// A response is held until it is whole, or until its broker list is.
    Hold {
        frame: BytesMut,
        frame_bytes: usize,
        expected: Expected,
    },
    /// A response is held while its tickets are redeemed; nothing is read meanwhile.
    Redeem {
        redeeming: Redeeming,
        frame_bytes: usize,
        expected: Expected,
    },
    /// A Fetch response without addresses streams through and is watched; no walker: not understood.
    Watch {
        walker: Option<Walker>,
        /// Bytes of the head still at the front of what comes: they are here, all of them.
        head_left: usize,
        left: usize,
        expected: Expected,
    },
    /// A response streams through up to its tail, which is held.
    Tail {
        walker: Walker,
        /// As in `Watch`.
        head_left: usize,
        left: usize,
        tail: Vec<u8>,
        kind: TailKind,
        expected: Expected,
    },
}

impl Default for Intake {
    fn default() -> Self {
        Self::Head(Vec::new())
    }
}

impl Responses {
    /// A response has begun and is not over: its entry has left the list of requests in flight, and some of its bytes have yet to come.
    pub(crate) fn is_busy(&self) -> bool {
        !matches!(&self.intake, Intake::Head(begun) if begun.is_empty())
    }

    /// The response in hand waits for its originals.
    pub(crate) fn is_redeeming(&self) -> bool {
        matches!(self.intake, Intake::Redeem { .. })
    }

    /// Memory for what is held of the response in hand.
    pub(crate) fn held_bytes(&self) -> usize {
        match &self.intake {
            Intake::Hold { frame, .. } => frame.capacity(),
            Intake::Tail { tail, .. } => tail.capacity(),
            Intake::Redeem { frame_bytes, .. } => *frame_bytes,
            Intake::Head(_) | Intake::Pass { .. } | Intake::Watch { .. } => 0,
        }
    }

    /// Reads once: into what is held of a response, or into `rest`.
    fn poll_read(
        &mut self,
        upstream: &mut Stream,
        is_short: bool,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let read = match &mut self.intake {
            Intake::Hold {
                frame, frame_bytes, ..
            } => {
                let need = frame_bytes.saturating_sub(frame.len());
                ready!(buffers::poll_read(upstream, cx, frame, need))?
            }
            _ => {
                let most = match self.peeks {
                    true => PEEK_BYTES,
                    false => buffers::read_bytes(is_short),
                };
                self.rest = ready!(buffers::poll_read_chunk(upstream, cx, most))?;
                if is_short {
                    // A client that does not read must not keep the worker's buffer.
                    self.rest = Bytes::copy_from_slice(&self.rest);
                }
                self.rest.len()
            }
        };
        self.was_peek = std::mem::take(&mut self.peeks);
        // As much as was asked for: a head is longer than thought, or no run follows.
        self.peeks = self.was_peek && read < PEEK_BYTES;
        Poll::Ready(Ok(read))
    }

    fn closed_by_broker(&self) -> Close {
        if self.is_busy() {
            Close::MalformedResponse(Malformed::new("response", Reason::Truncated))
        } else {
            Close::ByBroker
        }
    }

    /// Frame length and correlation id at the front of `rest`, once both have come. A bare token has no
    /// correlation id, and may be shorter than one.
    fn next_head(&mut self, in_flight: &InFlight) -> Result<Option<(usize, i32)>, Malformed> {
        if in_flight.is_empty() {
            return Err(Malformed::new("correlation_id", Reason::UnexpectedResponse));
        }
        let is_token = in_flight.is_token_next();
        let Responses {
            intake: Intake::Head(begun),
            rest,
            ..
        } = self
        else {
            return Ok(None);
        };
        if !begun.is_empty() {
            // Back in front: from here on it is a head like any other.
            *rest = [std::mem::take(begun).as_slice(), rest].concat().into();
        }
        let r = &mut Reader::new(rest);
        let length = match r.int32("response_length") {
            Ok(length) => Some(response_bytes(length, is_token)?),
            Err(_) => None,
        };
        match (length, r.int32("correlation_id")) {
            (Some(length), Ok(correlation_id)) => Ok(Some((length, correlation_id))),
            (Some(length), Err(_)) if is_token => Ok(Some((length, 0))),
            _ => {
                *begun = rest.to_vec();
                rest.clear();
                Ok(None)
            }
        }
    }
}

/// What a response needs.
enum Treatment {
    Pass,
    Whole,
    MetadataHead,
    Watch,
    Tail(TailKind),
}

fn plan(expected: &Expected) -> Treatment {
    let version = expected.api_version;
    match (&expected.response, expected.api_key) {
        (
            Response::Produce(_)
            | Response::Configs { .. }
            | Response::Authenticate(_)
            | Response::Probe(_)
            | Response::Fetch(_)
            | Response::ShareFetch(_),
            _,
        ) => Treatment::Whole,
        (Response::Token | Response::Made(_), _) => Treatment::Pass,
        (Response::Forwarded, api::API_VERSIONS) => Treatment::Whole,
        (Response::Forwarded, api::METADATA) => Treatment::MetadataHead,
        (Response::Forwarded, api::FETCH) if version >= 16 => Treatment::Tail(TailKind::Fetch),
        (Response::Forwarded, api::FETCH) if fetch::VERSIONS.contains(&version) => Treatment::Watch,
        (Response::Forwarded, api::SHARE_FETCH) => Treatment::Tail(TailKind::ShareFetch),
        (Response::Forwarded, key) if addresses::is_rewritten_whole(key) => Treatment::Whole,
        (Response::Forwarded, _) => Treatment::Pass,
    }
}

/// Bytes of a frame with this length prefix, if a response can have it.
fn response_bytes(declared: i32, is_token: bool) -> Result<usize, Malformed> {
    let length = usize::try_from(declared)
        .map_err(|_| Malformed::new("response_length", Reason::NegativeLength))?;
    if length < HEAD_BYTES - PREFIX_BYTES && !is_token {
        return Err(Malformed::new("response_length", Reason::Truncated));
    }
    Ok(length.saturating_add(PREFIX_BYTES))
}

impl Session {
    /// Moves what can be moved, one read at most. `Ok(true)` when anything was.
    pub(crate) fn poll_responses(&mut self, cx: &mut Context<'_>) -> Result<bool, Close> {
        self.place_made();
        let had_responses = !self.to_client.is_empty();
        if had_responses && self.poll_write_client(cx)?.is_pending() {
            return Ok(false);
        }
        if self.responses.is_redeeming() {
            let Poll::Ready(redeemed) = self.poll_redeeming(cx) else {
                return Ok(had_responses);
            };
            redeemed
                .and_then(|()| self.consume_responses())
                .map_err(Close::MalformedResponse)?;
            return Ok(true);
        }
        if self.responses.is_read {
            return Ok(had_responses);
        }
        if let Some(polled) = self.poll_run_of_response(cx)? {
            return Ok(polled.is_ready() || had_responses);
        }
        let Some(upstream) = self.upstream.stream() else {
            return Ok(had_responses);
        };
        let is_short = self.shared.budget.is_short_for_responses();
        match self.responses.poll_read(upstream, is_short, cx) {
            Poll::Pending => {
                self.responses.is_read = true;
                return Ok(had_responses);
            }
            Poll::Ready(Err(error)) => return Err(Close::Upstream(error)),
            Poll::Ready(Ok(0)) => return Err(self.responses.closed_by_broker()),
            Poll::Ready(Ok(_)) => self.clock.on_read(),
        }
        let consumed = if self.responses.rest.is_empty() {
            self.held_more()
        } else {
            self.consume_responses()
        };
        consumed.map_err(Close::MalformedResponse)?;
        if self.upstream.may_pass(&self.client) {
            let (consumer, to_client) = (&self.consumer, &mut self.to_client);
            self.responses.begin_run(consumer, to_client);
        }
        // What waits keeps the worker's buffer, unless it was read into a small one.
        if !self.to_client.is_empty() && self.poll_write_client(cx)?.is_pending() && !is_short {
            self.to_client
                .hold(self.shared.budget.charge_response(BUFFER_BYTES));
        }
        Ok(true)
    }

    /// Handles the first bytes from the broker, which were read while connecting.
    pub(crate) fn receive(&mut self, received: Bytes) -> Result<(), Malformed> {
        self.responses.rest = received;
        self.consume_responses()
    }

    fn poll_write_client(&mut self, cx: &mut Context<'_>) -> Result<Poll<()>, Close> {
        match self.to_client.poll_write(&mut self.client, cx) {
            Poll::Pending => Ok(Poll::Pending),
            Poll::Ready(Ok(())) => Ok(Poll::Ready(())),
            Poll::Ready(Err(error)) => Err(Close::Downstream(error)),
        }
    }

    /// Responses made here go out as soon as everything before them has.
    pub(crate) fn place_made(&mut self) {
        while !self.responses.is_busy() {
            let Some((expected, bytes)) = self.in_flight.take_made() else {
                return;
            };
            self.to_client.push(bytes);
            self.answered(&expected);
        }
    }

    pub(crate) fn answered(&mut self, expected: &Expected) {
        let (api_key, version) = (expected.api_key, expected.api_version);
        if api_key == api::PRODUCE {
            let throttle_ms = std::mem::take(&mut self.responses.throttle_ms);
            self.produce_answered(expected.since, throttle_ms);
        } else if self.consumer.end_response(api_key, version) {
            self.judge.topics.release();
        }
        let took = self.clock.read_at.saturating_duration_since(expected.since);
        self.shared.metrics.request_seconds(api_key).observe(took);
    }

    fn consume_responses(&mut self) -> Result<(), Malformed> {
        while !self.responses.rest.is_empty() {
            match &mut self.responses.intake {
                Intake::Head(begun) => {
                    if begun.is_empty() && self.pass_plain_produced() {
                        continue;
                    }
                    let head = self.responses.next_head(&self.in_flight)?;
                    let Some((frame_bytes, correlation_id)) = head else {
                        continue;
                    };
                    if self.responses.is_cut_by_peek(frame_bytes) {
                        continue;
                    }
                    let expected = self.in_flight.answered(correlation_id)?;
                    self.start_response(frame_bytes, expected)?;
                }
                Intake::Pass {
                    left, metadata_tap, ..
                } => {
                    let here = (*left).min(self.responses.rest.len());
                    left.decrease_by(here);
                    let is_over = *left == 0;
                    let chunk = self.responses.rest.split_to(here);
                    metadata_tap.take_if(|metadata_tap| !metadata_tap.read(&chunk));
                    self.to_client.push(chunk);
                    if is_over {
                        self.end_response();
                    }
                }
                Intake::Hold {
                    frame, frame_bytes, ..
                } => {
                    let need = frame_bytes.saturating_sub(frame.len());
                    let here = need.min(self.responses.rest.len());
                    frame.extend_from_slice(&self.responses.rest.split_to(here));
                    self.held_more()?;
                }
                Intake::Watch { .. } => self.watch(),
                Intake::Tail { .. } => self.walk_tail()?,
                Intake::Redeem { .. } => return Ok(()),
            }
        }
        Ok(())
    }

    /// The response in hand is over: count it, and let responses made here follow.
    fn end_response(&mut self) {
        self.to_client.set_more(false);
        match std::mem::take(&mut self.responses.intake) {
            Intake::Pass { expected, .. }
            | Intake::Hold { expected, .. }
            | Intake::Watch { expected, .. }
            | Intake::Tail { expected, .. }
            | Intake::Redeem { expected, .. } => self.answered(&expected),
            Intake::Head(_) => {}
        }
        self.place_made();
    }

    fn start_response(
        &mut self,
        frame_bytes: usize,
        mut expected: Expected,
    ) -> Result<(), Malformed> {
        if matches!(
            expected.response,
            Response::Fetch(_) | Response::ShareFetch(_)
        ) && !self.is_inspected(&mut expected.response)?
        {
            expected.response = Response::Forwarded;
        }
        let plan = plan(&expected);
        let is_whole = self.responses.rest.len() >= frame_bytes;
        match plan {
            Treatment::Pass => {
                self.responses.intake = Intake::Pass {
                    left: frame_bytes,
                    expected,
                    metadata_tap: None,
                }
            }
            Treatment::Watch => {
                let walker = self.begin_walk(TailKind::Fetch, &expected, frame_bytes);
                self.responses.intake = Intake::Watch {
                    walker: Some(walker),
                    head_left: HEAD_BYTES,
                    left: frame_bytes,
                    expected,
                };
            }
            Treatment::Tail(kind) if is_whole => {
                let frame = self.responses.rest.split_to(frame_bytes);
                self.rewrite_whole_tail(frame, kind, &expected)?;
                self.answered(&expected);
                self.place_made();
            }
            Treatment::Tail(kind) => {
                let walker = self.begin_walk(kind, &expected, frame_bytes);
                self.responses.intake = Intake::Tail {
                    walker,
                    head_left: HEAD_BYTES,
                    left: frame_bytes,
                    tail: Vec::new(),
                    kind,
                    expected,
                };
            }
            Treatment::Whole if is_whole => {
                let frame = self.responses.rest.split_to(frame_bytes);
                self.rewrite_whole(frame, expected)?;
                self.place_made();
            }
            Treatment::Whole | Treatment::MetadataHead => {
                // A Fetch response exceeds its limits by at most one batch.
                let batch_bytes = match expected.api_key {
                    api::FETCH | api::SHARE_FETCH => self.shared.frame_bytes as usize,
                    _ => 0,
                };
                let max_bytes = LONGEST_HELD.saturating_add(batch_bytes);
                if matches!(plan, Treatment::Whole) && frame_bytes > max_bytes {
                    return Err(Malformed::new("response_length", Reason::TooLong));
                }
                // Grows as bytes come: the declared length is the broker's word.
                self.responses.intake = Intake::Hold {
                    frame: BytesMut::new(),
                    frame_bytes,
                    expected,
                };
            }
        }
        Ok(())
    }

    /// More of a held response has come.
    fn held_more(&mut self) -> Result<(), Malformed> {
        let Intake::Hold {
            frame,
            frame_bytes,
            expected,
        } = &mut self.responses.intake
        else {
            return Ok(());
        };
        let (frame_bytes, is_whole) = (*frame_bytes, frame.len() == *frame_bytes);
        if expected.api_key == api::METADATA && !matches!(expected.response, Response::Probe(_)) {
            let Some((head, replaced)) = addresses::rewrite_metadata_head(
                frame,
                expected.api_version,
                &self.shared.advertised,
            )?
            else {
                return if frame.len() > LONGEST_ADDRESSES {
                    Err(Malformed::new("brokers", Reason::TooLong))
                } else {
                    Ok(())
                };
            };
            let mut here = frame.split().freeze();
            let left = frame_bytes.saturating_sub(here.len());
            here.advance(replaced);
            let metadata_tap = MetadataTap::of(
                &self.shared.cluster,
                expected.api_version,
                frame_bytes.saturating_sub(replaced),
            );
            self.to_client.push(head.into());
            self.pass_rest(here, left, metadata_tap);
        } else if is_whole {
            let Intake::Hold {
                frame, expected, ..
            } = std::mem::take(&mut self.responses.intake)
            else {
                return Ok(());
            };
            self.rewrite_whole(frame.freeze(), expected)?;
            self.place_made();
        }
        Ok(())
    }

    /// What is left of the response in hand streams through, after what is `here` of it.
    fn pass_rest(&mut self, here: Bytes, left: usize, mut metadata_tap: Option<Box<MetadataTap>>) {
        metadata_tap.take_if(|metadata_tap| !metadata_tap.read(&here));
        self.to_client.push(here);
        if let Intake::Hold { expected, .. } = std::mem::take(&mut self.responses.intake) {
            self.responses.intake = Intake::Pass {
                left,
                expected,
                metadata_tap,
            };
            if left == 0 {
                self.end_response();
            }
        }
    }

    fn rewrite_whole(&mut self, frame: Bytes, mut expected: Expected) -> Result<(), Malformed> {
        let version = expected.api_version;
        let rewritten = match (
            std::mem::replace(&mut expected.response, Response::Forwarded),
            expected.api_key,
        ) {
            (Response::Produce(produced), _) => self.produce_response(frame, version, produced)?,
            (Response::Fetch(asked), _) => return self.begin_redeeming(frame, expected, asked),
            (Response::ShareFetch(asked), _) => {
                return self.begin_refusing(frame, expected, *asked);
            }
            (Response::Configs { refused, .. }, key) => {
                handler::merged(frame, key, version, &refused)?
            }
            (Response::Probe(purpose), _) => {
                return self.on_probe_answered(&frame, version, *purpose);
            }
            (Response::Authenticate(claim), _) => {
                sasl::on_authenticated(&mut self.who, &frame, version, claim);
                frame
            }
            (_, api::API_VERSIONS) => {
                let mut frame = BytesMut::from(frame);
                api_versions::clamp(&mut frame, version)?;
                frame.freeze()
            }
            (_, api_key) => {
                addresses::rewrite(&frame, api_key, version, &self.shared.advertised)?.into()
            }
        };
        self.to_client.push(rewritten);
        self.answered(&expected);
        Ok(())
    }
}
