//! Simulates one TCP connection as it behaves on Linux.
//!
//! * Both buffers of a socket are bounded, and a sender stops while its peer's receive buffer is
//!   full.
//! * A close arrives after all bytes that were written before it. A reset discards unsent bytes,
//!   but not received ones.
//! * Closing a socket with unread bytes, or sending to a closed socket, resets the connection.
//! * A connection that is cut delivers nothing, and fails only after the keepalive or
//!   retransmission timeout.
//!
//! One task per direction repeatedly takes a window of data, waits for the path's delay, and
//! delivers the data.

mod endpoint;

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use parking_lot::Mutex;
use sizegate_net::simulation::BufferLimits;

pub(in crate::simulation) use self::endpoint::{Endpoint, Exchange};
use super::buffer::Buffer;
use crate::simulation::time::{Clock, NEVER, Time, sleep};

const KIB: usize = 1024;
/// The time after which the proxy's keepalive settings detect a dead peer.
const KEEPALIVE_TIMEOUT_MS: u64 = 195_000;
/// The time for which Linux retransmits, with the default `tcp_retries2`.
const RETRANSMISSION_TIMEOUT_MS: u64 = 924_000;
/// The number of deliveries per second on a rate-limited path.
const DELIVERIES_PER_SECOND: usize = 10;

/// The machine at one end of a connection, and the sizes of its socket buffers.
#[derive(Debug, Clone, Copy)]
pub(in crate::simulation) struct Host {
    is_proxy: bool,
    receive_bytes: usize,
    send_bytes: usize,
}

impl Host {
    /// The host of a client or a broker. Kafka requests 100 KiB socket buffers, and Linux doubles
    /// that size.
    pub(in crate::simulation) const PEER: Self = Self {
        is_proxy: false,
        receive_bytes: 200 * KIB,
        send_bytes: 200 * KIB,
    };

    /// Returns the proxy's host. If `limits` is `None`, the buffers have sizes that are typical of
    /// Linux's autotuning.
    pub(super) fn proxy(limits: Option<BufferLimits>) -> Self {
        Self {
            is_proxy: true,
            receive_bytes: limits.map_or(2048 * KIB, |limits| 2 * limits.receive_bytes as usize),
            send_bytes: limits.map_or(1024 * KIB, |limits| limits.unsent_bytes as usize),
        }
    }
}

/// The latency and bandwidth of a connection, which are the same in both directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::simulation) struct Path {
    pub delay_ms: u64,
    pub bytes_per_second: Option<usize>,
}

impl Path {
    pub(in crate::simulation) const LOCAL: Self = Self {
        delay_ms: 1,
        bytes_per_second: None,
    };
}

/// The state of one socket.
#[derive(Debug)]
struct End {
    address: SocketAddr,
    host: Host,
    unsent: Buffer,
    in_flight_bytes: usize,
    unread: Buffer,
    /// The time at which each segment arrived, and the total number of bytes received by then.
    arrivals: Vec<(Time, usize)>,
    /// The time of each read by the application, and the total number of bytes read by then.
    reads: Vec<(Time, usize)>,
    /// The time of each attempt to write new bytes, and the total number of bytes offered by then.
    offers: Vec<(Time, usize)>,
    /// The time of each write, and the total number of bytes that the socket had accepted by then.
    writes: Vec<(Time, usize)>,
    is_shut_down: bool,
    has_sent_fin: bool,
    has_received_fin: bool,
    is_closed: bool,
    has_zero_linger: bool,
    must_send_reset: bool,
    error: Option<ErrorKind>,
    reader: Option<Waker>,
    close_watcher: Option<Waker>,
    writer: Option<Waker>,
    sender: Option<Waker>,
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

/// Returns `Poll::Ready` if `is_ready`, and otherwise stores the task's waker.
fn poll_if(is_ready: bool, waker: &mut Option<Waker>, cx: &Context<'_>) -> Poll<()> {
    if is_ready {
        return Poll::Ready(());
    }
    *waker = Some(cx.waker().clone());
    Poll::Pending
}

impl End {
    fn new(address: SocketAddr, host: Host) -> Self {
        Self {
            address,
            host,
            unsent: Buffer::default(),
            in_flight_bytes: 0,
            unread: Buffer::default(),
            arrivals: Vec::new(),
            reads: Vec::new(),
            offers: Vec::new(),
            writes: Vec::new(),
            is_shut_down: false,
            has_sent_fin: false,
            has_received_fin: false,
            is_closed: false,
            has_zero_linger: false,
            must_send_reset: false,
            error: None,
            reader: None,
            close_watcher: None,
            writer: None,
            sender: None,
        }
    }

    fn fail(&mut self, error: ErrorKind) {
        self.error.get_or_insert(error);
        self.unsent = Buffer::default();
        self.in_flight_bytes = 0;
        for waker in [
            &mut self.reader,
            &mut self.close_watcher,
            &mut self.writer,
            &mut self.sender,
        ] {
            wake(waker);
        }
    }

    fn abort(&mut self) {
        self.must_send_reset = self.error.is_none();
        self.unread = Buffer::default();
        self.fail(ErrorKind::ConnectionAborted);
    }

    const fn is_read_closed(&self) -> bool {
        self.has_received_fin || self.error.is_some()
    }

    const fn unsent_bytes(&self) -> usize {
        self.unsent.len() + self.in_flight_bytes
    }

    fn poll_readable(&mut self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        ready!(poll_if(
            !self.unread.is_empty() || self.is_read_closed(),
            &mut self.reader,
            cx
        ));
        let error = self
            .error
            .filter(|_| self.unread.is_empty() && !self.has_received_fin);
        Poll::Ready(error.map_or(Ok(()), |error| Err(error.into())))
    }
}

enum Segment {
    Data(Buffer),
    Fin,
    Reset,
}

#[derive(Debug)]
struct State {
    /// The connecting end, followed by the accepting end.
    ends: [End; 2],
    path: Path,
    is_cut: bool,
    client: Option<usize>,
}

impl State {
    /// Returns one end and its peer.
    const fn pair(&mut self, side: usize) -> (&mut End, &mut End) {
        let [first, second] = &mut self.ends;
        if side == 0 {
            (first, second)
        } else {
            (second, first)
        }
    }

    /// Yields the next segment that an end sends, or `None` if it will never send again.
    fn poll_segment(&mut self, side: usize, cx: &Context<'_>) -> Poll<Option<Segment>> {
        let is_cut = self.is_cut;
        let rate = self.path.bytes_per_second;
        let (end, peer) = self.pair(side);
        if std::mem::take(&mut end.must_send_reset) {
            return Poll::Ready(Some(Segment::Reset));
        }
        if is_cut || end.error.is_some() || (end.is_closed && end.has_sent_fin) {
            return Poll::Ready(None);
        }
        let window_bytes = peer.host.receive_bytes.saturating_sub(peer.unread.len());
        let max_bytes = rate.map_or(usize::MAX, |rate| rate / DELIVERIES_PER_SECOND);
        let data = end.unsent.take(window_bytes.min(max_bytes));
        if !data.is_empty() {
            end.in_flight_bytes = data.len();
            wake(&mut end.writer);
            return Poll::Ready(Some(Segment::Data(data)));
        }
        let sends_fin = end.is_shut_down && end.unsent.is_empty() && !end.has_sent_fin;
        ready!(poll_if(sends_fin, &mut end.sender, cx));
        end.has_sent_fin = true;
        Poll::Ready(Some(Segment::Fin))
    }

    /// Delivers a segment. Returns whether the receiver answers with a reset.
    fn deliver(&mut self, side: usize, segment: Segment, now: Time) -> bool {
        if self.is_cut {
            return false;
        }
        let (end, peer) = self.pair(side);
        end.in_flight_bytes = 0;
        match segment {
            Segment::Data(_) if peer.is_closed || peer.error.is_some() => {
                peer.fail(ErrorKind::ConnectionAborted);
                return true;
            }
            Segment::Data(data) => {
                peer.arrivals
                    .push((now, total_of(&peer.arrivals) + data.len()));
                peer.unread.append(data);
            }
            Segment::Fin => {
                peer.has_received_fin = peer.error.is_none();
                wake(&mut peer.close_watcher);
            }
            Segment::Reset => peer.fail(ErrorKind::ConnectionReset),
        }
        wake(&mut peer.reader);
        false
    }
}

/// A handle with which the simulation observes a connection and injects faults.
#[derive(Debug, Clone)]
pub(in crate::simulation) struct Connection {
    clock: Clock,
    state: Arc<Mutex<State>>,
}

impl Connection {
    pub(super) fn open(clock: Clock, ends: [(SocketAddr, Host); 2], path: Path) -> [Endpoint; 2] {
        let state = Arc::new(Mutex::new(State {
            ends: ends.map(|(address, host)| End::new(address, host)),
            path,
            is_cut: false,
            client: None,
        }));
        let connection = Self { clock, state };
        [0, 1].map(|side| {
            tokio::spawn(connection.clone().transmit(side, path));
            Endpoint {
                connection: connection.clone(),
                side,
            }
        })
    }

    async fn transmit(self, side: usize, path: Path) {
        while let Some(segment) = poll_fn(|cx| self.state.lock().poll_segment(side, cx)).await {
            let transfer_ms = match (&segment, path.bytes_per_second) {
                (Segment::Data(data), Some(rate)) => (data.len() * 1000 / rate) as u64,
                _ => 0,
            };
            sleep(path.delay_ms.max(transfer_ms)).await;
            if self.state.lock().deliver(side, segment, self.clock.now()) {
                sleep(path.delay_ms).await;
                self.state
                    .lock()
                    .deliver(1 - side, Segment::Reset, self.clock.now());
            }
        }
    }

    /// Stops all delivery, as when a host dies.
    pub(in crate::simulation) fn cut(&self) {
        self.state.lock().is_cut = true;
        let state = Arc::clone(&self.state);
        tokio::spawn(async move {
            sleep(KEEPALIVE_TIMEOUT_MS).await;
            for end in state
                .lock()
                .ends
                .iter_mut()
                .filter(|end| end.unsent_bytes() == 0)
            {
                end.fail(ErrorKind::TimedOut);
            }
            sleep(RETRANSMISSION_TIMEOUT_MS - KEEPALIVE_TIMEOUT_MS).await;
            for end in &mut state.lock().ends {
                end.fail(ErrorKind::TimedOut);
            }
        });
    }

    pub(in crate::simulation) fn is_cut(&self) -> bool {
        self.state.lock().is_cut
    }

    /// Returns the address of the connecting end, which no other connection has.
    pub(in crate::simulation) fn origin(&self) -> SocketAddr {
        self.state.lock().ends[0].address
    }

    /// Returns the address of the accepting end.
    pub(in crate::simulation) fn server(&self) -> SocketAddr {
        self.state.lock().ends[1].address
    }

    /// Records the client whose requests the connection carries.
    pub(in crate::simulation) fn set_client(&self, client: usize) {
        self.state.lock().client = Some(client);
    }

    pub(in crate::simulation) fn client(&self) -> Option<usize> {
        self.state.lock().client
    }

    fn proxy_end<T: Default>(&self, read: impl FnOnce(&End) -> T) -> T {
        let state = self.state.lock();
        let end = state.ends.iter().find(|end| end.host.is_proxy);
        end.map(read).unwrap_or_default()
    }

    /// Returns the bytes in the buffers of the proxy's socket. A closed socket keeps the bytes that
    /// it has yet to send.
    pub(in crate::simulation) fn proxy_socket_bytes(&self) -> usize {
        self.proxy_end(|end| end.unread.len() + end.unsent_bytes())
    }

    pub(in crate::simulation) fn is_open_at_proxy(&self) -> bool {
        self.proxy_end(|end| !end.is_closed)
    }

    /// Returns the time at which this many bytes had reached the proxy's socket.
    pub(in crate::simulation) fn proxy_received_at(&self, bytes: usize) -> Time {
        self.proxy_end(|end| time_of(&end.arrivals, bytes))
            .unwrap_or(NEVER)
    }

    /// Returns the time at which the proxy had read this many bytes.
    pub(in crate::simulation) fn proxy_read_at(&self, bytes: usize) -> Time {
        self.proxy_end(|end| time_of(&end.reads, bytes))
            .unwrap_or(NEVER)
    }

    /// Returns the time of the proxy's last read before `time`, or 0.
    pub(in crate::simulation) fn last_proxy_read_before(&self, time: Time) -> Time {
        self.proxy_end(|end| {
            let last = end.reads.iter().rfind(|(read_at, _)| *read_at < time);
            last.map_or(0, |(read_at, _)| *read_at)
        })
    }

    pub(super) fn is_finished(&self) -> bool {
        let state = self.state.lock();
        state
            .ends
            .iter()
            .all(|end| end.is_closed && end.unsent_bytes() == 0)
    }
}

/// Returns the time at which a log of running totals has reached `bytes`.
fn time_of(log: &[(Time, usize)], bytes: usize) -> Option<Time> {
    let index = log.partition_point(|(_, total)| *total < bytes);
    log.get(index).map(|(time, _)| *time)
}

/// Returns the last of a log's running totals.
fn total_of(log: &[(Time, usize)]) -> usize {
    log.last().map_or(0, |(_, total)| *total)
}
