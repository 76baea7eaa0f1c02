//! Tracks whether every broker is near, so that no near connection takes a slot that a distant one
//! may need.
//!
//! Most distances come from the clients' own connections. But the first consumer of a distant
//! broker may arrive when every slot is taken, so a broker that is not known to be near is also
//! probed, with a connection that sends no request. Brokers are probed only while a near connection
//! could use a free slot.
//!
//! A distant broker still counts after it has left the cluster, because it may only be restarting.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sizegate_config::HostPort;
use tokio::time::Instant;

use crate::connector::Connector;
use crate::socket_buffers::least_round_trip;
use crate::stream::Stream;

/// The round trip from which a broker is distant. Availability zones of one region are about 2 ms
/// apart.
pub(super) const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(5);
/// The shortest time between two measurements of the brokers.
const MEASURE_INTERVAL: Duration = Duration::from_mins(1);
/// The maximum number of connections in a probe of one broker. Other traffic can delay a single
/// handshake.
const ATTEMPTS: usize = 3;

/// The cluster as one connection sees it.
#[derive(Debug, Clone)]
pub struct Brokers {
    /// The id of the connection's own broker, if it is known.
    pub own: Option<i32>,
    /// The id of each live broker, and its address if that is known.
    pub live: Vec<(i32, Option<HostPort>)>,
}

/// The brokers' distances. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct Distances {
    connector: Connector,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// A broker without an entry has an unknown distance.
    brokers: BTreeMap<i32, Distance>,
    /// The brokers that have been near at any time.
    ever_near: BTreeSet<i32>,
    measured_at: Option<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Distance {
    Near,
    Distant,
}

impl Distances {
    pub(super) fn new(connector: Connector) -> Self {
        Self {
            connector,
            state: Arc::default(),
        }
    }

    /// Records a broker's distance from a new connection. One slow handshake does not make a near
    /// broker distant.
    pub(super) fn note_handshake(&self, node_id: i32, stream: &Stream) {
        let Some(round_trip) = least_round_trip(stream.tcp()) else {
            return;
        };
        let mut state = self.state.lock();
        if round_trip < DISTANT_ROUND_TRIP {
            state.brokers.insert(node_id, Distance::Near);
            state.ever_near.insert(node_id);
        } else {
            state.brokers.entry(node_id).or_insert(Distance::Distant);
        }
    }

    /// Returns whether a broker has ever been near. Its long round trips may then be congestion.
    pub(super) fn was_ever_near(&self, node_id: i32) -> bool {
        self.state.lock().ever_near.contains(&node_id)
    }

    /// Records that every round trip of an established connection to this broker has been long.
    pub(super) fn note_distant(&self, node_id: i32) {
        self.state.lock().brokers.insert(node_id, Distance::Distant);
    }

    /// Returns whether every live broker is known to be near, and no former broker is distant. Live
    /// brokers that are not known to be near are measured in the background.
    pub(super) fn are_all_near(&self, live: &[(i32, Option<HostPort>)]) -> bool {
        let mut state = self.state.lock();
        let unconfirmed: Vec<_> = live
            .iter()
            .filter(|(node_id, _)| !state.is_near(*node_id))
            .cloned()
            .collect();
        if unconfirmed.is_empty() {
            return !live.is_empty() && state.brokers.values().all(|it| *it == Distance::Near);
        }
        if state
            .measured_at
            .is_none_or(|at| at.elapsed() >= MEASURE_INTERVAL)
        {
            state.measured_at = Some(Instant::now());
            tokio::spawn(self.clone().measure_all(unconfirmed));
        }
        false
    }

    /// Measures one broker after another, until one is not near.
    async fn measure_all(self, brokers: Vec<(i32, Option<HostPort>)>) {
        for (node_id, address) in brokers {
            if let Err(reason) = self.prove_near(node_id, address).await {
                tracing::debug!(node_id, %reason, "a broker keeps near connections from taking wide slots");
                return;
            }
        }
    }

    async fn prove_near(&self, node_id: i32, address: Option<HostPort>) -> Result<(), NotNear> {
        let address = address.ok_or(NotNear::NoAddress)?;
        for _ in 0..ATTEMPTS {
            let stream = self.connector.connect(&address).await?;
            self.note_handshake(node_id, &stream);
            if self.state.lock().is_near(node_id) {
                return Ok(());
            }
        }
        Err(NotNear::Distant)
    }
}

impl State {
    fn is_near(&self, node_id: i32) -> bool {
        self.brokers.get(&node_id) == Some(&Distance::Near)
    }
}

#[derive(Debug, thiserror::Error)]
enum NotNear {
    #[error("its address is not known")]
    NoAddress,
    #[error(transparent)]
    Unreachable(#[from] std::io::Error),
    #[error("its round trip takes {DISTANT_ROUND_TRIP:?} or more")]
    Distant,
}
