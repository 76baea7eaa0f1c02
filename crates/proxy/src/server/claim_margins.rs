//! Periodically compares the retention of stored objects with the time that their tickets can remain on the broker, and
//! exports the margin as a metric.
//!
//! Invariant: an unknown margin is not exported. A topic whose objects all have `lifetime: reference` has no margin.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sizegate_cluster::TopicSelection;
use sizegate_policy::findings::Commands;
use sizegate_policy::findings::claims::required_retention;
use tokio_util::sync::CancellationToken;

use crate::shared::Shared;

/// The interval between updates. Retention settings rarely change, and margins are measured in days.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The retry interval while the cluster cannot be read.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of topics to check. It equals the default number of topics that get their own metrics.
const MAX_TOPICS: usize = 1_000;

/// Updates the margins of topics that may hold expiring tickets until shutdown.
pub(super) async fn follow(shared: Arc<Shared>, shutdown: CancellationToken) {
    if shared.claims.is_none() {
        return;
    }
    loop {
        let interval = match update(&shared).await {
            Some(()) => CHECK_INTERVAL,
            None => RETRY_INTERVAL,
        };
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(interval) => {}
        }
    }
}

/// Updates the margins once. Returns `None` if no topic is known or the cluster could not be read.
async fn update(shared: &Shared) -> Option<()> {
    let policy = shared.policy.load_full();
    let topics = shared.cluster.topics();
    topics.first()?;
    let holders = topics
        .iter()
        .filter(|topic| policy.expiring_tickets(&topic.name).is_some());
    let names: Vec<String> = holders
        .take(MAX_TOPICS)
        .map(|topic| topic.name.to_string())
        .collect();
    if names.is_empty() {
        shared.metrics.claims().set_margins(BTreeMap::new());
        return Some(());
    }
    let commands = Commands::default();
    let read = shared
        .cluster
        .survey(TopicSelection::Named(&names), &commands);
    let facts = read.await.ok()?;
    let margins = facts.topics.iter().filter_map(|topic| {
        let (_, objects) = policy.expiring_tickets(&topic.name)?;
        let need = required_retention(&topic.kept, Duration::ZERO, objects)?;
        // Without a margin in seconds, a ticket can remain indefinitely.
        let seconds = need
            .margin_seconds()
            .map_or(f64::NEG_INFINITY, |seconds| seconds as f64);
        Some((topic.name.to_string(), seconds))
    });
    shared.metrics.claims().set_margins(margins.collect());
    Some(())
}
