//! Measures a proxy's resident memory per connection: before any request, after a small one and
//! after a larger one.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::frames::{self, Content, Version};
use crate::load::{Client, check_produce};
use crate::peers::{Kind, Peer, Programs};
use crate::process;
use crate::sink::Sink;

/// The maximum time to wait for the proxy to open its connections to the sink. The wait may time
/// out, because a proxy may connect only when it receives a request.
const SETTLE: Duration = Duration::from_secs(3);

/// A proxy's resident memory in KiB. The per-connection figures are computed after subtracting
/// `base_kib`.
#[derive(Debug, Clone, Serialize)]
pub struct Idle {
    pub peer: &'static str,
    pub connections: usize,
    /// The total memory before any connection is opened.
    pub base_kib: u64,
    /// The memory per connection before any request is sent.
    pub idle_kib: f64,
    /// The memory per connection after an ApiVersions request and a Produce request of 1 KiB.
    pub small_kib: f64,
    /// The memory per connection after an additional Produce request of 64 KiB.
    pub used_kib: f64,
    /// The total memory after all connections have closed.
    pub closed_kib: u64,
    /// The peak total memory.
    pub peak_kib: u64,
}

/// Starts a fresh proxy and opens `count` connections through it.
pub fn measure(
    kind: Kind,
    programs: &Programs,
    sink: &Sink,
    version: Version,
    count: usize,
) -> io::Result<Idle> {
    let peer = Peer::start(kind, programs, sink.address())?;
    let pid = peer.pid().ok_or_else(|| io::Error::other("no process"))?;
    // The first connection triggers one-time allocations, so it is opened before the base is
    // measured.
    let small = frames::produce(0, version, &[(0, frames::batch(1 << 10, Content::Json, 1))]);
    let large = frames::produce(
        0,
        version,
        &[(0, frames::batch(64 << 10, Content::Json, 1))],
    );
    {
        let mut first = Client::connect(peer.address)?;
        first.hello()?;
        check_produce(&first.ask(&small)?, 0, version)?;
    }
    thread::sleep(Duration::from_millis(500));
    let (base_kib, _) = process::resident_kib(pid)?;
    let before = sink.connections();

    let mut clients = Vec::with_capacity(count);
    for _ in 0..count {
        clients.push(Client::connect(peer.address)?);
    }
    let start = Instant::now();
    while sink.connections() < before + count as i64 && start.elapsed() < SETTLE {
        thread::sleep(Duration::from_millis(20));
    }
    let each = |kib: u64| (kib as f64 - base_kib as f64) / count as f64;
    let idle_kib = each(settled_kib(pid)?);
    for client in &mut clients {
        client.hello()?;
        check_produce(&client.ask(&small)?, 0, version)?;
    }
    let small_kib = each(settled_kib(pid)?);
    for client in &mut clients {
        check_produce(&client.ask(&large)?, 0, version)?;
    }
    let used_kib = each(settled_kib(pid)?);
    drop(clients);
    let closed_kib = settled_kib(pid)?;
    let (_, peak_kib) = process::resident_kib(pid)?;
    Ok(Idle {
        peer: kind.label(),
        connections: count,
        base_kib,
        idle_kib,
        small_kib,
        used_kib,
        closed_kib,
        peak_kib,
    })
}

fn settled_kib(pid: u32) -> io::Result<u64> {
    thread::sleep(Duration::from_millis(300));
    process::resident_kib(pid).map(|(now, _)| now)
}
