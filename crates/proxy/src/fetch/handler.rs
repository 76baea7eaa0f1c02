//! The entry points of the fetch pipeline, in the order in which a request and its response reach
//! them.
//!
//! Invariant: a connection that consumes nothing allocates nothing here.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use sizegate_protocol::count::total;
use sizegate_protocol::error_code::{FETCH_SESSION_ID_NOT_FOUND, SHARE_SESSION_NOT_FOUND};
use sizegate_protocol::wire::addresses::TailKind;
use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::consumer::ConsumerRequest;
use sizegate_protocol::wire::share_fetch::ShareRequest;
use sizegate_protocol::wire::{Malformed, api, fetch, fetch_request, fetch_response, share_fetch};

use super::absence::Absence;
use super::observe::Consumer;
use super::redeem::{self, RedeemState, Rewrite, TrackedFetch};
use super::response::{self, ResponseStream};
use super::session::FetchSession;
use super::share::{ShareSession, TrackedShareFetch};
use crate::clock;
use crate::handshake::topic_lookup;
use crate::pipeline::{Close, Context, Flow, Outbox, Request};

/// Handles one connection's Fetch and ShareFetch requests, and observes the requests that position
/// a consumer.
#[derive(Default)]
pub(crate) struct FetchHandler {
    /// `None` until the client consumes.
    consumer: Option<Box<Consumer>>,
    /// `None` without a claim check.
    redeem: Option<Box<RedeemState>>,
    /// `None` without a claim check or a share session.
    share: Option<Box<ShareSession>>,
    /// Measured only with a claim check.
    absence: Absence,
}

/// The state of a forwarded request whose response may contain tickets.
#[derive(Debug)]
pub(crate) enum ForwardedFetch {
    Fetch(Box<TrackedFetch>),
    Share(Box<TrackedShareFetch>),
}

impl FetchHandler {
    /// Records and forwards a Fetch request. With a claim check, it lowers the limits of partitions
    /// that return tickets.
    pub(crate) fn on_fetch(
        &mut self,
        request: Request,
        ctx: &mut Context,
        out: &mut impl Outbox<ForwardedFetch>,
    ) -> Flow {
        let Request {
            head,
            mut frame,
            lease,
            ..
        } = request;
        let version = head.api_version;
        let client_id = api::frame_client_id(&frame);
        ctx.client.learn_client_id(client_id);
        // Followers and sizegate's own commands need the stored records.
        let is_own = || client_id == Some(api::STORED_RECORDS_CLIENT_ID.as_bytes());
        // With a claim check, any topic may hold tickets, whatever the rules say.
        let has_claim_check = ctx.shared.claims.is_some();
        let mut state = None;
        match fetch_request::FetchRequestLayout::read(&frame, version) {
            Err(malformed) if has_claim_check => {
                return Flow::Stop(Close::MalformedRequest(malformed));
            }
            Ok(layout) if has_claim_check && layout.replica_id < 0 && !is_own() => {
                let absence = self.absence.on_request(head.correlation_id, ctx.now);
                match self.track(&layout, &mut frame, version, ctx) {
                    Ok(Some(mut tracked)) => {
                        tracked.absence = absence;
                        topic_lookup::before_fetch(ctx, out);
                        state = Some(ForwardedFetch::Fetch(tracked));
                    }
                    Ok(None) => {
                        // The consumer reacts by opening a new session with a full request.
                        let id = head.correlation_id;
                        let error_code = FETCH_SESSION_ID_NOT_FOUND;
                        let response = fetch_response::error_response(version, id, error_code);
                        out.reply(&head, ctx.now, response.into());
                        return Flow::Continue;
                    }
                    Err(close) => return Flow::Stop(close),
                }
            }
            parsed if fetch::VERSIONS.contains(&version) => {
                let consumer = self.consumer.get_or_insert_default();
                consumer.observer.on_fetch_request();
                match parsed {
                    Ok(layout) => consumer.session.observe(&layout, &frame),
                    Err(malformed) => {
                        tracing::debug!(
                            client = %ctx.client.address,
                            %malformed,
                            "cannot parse a Fetch request"
                        );
                        consumer.session = FetchSession::default();
                    }
                }
            }
            _ => {}
        }
        out.expect(&head, ctx.now, state);
        out.send(frame);
        out.hold(lease);
        Flow::Continue
    }

    /// Tracks a request for the claim check, and lowers the limits in `frame` if its response is
    /// expected to be inspected. Returns `None` if its fetch session is unknown.
    fn track(
        &mut self,
        layout: &fetch_request::FetchRequestLayout,
        frame: &mut Bytes,
        version: i16,
        ctx: &mut Context,
    ) -> Result<Option<Box<TrackedFetch>>, Close> {
        let consumer = self.consumer.get_or_insert_default();
        if fetch::VERSIONS.contains(&version) {
            consumer.observer.on_fetch_request();
        }
        ctx.refresh_topics();
        let partitions = consumer.session.track(layout, frame);
        let Some(partitions) = partitions.map_err(Close::MalformedRequest)? else {
            return Ok(None);
        };
        let shared = &ctx.shared;
        let topics = &mut ctx.topics;
        let redeem = self.redeem.get_or_insert_default();
        let mut tracked = redeem.on_request(layout, version, partitions, shared, topics);
        if tracked.is_inspected(shared, topics, ctx.now)? {
            let mut lowered = BytesMut::from(&frame[..]);
            tracked.lower_limits(layout, &mut lowered, shared);
            *frame = lowered.freeze();
        }
        Ok(Some(tracked))
    }

    /// Forwards a ShareFetch request. With a claim check, it limits or pauses the partitions whose
    /// records may be tickets.
    pub(crate) fn on_share_fetch(
        &mut self,
        request: Request,
        parsed: Result<ShareRequest, Malformed>,
        ctx: &mut Context,
        out: &mut impl Outbox<ForwardedFetch>,
    ) -> Flow {
        let Request {
            head, frame, lease, ..
        } = request;
        if ctx.shared.claims.is_none() {
            out.expect(&head, ctx.now, None);
            out.send(frame);
            out.hold(lease);
            return Flow::Continue;
        }
        ctx.client.learn_client_id(api::frame_client_id(&frame));
        ctx.refresh_topics();
        let absence = match &parsed {
            Ok(request) if request.limits.wants_records() => {
                self.absence.on_request(head.correlation_id, ctx.now)
            }
            _ => Duration::ZERO,
        };
        let session = self.share.get_or_insert_default();
        let tracked = parsed.and_then(|request| session.track(&request, &frame, ctx));
        topic_lookup::before_fetch(ctx, out);
        match tracked {
            Err(malformed) => return Flow::Stop(Close::MalformedRequest(malformed)),
            Ok(None) => {
                let error =
                    share_fetch::error_response(head.correlation_id, SHARE_SESSION_NOT_FOUND);
                out.reply(&head, ctx.now, error.into());
            }
            Ok(Some((mut tracked, forwarded))) => {
                tracked.absence = absence;
                let state = ForwardedFetch::Share(Box::new(tracked));
                out.expect(&head, ctx.now, Some(state));
                out.send(forwarded);
                out.hold(lease);
            }
        }
        Flow::Continue
    }

    /// Starts observing a streamed request that shows how the consumer arrived at an offset.
    pub(crate) fn begin_position_request(&mut self, head: &FrameHead) {
        let request = ConsumerRequest::new(head.api_key, head.api_version, head.frame_bytes());
        if let Some(request) = request {
            self.consumer
                .get_or_insert_default()
                .observer
                .begin_position_request(request);
        }
    }

    /// Returns whether the streamed request is being observed, so that it cannot be spliced.
    pub(crate) fn observes_request(&self) -> bool {
        let consumer = self.consumer.as_ref();
        consumer.is_some_and(|consumer| consumer.observer.reads_request())
    }

    /// Observes the next bytes of a streamed request.
    pub(crate) fn observe_request(&mut self, chunk: &[u8], is_last: bool, ctx: &mut Context) {
        if let Some(consumer) = &mut self.consumer {
            consumer
                .observer
                .read_position_request(chunk, is_last, &ctx.shared, &mut ctx.client);
        }
    }

    /// Starts a response that streams through. `can_splice` tells whether records can bypass this
    /// process.
    pub(crate) fn begin_response(
        &mut self,
        kind: TailKind,
        version: i16,
        frame_bytes: usize,
        can_splice: bool,
    ) -> ResponseStream {
        let consumer = self.consumer.get_or_insert_default();
        ResponseStream::new(kind, version, frame_bytes, can_splice, consumer)
    }

    /// Observes the next bytes of a streamed response, and passes the bytes for the client to
    /// `emit`.
    pub(crate) fn stream_response(
        &mut self,
        stream: &mut ResponseStream,
        chunk: Bytes,
        is_last: bool,
        ctx: &mut Context,
        emit: impl FnMut(Bytes),
    ) -> Result<(), Malformed> {
        stream.read(
            chunk,
            is_last,
            self.consumer.get_or_insert_default(),
            ctx,
            emit,
        )
    }

    /// Returns how many of the next bytes of a streamed response may be spliced without being read.
    pub(crate) fn opaque_bytes(&self, stream: &ResponseStream) -> usize {
        let consumer = self.consumer.as_ref();
        consumer.map_or(0, |consumer| stream.opaque_bytes(consumer))
    }

    /// Accounts for bytes of a streamed response that were spliced.
    pub(crate) fn on_spliced(
        &mut self,
        stream: &mut ResponseStream,
        bytes: usize,
        is_last: bool,
        ctx: &mut Context,
    ) -> Result<(), Malformed> {
        stream.skip(bytes, is_last, self.consumer.get_or_insert_default(), ctx)
    }

    /// Observes a response that arrived in one piece, and rewrites the broker addresses at its end.
    pub(crate) fn on_whole_response(
        &mut self,
        frame: Bytes,
        kind: TailKind,
        version: i16,
        ctx: &mut Context,
        emit: impl FnMut(Bytes),
    ) -> Result<(), Malformed> {
        let consumer = self.consumer.get_or_insert_default();
        response::rewrite_whole(frame, kind, version, consumer, ctx, emit)
    }

    /// Observes a redeemed response as if it had streamed through.
    pub(crate) fn on_rewritten(
        &mut self,
        pieces: &[Bytes],
        kind: TailKind,
        version: i16,
        ctx: &mut Context,
    ) {
        let consumer = self.consumer.get_or_insert_default();
        response::observe_pieces(pieces, kind, version, consumer, ctx);
    }

    /// Finishes the observation of a response.
    pub(crate) fn end_response(
        &mut self,
        kind: TailKind,
        version: i16,
        correlation_id: i32,
        ctx: &mut Context,
    ) {
        // The response may have waited for values since the last read.
        self.absence.on_response(correlation_id, clock::now);
        match kind {
            TailKind::Fetch if !fetch::VERSIONS.contains(&version) => return,
            TailKind::Fetch => self
                .consumer
                .get_or_insert_default()
                .observer
                .end_fetch_response(),
            TailKind::ShareFetch => self.consumer.get_or_insert_default().observer.flush_sizes(),
        }
        ctx.topics.release();
    }

    /// Saves the consumer's positions for its next connection.
    pub(crate) fn on_disconnect(&mut self, ctx: &Context) {
        if let Some(consumer) = &mut self.consumer {
            consumer
                .observer
                .on_disconnect(&mut consumer.session, &ctx.shared, clock::now());
        }
    }

    /// Estimates the memory that the tracked partitions use.
    pub(crate) fn memory_bytes(&self) -> usize {
        total([
            self.consumer
                .as_ref()
                .map_or(0, |consumer| consumer.session.memory_bytes()),
            self.share.as_ref().map_or(0, |share| share.memory_bytes()),
        ])
    }
}

impl ForwardedFetch {
    /// Returns whether the response that is starting must be buffered. The rules and the topics
    /// that hold tickets may have changed while the request was waiting at the broker.
    pub(crate) fn needs_rewrite(&mut self, ctx: &mut Context) -> Result<bool, Close> {
        ctx.refresh_topics();
        match self {
            Self::Fetch(tracked) => tracked.is_inspected(&ctx.shared, &mut ctx.topics, ctx.now),
            Self::Share(tracked) => Ok(tracked.is_rewritten(&ctx.shared, &mut ctx.topics, ctx.now)),
        }
    }

    /// Starts redeeming the tickets in a buffered response.
    pub(crate) fn on_response(
        self,
        frame: Bytes,
        version: i16,
        ctx: &mut Context,
    ) -> Result<Rewrite, Malformed> {
        match self {
            Self::Fetch(tracked) => redeem::redeem_fetched(tracked, frame, version, ctx),
            Self::Share(tracked) => tracked.rewrite(frame, ctx),
        }
    }

    /// Estimates the memory that this state uses.
    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            Self::Fetch(tracked) => tracked.memory_bytes(),
            Self::Share(tracked) => tracked.memory_bytes(),
        }
    }
}
