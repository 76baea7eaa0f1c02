//! Stage 4: writes the oversized records of a batch to its side topic, and leaves the others in the request.
//!
//! Invariant: a batch is replaced only after all its copies are acknowledged. After any failure it is unchanged, so it is
//! refused, and a retry by the client can at worst duplicate a copy.

mod divide;
mod predict;
mod split;
mod trailer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use sizegate_cluster::{LimitsError, Lookup, WriteError};

use sizegate_protocol::vocabulary::Codec;
use sizegate_protocol::wire::produce::ProduceLayout;
use sizegate_protocol::wire::splice::chain_bytes;
use tokio::time::timeout_at;

pub(crate) use self::split::split;
use self::split::{Destination, Split};
pub(crate) use self::trailer::Attribution;
use self::trailer::COPY_OVERHEAD_BYTES;
use super::deadline::deadline;
use super::offload::estimate_memory;
use super::permissions::ACCESS_UNKNOWN;
use super::rewrite::{adopt_frame, replace_records};
use super::state::{Access, Diversions, DivertError, PendingProduce, ToDivert};
use crate::budget::{Lease, NoMemory, UNRESERVED_BYTES};
use crate::cpu::{CpuShare, Role};
use crate::pool::to_usize;
use crate::shared::Shared;

/// The maximum age of a side topic's cached limit.
const MAX_LIMIT_AGE: Duration = Duration::from_secs(1);

/// Diverts the oversized records of these batches, and replaces the request's frame with one that has the other records.
pub(crate) async fn divert(
    shared: &Shared,
    cpu: &CpuShare,
    pending: &mut PendingProduce,
    batches: Vec<ToDivert>,
    attributions: Vec<Attribution>,
) {
    let mut layout = ProduceLayout::default();
    // The frame has been parsed before, so this cannot fail.
    let _ = layout.read(&pending.frame, pending.head.api_version);
    let deadline = deadline(pending.arrival.ended, layout.timeout_ms);
    let deadline = predict::shorten(deadline, &batches);
    let destinations =
        batches.iter().map(
            async |batch| match pending.progress.access(&batch.topic.name) {
                Some(Access::Unknown) => Err(DivertError::Transient(ACCESS_UNKNOWN.to_owned())),
                _ => timeout_at(deadline.into(), destination(shared, batch))
                    .await
                    .map_err(|_| timed_out())?,
            },
        );
    let destinations = join_all(destinations).await;
    let (mut diversions, mut replacements) = (Diversions::new(), BTreeMap::new());
    let (mut cpu, mut failures) = (cpu.clone(), BTreeMap::new());
    // The new batches are usually about as large as those that they replace, and count as backlog.
    let mut unreserved_bytes = pending.frame.len().saturating_mul(2).max(UNRESERVED_BYTES);
    let mut grown_bytes = 0u64;
    // One batch is open at a time, so that a request needs no more memory than its largest batch.
    for ((batch, to), attribution) in batches.into_iter().zip(destinations).zip(attributions) {
        let (entry, side_topic) = (batch.partition_entry, batch.topic.policy.side_topic.clone());
        if grown_bytes > shared.memory.pools.max_rewritten_bytes {
            diversions.insert(entry, Err(NoMemory::Unavailable.into()));
            continue;
        }
        // A request waits for a failing side topic only once.
        let to = failures.get(&side_topic).cloned().map_or(to, Err);
        let diverting = divert_batch(shared, &cpu, pending, batch, to, attribution);
        let done = timeout_at(deadline.into(), diverting)
            .await
            .unwrap_or_else(|_| Err(timed_out()));
        if let Err(error @ DivertError::Transient(_)) = &done {
            failures.insert(side_topic, error.clone());
        }
        let diversion = done.map(|(split, mut memory)| {
            let batches = split.rest.iter().chain(&split.diverted.later);
            let bytes = batches.map(|batch| chain_bytes(batch)).sum();
            if let Some(left_bytes) = unreserved_bytes.checked_sub(bytes) {
                unreserved_bytes = left_bytes;
                pending.lease.join(shared.budget.charge(bytes));
            } else {
                // Records can compress much worse apart than together.
                grown_bytes = grown_bytes.saturating_add(bytes as u64);
                memory.shrink_to(bytes);
                pending.lease.join(memory);
                cpu.workspace = pending.workspace();
            }
            replacements.extend(split.rest.map(|rest| (entry, rest)));
            split.diverted
        });
        diversions.insert(entry, diversion);
    }
    if !replacements.is_empty() {
        let (frame, version) = (pending.frame.clone(), pending.head.api_version);
        let rewriting = cpu.run_once(Role::Producer, frame.len() as u64, move || {
            replace_records(&frame, version, &replacements)
        });
        if let Some(frame) = rewriting.await.flatten() {
            pending.frame = frame;
            pending.progress.forget_inspected();
            adopt_frame(shared, pending);
        } else {
            diversions
                .values_mut()
                .for_each(|diversion| *diversion = Err(DivertError::Unreadable));
        }
    }
    pending.progress.diversions = Some(Box::new(diversions));
}

fn timed_out() -> DivertError {
    DivertError::Transient("the client's request timeout has passed".to_owned())
}

impl From<NoMemory> for DivertError {
    fn from(error: NoMemory) -> Self {
        match error {
            NoMemory::NeverFits => Self::NoMemory,
            NoMemory::Unavailable => Self::Transient("there is not enough free memory".to_owned()),
        }
    }
}

impl From<WriteError> for DivertError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Refused(reason) => Self::Refused(reason),
            WriteError::Expired(reason) => Self::Transient(reason),
            error => Self::Transient(error.to_string()),
        }
    }
}

/// Splits a batch, and returns it with its memory once its copies are acknowledged.
async fn divert_batch(
    shared: &Shared,
    cpu: &CpuShare,
    pending: &PendingProduce,
    batch: ToDivert,
    to: Result<Destination, DivertError>,
    attribution: Attribution,
) -> Result<(Split, Lease), DivertError> {
    let mut last_error = None;
    if batch.has_oversized_record {
        let to = to.as_ref().map_err(DivertError::clone)?;
        last_error = shared.side_writer.last_error(&to.topic, batch.partition);
    }
    // A batch for a failing side topic does not wait for memory.
    let cpu = &cpu.with(
        last_error
            .as_ref()
            .map_or(cpu.workspace, |_| cpu.workspace.without_waiting()),
    );
    let (budget, max_bytes) = (&shared.budget, shared.memory.pools.max_rewritten_bytes);
    let (records, wire_bytes) = (
        pending.frame.slice(batch.records.clone()),
        batch.facts.wire_bytes,
    );
    // The parts of an uncompressed batch share its large records.
    let mut opened_bytes = 0;
    if batch.facts.codec != Some(Codec::None) {
        let whole = 0..records.len();
        opened_bytes = estimate_memory(cpu, &records, vec![whole], max_bytes)
            .await?
            .saturating_sub(wire_bytes);
        if opened_bytes == 0 {
            return Err(DivertError::NoMemory);
        }
    }
    // `split` fails if the added headers exceed `max_bytes`.
    let bytes_for = |copies: u64| {
        let added_bytes = copies.saturating_mul(COPY_OVERHEAD_BYTES).min(max_bytes);
        to_usize(opened_bytes.saturating_add(added_bytes))
    };
    // The estimate assumes that every record is diverted and that none compresses. Its part above the workspace counts as
    // backlog, because refusing such a batch would lose records that almost always fit.
    let needed_bytes = bytes_for(batch.facts.records.unsigned_abs().into());
    let reserved_bytes = needed_bytes
        .min(budget.max_rewriting_bytes())
        .min(budget.max_work_bytes(cpu.workspace));
    let memory = budget.reserve_work(cpu.workspace, reserved_bytes).await;
    let mut memory =
        memory.map_err(|error| last_error.map_or(DivertError::from(error), DivertError::from))?;
    memory.join(budget.charge(needed_bytes.saturating_sub(reserved_bytes)));
    let mut memory = Arc::new(memory);

    let cpu = cpu.with(cpu.workspace.after(reserved_bytes));
    let (frame, partition, lease) = (pending.frame.clone(), batch.partition, Arc::clone(&memory));
    let splitting = cpu.run(Role::Producer, wire_bytes, move |scratch| {
        let _lease = &lease;
        split(
            &frame,
            &batch,
            &to,
            &attribution,
            max_bytes,
            scratch.decoders(),
        )
    });
    let mut split = splitting.await??;
    // The copies may wait long for the side topic, and their number is now known.
    if let Some(memory) = Arc::get_mut(&mut memory) {
        memory.shrink_to(bytes_for(split.diverted.removed.len() as u64));
    }
    let copies = std::mem::take(&mut split.copies);
    if !copies.is_empty() {
        shared
            .side_writer
            .write(
                &split.diverted.side_topic,
                partition,
                copies,
                Arc::clone(&memory),
            )
            .await?;
    }
    Ok((split, Arc::into_inner(memory).unwrap_or_default()))
}

/// Looks up a batch's side topic. The producer would wait half a minute for a missing topic to appear.
pub(crate) async fn destination(
    shared: &Shared,
    batch: &ToDivert,
) -> Result<Destination, DivertError> {
    let name = batch.topic.policy.side_topic.clone().unwrap_or_default();
    if shared.cluster.lacks_login() {
        return Err(DivertError::NoLogin(name));
    }
    let unreachable = || DivertError::Transient("the cluster does not answer".to_owned());
    if shared.cluster.is_degraded() {
        return Err(unreachable());
    }
    let topic = match shared.cluster.find_topic(&name).await {
        Lookup::Found(topic) => topic,
        Lookup::Absent => return Err(DivertError::Missing(name)),
        Lookup::Hidden => return Err(DivertError::NoLogin(name)),
        Lookup::Unreachable => return Err(unreachable()),
    };
    let limit_bytes = match shared
        .cluster
        .read_limits(&topic, None, MAX_LIMIT_AGE)
        .await
    {
        Ok(limits) => limits.batch_limit().map(|(bytes, _)| bytes),
        Err(LimitsError::Gone) => return Err(DivertError::Missing(name)),
        // The broker will enforce the limit.
        Err(LimitsError::Forbidden | LimitsError::Unreachable) => None,
    };
    let destination = Destination {
        topic: name,
        limit_bytes: limit_bytes.unwrap_or(u64::MAX),
        needs_keys: false,
    };
    predict::check_write(shared, batch, destination).await
}
