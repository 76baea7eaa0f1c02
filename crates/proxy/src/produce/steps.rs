//! Runs a queued request's next step in the background of its connection.
//!
//! Invariant: a step owns its request while it runs, and returns it with the results. No step waits for the memory
//! budget or for another request.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sizegate_store::Failure;
use sizegate_ticket::FailureClass;
use tokio::sync::oneshot;

use super::decode_pool;
use super::inspect::{Decoded, DeferredDecode, inspect_deferred};
use super::lookups::ask;
use super::offload::{Permissions, plan, upload, verify};
use super::response::ForwardedProduce;
use super::state::{ClusterQuery, OffloadState, PendingProduce, Step, ToOffload, Work};
use crate::budget::Lease;
use crate::handshake::topic_lookup;
use crate::pipeline::{Context, Denials, Outbox};
use crate::shared::Shared;

/// A running step, which yields its request when it is done.
pub(crate) type RunningStep = Pin<Box<dyn Future<Output = PendingProduce> + Send>>;

/// The timeout for a check. It is below the 30 s request timeout of most clients.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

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
    let Step::Run(Work::Plan(wanted)) = step else {
        let lookup = match &step {
            Step::Query(ClusterQuery::Ids(ids)) => topic_lookup::by_id(ids, ctx, out),
            Step::Query(ClusterQuery::Names(names)) => topic_lookup::by_name(names, ctx, out),
            _ => None,
        };
        return topic_lookup::after(lookup, run_step(&ctx.shared, ctx.node_id, step, pending));
    };
    match permissions.check_write_access(&wanted, ctx, out) {
        None => run_step(
            &ctx.shared,
            ctx.node_id,
            Step::Run(Work::Plan(wanted)),
            pending,
        ),
        Some(check) => Box::pin(plan_after(
            check,
            Arc::clone(&ctx.shared),
            ctx.node_id,
            wanted,
            pending,
        )),
    }
}

/// Starts the next step of a request to the broker `node_id`.
fn run_step(
    shared: &Arc<Shared>,
    node_id: Option<i32>,
    step: Step,
    mut pending: PendingProduce,
) -> RunningStep {
    let shared = Arc::clone(shared);
    Box::pin(async move {
        match step {
            Step::Query(query) => ask(&shared, node_id, query, &mut pending.inputs).await,
            Step::Run(work) => run_work(&shared, work, &mut pending).await,
            Step::Done => {}
        }
        pending
    })
}

async fn run_work(shared: &Shared, work: Work, pending: &mut PendingProduce) {
    match work {
        Work::Decode(decodes) => {
            let (frame, lease) = (pending.frame.clone(), std::mem::take(&mut pending.lease));
            let (inspected, lease) = decode(shared, frame, decodes, lease).await;
            pending.inputs.add_inspected(inspected);
            pending.lease = lease;
        }
        Work::Verify(to_verify) => verify(shared, pending, to_verify).await,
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

/// Waits for a check, then plans the batches that it permits.
async fn plan_after(
    check: oneshot::Receiver<Denials>,
    shared: Arc<Shared>,
    node_id: Option<i32>,
    mut wanted: Vec<ToOffload>,
    mut pending: PendingProduce,
) -> PendingProduce {
    let denials = tokio::time::timeout(CHECK_TIMEOUT, check).await;
    let mut withheld = Vec::new();
    wanted.retain(|batch| {
        let state = match &denials {
            Ok(Ok(denials)) => match denials.get(&batch.topic.name) {
                Some(error_code) => OffloadState::Unauthorized(*error_code),
                None => return true,
            },
            Ok(Err(_)) | Err(_) => OffloadState::Failed(Failure::new(
                FailureClass::Transient,
                "PermissionUnknown",
                "the broker did not report the client's permissions in time",
            )),
        };
        withheld.push((batch.partition_entry, state));
        false
    });
    if !wanted.is_empty() {
        pending = run_step(&shared, node_id, Step::Run(Work::Plan(wanted)), pending).await;
    }
    let offload = pending.inputs.offload.get_or_insert_default();
    offload.states.extend(withheld);
    pending
}
