//! Looks up the conditions under which a side topic accepts copies.

use std::sync::Arc;

use sizegate_cluster::{DegradationCause, LimitsError, Lookup, Topic, TopicName};
use sizegate_protocol::vocabulary::{Action, CompressionType};

use crate::produce::rewrite::Rewriter;
use crate::produce::rewrite::settings::{MAX_SETTINGS_AGE, current_topic};
use crate::produce::state::{DivertError, ToRewrite};

/// A side topic.
pub(crate) struct Destination {
    pub topic: Arc<str>,
    /// The largest batch that it accepts.
    pub limit_bytes: u64,
    pub compression: Option<CompressionType>,
    /// The value of the record that each copy leaves behind, if there is one.
    pub placeholder: Option<Arc<str>>,
}

/// Looks up a batch's side topic. The producer would wait half a minute for a missing topic to appear.
pub(super) async fn destination(
    rewriter: &Rewriter,
    batch: &ToRewrite,
) -> Result<Destination, DivertError> {
    let (shared, policy) = (&rewriter.shared, &batch.topic.policy);
    let (cluster, name) = (
        &shared.cluster,
        policy.side_topic.clone().unwrap_or_default(),
    );
    if cluster.lacks_login() {
        return Err(DivertError::NoLogin(name));
    }
    let unreachable = || DivertError::Transient("the cluster does not answer".to_owned());
    match cluster.degradation().map(|off| off.cause) {
        Some(DegradationCause::LoginFailed) => {
            let reason = "sizegate's own login has failed: see cluster.admin.sasl";
            return Err(DivertError::Transient(reason.to_owned()));
        }
        Some(_) => return Err(unreachable()),
        None => {}
    }
    let placeholder = super::placeholder::text(shared, batch).await?;
    let is_compacted = |topic: &Topic| topic.cleanup().is_some_and(|it| it.compacts);
    let origin = current_topic(cluster, &batch.topic.name, batch.node_id, is_compacted).await;
    if origin.is_some_and(|origin| is_compacted(&origin)) {
        return Err(DivertError::Compacted);
    }
    let topic = match cluster
        .find_topic_at(TopicName::Name(&name), batch.node_id)
        .await
    {
        Lookup::Found(topic) => topic,
        Lookup::Absent => return Err(DivertError::Missing(name)),
        Lookup::Hidden => return Err(DivertError::NoLogin(name)),
        Lookup::Unreachable => return Err(unreachable()),
    };
    let limits = match cluster
        .read_limits(&topic, batch.node_id, MAX_SETTINGS_AGE)
        .await
    {
        Ok(limits) => Some(limits),
        // The cache has replaced or forgotten the topic, so the next lookup decides.
        Err(LimitsError::Gone) if topic.is_retired() => return Err(unreachable()),
        Err(LimitsError::Gone) => return Err(DivertError::Missing(name)),
        // The broker will enforce the limit.
        Err(LimitsError::Forbidden | LimitsError::Unreachable) => None,
    };
    if is_compacted(&topic) {
        return Err(DivertError::SideCompacted(name));
    }
    // An observed plan needs the check that the broker would make on the write. A dry run may have another login than the proxy,
    // so its own permissions say nothing.
    if policy.action == Action::Observe
        && shared
            .side_permissions
            .is_write_denied(cluster, &name)
            .await
    {
        return Err(DivertError::NoLogin(name));
    }
    let limit = limits.as_ref().and_then(|limits| limits.batch_limit());
    Ok(Destination {
        topic: name,
        limit_bytes: limit.map_or(u64::MAX, |(bytes, _)| bytes),
        compression: limits.and_then(|limits| limits.compression_type),
        placeholder,
    })
}
