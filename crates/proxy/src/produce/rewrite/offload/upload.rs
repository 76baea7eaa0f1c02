//! Uploads the selected values of a batch, and puts their tickets into it.

use std::sync::Arc;
use std::time::Instant;

use sizegate_store::Failure;
use sizegate_telemetry::Fault;
use tokio::sync::OwnedSemaphorePermit;

use super::failure::{no_memory, transient};
use super::plan::Selection;
use crate::cpu::{CpuShare, Role};
use crate::produce::rewrite::Rewriter;
use crate::produce::rewrite::plan::Obstacle;
use crate::produce::state::{Moved, Rewrite, ToRewrite};

/// The values to upload from one batch.
pub(crate) struct Upload {
    pub(super) selection: Selection,
    pub(super) permit: Arc<OwnedSemaphorePermit>,
}

/// Uploads the values concurrently, and returns the batch with their tickets. The uploads are
/// cancelled at the deadline.
pub(crate) async fn upload(
    rewriter: &Rewriter,
    cpu: &CpuShare,
    batch: &Arc<ToRewrite>,
    upload: Upload,
    deadline: Instant,
) -> Result<Rewrite, Obstacle> {
    let shared = &rewriter.shared;
    let selection = &upload.selection;
    let (claims, offloading) = shared
        .claims
        .as_ref()
        .zip(batch.topic.policy.offload.as_ref())
        .ok_or(Obstacle::NothingToOffload)?;
    let header = selection.open.header().write();
    let uploads = selection.values.claims.iter().map(|claim| {
        // A client resends a batch with the same header, which includes its timestamps, sequence
        // and CRC.
        let record = [
            &header[..],
            &batch.partition.to_be_bytes(),
            &claim.record.to_be_bytes(),
        ]
        .concat();
        let upload = sizegate_store::Upload {
            issuer: Arc::clone(&selection.issuer),
            value: selection.open.records().slice(claim.value.clone()),
            content_type: claim.content_type.clone(),
            form: selection.values.form,
            renew_after: offloading.claims.renew_after,
            lease: Box::new((Arc::clone(&rewriter.lease), Arc::clone(&upload.permit))),
        };
        (upload, record)
    });
    let uploading = claims
        .handle()
        .offload_batch(selection.store, uploads.collect());
    let uploaded = tokio::time::timeout_at(deadline.into(), uploading)
        .await
        .map_err(|_| {
            transient(
                Fault::Store(selection.store),
                "Timeout",
                "the upload did not finish within the client's request timeout",
            )
        })?
        .unwrap_or_else(|_| Err(Failure::stopped("the process is shutting down")))
        .map_err(|failure| Obstacle::NotStored(Fault::Store(selection.store), failure))?;
    let sizes = selection
        .values
        .claims
        .iter()
        .map(|claim| claim.value.len());
    shared
        .offload_log
        .log_if_too_large_for_consumers(&batch.topic.name, sizes.max().unwrap_or(0) as u64);
    let (tickets, new_objects): (Vec<_>, Vec<_>) = uploaded
        .into_iter()
        .map(|value| (value.ticket, value.new_object))
        .unzip();
    // Real tickets can compress slightly worse than their placeholders, so the part is judged
    // again.
    let job = rewriter.job(batch);
    let cpu = cpu.with(cpu.workspace.without_waiting());
    let rewriting = cpu.run(Role::Producer, job.records.len() as u64, move |scratch| {
        let upload = &upload;
        upload.selection.rewrite(&job, &tickets, scratch)
    });
    let mut rewrite = rewriting.await.map_err(no_memory)??;
    if let Moved::Values(offloaded) = &mut rewrite.moved {
        offloaded.new_objects = new_objects.into_iter().flatten().collect();
    }
    Ok(rewrite)
}
