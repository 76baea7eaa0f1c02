//! Produce: judged, and what the verdict says carried out. What is too large to be held is read and refused.

use std::sync::Arc;

use bytes::Bytes;
use sizegate_policy::Arrival;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::produce_response::ProduceResponse;
use sizegate_protocol::wire::splice::Piece;
use sizegate_protocol::wire::{Malformed, Reason, api};

use super::streaming::Foreseen;
use crate::connection::Close;
use crate::connection::in_flight::{Expected, Produced, Response};
use crate::connection::requests::{Intake, Pending, Requests, Session};
use crate::produce::verdict::{Forward, Step, Verdict, by_topic};

/// Partitions of topics that the control plane does not know, remembered of one request to explain what the broker says
/// of them: who invents thousands of names gets the broker's response as it is.
const MOST_UNKNOWN_SENT: usize = 256;

impl Session {
    /// Whole requests at the front of `rest` that have the shape of the one before and pass leave in one piece. `false`: there is
    /// none.
    pub(crate) fn pass_same_shape(&mut self) -> bool {
        let (requests, now) = (&mut self.requests, self.clock.read_at);
        // What waits is committed first; what is large or was half here has more to be seen to.
        if !requests.queue.is_empty() || requests.half.is_some() || requests.usual_bytes > 0 {
            return false;
        }
        let arrival = Arrival {
            begun: now,
            ended: now,
            in_flight: self.in_flight.len(),
        };
        let expect = |head: &FrameHead, sent| {
            let response = Response::Produce(Produced::whole(sent));
            self.in_flight.expect(Expected::new(head, now, response));
        };
        let committed =
            self.judge
                .commit_same_shape(&requests.rest, &mut self.who, arrival, expect);
        let Some((count, bytes)) = committed else {
            return false;
        };
        (requests.head_begun, requests.foreseen) = (None, Foreseen::Nothing);
        requests.judged.increase_by(count);
        self.to_upstream
            .push(requests.rest.split_to(bytes).freeze());
        true
    }

    /// A whole request, as it came.
    pub(crate) fn on_produce(&mut self, mut pending: Pending) {
        match self.evaluate(&mut pending) {
            Err(malformed) => self.end(Close::MalformedRequest(malformed)),
            Ok(Step::Done) if self.requests.queue.is_empty() => self.commit(pending),
            Ok(step) => self.enqueue(step, pending),
        }
    }

    /// What comes next for a request. One that waits is judged by the same rules to its end.
    pub(crate) fn evaluate(&mut self, pending: &mut Pending) -> Result<Step, Malformed> {
        let current = self.shared.policy.load();
        let policy = pending.policy.as_ref().unwrap_or(&current);
        let (frame, version) = (&pending.frame, pending.head.api_version);
        let step = self
            .judge
            .evaluate(frame, version, policy, &pending.asked, &mut self.who)?;
        let waits = !matches!(step, Step::Done) || !self.requests.queue.is_empty();
        if waits && pending.policy.is_none() {
            pending.policy = Some(Arc::clone(policy));
        }
        Ok(step)
    }

    /// Commits the request that was evaluated last: nothing is left to do for it, and nothing is before it.
    pub(crate) fn commit(&mut self, pending: Pending) {
        let Pending {
            head,
            frame,
            arrival,
            lease,
            policy,
            asked,
            ..
        } = pending;
        self.count_unnamed_software();
        let verdict = self.judge.commit(&frame, &asked, &self.who, &arrival);
        self.carry_out(head, frame, &arrival, verdict);
        self.to_upstream.hold(lease);
        if self.judge.failed.has_overflowed() {
            let too_many = Malformed::new("partitions", Reason::TooLong);
            self.end_after(0, Close::MalformedRequest(too_many));
        } else if self.judge.failed.is_retry_overdue() {
            self.end_after(0, Close::RetryOverdue);
        }
        self.judge.release();
        if policy.is_none() {
            self.requests.judged.increment();
        } else {
            let took = arrival.ended.elapsed();
            let metrics = &self.shared.metrics;
            metrics.proxy_seconds(api::PRODUCE).observe(took);
        }
    }

    /// Forwards what the verdict keeps and sees to it that everything is answered.
    fn carry_out(&mut self, head: FrameHead, frame: Bytes, arrival: &Arrival, verdict: Verdict) {
        let Verdict {
            forward,
            mut sent,
            refused,
        } = verdict;
        sent.forget_unknown(MOST_UNKNOWN_SENT);
        let wants_response = self.judge.layout().acks != 0;
        self.requests.is_unacknowledged = !wants_response;
        let is_refused = !refused.is_empty();
        let is_forwarded = match forward {
            Forward::Whole => {
                self.to_upstream.push(frame);
                true
            }
            Forward::Spliced(kept) => {
                for piece in self.judge.layout().splice(&kept) {
                    self.to_upstream.push(match piece {
                        Piece::Original(range) => frame.slice(range),
                        Piece::Made(bytes) => bytes,
                    });
                }
                true
            }
            Forward::Nothing => false,
        };
        let since = arrival.ended;
        match (wants_response, is_forwarded) {
            (true, true) => {
                self.expect_since(&head, since, Response::Produce(Produced { sent, refused }));
            }
            (true, false) => {
                let response = ProduceResponse::new(head.correlation_id, by_topic(refused));
                let response = Response::Made(response.encode(head.api_version).into());
                self.expect_since(&head, since, response);
            }
            // The broker, too, stores the sound partitions of an acks 0 request and then closes.
            (false, _) if is_refused => self.end_after(0, Close::RefusedWithoutResponse),
            (false, _) => self.confirm_stored(sent.all()),
        }
    }

    /// Reads an oversized Produce without keeping it; where it is only observed, it passes.
    pub(crate) fn drain(&mut self) {
        let Requests {
            intake: Intake::Drain(oversized),
            rest,
            ..
        } = &mut self.requests
        else {
            return;
        };
        let here = oversized.left().min(rest.len());
        let chunk = rest.split_to(here).freeze();
        if oversized.passes {
            self.to_upstream.push(chunk.clone());
        }
        if let Err(malformed) = oversized.read(&chunk) {
            self.end(Close::MalformedRequest(malformed));
            return;
        }
        if oversized.left() > 0 {
            return;
        }
        let Intake::Drain(oversized) = std::mem::take(&mut self.requests.intake) else {
            return;
        };
        let (head, passes) = (oversized.head, oversized.passes);
        let found = oversized.into_found();
        self.who.learn_client_id(found.client_id.as_deref());
        let refused = self.explainer().refuse_oversized(&head, passes, found);
        match refused {
            Some(_) if passes => self.expect(&head, Response::Produce(Produced::default())),
            None if passes => {}
            Some(refused) => {
                let response = ProduceResponse::new(head.correlation_id, by_topic(refused));
                self.expect(
                    &head,
                    Response::Made(response.encode(head.api_version).into()),
                );
            }
            None => self.end(Close::RefusedWithoutResponse),
        }
    }
}
