//! Runs a queued request's next step in the background of its connection.
//!
//! Invariant: a step owns its request while it runs, and returns it with the results. No step waits for another
//! request, or for memory that requests could hold forever.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use super::divert::divert;
use super::inspect::{DeferredDecode, inspect_deferred};
use super::lookups::ask;
use super::offload::{plan, upload, verify};
use super::permissions::{Permissions, authorize};
use super::response::ForwardedProduce;
use super::state::{ClusterQuery, PendingProduce, Step, Work};
use crate::cpu::{CpuShare, Role};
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
    let (shared, cpu, node_id) = (Arc::clone(&ctx.shared), ctx.cpu.clone(), ctx.node_id);
    let client_id =
        matches!(step, Step::Run(Work::Divert(_))).then(|| ctx.client.client_id_text().to_owned());
    Box::pin(async move {
        match step {
            Step::Query(query) => ask(&shared, node_id, query, &mut pending.inputs).await,
            Step::Run(work) => run_work(&shared, &cpu, work, client_id, &mut pending).await,
            Step::Authorize(_) | Step::Done => {}
        }
        pending
    })
}

async fn run_work(
    shared: &Shared,
    cpu: &CpuShare,
    work: Work,
    client_id: Option<String>,
    pending: &mut PendingProduce,
) {
    match work {
        Work::Decode(decodes) => decode(shared, cpu, pending, decodes).await,
        Work::Verify(to_verify) => verify(shared, cpu, pending, to_verify).await,
        Work::Divert(to_divert) => {
            divert(
                shared,
                cpu,
                pending,
                to_divert,
                client_id.unwrap_or_default(),
            )
            .await
        }
        Work::Plan(to_offload) => plan(shared, cpu, pending, to_offload).await,
        Work::Upload(entries) => upload(shared, cpu, pending, entries).await,
    }
}

/// Decodes on another thread, which keeps the frame's memory until it has stopped.
async fn decode(
    shared: &Shared,
    cpu: &CpuShare,
    pending: &mut PendingProduce,
    decodes: Vec<DeferredDecode>,
) {
    let bytes = decodes
        .iter()
        .map(|decode| decode.work_bytes(&pending.frame));
    let bytes = bytes.fold(0, u64::saturating_add);
    let lease = Arc::new(std::mem::take(&mut pending.lease));
    let job = (
        pending.frame.clone(),
        decodes.clone(),
        Arc::clone(&shared.cpu),
        Arc::clone(&lease),
    );
    let decoding = cpu.run(Role::Producer, bytes, move |scratch| {
        let (frame, decodes, cpu, _lease) = &job;
        inspect_deferred(frame, decodes, (cpu, scratch))
    });
    let failed = |error| decodes.iter().map(|decode| decode.failed(error)).collect();
    pending
        .inputs
        .add_inspected(decoding.await.unwrap_or_else(failed));
    pending.lease = Arc::into_inner(lease).unwrap_or_default();
}
