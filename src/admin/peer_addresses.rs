//! Keeps the addresses of `admin.peers`, which may read the API without a token.
//!
//! Invariant: no request causes a name lookup, or waits for one.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use sizegate_config::HostPort;

use super::replicas::addresses;

/// The interval between lookups, for which a new replica may be refused.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

/// The two ends of an admin connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ends {
    pub remote: SocketAddr,
    pub local: SocketAddr,
}

/// The result of each peer's last lookup.
#[derive(Debug, Default)]
pub(super) struct PeerAddresses(Mutex<HashMap<HostPort, Vec<SocketAddr>>>);

impl PeerAddresses {
    /// Returns whether a connection comes from another replica. A service mesh can deliver any
    /// pod's request from this replica's own address, which the peers' name includes.
    pub(super) fn include(&self, ends: Ends) -> bool {
        let remote = ends.remote.ip().to_canonical();
        let local = ends.local.ip().to_canonical();
        self.0.lock().values().flatten().any(|peer| {
            let address = peer.ip().to_canonical();
            address == remote && (address, peer.port()) != (local, ends.local.port())
        })
    }

    /// Resolves the current `peers` again and again. Never returns.
    pub(super) async fn follow(&self, peers: impl Fn() -> Vec<HostPort>) {
        loop {
            let peers = peers();
            self.0.lock().retain(|peer, _| peers.contains(peer));
            // Each answer counts at once, so that a name that hangs does not delay the others.
            let lookups = peers.into_iter().map(|peer| async {
                let (peer, found) = addresses(peer).await;
                self.0.lock().insert(peer, found.unwrap_or_default());
            });
            join_all(lookups).await;
            tokio::time::sleep(LOOKUP_INTERVAL).await;
        }
    }
}
