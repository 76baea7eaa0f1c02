//! Observes a connection that waits for one of its peers, for [`verdict()`], and counts the bytes
//! in its sockets meanwhile.

mod progress;
mod verdict;

use std::task::Context;
use std::time::Duration;

use sizegate_net::Stream;
use sizegate_protocol::count::total;
use tokio::time::Instant;

use self::progress::Reading;
pub(super) use self::progress::Sending;
pub(super) use self::verdict::{Blocked, REPEATABLE_TIMEOUT, verdict};
use super::link::Link;
use super::requests::Requests;
use super::responses::Responses;
use crate::memory::budget::{Blocker, SocketCharge, UNRESERVED_BYTES};
use crate::memory::pool::to_usize;

/// The progress of one connection's peers, and the charge for its sockets.
#[derive(Default)]
pub(super) struct Peers {
    client: Reading,
    broker: Reading,
    sockets: Option<SocketCharge>,
}

impl Peers {
    /// Charges the sockets as soon as a response waits, because many consumers can fill theirs
    /// between two checks.
    #[inline]
    pub(super) fn on_blocked(
        &mut self,
        link: &mut Link,
        requests: &Requests,
        responses: &Responses,
    ) {
        if self.sockets.is_none() && (!link.to_client.is_empty() || is_filling(link, responses)) {
            self.charge_sockets(link, requests, responses, None);
        }
    }

    /// Returns whether the budget has selected the connection to free its sockets. Otherwise, the
    /// task is woken when it does.
    #[inline]
    pub(super) fn is_evicted(&mut self, cx: &mut Context<'_>) -> bool {
        self.sockets
            .as_mut()
            .is_some_and(|sockets| sockets.is_evicted(cx))
    }

    /// Measures both peers, and adds their state to `blocked`.
    pub(super) fn observe(
        &mut self,
        blocked: &mut Blocked,
        link: &mut Link,
        requests: &Requests,
        responses: &Responses,
        is_blocked: bool,
    ) {
        let now = Instant::now();
        let to_client = &link.to_client;
        let out = &link.out;
        let client = self
            .client
            .stalled_since(!to_client.is_empty(), to_client.written(), now);
        // A broker reads no request while it sends a response, so a response is progress too.
        let produce = &link.handlers.produce;
        let broker = self.broker.stalled_since(
            !out.to_broker.is_empty()
                || produce.is_sending_parts()
                || (produce.has_queued() && out.in_flight.has_probe()),
            out.to_broker.written().saturating_add(to_client.written()),
            now,
        );
        if !is_blocked {
            self.sockets = None;
            return;
        }
        let elapsed = |since: Option<Instant>| {
            since.map_or_default(|since| now.saturating_duration_since(since))
        };
        blocked.unread = elapsed(client);
        blocked.reads_in_bursts = self.client.has_bursts;
        blocked.unaccepted = if link.upstream.is_open() {
            elapsed(broker)
        } else {
            Duration::ZERO
        };
        let unthrottled = produce
            .throttled_until()
            .map(|until| elapsed(Some(until.into())));
        blocked.unaccepted_unthrottled =
            blocked.unaccepted.min(unthrottled.unwrap_or(Duration::MAX));
        blocked.client = link.client_state(requests.is_inside_frame());
        blocked.is_queue_contended = produce.holds_contended_memory(&link.ctx.shared.budget);
        blocked.is_contended = blocked.is_upload_contended
            || blocked.is_queue_contended
            || holds_contended_output(link);
        let blocker = client.map(Blocker::Client).or(broker.map(Blocker::Broker));
        self.charge_sockets(link, requests, responses, blocker);
    }

    /// Measures the sockets. `stalled` is the peer that has made no progress since the last check.
    fn charge_sockets(
        &mut self,
        link: &mut Link,
        requests: &Requests,
        responses: &Responses,
        stalled: Option<Blocker>,
    ) {
        let shared = &link.ctx.shared;
        if shared.memory.limit_bytes.is_none() {
            return;
        }
        // Linux doubles the size of a receive buffer.
        let buffer_bytes = shared
            .memory
            .socket_buffer_bytes
            .map(|bytes| to_usize(bytes).saturating_mul(2));
        let is_client_blocking = !link.to_client.is_empty();
        let paused_client_bytes = if requests.is_inside_frame() {
            buffer_bytes
        } else {
            None
        };
        let client_bytes = socket_bytes(&link.client, is_client_blocking, paused_client_bytes);
        let buffer_bytes = link.upstream.wide_bytes().or(buffer_bytes);
        let paused_broker_bytes = if responses.is_busy() {
            buffer_bytes
        } else {
            None
        };
        let mut broker_bytes = link.upstream.stream().map_or(0, |broker| {
            socket_bytes(broker, !link.out.to_broker.is_empty(), paused_broker_bytes)
        });
        let mut blocker = stalled.unwrap_or(Blocker::Neither);
        if let Some(buffer_bytes) = buffer_bytes
            && stalled.is_none()
        {
            // The rest of the response is about to fill the receive buffer.
            broker_bytes = broker_bytes.max(responses.unread_bytes().min(buffer_bytes));
            if is_client_blocking {
                blocker = Blocker::RecentClient;
            }
        }
        let sockets = self
            .sockets
            .get_or_insert_with(|| SocketCharge::new(&shared.budget));
        sockets.update(total([broker_bytes, client_bytes]), blocker);
    }
}

/// Estimates the memory of a socket. `paused_buffer_bytes` is the size of its bounded receive
/// buffer, if a frame is partly read.
///
/// Linux joins the packets that wait in a socket, and frees none of them until their last byte is
/// read. A few unread bytes can therefore hold the whole buffer.
fn socket_bytes(
    stream: &Stream,
    is_write_blocked: bool,
    paused_buffer_bytes: Option<usize>,
) -> usize {
    let held_bytes = match paused_buffer_bytes {
        Some(bytes) if stream.unread_bytes() > 0 => bytes,
        _ => 0,
    };
    stream.socket_bytes(is_write_blocked).max(held_bytes)
}

/// Returns whether a long response is arriving in a bounded socket. On a busy CPU, it fills the
/// socket before it is read.
#[inline]
pub(super) fn is_filling(link: &Link, responses: &Responses) -> bool {
    responses.unread_bytes() > UNRESERVED_BYTES
        && link.ctx.shared.memory.socket_buffer_bytes.is_some()
}

/// Returns whether others wait for the memory of the bytes that this connection has yet to send.
fn holds_contended_output(link: &Link) -> bool {
    (link.to_client.has_paid_pieces() && link.ctx.shared.budget.are_responses_contended())
        || link.out.in_flight.holds_contended_memory()
        || link.out.to_broker.is_contended()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn the_last_unread_bytes_of_a_frame_count_as_the_whole_receive_buffer() {
        let listener = sizegate_net::listen(([127, 0, 0, 1], 0).into(), Some(90_112)).unwrap();
        let address = listener.local_addr().unwrap();
        let mut peer = tokio::net::TcpStream::connect(address).await.unwrap();
        let mut stream = Stream::Plain(listener.accept().await.unwrap().0, None);
        peer.write_all(&[0; 16_000]).await.unwrap();
        stream.read_exact(&mut [0; 15_000]).await.unwrap();
        assert_eq!(socket_bytes(&stream, false, Some(180_224)), 180_224);
        assert_eq!(socket_bytes(&stream, false, None), 3_000);
        stream.read_exact(&mut [0; 1_000]).await.unwrap();
        assert_eq!(socket_bytes(&stream, false, Some(180_224)), 0);
    }
}
