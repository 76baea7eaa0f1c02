//! Runs the work of a queued request's phase, called a step, in the background of its connection.
//!
//! Invariant: a step owns its request while it runs, and returns it with the results. No step waits
//! for another request, or for memory that requests could hold forever.

use std::sync::Arc;

use super::inspect::{DeferredDecode, inspect_deferred};
use super::lookups::{confirm_all, resolve_ids, resolve_names};
use super::permissions::{Permissions, authorize};
use super::response::ForwardedProduce;
use super::rewrite::Rewriter;
use super::rewrite::verify;
use super::state::{FrameLimit, PendingProduce, Phase, Resolution, RunningStep};
use super::workspace::is_trial;
use crate::cpu::{CpuShare, Role};
use crate::handshake::topic_lookup;
use crate::pipeline::{Context, Outbox};
use crate::shared::Shared;

/// Starts the work of a phase.
pub(crate) fn start_step(
    permissions: &Permissions,
    phase: Phase,
    pending: PendingProduce,
    ctx: &Context,
    out: &mut impl Outbox<ForwardedProduce>,
) -> RunningStep {
    let lookup = match phase {
        Phase::Authorizing(topics) => return authorize(topics, pending, ctx, out),
        Phase::ResolvingIds(ref ids) => topic_lookup::by_id(ids, ctx, out),
        Phase::ResolvingNames(ref names) => topic_lookup::by_name(names, ctx, out),
        _ => None,
    };
    topic_lookup::after(lookup, run_step(permissions, ctx, phase, pending))
}

/// Starts the work that needs nothing from the connection.
fn run_step(
    permissions: &Permissions,
    ctx: &Context,
    phase: Phase,
    mut request: PendingProduce,
) -> RunningStep {
    let mut workspace = request.lease.workspace(request.frame.len());
    if matches!(phase, Phase::Decoding(_) | Phase::Rewriting(_))
        && request.policy.as_deref().is_some_and(is_trial)
    {
        workspace = workspace.without_waiting();
    }
    let shared = Arc::clone(&ctx.shared);
    let cpu = ctx.cpu.with(workspace);
    let node_id = ctx.node_id;
    let client = ctx.client.clone();
    let permissions = Some(permissions.clone());
    Box::pin(async move {
        let shared = &shared;
        let cpu = &cpu;
        let pending = &mut request;
        match phase {
            Phase::ResolvingIds(ids) => {
                resolve_ids(shared, node_id, ids).await;
                pending.progress.resolution = Resolution::Ids;
            }
            Phase::ResolvingNames(names) => {
                resolve_names(shared, node_id, &names).await;
                pending.progress.resolution = Resolution::Complete;
            }
            Phase::Decoding(decodes) => decode(shared, cpu, pending, decodes).await,
            Phase::Confirming(topics) => {
                confirm_all(shared, node_id, topics, &mut pending.progress).await
            }
            Phase::Verifying(batches) => verify(shared, cpu, pending, batches).await,
            Phase::Rewriting(batches) => {
                let lease = pending.lend_lease();
                let rewriter = Rewriter {
                    shared: Arc::clone(shared),
                    client,
                    permissions,
                    frame: pending.frame.clone(),
                    lease: Arc::clone(&lease),
                };
                let parts_memory = rewriter
                    .run(cpu.clone(), batches, &mut pending.progress)
                    .await;
                pending.reclaim_lease(lease);
                pending.lease.join(parts_memory);
            }
            Phase::ReadingFrameLimit => {
                let limit = shared.cluster.read_frame_limit(node_id).await;
                pending.progress.frame_limit = limit.map_or(FrameLimit::Unknown, FrameLimit::Bytes);
            }
            Phase::Authorizing(_) | Phase::Ready => {}
        }
        request
    })
}

/// Decodes on another thread, which keeps the frame's memory until it has stopped.
async fn decode(
    shared: &Arc<Shared>,
    cpu: &CpuShare,
    pending: &mut PendingProduce,
    decodes: Vec<DeferredDecode>,
) {
    let bytes = decodes
        .iter()
        .map(|decode| decode.work_bytes(&pending.frame));
    let bytes = bytes.fold(0, u64::saturating_add);
    let lease = pending.lend_lease();
    let job = (
        pending.frame.clone(),
        decodes.clone(),
        Arc::clone(shared),
        Arc::clone(&lease),
    );
    let decoding = cpu.run(Role::Producer, bytes, move |scratch| {
        let (frame, decodes, shared, _lease) = &job;
        inspect_deferred(frame, decodes, shared, scratch)
    });
    let failed = |error| {
        decodes
            .iter()
            .map(|decode| decode.failed(&pending.frame, error))
            .collect()
    };
    pending
        .progress
        .add_inspected(decoding.await.unwrap_or_else(failed));
    pending.reclaim_lease(lease);
}
