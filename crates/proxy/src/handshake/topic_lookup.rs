//! Looks up unknown topics on the client's own connection: ids always, because sizegate's login may
//! not be allowed to describe their topics, and names while the control plane cannot log in.
//!
//! A client may get all its metadata through other replicas, so waiting for a Metadata response to
//! pass is not enough. The broker answers with the client's permissions, which include Describe on
//! every topic that it may read or write.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use sizegate_protocol::wire::probe;
use tokio::sync::oneshot;
use uuid::Uuid;

use crate::pipeline::{Context, Outbox, Probe};

/// The minimum interval between a consumer's lookups. It may keep fetching from a topic that was
/// deleted.
const CONSUMER_LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// Looks up topics by id. The result completes once the cache has the broker's answer; `None` means
/// that nothing was sent.
pub(crate) fn by_id<S>(
    ids: &[Uuid],
    ctx: &Context,
    out: &mut impl Outbox<S>,
) -> Option<oneshot::Receiver<()>> {
    // No topic has the zero id, and a broker logs an exception for it.
    let ids: Vec<Uuid> = ids.iter().copied().filter(|id| !id.is_nil()).collect();
    if ids.is_empty() {
        return None;
    }
    let (waiter, answer) = oneshot::channel();
    let request = probe::request_by_id(ids.iter().map(|id| id.into_bytes()));
    out.probe_with(request, ctx.now, Probe::Topics(waiter));
    Some(answer)
}

/// Looks up the unknown topics among `names` like [`by_id`], but only while the control plane
/// cannot.
pub(crate) fn by_name<S>(
    names: &[Arc<str>],
    ctx: &Context,
    out: &mut impl Outbox<S>,
) -> Option<oneshot::Receiver<()>> {
    let cluster = &ctx.shared.cluster;
    if !cluster.is_degraded() {
        return None;
    }
    let unknown = names.iter().filter(|name| cluster.topic(name).is_none());
    let unknown: Vec<&str> = unknown.map(|name| &**name).collect();
    if unknown.is_empty() {
        return None;
    }
    let (waiter, answer) = oneshot::channel();
    out.probe(&unknown, ctx.now, Probe::Topics(waiter));
    Some(answer)
}

/// Looks up the ids that this connection's Fetch or ShareFetch requests could not resolve. Call it
/// before the request is queued: the broker responds in order, so the names are then known when the
/// records arrive.
pub(crate) fn before_fetch<S>(ctx: &mut Context, out: &mut impl Outbox<S>) {
    let ids = ctx
        .topics
        .take_unknown_ids(ctx.now, CONSUMER_LOOKUP_INTERVAL);
    if !ids.is_empty() {
        drop(by_id(&ids, ctx, out));
    }
}

/// Delays `work` until a lookup has been answered.
pub(crate) fn after<T: 'static>(
    lookup: Option<oneshot::Receiver<()>>,
    work: Pin<Box<dyn Future<Output = T> + Send>>,
) -> Pin<Box<dyn Future<Output = T> + Send>> {
    let Some(answer) = lookup else {
        return work;
    };
    Box::pin(async move {
        // The lookup is a request in flight, so the connection's timeouts apply.
        let _ = answer.await;
        work.await
    })
}
