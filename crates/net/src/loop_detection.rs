//! Detects loops, in which the configuration or a broker leads the proxy back to itself and it
//! would open connections without end.
//!
//! There are three checks. An upstream address must not be one that the proxy listens on or
//! advertises. An accepted connection must not be one of the proxy's own upstream connections. A
//! loop through another proxy is found by the unique `client_id` with which each control plane
//! connection starts.
//!
//! Invariant: an upstream connection is registered from before its first byte is sent until it is
//! closed.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use sizegate_config::{HostPort, OwnAddresses};
use sizegate_protocol::count::Count as _;

/// This process's own addresses and connections, and the addresses that lead back to it.
#[derive(Debug)]
pub struct SelfConnectionGuard {
    addresses: Option<OwnAddresses>,
    /// A random id that distinguishes this process from others.
    instance: u64,
    next_probe_id: AtomicU64,
    /// The probes of the control plane that arrived at this proxy's own listener.
    came_back: Mutex<HashSet<u64>>,
    upstreams: Mutex<HashMap<Endpoints, u32>>,
    loops: Mutex<HashSet<HostPort>>,
}

impl SelfConnectionGuard {
    /// Creates an empty record. `addresses` is `None` in a process that does not listen.
    pub fn new(addresses: Option<OwnAddresses>) -> Arc<Self> {
        let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
        Arc::new(Self {
            addresses,
            instance: high ^ low,
            next_probe_id: AtomicU64::new(0),
            came_back: Mutex::default(),
            upstreams: Mutex::default(),
            loops: Mutex::default(),
        })
    }

    /// Returns the configuration key that makes `to` one of this proxy's addresses. Does not
    /// resolve the name.
    pub fn key_of(&self, to: &HostPort) -> Option<&'static str> {
        self.addresses.as_ref()?.key_of(to)
    }

    /// Returns whether this proxy listens on `port`, at any address.
    pub fn has_port(&self, port: u16) -> bool {
        let addresses = self.addresses.as_ref();
        addresses.is_some_and(|addresses| addresses.port_key(port).is_some())
    }

    /// Returns the configuration key that makes a resolved address one of this proxy's.
    pub fn key_of_socket(&self, to: SocketAddr) -> Option<&'static str> {
        self.addresses.as_ref()?.key_of_socket(to)
    }

    /// Registers a connection to a broker until the returned guard is dropped.
    pub(crate) fn opened(self: &Arc<Self>, from: SocketAddr, to: SocketAddr) -> OwnConnection {
        let endpoints = Endpoints::new(from, to);
        self.upstreams
            .lock()
            .entry(endpoints)
            .or_default()
            .increment();
        OwnConnection {
            own: Arc::clone(self),
            endpoints,
        }
    }

    /// Returns whether the connection from `client`, accepted at `to`, is one of this proxy's
    /// connections to a broker.
    ///
    /// Both ends are compared, because the operating system reuses a port when the other end
    /// differs: a client on this host may connect from a port that the proxy also uses for a
    /// broker. A connection whose addresses are translated on the way does not match;
    /// [`SelfConnectionGuard::has_looped_back`] detects it.
    pub fn is_upstream(&self, client: SocketAddr, to: SocketAddr) -> bool {
        self.upstreams
            .lock()
            .contains_key(&Endpoints::new(client, to))
    }

    /// Returns an id for the next control plane connection, by which it is recognized if it loops
    /// back.
    pub fn next_probe(&self) -> LoopProbe {
        LoopProbe(self.next_probe_id.fetch_add(1, Relaxed))
    }

    /// Returns the `client_id` for the first request of that connection.
    pub fn client_id(&self, probe: &LoopProbe) -> String {
        format!("sizegate-{:016x}-{}", self.instance, probe.0)
    }

    /// Returns whether an incoming `client_id` belongs to this process's control plane, and records
    /// the loop if so.
    pub fn is_own_probe(&self, client_id: &str) -> bool {
        let probe = client_id
            .strip_prefix("sizegate-")
            .and_then(|rest| rest.strip_prefix(&format!("{:016x}-", self.instance)))
            .and_then(|probe| probe.parse().ok());
        let Some(probe) = probe else { return false };
        // Only ids that were issued are recorded, and `came_back` removes them again.
        probe < self.next_probe_id.load(Relaxed) && {
            self.came_back.lock().insert(probe);
            true
        }
    }

    /// Returns whether the connection looped back to this proxy. Call it once for every id.
    pub fn has_looped_back(&self, probe: LoopProbe) -> bool {
        self.came_back.lock().remove(&probe.0)
    }

    /// Records whether connections to `to` loop back to this proxy.
    pub fn set_loop(&self, to: &HostPort, is_loop: bool) {
        let mut loops = self.loops.lock();
        if !is_loop {
            loops.remove(to);
        } else if loops.insert(to.clone()) {
            tracing::error!(
                "connections to {to} loop back to this sizegate through another proxy: clients are not routed there \
                 until this is fixed"
            );
        }
    }

    /// Returns whether connections to `to` are known to loop back to this proxy.
    pub fn is_loop(&self, to: &HostPort) -> bool {
        self.loops.lock().contains(to)
    }

    /// Lists the addresses that loop back to this proxy, sorted.
    pub fn loops(&self) -> Vec<HostPort> {
        let mut loops: Vec<_> = self.loops.lock().iter().cloned().collect();
        loops.sort_by(|a, b| (&a.host, a.port).cmp(&(&b.host, b.port)));
        loops
    }
}

/// The id of one control plane connection.
#[derive(Debug)]
pub struct LoopProbe(u64);

/// A guard that keeps an open connection to a broker registered.
#[derive(Debug)]
pub struct OwnConnection {
    own: Arc<SelfConnectionGuard>,
    endpoints: Endpoints,
}

/// The pair of addresses that identifies a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Endpoints {
    from: SocketAddr,
    to: SocketAddr,
}

impl Endpoints {
    fn new(from: SocketAddr, to: SocketAddr) -> Self {
        Self {
            from: canonical(from),
            to: canonical(to),
        }
    }
}

impl Drop for OwnConnection {
    fn drop(&mut self) {
        let mut upstreams = self.own.upstreams.lock();
        if let Some(count) = upstreams.get_mut(&self.endpoints) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                upstreams.remove(&self.endpoints);
            }
        }
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
