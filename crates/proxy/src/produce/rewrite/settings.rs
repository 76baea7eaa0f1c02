//! Reads the topic settings on which a rewrite depends, without making every batch wait for a slow broker.

use std::sync::Arc;
use std::time::Duration;

use sizegate_cluster::{Cluster, Lookup, Topic, TopicName};

/// The age at which a topic's cached settings are read again.
pub(super) const MAX_SETTINGS_AGE: Duration = Duration::from_secs(1);
/// The longest wait for settings that are cached, and that allow the rewrite.
const MAX_RECHECK_WAIT: Duration = Duration::from_millis(250);

/// Returns a topic with its recent settings, or `None` if it cannot be looked up. The call waits for a slow broker only if the
/// settings were never read, or if `prevents` says that they prevent the rewrite.
pub(super) async fn current_topic(
    cluster: &Cluster,
    name: &str,
    node_id: Option<i32>,
    prevents: impl Fn(&Topic) -> bool,
) -> Option<Arc<Topic>> {
    // The topic may have been changed or created again.
    let recheck = async {
        let found = cluster.recheck_topic(TopicName::Name(name), node_id, MAX_SETTINGS_AGE);
        if let Lookup::Found(topic) = found.await
            && !topic.are_configs_denied()
        {
            let _ = cluster.read_limits(&topic, node_id, MAX_SETTINGS_AGE).await;
        }
    };
    if cluster
        .topic(name)
        .is_some_and(|it| it.limits_age().is_some())
    {
        let _ = tokio::time::timeout(MAX_RECHECK_WAIT, recheck).await;
    }
    let Lookup::Found(topic) = cluster.find_topic_at(TopicName::Name(name), node_id).await else {
        return None;
    };
    if !topic.are_configs_denied() && (topic.limits_age().is_none() || prevents(&topic)) {
        // If this fails, the previous answer applies.
        let _ = cluster.read_limits(&topic, node_id, MAX_SETTINGS_AGE).await;
    }
    Some(topic)
}
