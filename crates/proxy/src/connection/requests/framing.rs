//! The frames in what has arrived: where each begins, and whether it passes, is held, or is read and not kept.

use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use sizegate_policy::Arrival;
use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::wire::api::{FrameHead, PREFIX_BYTES, SHORTEST_REQUEST_BYTES};
use sizegate_protocol::wire::sasl::HIGHEST_AUTHENTICATE;
use sizegate_protocol::wire::{Malformed, Reason, api, api_versions};

use super::{Close, Half, Intake, Pending, Requests, Session, Waiting};
use crate::budget::{Budget, Lease};
use crate::connection::buffers;
use crate::connection::buffers::{BUFFER_BYTES, LARGEST_KEPT_BYTES, READ_BYTES};
use crate::connection::in_flight::Response;
use crate::connection::timers::Clock;
use crate::produce::oversized::OversizedFrame;
use crate::produce::streaming::Foreseen;
use crate::produce::verdict::Gathered;

/// Requests above this are not read for the client's name: ApiVersions and SASL.
const LONGEST_INTRODUCTION: usize = 64 * 1024;

/// What stands at the front of `rest`.
enum Start {
    Frame(FrameHead),
    /// A bare token: its bytes, length prefix included.
    Token(usize),
}

/// What becomes of a frame whose head has been read.
enum FramePlan {
    Pass,
    Hold,
    Drain,
}

impl Requests {
    /// What is at the front of `rest`, once enough of it has come to tell; or why the connection ends for it.
    /// `longest_bytes`: of a request.
    fn next_start(&self, longest_bytes: u32) -> Result<Option<Start>, Close> {
        let Some(length) = self.rest.first_chunk() else {
            return Ok(None);
        };
        let length = i32::from_be_bytes(*length);
        if self.sends_tokens && (0..SHORTEST_REQUEST_BYTES as i32).contains(&length) {
            let token_bytes = PREFIX_BYTES.saturating_add(length as usize);
            return Ok(Some(Start::Token(token_bytes)));
        }
        // A length that no request has is known before its head is whole, and the rest of it may never come.
        if !self.is_kafka
            && let Some(protocol) = api::foreign_protocol(length.to_be_bytes())
        {
            return Err(Close::Foreign(protocol));
        }
        let request_bytes = api::request_bytes(length).map_err(Close::MalformedRequest)?;
        // So is a request above the limit that is no Produce, by its key.
        if request_bytes > longest_bytes
            && let Some(api_key) = self.next_key().filter(|key| *key != api::PRODUCE)
        {
            return Err(Close::FrameTooLarge {
                api_key,
                request_bytes,
            });
        }
        Ok(FrameHead::read(&self.rest).ok().map(Start::Frame))
    }

    fn next_key(&self) -> Option<i16> {
        let api_key = self.rest.get(PREFIX_BYTES..)?.first_chunk();
        api_key.map(|key| i16::from_be_bytes(*key))
    }

    /// All of the frame at the front of `rest` is here.
    fn is_whole(&self, head: &FrameHead) -> bool {
        self.rest.len() >= head.frame_bytes()
    }

    /// What is at the front of `rest` comes after what waits. Always `false`: it has not begun.
    fn hold_up(&mut self) -> bool {
        self.head_begun = None;
        self.is_held_up = true;
        false
    }

    /// Sees to memory for a frame of which not all is here.
    fn hold(&mut self, frame_bytes: usize, budget: &Arc<Budget>, clock: &mut Clock) {
        if self.half.is_some() {
            return;
        }
        // While there is plenty, the buffer that it has begun in is kept for it, and accounted for.
        let bytes = if budget.is_short() {
            frame_bytes
        } else {
            frame_bytes.max(BUFFER_BYTES)
        };
        let begun = clock.read_at;
        match budget.try_admit(bytes) {
            Some(lease) => self.expect_rest_of_frame(frame_bytes, begun, lease, clock),
            None => {
                let small = BytesMut::from(&*self.rest);
                self.rest.clear();
                buffers::give_back(std::mem::replace(&mut self.rest, small));
                self.waiting = Some(Waiting::Memory {
                    frame_bytes,
                    begun,
                    admission: budget.admit(frame_bytes),
                });
            }
        }
    }

    /// Memory is there for a frame of which not all is here.
    pub(crate) fn expect_rest_of_frame(
        &mut self,
        frame_bytes: usize,
        begun: Instant,
        lease: Lease,
        clock: &mut Clock,
    ) {
        let missing = frame_bytes.saturating_sub(self.rest.len());
        self.rest.reserve(missing);
        let now = Instant::now();
        self.half = Some(Half {
            frame_bytes,
            lease,
            begun,
            since: now,
            moved_at: now,
            had_bytes: self.rest.len(),
        });
        clock.watch_for_stall();
    }
}

impl Session {
    /// Takes frames from what has arrived until it is used up or something must be waited for.
    pub(crate) fn consume(&mut self) -> Result<(), Close> {
        self.requests.is_held_up = false;
        while self.requests.waiting.is_none() && !self.requests.rest.is_empty() {
            match &mut self.requests.intake {
                Intake::Pass(left) => {
                    let here = (*left).min(self.requests.rest.len());
                    left.decrease_by(here);
                    let is_over = *left == 0;
                    let chunk = self.requests.rest.split_to(here).freeze();
                    let (shared, who) = (&self.shared, &mut self.who);
                    self.consumer.read_request(&chunk, is_over, shared, who);
                    self.to_upstream.push(chunk);
                    if is_over {
                        self.requests.intake = Intake::default();
                    }
                }
                Intake::Passing(_) => self.pass_on(),
                Intake::Drain(_) => self.drain(),
                Intake::Frame => {
                    if self.pass_same_shape() {
                        continue;
                    }
                    let is_begun = match self.requests.next_start(self.shared.frame_bytes) {
                        Ok(Some(Start::Frame(head))) => self.start(head)?,
                        Ok(Some(Start::Token(bytes))) if self.requests.queue.is_empty() => {
                            self.start_token(bytes)
                        }
                        Ok(Some(Start::Token(_))) => self.requests.hold_up(),
                        Ok(None) => false,
                        Err(close) => {
                            self.end(close);
                            false
                        }
                    };
                    if !is_begun {
                        // The rest of it has yet to come.
                        break;
                    }
                }
            }
        }
        if self.requests.rest.is_empty() {
            self.requests.rest_lease = Lease::default();
        }
        if self.requests.is_inside_head() {
            self.requests.head_begun.get_or_insert(self.clock.read_at);
            self.clock.watch_for_stall();
        }
        Ok(())
    }

    /// A token without a Kafka header, too short to be a request. Always `true`: it streams through.
    fn start_token(&mut self, frame_bytes: usize) -> bool {
        let head = FrameHead {
            request_bytes: 0,
            api_key: api::SASL_HANDSHAKE,
            api_version: 0,
            correlation_id: 0,
        };
        self.expect(&head, Response::Token);
        self.requests.intake = Intake::Pass(frame_bytes);
        self.requests.head_begun = None;
        true
    }

    /// A frame begins at the front of `rest`. `false`: it is held, and not all of it is here.
    fn start(&mut self, head: FrameHead) -> Result<bool, Close> {
        let plan = match self.plan(&head) {
            Ok(plan) => plan,
            Err(close) => {
                self.end(close);
                return Ok(false);
            }
        };
        self.requests.is_kafka = true;
        self.requests.head_begun = None;
        if !self.login.is_settled() && needs_login(&head, &plan) && !self.settle_login() {
            self.requests.waiting = Some(Waiting::Login);
            return Ok(false);
        }
        let (is_held, budget) = (matches!(plan, FramePlan::Hold), &self.shared.budget);
        if !self.requests.may_begin(head.api_key, is_held, budget) {
            return Ok(self.requests.hold_up());
        }
        let frame_bytes = head.frame_bytes();
        let is_whole = self.requests.is_whole(&head);
        let is_token = self.requests.sends_tokens && !is_plausible(&head);
        let is_fetch = head.api_key == api::FETCH && !is_token;
        match plan {
            _ if is_fetch && is_whole && self.on_fetch(&head) => {}
            FramePlan::Pass => {
                self.expect(
                    &head,
                    if is_token {
                        Response::Token
                    } else {
                        Response::Forwarded
                    },
                );
                self.requests.sends_tokens |=
                    head.api_key == api::SASL_HANDSHAKE && head.api_version == 0;
                if !is_token {
                    self.consumer.begin_request(&head);
                }
                self.requests.intake = Intake::Pass(frame_bytes);
            }
            FramePlan::Drain => {
                let passes = self.shared.policy.load().observes();
                self.requests.intake = Intake::Drain(Box::new(OversizedFrame::new(head, passes)));
            }
            FramePlan::Hold if is_whole => {
                self.requests.usual_bytes = usual_bytes(frame_bytes);
                self.requests.foreseen = Foreseen::Nothing;
                let frame = self.requests.rest.split_to(frame_bytes).freeze();
                let half = self.requests.half.take();
                let arrival = Arrival {
                    begun: half.as_ref().map_or(self.clock.read_at, |half| half.begun),
                    ended: self.clock.read_at,
                    in_flight: total([self.in_flight.len(), self.requests.queue.len()]),
                };
                self.on_frame(Pending {
                    head,
                    frame,
                    arrival,
                    lease: half.map(|half| half.lease).unwrap_or_default(),
                    policy: None,
                    asked: Gathered::default(),
                    original: None,
                })?;
            }
            FramePlan::Hold if self.begin_passing(&head) => {}
            FramePlan::Hold => {
                if !self.requests.foreseen.awaits_heads() {
                    let budget = &self.shared.budget;
                    self.requests.hold(frame_bytes, budget, &mut self.clock);
                }
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn plan(&self, head: &FrameHead) -> Result<FramePlan, Close> {
        let is_small_enough = head.request_bytes <= self.shared.frame_bytes;
        if self.requests.sends_tokens && is_small_enough && !is_plausible(head) {
            return Ok(FramePlan::Pass);
        }
        let unsupported =
            Close::MalformedRequest(Malformed::new("api_version", Reason::UnsupportedVersion));
        let is_known =
            api::highest_version(head.api_key).is_none_or(|highest| head.api_version <= highest);
        let is_small = head.frame_bytes() <= LONGEST_INTRODUCTION;
        match head.api_key {
            _ if !is_small_enough => self.plan_oversized(head),
            api::API_VERSIONS if is_small => Ok(FramePlan::Hold),
            // In version 0 bare tokens follow, which are not read.
            api::SASL_HANDSHAKE if is_small && head.api_version == 1 => Ok(FramePlan::Hold),
            api::SASL_AUTHENTICATE
                if is_small && (0..=HIGHEST_AUTHENTICATE).contains(&head.api_version) =>
            {
                Ok(FramePlan::Hold)
            }
            // Kafka closes on a version it does not have; of one that only the broker has, the response could not be
            // rewritten, and a request could not be judged.
            _ if !is_known => Err(unsupported),
            api::PRODUCE if head.api_version < 0 => Err(unsupported),
            api::PRODUCE => Ok(FramePlan::Hold),
            // Whole, it is read at once, whatever becomes of it.
            api::FETCH if self.requests.is_whole(head) || !self.redeems() => Ok(FramePlan::Pass),
            api::FETCH => Ok(FramePlan::Hold),
            api::SHARE_FETCH if self.redeems() => Ok(FramePlan::Hold),
            _ if self.governs(head) => Ok(FramePlan::Hold),
            _ => Ok(FramePlan::Pass),
        }
    }

    fn plan_oversized(&self, head: &FrameHead) -> Result<FramePlan, Close> {
        let FrameHead {
            api_key,
            request_bytes,
            ..
        } = *head;
        let is_produce = api_key == api::PRODUCE
            && api::highest_version(api_key)
                .is_some_and(|highest| (0..=highest).contains(&head.api_version));
        match api_key {
            _ if !is_produce => Err(Close::FrameTooLarge {
                api_key,
                request_bytes,
            }),
            _ => Ok(FramePlan::Drain),
        }
    }

    /// A whole frame of a kind that is read.
    fn on_frame(&mut self, pending: Pending) -> Result<(), Close> {
        match pending.head.api_key {
            api::PRODUCE => {
                self.on_produce(pending);
                return Ok(());
            }
            api::CREATE_TOPICS
            | api::ALTER_CONFIGS
            | api::INCREMENTAL_ALTER_CONFIGS
            | api::STREAMS_GROUP_HEARTBEAT => {
                self.on_configs(pending.head, pending.frame, pending.lease, None);
                return Ok(());
            }
            api::SHARE_FETCH => {
                self.on_share_fetch(pending);
                return Ok(());
            }
            api::SASL_HANDSHAKE | api::SASL_AUTHENTICATE => {
                let Pending { head, frame, .. } = &pending;
                let response = self.requests.exchange.note(head, frame, &self.who);
                self.expect(head, response);
                self.to_upstream.push(pending.frame);
            }
            _ => self.on_api_versions(pending.head, pending.frame)?,
        }
        self.to_upstream.hold(pending.lease);
        Ok(())
    }

    fn on_api_versions(&mut self, head: FrameHead, frame: Bytes) -> Result<(), Close> {
        match api_versions::client_software(&frame, head.api_version) {
            Ok(Some(software)) => {
                self.who.learn_client_id(api::frame_client_id(&frame));
                let client_id = self.who.client_id_text();
                if self.shared.connector.own().is_own_call(client_id) {
                    return Err(Close::Loop);
                }
                let connection = self.shared.metrics.client_software(
                    &software.name,
                    &software.version,
                    client_id,
                );
                self.requests.counted = Some(connection);
                self.who.learn_software(software);
            }
            // Before version 3 a client says only its id.
            Ok(None) => {
                self.who.learn_client_id(api::frame_client_id(&frame));
                self.count_unnamed_software();
            }
            // The broker answers an unreadable request itself, or closes.
            Err(malformed) => {
                tracing::debug!(client = %self.who.address, %malformed, "ApiVersions not understood")
            }
        }
        self.expect(&head, Response::Forwarded);
        self.to_upstream
            .push(api_versions::forwarded(frame, head.api_version));
        Ok(())
    }

    /// A client that does not say which library it uses is counted by its id.
    pub(crate) fn count_unnamed_software(&mut self) {
        if self.requests.counted.is_none() {
            let client_id = self.who.client_id_text();
            let connection = self.shared.metrics.client_software("", "", client_id);
            self.requests.counted = Some(connection);
        }
    }
}

/// Returns whether sizegate may act on a request or answer it, rather than only forward it or read the client's name.
const fn needs_login(head: &FrameHead, plan: &FramePlan) -> bool {
    match head.api_key {
        api::API_VERSIONS | api::SASL_HANDSHAKE | api::SASL_AUTHENTICATE => false,
        api::FETCH => true,
        _ => !matches!(plan, FramePlan::Pass),
    }
}

/// What to expect of the next frame after one of `frame_bytes`.
const fn usual_bytes(frame_bytes: usize) -> usize {
    if frame_bytes > READ_BYTES && frame_bytes <= LARGEST_KEPT_BYTES {
        frame_bytes
    } else {
        0
    }
}

/// After a SaslHandshake of version 0 the client sends bare tokens until it has authenticated (KIP-43). Whatever
/// could be a request that is read here, or whose response is, is taken for one: nothing may pass the gates as a
/// token. (The token of PLAIN begins with a zero byte and the name, which looks like many other requests.)
fn is_plausible(head: &FrameHead) -> bool {
    api::highest_version(head.api_key).is_some() && (0..=99).contains(&head.api_version)
}
