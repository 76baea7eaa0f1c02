//! Stage 3: asks the cluster what a verdict depends on: topic names, partitions and current limits.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use sizegate_cluster::{Lookup, TopicName};
use sizegate_policy::LearnedBatchLimit;
use uuid::Uuid;

use super::state::{Confirmation, MAX_LIMIT_AGE, Progress, ToConfirm};
use crate::shared::Shared;

/// The timeout for a lookup. It allows for one request to the cluster and part of a second.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);

/// Resolves topic ids at the broker `node_id`.
pub(super) async fn resolve_ids(shared: &Shared, node_id: Option<i32>, ids: Vec<Uuid>) {
    let find = |id| shared.cluster.find_topic_at(TopicName::Id(id), node_id);
    let _ = tokio::time::timeout(LOOKUP_TIMEOUT, join_all(ids.into_iter().map(find))).await;
}

/// Looks up topics and their limits at the broker `node_id`.
pub(super) async fn resolve_names(shared: &Shared, node_id: Option<i32>, names: &[Arc<str>]) {
    let lookups = names
        .iter()
        .map(|name| look_up_topic(shared, name, node_id));
    let _ = tokio::time::timeout(LOOKUP_TIMEOUT, join_all(lookups)).await;
}

/// Confirms topics at the broker `node_id`, and adds the answers to `progress`.
pub(super) async fn confirm_all(
    shared: &Shared,
    node_id: Option<i32>,
    topics: Vec<ToConfirm>,
    progress: &mut Progress,
) {
    let confirming = join_all(topics.iter().map(|topic| confirm(shared, topic, node_id)));
    let answers = tokio::time::timeout(LOOKUP_TIMEOUT, confirming)
        .await
        .unwrap_or_else(|_| vec![Confirmation::Unavailable; topics.len()]);
    for (topic, answer) in topics.into_iter().zip(answers) {
        progress.confirm(topic.topic, answer);
    }
}

/// Finds a topic, and reads its limits if they or this broker's defaults have never been read.
async fn look_up_topic(shared: &Shared, name: &str, node_id: Option<i32>) {
    let found = shared.cluster.find_topic_at(TopicName::Name(name), node_id);
    let Lookup::Found(topic) = found.await else {
        return;
    };
    let node = node_id.and_then(|id| shared.cluster.node(id));
    if topic.limits_age().is_none() || node.is_some_and(|node| !node.is_read()) {
        // If this fails, the limits from another broker apply.
        let _ = shared
            .cluster
            .read_limits(&topic, node_id, MAX_LIMIT_AGE)
            .await;
    }
}

/// Confirms a topic, and reads the limits that `node_id` currently applies to it. An unknown
/// partition is looked up at that broker, because other brokers may be behind.
pub(super) async fn confirm(
    shared: &Shared,
    topic_to_confirm: &ToConfirm,
    node_id: Option<i32>,
) -> Confirmation {
    let cluster = &shared.cluster;
    let name = TopicName::Name(&topic_to_confirm.topic);
    let found = if topic_to_confirm.is_partition_unknown {
        let named = topic_to_confirm.id.map_or(name, TopicName::Id);
        cluster.recheck_topic(named, node_id, MAX_LIMIT_AGE).await
    } else {
        cluster.find_topic_at(name, node_id).await
    };
    let topic = match found {
        Lookup::Found(topic) => topic,
        Lookup::Absent => return Confirmation::Absent,
        Lookup::Hidden | Lookup::Unreachable => return Confirmation::Unavailable,
    };
    match cluster.read_limits(&topic, node_id, MAX_LIMIT_AGE).await {
        Ok(limits) => Confirmation::Exists(limits.batch_limit().map(LearnedBatchLimit::own)),
        Err(_) => Confirmation::Exists(None),
    }
}
