//! Uploads the planned values of a request, and replaces the placeholders with their tickets.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use sizegate_config::StoreFailureAction;
use sizegate_store::{Failure, NewObject, Upload};
use sizegate_ticket::{FailureClass, SignedTicket, offload};

use crate::claims::Claims;
use crate::cpu::{CpuShare, Role};
use crate::produce::rewrite::{adopt_frame, replace_records};
use crate::produce::state::{OffloadState, Original, PendingProduce, PlannedBatch};
use crate::shared::Shared;

/// Uploads the values of these entries concurrently, and replaces the request's frame with one that has their tickets.
pub(crate) async fn upload(
    shared: &Shared,
    cpu: &CpuShare,
    pending: &mut PendingProduce,
    entries: Vec<usize>,
) {
    let Some(offload_state) = pending.progress.offload.as_mut() else {
        return;
    };
    // From here on no placeholder is forwarded, whatever goes wrong.
    offload_state.is_over = true;
    let (Some(claims), Some(original)) = (&shared.claims, pending.original.take()) else {
        return;
    };
    let uploads = entries.into_iter().filter_map(|entry| {
        let Some(OffloadState::Planned(planned)) = offload_state.states.remove(&entry) else {
            return None;
        };
        Some(upload_batch(claims, entry, planned, &original))
    });
    let uploads: Vec<_> = uploads.collect();
    let uploaded = join_all(uploads).await;
    for (_, planned, _) in uploaded.iter().filter(|(.., tickets)| tickets.is_ok()) {
        let sizes = planned.plan.claims.iter().map(|claim| claim.value.len());
        let largest_bytes = sizes.max().unwrap_or(0) as u64;
        shared
            .offload_log
            .log_if_too_large_for_consumers(&planned.topic.name, largest_bytes);
    }
    let refused = offload_state
        .states
        .iter()
        .filter_map(|(entry, state)| match state {
            OffloadState::Planned(planned) => Some((*entry, planned.placeholders.clone())),
            _ => None,
        });
    let mut replacements: BTreeMap<usize, Vec<Bytes>> = refused.collect();
    let version = pending.head.api_version;
    let Original {
        frame,
        memory,
        acks,
        ..
    } = original;
    let bytes = frame.len() as u64;
    let work = move || {
        let mut states = BTreeMap::new();
        for (entry, planned, tickets) in uploaded {
            let state = finish_batch(*planned, tickets, acks, entry, &mut replacements);
            states.insert(entry, state);
        }
        let rewritten = replace_records(&frame, version, &replacements);
        drop((frame, memory));
        (states, rewritten)
    };
    if let Some((states, Some(frame))) = cpu.run_once(Role::Producer, bytes, work).await {
        offload_state.states.extend(states);
        pending.frame = frame;
        pending.progress.forget_inspected();
        adopt_frame(shared, pending);
    }
    // Otherwise the frame still contains placeholders, and their batches are refused.
}

type Tickets = Result<Issued, Failure>;

/// The tickets of a batch, and those of their objects that did not exist before.
#[derive(Default)]
struct Issued {
    tickets: Vec<SignedTicket>,
    new_objects: Vec<Arc<NewObject>>,
}

/// Starts the uploads of a batch. The returned future waits for them until the deadline, and then cancels them.
fn upload_batch(
    claims: &Claims,
    entry: usize,
    planned: Box<PlannedBatch>,
    original: &Original,
) -> impl Future<Output = (usize, Box<PlannedBatch>, Tickets)> + use<> {
    let offloading = planned.topic.policy.offload.as_ref();
    let renew_after = offloading.map_or(Duration::ZERO, |offload| offload.claims.renew_after);
    let header = planned.batch.header().write();
    let uploads = planned.plan.claims.iter().map(|claim| {
        // A client resends a batch with the same header, which includes its timestamps, sequence and CRC.
        let record = [
            &header[..],
            &planned.partition.to_be_bytes(),
            &claim.record.to_be_bytes(),
        ]
        .concat();
        let upload = Upload {
            issuer: Arc::clone(&planned.issuer),
            value: planned.batch.records().slice(claim.value.clone()),
            content_type: claim.content_type.clone(),
            form: planned.plan.form,
            renew_after,
            lease: Box::new(Arc::clone(&original.memory)),
        };
        (upload, record)
    });
    let started = claims
        .handle()
        .offload_batch(planned.store, uploads.collect());
    let deadline = original.deadline;
    async move {
        let all = tokio::time::timeout_at(deadline.into(), started).await;
        let tickets = match all {
            Err(_) => Err(Failure::new(
                FailureClass::Transient,
                "Timeout",
                "the upload did not finish within the client's request timeout",
            )),
            Ok(Err(_)) => Err(Failure::stopped("the process is shutting down")),
            Ok(Ok(all)) => all.map(|all| {
                let mut issued = Issued::default();
                for offloaded in all {
                    issued.tickets.push(offloaded.uploaded.ticket);
                    issued.new_objects.extend(offloaded.new_object);
                }
                issued
            }),
        };
        (entry, planned, tickets)
    }
}

/// Returns a batch's state after its uploads have ended, and adds its new records to `replacements`.
fn finish_batch(
    planned: PlannedBatch,
    tickets: Tickets,
    acks: i16,
    entry: usize,
    replacements: &mut BTreeMap<usize, Vec<Bytes>>,
) -> OffloadState {
    let PlannedBatch {
        topic,
        batch,
        plan,
        placeholders,
        ..
    } = planned;
    let rewritten = tickets.and_then(|issued| {
        offload(&batch, &plan, &issued.tickets)
            .map(|chain| (chain, issued.new_objects))
            .map_err(|error| Failure::new(FailureClass::Config, "Rewrite", error))
    });
    match rewritten {
        Ok((chain, new_objects)) => {
            replacements.insert(entry, chain);
            new_objects.iter().for_each(|object| object.keep());
            OffloadState::Done {
                topic: Arc::clone(&topic.name),
                records: plan.claims.len() as u64,
                bytes: plan.value_bytes(),
                created: new_objects.len() as u64,
            }
        }
        Err(failure) => {
            let on_failure = topic
                .policy
                .offload
                .as_ref()
                .map_or(StoreFailureAction::Refuse, |offload| {
                    offload.on_store_failure
                });
            let state = OffloadState::failed(failure, on_failure, acks);
            // An inline batch needs no replacement, because the frame is rebuilt from the original.
            if !matches!(state, OffloadState::Inline(_)) {
                replacements.insert(entry, placeholders);
            }
            state
        }
    }
}
