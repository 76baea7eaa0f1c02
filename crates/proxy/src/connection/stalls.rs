//! Ends the waits of a connection that is blocked by one of its peers, and counts the bytes in its sockets meanwhile.
//!
//! | Peer | The connection is closed |
//! |---|---|
//! | the client reads nothing | after [`UNREAD_TIMEOUT`], if others wait for its memory |
//! | a client that reads in bursts reads nothing | after [`REQUEST_TIMEOUT`], if others wait for its memory |
//! | the client has closed | if its queued requests compete for memory |
//! | the broker accepts nothing | after [`REQUEST_TIMEOUT`] beyond its throttle time, if others wait for its memory |
//! | the broker accepts nothing | after [`ABANDONED_TIMEOUT`], if the client has closed |
//! | either | if the sockets of all connections exceed the memory limit ([`SocketCharge::update`]) |

use std::task::Context;
use std::time::Duration;

use sizegate_protocol::count::total;
use tokio::time::Instant;

use super::link::Link;
use super::requests::Requests;
use super::responses::Responses;
use crate::budget::{Blocker, SocketCharge, UNRESERVED_BYTES};
use crate::pipeline::Close;
use crate::pool::to_usize;

const UNREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The default `request.timeout.ms` of Kafka's clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A peer that resumes after a pause of this length reads in bursts. A steady reader can look like that too, because TCP
/// reopens its window in steps: on loopback, one that reads 32 kB/s accepts nothing for up to twelve seconds.
const BURST_PAUSE: Duration = Duration::from_millis(1_500);
/// A close looks like a half-close, whose client still expects responses, so a broker that makes progress is not cut off.
const ABANDONED_TIMEOUT: Duration = Duration::from_secs(1);

/// The progress of one connection's peers.
#[derive(Default)]
pub(super) struct Stalls {
    client: Progress,
    broker: Progress,
    sockets: Option<SocketCharge>,
}

/// The progress of one peer.
#[derive(Default)]
struct Progress {
    /// While the peer blocks the connection: a count of bytes, and the check at which it was first seen.
    blocked: Option<(u64, Instant)>,
    /// Whether the peer has ever resumed after [`BURST_PAUSE`].
    has_bursts: bool,
}

impl Progress {
    /// Returns the time since which the peer has made no progress, if it has made none since the last check.
    fn stalled_since(&mut self, is_blocking: bool, bytes: u64, now: Instant) -> Option<Instant> {
        let mut unchanged = self.blocked;
        if let Some((_, since)) = unchanged.take_if(|(seen, _)| !is_blocking || *seen != bytes) {
            self.has_bursts |= now.saturating_duration_since(since) >= BURST_PAUSE;
        }
        self.blocked = is_blocking.then(|| unchanged.unwrap_or((bytes, now)));
        unchanged.map(|(_, since)| since)
    }

    /// Returns the time after which a client that has read nothing is taken to have stopped.
    const fn unread_timeout(&self) -> Duration {
        if self.has_bursts {
            REQUEST_TIMEOUT
        } else {
            UNREAD_TIMEOUT
        }
    }
}

impl Stalls {
    /// Charges the sockets as soon as a response waits, because many consumers can fill theirs between two checks.
    #[inline]
    pub(super) fn on_blocked(&mut self, link: &mut Link, responses: &Responses) {
        if self.sockets.is_none() && (!link.to_client.is_empty() || is_filling(link, responses)) {
            self.charge_sockets(link, responses, None);
        }
    }

    /// Returns whether the connection must be closed to free its sockets. Otherwise, the task is woken when it must.
    #[inline]
    pub(super) fn is_evicted(&mut self, cx: &mut Context<'_>) -> bool {
        (self.sockets.as_mut()).is_some_and(|sockets| sockets.is_evicted(cx))
    }

    /// Makes a check. Fails if the connection must be closed at once.
    pub(super) fn check(
        &mut self,
        link: &mut Link,
        requests: &Requests,
        responses: &Responses,
        is_blocked: bool,
    ) -> Result<(), Close> {
        let (now, to_client, to_broker) = (Instant::now(), &link.to_client, &link.out.to_broker);
        let client = (self.client).stalled_since(!to_client.is_empty(), to_client.written(), now);
        // A broker reads no request while it sends a response, so a response is progress too.
        let broker = self.broker.stalled_since(
            !to_broker.is_empty() || link.handlers.produce.is_sending_parts(),
            to_broker.written().saturating_add(to_client.written()),
            now,
        );
        if !is_blocked {
            self.sockets = None;
            return Ok(());
        }
        link.check_client()?;
        let budget = &link.ctx.shared.budget;
        if link.handlers.produce.holds_contended_memory(budget) && link.has_client_given_up() {
            return Err(Close::ByClient);
        }
        let has_lasted = |since: Instant, timeout| now.saturating_duration_since(since) >= timeout;
        if client.is_some_and(|since| has_lasted(since, self.client.unread_timeout()))
            && holds_contended_memory(link, requests)
        {
            return Err(Close::Stalled);
        }
        if let Some(since) = broker.filter(|_| link.upstream.stream().is_some()) {
            if has_lasted(since, ABANDONED_TIMEOUT) && link.has_client_given_up() {
                return Err(Close::ByClient);
            }
            let throttled_until = link.handlers.produce.throttled_until();
            let since = throttled_until.map_or(since, |until| since.max(until.into()));
            if has_lasted(since, REQUEST_TIMEOUT) && holds_contended_memory(link, requests) {
                return Err(Close::BrokerStalled);
            }
        }
        let blocker = (client.map(Blocker::Client)).or(broker.map(Blocker::Broker));
        self.charge_sockets(link, responses, blocker);
        Ok(())
    }

    /// Measures the sockets. `stalled` is the peer that has made no progress since the last check.
    fn charge_sockets(&mut self, link: &mut Link, responses: &Responses, stalled: Option<Blocker>) {
        let shared = &link.ctx.shared;
        if shared.memory.limit_bytes.is_none() {
            return;
        }
        let is_client_blocking = !link.to_client.is_empty();
        let client_bytes = link.client.socket_bytes(is_client_blocking);
        let mut broker_bytes = (link.upstream.stream()).map_or(0, |broker| {
            broker.socket_bytes(!link.out.to_broker.is_empty())
        });
        let mut blocker = stalled.unwrap_or(Blocker::Neither);
        if let Some(buffer_bytes) = shared.memory.socket_buffer_bytes
            && stalled.is_none()
        {
            // The rest of the response is about to fill the receive buffer, whose size Linux doubles.
            let buffer_bytes = to_usize(buffer_bytes).saturating_mul(2);
            broker_bytes = broker_bytes.max(responses.unread_bytes().min(buffer_bytes));
            if is_client_blocking {
                blocker = Blocker::RecentClient;
            }
        }
        let sockets = (self.sockets).get_or_insert_with(|| SocketCharge::new(&shared.budget));
        sockets.update(total([broker_bytes, client_bytes]), blocker);
    }
}

/// Returns whether a long response is arriving in a bounded socket. On a busy CPU, it fills the socket before it is read.
#[inline]
pub(super) fn is_filling(link: &Link, responses: &Responses) -> bool {
    responses.unread_bytes() > UNRESERVED_BYTES
        && link.ctx.shared.memory.socket_buffer_bytes.is_some()
}

/// Returns whether others wait for memory that this connection holds.
fn holds_contended_memory(link: &Link, requests: &Requests) -> bool {
    let budget = &link.ctx.shared.budget;
    (link.to_client.has_paid_pieces() && budget.are_responses_contended())
        || link.handlers.produce.holds_contended_memory(budget)
        || link.out.in_flight.holds_contended_memory()
        || link.out.to_broker.is_contended()
        || requests.lease().is_some_and(|lease| lease.is_contended())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the timeout of a client that is checked every 100 ms, and accepts bytes at these checks.
    fn timeout_after(reads: &[u32]) -> Duration {
        let (mut progress, start, mut bytes) = (Progress::default(), Instant::now(), 0);
        for check in 0..100 {
            bytes += u64::from(reads.contains(&check));
            progress.stalled_since(true, bytes, start + Duration::from_millis(100) * check);
        }
        progress.unread_timeout()
    }

    #[test]
    fn only_a_client_that_has_resumed_after_a_pause_gets_the_longer_timeout() {
        assert_eq!(timeout_after(&[]), Duration::from_secs(10));
        assert_eq!(timeout_after(&[1, 2, 16]), Duration::from_secs(10));
        assert_eq!(timeout_after(&[1, 2, 17]), Duration::from_secs(30));
    }
}
