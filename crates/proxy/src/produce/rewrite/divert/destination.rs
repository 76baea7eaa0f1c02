//! Looks up the conditions under which a side topic accepts copies.

use std::sync::Arc;

use sizegate_cluster::{DegradationCause, Lookup};
use sizegate_protocol::vocabulary::{Action, CompressionType};

use crate::produce::rewrite::Rewriter;
use crate::produce::rewrite::settings::Settings;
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

/// Looks up a batch's side topic. The producer would wait half a minute for a missing topic to
/// appear.
pub(super) async fn destination(
    rewriter: &Rewriter,
    settings: &Settings,
    batch: &ToRewrite,
) -> Result<Destination, DivertError> {
    let shared = &rewriter.shared;
    let policy = &batch.topic.policy;
    let cluster = &shared.cluster;
    let name = policy.side_topic.clone().unwrap_or_default();
    if cluster.lacks_login() {
        return Err(DivertError::NoLogin(name));
    }
    let unreachable = || DivertError::NoControlPlane("the cluster does not answer");
    match cluster.degradation().map(|off| off.cause) {
        Some(DegradationCause::LoginFailed) => {
            let reason = "sizegate's own login has failed: see cluster.admin.sasl";
            return Err(DivertError::NoControlPlane(reason));
        }
        Some(_) => return Err(unreachable()),
        None => {}
    }
    let origin = &batch.topic.name;
    if settings.of(batch, origin).is_compacted() {
        return Err(DivertError::Compacted);
    }
    let placeholder = super::placeholder::text(settings, batch)?;
    match settings.topic(&name) {
        Lookup::Found(_) => {}
        Lookup::Absent => return Err(DivertError::Missing(name)),
        Lookup::Hidden => return Err(DivertError::NoLogin(name)),
        Lookup::Unreachable => return Err(unreachable()),
    }
    if settings.of(batch, &name).is_compacted() {
        return Err(DivertError::SideCompacted(name));
    }
    if let Some(unread) = [origin, &name]
        .into_iter()
        .find(|it| settings.postpones(batch, it))
    {
        return Err(DivertError::Unread(Arc::clone(unread)));
    }
    // If no recent limits are known, the broker enforces the side topic's limit.
    let limits = settings.recent_limits(batch, &name);
    // An observed plan needs the check that the broker would make on the write. A dry run may have
    // another login than the proxy, so its own permissions say nothing.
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
        compression: limits.and_then(|limits| limits.compression()),
        placeholder,
    })
}
