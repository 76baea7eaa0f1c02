//! Runs the control plane's background tasks.

use std::sync::Arc;

use sizegate_net::Connector;
use tokio_util::sync::CancellationToken;

use crate::control_plane::{
    bootstrap_probe, frame_limit, health, host_denials, lookup_queue, poll,
};
use crate::handle::Cluster;
use crate::producer;

impl Cluster {
    /// Checks the brokers and the bootstrap servers periodically. `connector` is the one that
    /// sessions use. Never returns.
    pub async fn watch_health(&self, connector: &Connector) {
        let control_plane = &self.0.control_plane;
        // These futures are large, and an unoptimised build copies each enclosing future on the
        // thread's stack.
        tokio::join!(
            Box::pin(health::run(control_plane, connector)),
            Box::pin(bootstrap_probe::run(control_plane, connector))
        );
    }

    /// Polls the cluster and serves lookups until `shutdown`. Call it once; lookups wait until it
    /// runs.
    ///
    /// If Kafka is down, the failure is logged once and retried with backoff (0.2 to 5 s, with
    /// jitter). Decoding a large cluster's responses blocks for tens of milliseconds, so run this
    /// on a thread that serves no clients.
    pub async fn run(&self, shutdown: CancellationToken) {
        let queues = self.0.queues.lock().take();
        let Some(mut queues) = queues else {
            tracing::error!("the control plane is already running");
            return;
        };
        let control_plane = &self.0.control_plane;
        // The tasks start again after each move. That closes their links, and discards their
        // leaders and producer ids.
        loop {
            let generation = control_plane.identity.generation();
            let work = async {
                tokio::join!(
                    poll::run(Arc::clone(control_plane)),
                    frame_limit::run(Arc::clone(control_plane)),
                    Box::pin(host_denials::run(control_plane)),
                    lookup_queue::dispatch(Arc::clone(control_plane), &mut queues.queries),
                    self.refresh_outdated(&mut queues.outdated),
                    producer::run(Arc::clone(control_plane), generation, &mut queues.records)
                )
            };
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                () = control_plane.identity.moved_since(generation) => {}
                _ = work => return,
            }
        }
    }
}
