//! Runs of responses: what a response's walker has yet to look at, and what is left of one that nobody reads.

use std::task::{Context, Poll};

use sizegate_protocol::count::Count as _;
use sizegate_protocol::wire::{Malformed, Reason};

use super::{Close, Intake, Responses, Session};
use crate::connection::splice;
use crate::connection::splice::RESPONSE_RUN_BYTES;
use crate::connection::write_queue::WriteQueue;
use crate::fetch::consumer::Consumer;
use crate::fetch::observe::Next;

impl Responses {
    /// So many of the next bytes of the response in hand are of no interest here.
    fn opaque_bytes(&self, consumer: &Consumer) -> usize {
        let (walker, left) = match &self.intake {
            Intake::Pass {
                left,
                metadata_tap: None,
                ..
            }
            | Intake::Watch {
                walker: None, left, ..
            } => return *left,
            Intake::Watch {
                walker: Some(walker),
                left,
                ..
            }
            | Intake::Tail { walker, left, .. } => (walker, left),
            Intake::Pass { .. } | Intake::Head(_) | Intake::Hold { .. } | Intake::Redeem { .. } => {
                return 0;
            }
        };
        let opaque = consumer.opaque_bytes(walker);
        usize::try_from(opaque).unwrap_or(usize::MAX).min(*left)
    }

    /// What was read is used up, as far as it can be: a run may follow.
    pub(crate) fn begin_run(&mut self, consumer: &Consumer, to_client: &mut WriteQueue) {
        if !self.rest.is_empty() {
            return;
        }
        self.is_in_run = self.opaque_bytes(consumer) >= RESPONSE_RUN_BYTES;
        if self.is_in_run {
            self.peeks = true;
            to_client.set_more(true);
        }
    }

    /// Of this response only the first bytes were read, because a run was thought to follow, and it is too small to have
    /// one: it goes on as if it had begun in two pieces.
    pub(crate) fn is_cut_by_peek(&mut self, frame_bytes: usize) -> bool {
        let is_cut =
            self.was_peek && frame_bytes < RESPONSE_RUN_BYTES && frame_bytes > self.rest.len();
        if is_cut {
            self.intake = Intake::Head(std::mem::take(&mut self.rest).to_vec());
            self.peeks = false;
        }
        is_cut
    }
}

impl Session {
    /// Moves some of the run in hand. `None`: there is none, or it has to be read.
    pub(crate) fn poll_run_of_response(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Result<Option<Poll<()>>, Close> {
        if !self.responses.is_in_run {
            return Ok(None);
        }
        let most = self.responses.opaque_bytes(&self.consumer);
        let is_short = self.shared.budget.is_short_for_responses();
        let Some(upstream) = self.upstream.stream() else {
            return Ok(None);
        };
        let Some(filled) = splice::poll_fill(upstream, &mut self.to_client, most, is_short, cx)
        else {
            self.responses.peeks = false;
            self.to_client.set_more(false);
            return Ok(None);
        };
        match filled {
            Poll::Pending => {
                self.responses.is_read = true;
                return Ok(Some(Poll::Pending));
            }
            Poll::Ready(Err(error)) => return Err(Close::Upstream(error)),
            Poll::Ready(Ok(0)) => return Err(self.responses.closed_by_broker()),
            Poll::Ready(Ok(bytes)) => {
                self.clock.on_read();
                self.passed_of_response(bytes)
                    .map_err(Close::MalformedResponse)?;
            }
        }
        let _ = self.poll_write_client(cx)?;
        Ok(Some(Poll::Ready(())))
    }

    /// So many bytes of the run in hand have been taken from the broker.
    fn passed_of_response(&mut self, bytes: usize) -> Result<(), Malformed> {
        let context = (&*self.shared, &self.who, self.clock.read_at);
        let consumer = &mut self.consumer;
        let topics = &mut self.judge.topics;
        let mut pass =
            |walker: &mut _| consumer.read_response(walker, Next::Passed(bytes), topics, context);
        let (left, has_tail) = match &mut self.responses.intake {
            Intake::Pass { left, .. } => (left, false),
            Intake::Watch { walker, left, .. } => {
                walker.take_if(|walker| pass(walker).is_err());
                (left, false)
            }
            Intake::Tail { walker, left, .. } => {
                pass(walker)?;
                (left, true)
            }
            Intake::Head(_) | Intake::Hold { .. } | Intake::Redeem { .. } => return Ok(()),
        };
        left.decrease_by(bytes);
        let is_over = *left == 0;
        if is_over && has_tail {
            return Err(Malformed::new("response_length", Reason::Truncated));
        }
        self.responses.is_in_run = self.responses.opaque_bytes(consumer) > 0;
        if is_over {
            self.end_response();
        }
        Ok(())
    }
}
