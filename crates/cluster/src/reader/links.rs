//! Keeps the readers' connections for their next requests.
//!
//! Invariant: a connection is opened only if none to its broker is idle, so a broker never has more
//! connections than its maximum number of requests in flight.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use sizegate_config::HostPort;
use sizegate_net::{ConcurrencyBounds, ConcurrencyLimit, deadline_in};

use super::progress::Progress;
use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::control_plane::ControlPlane;
use crate::timeouts::OPEN_TIMEOUT;

/// The bounds of the concurrency limit, in bytes. The smallest limit admits one request, and the
/// initial one eight.
pub(super) const CONCURRENCY_BOUNDS: ConcurrencyBounds = ConcurrencyBounds {
    smallest: 512 << 10,
    first: 4 << 20,
    largest: 32 << 20,
};
/// The maximum number of unused connections that stay open, to all brokers together.
const MAX_IDLE_LINKS: usize = 128;

/// The pool of connections to the brokers, and the state that all requests to them share.
pub(super) struct Links {
    pub(super) control_plane: Arc<ControlPlane>,
    pub(super) concurrency: ConcurrencyLimit,
    pub(super) progress: Progress,
    /// The unused links, least recently used first.
    idle: Mutex<VecDeque<Link>>,
}

/// A link that one request uses.
pub(super) struct TakenLink {
    pub(super) link: Link,
    /// Whether it has been idle, so that the broker may have closed it.
    pub(super) is_reused: bool,
}

impl TakenLink {
    pub(super) const fn new(link: Link) -> Self {
        Self {
            link,
            is_reused: false,
        }
    }
}

impl Links {
    pub(super) fn new(control_plane: Arc<ControlPlane>) -> Self {
        Self {
            control_plane,
            concurrency: ConcurrencyLimit::new(CONCURRENCY_BOUNDS),
            progress: Progress::new(),
            idle: Mutex::default(),
        }
    }

    /// Takes an idle link to a broker, or opens one.
    pub(super) async fn take(&self, peer: &HostPort) -> Result<TakenLink, CallError> {
        if let Some(idle) = self.take_idle(peer) {
            return Ok(idle);
        }
        let opening = self.control_plane.open(peer, deadline_in(OPEN_TIMEOUT));
        opening.await.map(TakenLink::new)
    }

    pub(super) fn take_idle(&self, peer: &HostPort) -> Option<TakenLink> {
        let mut idle = self.idle.lock();
        let position = idle.iter().rposition(|link| link.peer() == peer)?;
        Some(TakenLink {
            link: idle.remove(position)?,
            is_reused: true,
        })
    }

    /// Returns a link to the pool after a successful request.
    pub(super) fn release(&self, link: Link) {
        let mut idle = self.idle.lock();
        idle.push_back(link);
        if idle.len() > MAX_IDLE_LINKS {
            idle.pop_front();
        }
    }

    /// Closes the idle links to a broker. If one link has failed, the others have usually failed
    /// too.
    pub(super) fn close_idle(&self, peer: &HostPort) {
        self.idle.lock().retain(|link| link.peer() != peer);
    }
}
