//! Asks the listener that clients use whether it requires SASL.

use std::time::Duration;

use sizegate_cluster::Link;
use sizegate_config::{Cluster, HostPort};
use sizegate_net::{Connector, deadline_in, race};

/// The maximum time by which the query may delay a command.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether the bootstrap servers require SASL, or `None` if none answers.
pub(crate) async fn requires_sasl(cluster: &Cluster) -> Option<bool> {
    let connector = Connector::new(cluster).ok()?;
    let deadline = deadline_in(QUERY_TIMEOUT);
    let query = async |to: HostPort| {
        let link = Link::open(&connector, &to, None, deadline).await?;
        link.requires_sasl(deadline).await
    };
    race(cluster.bootstrap_servers.clone(), query).await.ok()
}

/// Like [`requires_sasl`]. Must not be called from async code.
pub(crate) fn requires_sasl_blocking(cluster: &Cluster) -> Option<bool> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .ok()?;
    let answer = runtime.block_on(requires_sasl(cluster));
    // Dropping the runtime would wait for a name lookup that hangs.
    runtime.shutdown_background();
    answer
}
