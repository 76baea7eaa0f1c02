//! Holds the Fetch and ShareFetch responses that may contain tickets, and sends them once they have been rewritten.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use sizegate_protocol::wire::addresses::TailKind;
use sizegate_protocol::wire::fetch_response::Layout;
use sizegate_protocol::wire::{Malformed, api};

use crate::connection::in_flight::{Expected, Response};
use crate::connection::responses::{Intake, Session};
use crate::fetch::claim_fetches::FetchAsked;
use crate::fetch::redeem;
use crate::fetch::redeem::Job;
use crate::fetch::share::ShareAsked;

/// A response that is being redeemed.
pub(crate) type Redeeming = Pin<Box<dyn Future<Output = Result<Vec<Bytes>, Malformed>> + Send>>;

impl Session {
    /// Returns whether the response that is starting must be held. The rules and the topics that hold tickets may have
    /// changed while the request was waiting at the broker.
    pub(crate) fn is_inspected(&mut self, response: &mut Response) -> Result<bool, Malformed> {
        let (shared, topics, now) = (&self.shared, &mut self.judge.topics, self.clock.read_at);
        topics.follow(&shared.policy.load(), &self.who);
        match response {
            Response::Fetch(asked) => asked.is_inspected(shared, topics, now),
            Response::ShareFetch(asked) => Ok(asked.is_rewritten(shared, topics, now)),
            _ => Ok(false),
        }
    }

    /// Starts rewriting a whole ShareFetch response.
    pub(crate) fn begin_refusing(
        &mut self,
        frame: Bytes,
        expected: Expected,
        asked: ShareAsked,
    ) -> Result<(), Malformed> {
        let frame_bytes = frame.len();
        let (topics, now) = (&mut self.judge.topics, self.clock.read_at);
        let rewriting = asked.rewrite(frame, &self.shared, topics, now)?;
        self.responses.intake = Intake::Redeem {
            redeeming: Box::pin(async { Ok(vec![rewriting.await]) }),
            frame_bytes,
            expected,
        };
        Ok(())
    }

    /// Starts redeeming a whole Fetch response.
    pub(crate) fn begin_redeeming(
        &mut self,
        frame: Bytes,
        expected: Expected,
        asked: Box<FetchAsked>,
    ) -> Result<(), Malformed> {
        let layout = Layout::read(&frame, expected.api_version)?;
        let (topics, now) = (&mut self.judge.topics, self.clock.read_at);
        let (candidates, ordinary) =
            redeem::candidates(&frame, &layout, &asked, (&self.shared, topics, now));
        if candidates.is_empty() {
            asked.turns().record(std::iter::empty());
            let pieces = layout.splice(&frame, |_| None, &self.shared.advertised)?;
            self.pass_redeemed(pieces, expected);
            return Ok(());
        }
        let frame_bytes = frame.len();
        let job = Job {
            shared: Arc::clone(&self.shared),
            frame,
            layout,
            asked,
            candidates,
            ordinary,
            rules: self.judge.topics.rules(),
        };
        self.responses.intake = Intake::Redeem {
            redeeming: Box::pin(redeem::redeem(job)),
            frame_bytes,
            expected,
        };
        Ok(())
    }

    /// The response in hand is sent once it is redeemed.
    pub(crate) fn poll_redeeming(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Malformed>> {
        let Intake::Redeem { redeeming, .. } = &mut self.responses.intake else {
            return Poll::Ready(Ok(()));
        };
        let pieces = std::task::ready!(redeeming.as_mut().poll(cx))?;
        self.clock.on_act();
        if let Intake::Redeem { expected, .. } = std::mem::take(&mut self.responses.intake) {
            if expected.api_key == api::SHARE_FETCH {
                for frame in pieces {
                    self.rewrite_whole_tail(frame, TailKind::ShareFetch, &expected)?;
                }
                self.answered(&expected);
            } else {
                self.pass_redeemed(pieces, expected);
            }
        }
        self.place_made();
        Poll::Ready(Ok(()))
    }

    /// Sends a response; what its consumer gets is looked at as if it had streamed past.
    fn pass_redeemed(&mut self, pieces: Vec<Bytes>, expected: Expected) {
        self.consumer.read_whole_response(
            &pieces,
            expected.api_version,
            &mut self.judge.topics,
            (&self.shared, &self.who, self.clock.read_at),
        );
        for piece in pieces {
            self.to_client.push_paid(piece);
        }
        self.answered(&expected);
    }
}
