//! Reads or splices the broker's bytes, and waits for what the current response needs.

use std::io;
use std::task::{Context, Poll, ready};

use bytes::Bytes;

use super::state::State;
use super::{Responses, send_rewritten};
use crate::connection::link::Link;
use crate::connection::splice::PEEK_BYTES;
use crate::connection::{buffers, splice};
use crate::fetch::FetchHandler;
use crate::pipeline::{Close, MIN_RESPONSE_SPLICE_BYTES, READ_BUFFER_BYTES};

impl Responses {
    /// Notes that the task was woken, so the socket may have new bytes.
    pub(in crate::connection) const fn on_wake(&mut self) {
        self.is_exhausted = false;
    }

    /// Makes progress with at most one read. Returns whether anything happened.
    pub(in crate::connection) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut Link,
    ) -> Result<bool, Close> {
        if let Some(received) = link.upstream.take_received() {
            self.input = received;
            self.process(link)?;
        }
        self.send_replies(link);
        let has_written = !link.to_client.is_empty();
        if has_written && link.poll_write_client(cx)?.is_pending() {
            return Ok(false);
        }
        let has_read = if self.is_redeeming() {
            self.poll_redeeming(cx, link)?
        } else {
            !self.is_exhausted && self.poll_broker(cx, link)?
        };
        Ok(has_read || has_written)
    }

    /// Reads or splices once, and processes the bytes. Returns whether the socket was ready.
    fn poll_broker(&mut self, cx: &mut Context<'_>, link: &mut Link) -> Result<bool, Close> {
        let budget = &link.ctx.shared.budget;
        if let State::Buffering(partial) = &mut self.state
            && partial.poll_memory(budget, cx)?.is_pending()
        {
            link.timers.on_activity();
            return Ok(false);
        }
        let is_memory_low = budget.is_short();
        if self.is_splicing
            && let Some(was_ready) = self.poll_splice(cx, link, is_memory_low)?
        {
            return Ok(was_ready);
        }
        let Some(upstream) = link.upstream.stream() else {
            return Ok(false);
        };
        let polled = self.poll_read(cx, upstream, is_memory_low);
        if self.received_bytes(polled, link)?.is_none() {
            return Ok(false);
        }
        if self.input.is_empty() {
            self.on_buffered(link)?;
        } else {
            self.process(link)?;
        }
        if self.input.is_empty() && link.can_splice() {
            self.is_splicing = self.opaque_bytes(&link.handlers.fetch) >= MIN_RESPONSE_SPLICE_BYTES;
            if self.is_splicing {
                self.should_peek = true;
                link.to_client.set_more(true);
            }
        }
        // Queued bytes keep the worker's buffer alive, unless they were copied out because memory
        // is low.
        if !link.to_client.is_empty() && link.poll_write_client(cx)?.is_pending() && !is_memory_low
        {
            let lease = link.ctx.shared.budget.charge(READ_BUFFER_BYTES);
            link.to_client.hold(lease);
        }
        Ok(true)
    }

    /// Reads once, into the response that is being buffered or else into `input`.
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        upstream: &mut sizegate_net::Stream,
        is_memory_low: bool,
    ) -> Poll<io::Result<usize>> {
        let read =
            if let State::Buffering(partial) | State::BufferingBrokers(partial) = &mut self.state {
                ready!(partial.poll_read(upstream, cx))?
            } else {
                let max_bytes = if self.should_peek {
                    PEEK_BYTES
                } else {
                    buffers::read_bytes(is_memory_low)
                };
                self.input = ready!(buffers::poll_read_chunk(upstream, cx, max_bytes))?;
                if is_memory_low {
                    // A client that does not read must not keep the worker's buffer.
                    self.input = Bytes::copy_from_slice(&self.input);
                }
                self.input.len()
            };
        self.was_peek = self.should_peek;
        // A full peek means that the headers are longer than expected, or that no long span
        // follows.
        self.should_peek &= read < PEEK_BYTES;
        Poll::Ready(Ok(read))
    }

    /// Interprets the result of a read or splice. Returns `None` if the socket was not ready.
    #[inline]
    fn received_bytes(
        &mut self,
        polled: Poll<io::Result<usize>>,
        link: &mut Link,
    ) -> Result<Option<usize>, Close> {
        match polled {
            Poll::Pending => {
                self.is_exhausted = true;
                Ok(None)
            }
            Poll::Ready(Err(error)) => Err(Close::Upstream(error)),
            Poll::Ready(Ok(0)) => Err(Close::ByBroker),
            Poll::Ready(Ok(bytes)) => {
                link.on_read();
                Ok(Some(bytes))
            }
        }
    }

    /// Splices part of the current response. Returns whether the socket was ready, or `None` if the
    /// bytes must be read.
    fn poll_splice(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut Link,
        is_memory_low: bool,
    ) -> Result<Option<bool>, Close> {
        let max_bytes = self.opaque_bytes(&link.handlers.fetch);
        let Some(upstream) = link.upstream.stream() else {
            return Ok(None);
        };
        let queue = &mut link.to_client;
        let Some(polled) = splice::poll_fill(upstream, queue, max_bytes, is_memory_low, cx) else {
            self.should_peek = false;
            queue.set_more(false);
            return Ok(None);
        };
        let Some(bytes) = self.received_bytes(polled, link)? else {
            return Ok(Some(false));
        };
        self.on_spliced(bytes, link)
            .map_err(Close::MalformedResponse)?;
        let _ = link.poll_write_client(cx)?;
        Ok(Some(true))
    }

    /// Returns how many of the next bytes of the current response no handler needs to see.
    pub(super) fn opaque_bytes(&self, fetch: &FetchHandler) -> usize {
        match &self.state {
            State::Forwarding {
                remaining_bytes,
                metadata_tap: None,
                ..
            } => *remaining_bytes,
            State::Walking {
                remaining_bytes,
                stream,
                ..
            } => fetch.opaque_bytes(stream).min(*remaining_bytes),
            _ => 0,
        }
    }

    /// Sends the response that was being redeemed, once it is ready. Returns whether it was.
    fn poll_redeeming(&mut self, cx: &mut Context<'_>, link: &mut Link) -> Result<bool, Close> {
        let State::Redeeming { redeeming, .. } = &mut self.state else {
            return Ok(false);
        };
        let Poll::Ready(pieces) = redeeming
            .as_mut()
            .poll(cx)
            .map_err(Close::MalformedResponse)?
        else {
            return Ok(false);
        };
        link.timers.on_activity();
        if let State::Redeeming { expected, .. } = std::mem::take(&mut self.state) {
            send_rewritten(pieces, &expected, link);
            self.finish(&expected, link);
        }
        self.process(link)?;
        Ok(true)
    }
}
