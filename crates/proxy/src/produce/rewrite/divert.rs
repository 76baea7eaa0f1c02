//! The `divert` action: plans copies of a batch's oversized records and parts with the others, and
//! writes the copies.
//!
//! After a failed write the batch is refused, so a retry by the client can at worst duplicate a
//! copy.

mod destination;
mod divide;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod placeholder;
mod split;
mod trailer;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use sizegate_cluster::WriteError;
use sizegate_protocol::vocabulary::Codec;
use sizegate_protocol::vocabulary::trailer::MAX_TRAILER_BYTES;
use sizegate_protocol::wire::splice::chain_bytes;
use sizegate_ticket::RewriteError;
use tokio::time::timeout_at;

use self::destination::destination;
use self::split::split;
use self::trailer::Attribution;
use super::plan::{Effect, Obstacle, Plan};
use super::{Rewriter, Turn};
use crate::cpu::Role;
use crate::memory::budget::{Lease, NoMemory, UNRESERVED_BYTES};
use crate::memory::pool::to_usize;
use crate::produce::state::{DivertError, Moved, Rewrite, ToRewrite};

/// The batches for a side topic, and the memory of the whole plan.
pub(crate) struct Copies {
    batches: Vec<Vec<Bytes>>,
    memory: Arc<Lease>,
}

/// The state that the diverted batches of one request share.
pub(super) struct Diverter {
    /// The transient errors by side topic. A request waits for a failing side topic only once.
    failures: BTreeMap<Option<Arc<str>>, DivertError>,
    /// The room for parts in the backlog. They are usually about as large as the batches that they
    /// replace.
    unreserved_bytes: usize,
    /// The size of the parts beyond that. Records can compress much worse apart than together.
    grown_bytes: u64,
}

impl Diverter {
    pub(super) fn new(frame_bytes: usize) -> Self {
        Self {
            failures: BTreeMap::new(),
            unreserved_bytes: frame_bytes.saturating_mul(2).max(UNRESERVED_BYTES),
            grown_bytes: 0,
        }
    }

    /// Returns the result of work that had a deadline, and remembers a transient error.
    fn finish<T, E>(
        &mut self,
        batch: &ToRewrite,
        result: Result<Result<T, Obstacle>, E>,
    ) -> Result<T, Obstacle> {
        let timed_out =
            || DivertError::Transient("the client's request timeout has passed".to_owned());
        let result = result.unwrap_or_else(|_| Err(timed_out().into()));
        if let Err(Obstacle::Divert(error)) = &result
            && error.is_transient()
        {
            self.failures
                .insert(batch.topic.policy.side_topic.clone(), error.clone());
        }
        result
    }
}

/// Plans the copies and the parts of a batch.
pub(super) async fn plan(
    rewriter: &Rewriter,
    turn: &mut Turn,
    batch: &Arc<ToRewrite>,
) -> Result<Plan, Obstacle> {
    if turn.diverter.grown_bytes > rewriter.shared.memory.pools.max_rewritten_bytes {
        return Err(NoMemory::Unavailable.into());
    }
    let planned = timeout_at(
        turn.deadline.into(),
        reserve_and_split(rewriter, turn, batch),
    )
    .await;
    turn.diverter.finish(batch, planned)
}

async fn reserve_and_split(
    rewriter: &Rewriter,
    turn: &Turn,
    batch: &Arc<ToRewrite>,
) -> Result<Plan, Obstacle> {
    let shared = &rewriter.shared;
    let facts = &batch.measured.facts;
    let to = match turn.diverter.failures.get(&batch.topic.policy.side_topic) {
        Some(error) => Err(error.clone()),
        None => destination(rewriter, &turn.settings, batch).await,
    };
    let mut cpu = turn.cpu.clone();
    let mut last_error = None;
    if sizegate_policy::is_record_at_fault(&batch.violation, facts) {
        let to = to.as_ref().map_err(DivertError::clone)?;
        last_error = shared.side_writer.last_error(&to.topic, batch.partition);
    }
    // A batch for a failing side topic does not wait for memory.
    if last_error.is_some() {
        cpu.workspace = cpu.workspace.without_waiting();
    }
    let budget = &shared.budget;
    let max_bytes = shared.memory.pools.max_rewritten_bytes;
    let opened_bytes = rewriter.job(batch).opened_bytes(&cpu, max_bytes).await?;
    if opened_bytes == 0 && facts.codec != Some(Codec::None) {
        return Err(DivertError::NoMemory.into());
    }
    // `split` fails if the added headers exceed `max_bytes`.
    let bytes_for = |copies: u64| {
        let added_bytes = copies.saturating_mul(MAX_TRAILER_BYTES).min(max_bytes);
        to_usize(opened_bytes.saturating_mul(2).saturating_add(added_bytes))
    };
    // The estimate assumes that every record is diverted and that none compresses. Its part above
    // the workspace counts as backlog, because refusing such a batch would lose records that almost
    // always fit.
    let needed_bytes = bytes_for(facts.records.unsigned_abs().into());
    let reserved_bytes = needed_bytes
        .min(budget.max_rewriting_bytes())
        .min(budget.max_work_bytes(cpu.workspace));
    let memory = budget.reserve_work(cpu.workspace, reserved_bytes).await;
    let mut memory =
        memory.map_err(|error| last_error.map_or(DivertError::from(error), DivertError::from))?;
    memory.join(budget.charge(needed_bytes.saturating_sub(reserved_bytes)));
    let mut memory = Arc::new(memory);

    cpu.workspace = cpu.workspace.after(reserved_bytes);
    let job = rewriter.job(batch);
    let lease = Arc::clone(&memory);
    let attribution = Attribution::new(shared, &rewriter.client);
    let splitting = cpu.run(Role::Producer, facts.wire_bytes, move |scratch| {
        let _lease = &lease;
        split(&job, &to, &attribution, scratch)
    });
    let (rewrite, batches) = splitting.await??;
    // The copies may wait long for the side topic, and their number is now known.
    if let Some(memory) = Arc::get_mut(&mut memory) {
        memory.shrink_to(bytes_for(rewrite.moved.copied().len() as u64));
    }
    let effect = Effect::Copy(Copies { batches, memory });
    Ok(Plan { rewrite, effect })
}

/// Writes the copies, and returns the memory of the parts once they are acknowledged.
pub(super) async fn write(
    rewriter: &Rewriter,
    turn: &mut Turn,
    batch: &ToRewrite,
    copies: Copies,
    rewrite: &Rewrite,
) -> Result<Lease, Obstacle> {
    let shared = &rewriter.shared;
    let Copies { batches, memory } = copies;
    if let Moved::Records(diverted) = &rewrite.moved {
        let writing = shared.side_writer.write(
            &diverted.side_topic,
            batch.partition,
            batches,
            Arc::clone(&memory),
        );
        let written = timeout_at(turn.deadline.into(), writing).await;
        turn.diverter
            .finish(batch, written.map(|written| Ok(written?)))?;
    }
    let first = rewrite.first.iter().map(|part| part.batch.len());
    let bytes = first
        .chain(rewrite.later.iter().map(|part| chain_bytes(part)))
        .sum();
    if let Some(left_bytes) = turn.diverter.unreserved_bytes.checked_sub(bytes) {
        turn.diverter.unreserved_bytes = left_bytes;
        return Ok(shared.budget.charge(bytes));
    }
    turn.diverter.grown_bytes = turn.diverter.grown_bytes.saturating_add(bytes as u64);
    let mut memory = Arc::into_inner(memory).unwrap_or_default();
    memory.shrink_to(bytes);
    turn.cpu.workspace = turn.cpu.workspace.after(memory.bytes());
    Ok(memory)
}

impl From<NoMemory> for DivertError {
    fn from(error: NoMemory) -> Self {
        match error {
            NoMemory::NeverFits => Self::NoMemory,
            NoMemory::Unavailable => Self::NoFreeMemory,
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

impl From<RewriteError> for DivertError {
    fn from(_: RewriteError) -> Self {
        Self::Unreadable
    }
}
