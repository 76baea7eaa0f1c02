//! A TCP relay between sizegate and a real object store. A test can cut or throttle the link, or
//! make it respond like an unrelated web server.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::{lock, tcp};

/// The maximum delay of its own threads that a throttled link makes up for.
const MAX_CATCH_UP: Duration = Duration::from_secs(2);

const SLOW_DOWN: &str =
    "<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>";

/// The way in which the link treats traffic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Condition {
    /// Requests reach the store.
    #[default]
    Up,
    /// Connections are closed.
    Down,
    /// Connections stay open, and nothing is forwarded.
    Stalled,
    /// The link itself responds with this HTTP status line and body, as an unrelated web server
    /// would.
    Responds(&'static str, &'static str),
    /// The link carries this many bytes per second on average, across all connections.
    Throttled(u64),
    /// The link forwards this many HTTP requests in each second, and answers the others with S3's
    /// `SlowDown`.
    RateLimited(u32),
}

#[derive(Default)]
struct State {
    condition: Mutex<Condition>,
    /// The time at which the throttled link can carry more data.
    free_at: Mutex<Option<Instant>>,
    /// The start of the current second, and the number of requests in it.
    second: Mutex<Option<(Instant, u32)>>,
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    is_dropped: AtomicBool,
}

/// A running link.
pub struct StoreLink {
    pub port: u16,
    state: Arc<State>,
}

impl StoreLink {
    /// Starts a link to a port on the loopback interface.
    pub fn start(store_port: u16) -> Self {
        let state = Arc::<State>::default();
        let watched = Arc::clone(&state);
        let shared = Arc::clone(&state);
        let is_open = move || !watched.is_dropped.load(Relaxed);
        let address = tcp::listen_while(is_open, move |client| {
            tcp::forward(
                client,
                ("127.0.0.1", store_port),
                |from, to| shared.copy(from, to, true),
                |from, to| shared.copy(from, to, false),
            )
        });
        let port = address.port();
        Self { port, state }
    }

    /// Changes the condition, for open connections too.
    pub fn set(&self, condition: Condition) {
        *lock(&self.state.condition) = condition;
    }

    /// Returns the number of bytes sent to the store and the number received from it.
    pub fn traffic_bytes(&self) -> (u64, u64) {
        let state = &self.state;
        (
            state.sent_bytes.load(Relaxed),
            state.received_bytes.load(Relaxed),
        )
    }
}

impl Drop for StoreLink {
    fn drop(&mut self) {
        self.set(Condition::Down);
        self.state.is_dropped.store(true, Relaxed);
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

impl State {
    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream, is_request: bool) -> io::Result<()> {
        let mut buffer = vec![0; 32 * 1024];
        let mut has_backlog = false;
        loop {
            let bytes = from.read(&mut buffer)?;
            while *lock(&self.condition) == Condition::Stalled {
                std::thread::sleep(Duration::from_millis(20));
            }
            let condition = *lock(&self.condition);
            match condition {
                _ if bytes == 0 => return Ok(()),
                Condition::Down => return Ok(()),
                Condition::Responds(status, body) if is_request => {
                    return respond(from, status, body);
                }
                Condition::RateLimited(limit)
                    if is_request && self.exceeds_rate_limit(limit, &buffer[..bytes]) =>
                {
                    return respond(from, "503 Slow Down", SLOW_DOWN);
                }
                Condition::Throttled(rate) => self.wait_for_link(bytes, rate, has_backlog),
                Condition::Up
                | Condition::Stalled
                | Condition::Responds(..)
                | Condition::RateLimited(_) => {}
            }
            let counter = if is_request {
                &self.sent_bytes
            } else {
                &self.received_bytes
            };
            counter.fetch_add(bytes as u64, Relaxed);
            to.write_all(&buffer[..bytes])?;
            has_backlog = bytes == buffer.len();
        }
    }

    /// Counts a request if `data` starts one, and returns whether it exceeds the limit for the
    /// current second.
    fn exceeds_rate_limit(&self, limit: u32, data: &[u8]) -> bool {
        let methods = ["GET /", "HEAD /", "PUT /", "POST /", "DELETE /"];
        if !methods
            .iter()
            .any(|method| data.starts_with(method.as_bytes()))
        {
            return false;
        }
        let mut second = lock(&self.second);
        let current = second.filter(|(start, _)| start.elapsed() < Duration::from_secs(1));
        let (start, count) = current.unwrap_or((Instant::now(), 0));
        *second = Some((start, count + 1));
        count >= limit
    }

    /// Waits until the link has carried `bytes`. Data from a backlog follows the previous data
    /// without a gap, so that the rate does not fall when a busy machine wakes this thread late.
    fn wait_for_link(&self, bytes: usize, rate: u64, has_backlog: bool) {
        let now = Instant::now();
        let earliest = now.checked_sub(MAX_CATCH_UP).filter(|_| has_backlog);
        let until = {
            let mut free_at = lock(&self.free_at);
            let start = free_at.map_or(now, |at| at.max(earliest.unwrap_or(now)));
            *free_at.insert(start + Duration::from_secs_f64(bytes as f64 / rate as f64))
        };
        std::thread::sleep(until.saturating_duration_since(now));
    }
}

fn respond(mut client: &TcpStream, status: &str, body: &str) -> io::Result<()> {
    let head = format!("content-length: {}\r\nconnection: close", body.len());
    client.write_all(format!("HTTP/1.1 {status}\r\n{head}\r\n\r\n{body}").as_bytes())
}
