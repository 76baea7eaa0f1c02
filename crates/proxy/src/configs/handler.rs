//! Requests that set configs of topics and brokers: held where something governs them, judged, and carried out.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::config_requests::streams::heartbeat_refusal;
use sizegate_protocol::wire::config_requests::{ConfigApi, Layout};
use sizegate_protocol::wire::config_response::RefusedResource;
use sizegate_protocol::wire::splice::Piece;
use sizegate_protocol::wire::{Malformed, api, config_response};

use crate::budget::Lease;
use crate::configs::governed;
use crate::configs::governed::{Deciding, Decision, ReadFacts, Turn};
use crate::connection::Close;
use crate::connection::buffers::BUFFER_BYTES;
use crate::connection::in_flight::Response;
use crate::connection::requests::{Session, Waiting};

/// A request whose verdict waits for what the cluster says.
pub(crate) struct PendingConfigs {
    head: FrameHead,
    frame: Bytes,
    lease: Lease,
    gathering: Pin<Box<dyn Future<Output = ReadFacts> + Send>>,
}

impl PendingConfigs {
    /// What was read, once it was.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ReadFacts> {
        self.gathering.as_mut().poll(cx)
    }
}

/// A broker's response with what was refused here.
pub(crate) fn merged(
    frame: Bytes,
    api_key: i16,
    version: i16,
    refused: &[RefusedResource],
) -> Result<Bytes, Malformed> {
    match ConfigApi::of(api_key, version) {
        Some(kind) if !refused.is_empty() => {
            config_response::merge(&frame, kind, version, refused).map(Bytes::from)
        }
        Some(_) | None => Ok(frame),
    }
}

/// Describes the response to a request that goes to the broker without its `refused` entries.
fn forwarded(refused: Vec<RefusedResource>, turn: Option<Turn>) -> Response {
    if refused.is_empty() && turn.is_none() {
        return Response::Forwarded;
    }
    Response::Configs {
        refused,
        _turn: turn.map(Turn::until_answered),
    }
}

impl Session {
    /// The request sets configs, and something governs them. One in a version that no broker has passes.
    pub(crate) fn governs(&self, head: &FrameHead) -> bool {
        let is_heartbeat = head.api_key == api::STREAMS_GROUP_HEARTBEAT && head.api_version >= 0;
        (is_heartbeat || ConfigApi::of(head.api_key, head.api_version).is_some())
            && self.shared.policy.load().governs_configs()
    }

    /// A whole frame; `facts`: what was read for it.
    pub(crate) fn on_configs(
        &mut self,
        head: FrameHead,
        frame: Bytes,
        mut lease: Lease,
        facts: Option<&ReadFacts>,
    ) {
        let read = match ConfigApi::of(head.api_key, head.api_version) {
            Some(kind) => Layout::read(&frame, kind, head.api_version),
            None => Layout::read_streams_heartbeat(&frame, head.api_version),
        };
        let layout = match read {
            Ok(layout) => layout,
            Err(malformed) => return self.end(Close::MalformedRequest(malformed)),
        };
        self.who.learn_client_id(api::frame_client_id(&frame));
        match governed::decide(&self.shared, &self.who, &layout, &frame, facts) {
            Deciding::ToRead(to_read) => {
                // The frame keeps the worker's buffer meanwhile.
                if lease.is_empty() {
                    lease = self.shared.budget.charge(BUFFER_BYTES);
                }
                let gathering = Box::pin(governed::gather(Arc::clone(&self.shared), to_read));
                self.requests.waiting = Some(Waiting::Configs(PendingConfigs {
                    head,
                    frame,
                    lease,
                    gathering,
                }));
            }
            Deciding::Decided(decision) => {
                let turn = facts.and_then(ReadFacts::turn);
                if head.api_key == api::STREAMS_GROUP_HEARTBEAT {
                    self.carry_out_heartbeat(head, frame, &decision, turn);
                } else {
                    self.carry_out_configs(head, frame, &layout, decision, turn);
                }
                self.to_upstream.hold(lease);
            }
        }
    }

    /// What was waited for is here.
    pub(crate) fn on_configs_known(&mut self, pending: PendingConfigs, facts: ReadFacts) {
        let PendingConfigs {
            head, frame, lease, ..
        } = pending;
        self.on_configs(head, frame, lease, Some(&facts));
    }

    /// Forwards a heartbeat, or refuses all of it if the broker would create a topic that is refused.
    fn carry_out_heartbeat(
        &mut self,
        head: FrameHead,
        frame: Bytes,
        decision: &Decision,
        turn: Option<Turn>,
    ) {
        let mut refused = decision.refused.iter();
        match refused.find(|topic| topic.error_code == governed::POLICY_VIOLATION) {
            Some(topic) => {
                let response = heartbeat_refusal(
                    head.api_version,
                    head.correlation_id,
                    topic.error_code,
                    &topic.message,
                );
                self.expect(&head, Response::Made(response.into()));
            }
            None => {
                self.expect(&head, forwarded(Vec::new(), turn));
                self.to_upstream.push(frame);
            }
        }
    }

    fn carry_out_configs(
        &mut self,
        head: FrameHead,
        frame: Bytes,
        layout: &Layout,
        decision: Decision,
        turn: Option<Turn>,
    ) {
        let Decision { kept, refused } = decision;
        if refused.is_empty() {
            self.expect(&head, forwarded(refused, turn));
            self.to_upstream.push(frame);
            return;
        }
        if kept.is_empty() {
            let FrameHead {
                api_version,
                correlation_id,
                ..
            } = head;
            let response =
                config_response::response(layout.kind, api_version, correlation_id, &refused);
            self.expect(&head, Response::Made(response.into()));
            return;
        }
        for piece in layout.splice(&kept) {
            self.to_upstream.push(match piece {
                Piece::Original(range) => frame.slice(range),
                Piece::Made(bytes) => bytes,
            });
        }
        self.expect(&head, forwarded(refused, turn));
    }
}
