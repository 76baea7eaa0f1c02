//! Tells the connection's [`Trace`] where each of the client's requests begins.

use sizegate_protocol::wire::api::FrameHead;

use super::Requests;
use super::framing::{FrameStart, Framing};
use super::state::State;
use crate::connection::dispatch::Handler;
use crate::connection::link::Link;
use crate::connection::trace::{self, Trace};

impl Requests {
    /// Lists the frame at the start of the input if requests are logged, once however often it is
    /// examined.
    #[inline]
    pub(super) fn trace_frame(&mut self, link: &mut Link) {
        if trace::is_enabled() || link.out.trace.is_some() {
            self.list_frame(link);
        }
    }

    #[cold]
    fn list_frame(&mut self, link: &mut Link) {
        if !trace::is_enabled() {
            link.out.trace = None;
            return;
        }
        // The parts of a split request are not the client's requests.
        if self.input.is_traced || self.input.splitting.is_some() {
            return;
        }
        let sent_bytes = link.to_client.total_bytes();
        let trace = link
            .out
            .trace
            .get_or_insert_with(|| Box::new(Trace::new(sent_bytes)));
        let input = &self.input.bytes;
        let now = link.ctx.now;
        match self.framing.next(input, link.ctx.shared.frame_bytes) {
            Ok(Some(FrameStart::Request(head))) if self.framing != Framing::Token => {
                trace.begin(head, input, now);
            }
            Ok(Some(FrameStart::Request(head) | FrameStart::Token { head, .. })) => {
                trace.begin_token(head.correlation_id, now);
            }
            Ok(None) => return,
            Err(_) => match FrameHead::read(input) {
                Ok(head) if self.framing == Framing::Kafka => trace.begin(head, input, now),
                _ => return,
            },
        }
        self.input.is_traced = true;
    }

    /// Lists the requests that have been read but not started, because the connection closes.
    #[cold]
    pub(in crate::connection) fn trace_unstarted(&self, link: &mut Link) {
        let is_at_frame = !matches!(self.state, State::Passing { .. } | State::Discarding(_));
        let Some(trace) = &mut link.out.trace else {
            return;
        };
        // During a login, the next frames may be raw tokens.
        if !is_at_frame
            || self.framing != Framing::Kafka
            || matches!(self.state, State::AwaitingSasl)
            || self.input.splitting.is_some()
        {
            return;
        }
        let mut input = &self.input.bytes[..];
        let mut is_listed = self.input.is_traced;
        while let Ok(head) = FrameHead::read(input) {
            if !std::mem::take(&mut is_listed) {
                trace.begin(head, input, link.ctx.now);
            }
            if Handler::of(head.api_key) == Handler::Sasl {
                break;
            }
            input = input.get(head.frame_bytes()..).unwrap_or_default();
        }
    }
}
