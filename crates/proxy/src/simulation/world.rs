//! The state that all tasks of a run share.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::history::{Event, History};
use super::network::Network;
use super::scenario::Scenario;
use super::scenario::claims::ClaimPlan;
use super::time::{Clock, Time};

/// The proxy's bootstrap address. The proxy's port for broker `n` is the bootstrap port plus
/// `n + 1`.
pub(super) const PROXY_ADDRESS: SocketAddr = SocketAddr::new(
    std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1)),
    19092,
);

pub(super) fn broker_address(broker: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 1, broker as u8 + 1], 9092))
}

pub(super) struct World {
    pub scenario: Scenario,
    pub clock: Clock,
    pub network: Arc<Network>,
    pub history: Mutex<History>,
}

impl World {
    pub(super) fn new(scenario: Scenario) -> Arc<Self> {
        let clock = Clock::start();
        Arc::new(Self {
            history: Mutex::new(History::new(&scenario)),
            network: Network::new(clock),
            scenario,
            clock,
        })
    }

    pub(super) fn now(&self) -> Time {
        self.clock.now()
    }

    /// Returns the plan of a scenario that has a claim check.
    pub(super) fn claims(&self) -> &ClaimPlan {
        self.scenario.claims.as_ref().unwrap()
    }

    /// Adds a line to the timeline.
    pub(super) fn note(&self, client: Option<usize>, text: impl Into<String>) {
        let at = self.now();
        let text = text.into();
        self.history
            .lock()
            .timeline
            .push(Event { at, client, text });
    }

    /// Starts a task whose panic fails the run.
    pub(super) fn spawn(
        self: &Arc<Self>,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let world = Arc::clone(self);
        tokio::spawn(async move {
            if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
                let literal = panic.downcast_ref::<&str>().map(ToString::to_string);
                let message = literal.or_else(|| panic.downcast_ref::<String>().cloned());
                world
                    .history
                    .lock()
                    .panics
                    .push((world.now(), message.unwrap_or_default()));
            }
        })
    }
}
