//! Runs a queued request's next step in the background of its connection.
//!
//! Invariant: a step owns its request while it runs, and returns it with the results. No step waits for the memory
//! budget or for another request.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;

use super::decode_pool;
use super::divert::divert;
use super::inspect::{Decoded, DeferredDecode, inspect_deferred};
use super::lookups::ask;
use super::offload::{plan, upload, verify};
use super::permissions::{Permissions, authorize};
use super::response::ForwardedProduce;
use super::state::{ClusterQuery, PendingProduce, Step, Work};
use crate::budget::Lease;
use crate::handshake::topic_lookup;
use crate::pipeline::{Context, Outbox};
use crate::shared::Shared;

/// A running step, which yields its request when it is done.
pub(crate) type RunningStep = Pin<Box<dyn Future<Output = PendingProduce> + Send>>;

/// Starts a request's next step, without the uploads that the client has no permission for.
pub(crate) fn start_step(
    permissions: &mut Permissions,
    mut step: Step,
    mut pending: PendingProduce,
    ctx: &Context,
    out: &mut impl Outbox<ForwardedProduce>,
) -> RunningStep {
    if let Step::Run(Work::Upload(entries)) = &mut step {
        permissions.withhold_denied(entries, &mut pending);
    }
    let lookup = match step {
        Step::Authorize(topics) => return authorize(topics, pending, ctx, out),
        Step::Query(ClusterQuery::Ids(ref ids)) => topic_lookup::by_id(ids, ctx, out),
        Step::Query(ClusterQuery::Names(ref names)) => topic_lookup::by_name(names, ctx, out),
        _ => None,
    };
    topic_lookup::after(lookup, run_step(ctx, step, pending))
}

/// Starts a step that needs nothing from the connection.
fn run_step(ctx: &Context, step: Step, mut pending: PendingProduce) -> RunningStep {
    let (shared, node_id) = (Arc::clone(&ctx.shared), ctx.node_id);
    let client_id =
        matches!(step, Step::Run(Work::Divert(_))).then(|| ctx.client.client_id_text().to_owned());
    Box::pin(async move {
        match step {
            Step::Query(query) => ask(&shared, node_id, query, &mut pending.inputs).await,
            Step::Run(work) => run_work(&shared, work, client_id, &mut pending).await,
            Step::Authorize(_) | Step::Done => {}
        }
        pending
    })
}

async fn run_work(
    shared: &Shared,
    work: Work,
    client_id: Option<String>,
    pending: &mut PendingProduce,
) {
    match work {
        Work::Decode(decodes) => {
            let (frame, lease) = (pending.frame.clone(), std::mem::take(&mut pending.lease));
            let (inspected, lease) = decode(shared, frame, decodes, lease).await;
            pending.inputs.add_inspected(inspected);
            pending.lease = lease;
        }
        Work::Verify(to_verify) => verify(shared, pending, to_verify).await,
        Work::Divert(to_divert) => {
            divert(shared, pending, to_divert, client_id.unwrap_or_default()).await
        }
        Work::Plan(to_offload) => plan(shared, pending, to_offload).await,
        Work::Upload(entries) => upload(shared, pending, entries).await,
    }
}

/// Decodes on another thread. A decode that has started cannot be cancelled, so the task owns its permit and the frame's
/// memory lease.
async fn decode(
    shared: &Shared,
    frame: Bytes,
    decodes: Vec<DeferredDecode>,
    lease: Lease,
) -> (Vec<Decoded>, Lease) {
    let permit = Arc::clone(&shared.decoding).acquire_owned().await;
    let memory = Arc::clone(&shared.budget);
    let decoding = decode_pool::run(move || {
        let inspected = inspect_deferred(&frame, &decodes, &memory);
        drop(permit);
        (inspected, lease)
    });
    decoding.await.unwrap_or_default()
}
