//! Stage 4: plans the rewriting of each batch that its rule can fix, and then executes that plan.
//!
//! ```text
//! ToRewrite ─► plan ─► Plan { parts, effect } ─► execute ─► Outcome::Rewritten
//!               └────────────► Obstacle ◄───────────┘  ───► the outcome of the client's own batch
//! ```
//!
//! Invariants: planning writes nothing, and judges every part as it would a client's batch. Only a
//! complete plan is executed, and its parts are forwarded only after its effect is acknowledged.
//! Observe mode and dry runs stop after planning.

mod divert;
mod offload;
pub(super) mod plan;
mod settings;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use sizegate_config::StoreFailureAction;
use sizegate_protocol::vocabulary::Action;
use tokio::sync::{Mutex, MutexGuard};

use self::divert::Diverter;
#[cfg(feature = "fuzzing")]
pub use self::divert::fuzzing;
#[cfg(test)]
pub(super) use self::offload::select_values;
pub(super) use self::offload::verify;
use self::plan::{Effect, Job, Obstacle};
use self::settings::Settings;
use super::deadline::{after, deadline};
use super::evaluate::{NO_MEMORY, UNAUTHORIZED};
use super::permissions::Permissions;
use super::state::{Attempt, Moved, OffloadError, Outcome, Progress, RewriteKind, ToRewrite};
use crate::client::ClientInfo;
use crate::cpu::{CpuShare, Role};
use crate::memory::budget::Lease;
use crate::shared::Shared;

/// The longest time for which observe mode may delay a request.
const MAX_OBSERVING_TIME: Duration = Duration::from_secs(1);
/// The maximum number of a request's batches that are uploaded at once.
const MAX_CONCURRENT_BATCHES: usize = 256;

/// Rewrites the batches of one request.
pub(crate) struct Rewriter {
    pub shared: Arc<Shared>,
    pub client: ClientInfo,
    /// The client's permissions; `None` in a dry run, which executes nothing.
    pub permissions: Option<Permissions>,
    pub frame: Bytes,
    /// The frame's memory. Work that can outlive the request holds a reference.
    pub lease: Arc<Lease>,
}

/// The right to have a batch open. One batch has it at a time, so a request needs no more memory
/// than its largest batch.
struct Turn {
    pub cpu: CpuShare,
    pub deadline: Instant,
    pub diverter: Diverter,
    pub settings: Settings,
}

impl Rewriter {
    /// Adds the final outcome of each batch to `progress`. Returns the memory of their parts.
    pub(crate) async fn run(
        self,
        cpu: CpuShare,
        batches: Vec<ToRewrite>,
        progress: &mut Progress,
    ) -> Lease {
        let mut deadline = deadline(batches.first().map_or(0, |batch| batch.timeout_ms));
        let is_observed = |batch: &ToRewrite| batch.topic.policy.action == Action::Observe;
        if batches.iter().all(is_observed) {
            deadline = deadline.min(after(MAX_OBSERVING_TIME));
        }
        if let Some(offloaded) = batches
            .iter()
            .find(|batch| batch.kind == RewriteKind::Offload && !is_observed(batch))
        {
            offload::confirm_cluster(&self.shared, offloaded.node_id, deadline).await;
            // Only a dry run has no `permissions`. It knows the families from the start, so it need
            // not wait for them.
            if self.permissions.is_some() {
                let _ =
                    tokio::time::timeout_at(deadline.into(), self.shared.await_families()).await;
            }
        }
        let settings = Settings::read(&self.shared, &batches, deadline).await;
        let diverter = Diverter::new(self.frame.len());
        let turn = Mutex::new(Turn {
            cpu,
            deadline,
            diverter,
            settings,
        });
        let mut batches = batches.into_iter().map(Arc::new);
        let mut running = FuturesUnordered::new();
        let mut parts_memory = Lease::default();
        loop {
            let room = MAX_CONCURRENT_BATCHES.saturating_sub(running.len());
            for batch in batches.by_ref().take(room) {
                running.push(self.rewrite(batch, &turn));
            }
            let Some((batch, outcome, memory)) = running.next().await else {
                return parts_memory;
            };
            parts_memory.join(memory);
            progress.settle(&batch, outcome);
        }
    }

    async fn rewrite(
        &self,
        batch: Arc<ToRewrite>,
        turn: &Mutex<Turn>,
    ) -> (Arc<ToRewrite>, Outcome, Lease) {
        let (outcome, memory) = match self.plan_and_execute(&batch, turn.lock().await).await {
            Ok(done) => done,
            Err(obstacle) => (self.keep(&batch, obstacle, turn).await, Lease::default()),
        };
        (batch, outcome, memory)
    }

    async fn plan_and_execute(
        &self,
        batch: &Arc<ToRewrite>,
        mut turn: MutexGuard<'_, Turn>,
    ) -> Result<(Outcome, Lease), Obstacle> {
        let plan = match batch.kind {
            RewriteKind::Divert => divert::plan(self, &mut turn, batch).await?,
            RewriteKind::Offload => offload::plan(self, &turn, batch).await?,
        };
        let mut rewrite = plan.rewrite;
        if batch.topic.policy.action == Action::Observe {
            let has_copies = !matches!(rewrite.moved, Moved::Nothing);
            let has_placeholders =
                matches!(&rewrite.moved, Moved::Records(diverted) if diverted.has_placeholders);
            return Ok((
                over(
                    batch,
                    Attempt::Observed {
                        has_copies,
                        has_placeholders,
                    },
                ),
                Lease::default(),
            ));
        }
        let Some(permissions) = &self.permissions else {
            return Ok((Outcome::Rewritten(Box::new(rewrite)), Lease::default()));
        };
        // The broker may have denied an earlier request in the meantime.
        if let Some(error_code) = permissions.denial(&batch.topic.name) {
            return Ok((Outcome::Error(error_code, UNAUTHORIZED), Lease::default()));
        }
        let memory = match plan.effect {
            Effect::Copy(copies) => divert::write(self, &mut turn, batch, copies, &rewrite).await?,
            Effect::Upload(upload) => {
                // Uploads have a pool of their own, and no order.
                let cpu = turn.cpu.clone();
                let deadline = turn.deadline;
                drop(turn);
                rewrite = offload::upload(self, &cpu, batch, *upload, deadline).await?;
                let bytes = rewrite.first.as_ref().map_or(0, |part| part.batch.len());
                self.shared.budget.charge(bytes)
            }
        };
        Ok((Outcome::Rewritten(Box::new(rewrite)), memory))
    }

    /// Returns the outcome of a batch that stays as the client sent it.
    async fn keep(
        &self,
        batch: &Arc<ToRewrite>,
        obstacle: Obstacle,
        turn: &Mutex<Turn>,
    ) -> Outcome {
        let offload_error = |error| {
            super::commit::senders::note_largest(
                &batch.topic.metrics,
                &batch.measured,
                &self.client,
            );
            Outcome::OffloadError(Arc::clone(&batch.topic), error)
        };
        let offload = batch.topic.policy.offload.as_ref();
        let on_failure = offload.map(|offload| offload.on_store_failure);
        // With `acks=0`, the client cannot be told to retry.
        let may_inline =
            on_failure == Some(StoreFailureAction::InlineIfFits) || !batch.acks.client_waits();
        let is_waived = matches!(obstacle, Obstacle::StoredUnchanged);
        // `retriable` is the error for a batch that cannot be forwarded as it is.
        let (attempt, mut retriable) = match obstacle {
            Obstacle::Over(refusal) => return *refusal,
            Obstacle::Divert(error) => return over(batch, Attempt::NotDiverted(error)),
            Obstacle::Forged(record, reason) => {
                return offload_error(OffloadError::Forged(record, reason));
            }
            Obstacle::NotStored(fault, failure) => (
                Some(Attempt::Inline(failure.clone())),
                Some(OffloadError::Failed(fault, failure)),
            ),
            Obstacle::Unread(topic) => (None, Some(OffloadError::Unread(topic))),
            Obstacle::TooLargeToOffload => (Some(Attempt::TooLargeToOffload), None),
            Obstacle::Outlives(outliving) => (Some(Attempt::Outlives(outliving)), None),
            Obstacle::NothingToOffload | Obstacle::StoredUnchanged => (None, None),
        };
        if let Some(error) = retriable.take_if(|_| !may_inline) {
            return offload_error(error);
        }
        // The batch may exceed only the offload threshold, which is not a limit.
        let job = self.job(batch);
        let turn = turn.lock().await;
        let cpu = &turn.cpu;
        let bytes = job.records.len() as u64;
        let judging = cpu.run(Role::Producer, bytes, move |scratch| {
            job.judge_reported(&job.records, scratch)
        });
        match (judging.await.unwrap_or(NO_MEMORY), retriable) {
            (outcome @ Outcome::Over(..), Some(error)) if outcome.is_refused() => {
                offload_error(error)
            }
            (Outcome::Over(measured, violation), _)
                if is_waived && !measured.topic.policy.is_inherited(&violation) =>
            {
                Outcome::Within(batch.measured.clone())
            }
            (mut outcome, _) => {
                if let Outcome::Within(measured) | Outcome::Over(measured, _) = &mut outcome {
                    measured.attempt = attempt.map(Box::new);
                }
                outcome
            }
        }
    }

    /// Returns the data for working on a batch on another thread.
    pub(crate) fn job(&self, batch: &Arc<ToRewrite>) -> Job {
        Job {
            shared: Arc::clone(&self.shared),
            batch: Arc::clone(batch),
            records: self.frame.slice(batch.records.clone()),
            _lease: Arc::clone(&self.lease),
        }
    }
}

/// Returns the outcome of a batch that keeps its violation.
fn over(batch: &ToRewrite, attempt: Attempt) -> Outcome {
    let mut measured = batch.measured.clone();
    measured.attempt = Some(Box::new(attempt));
    Outcome::Over(measured, batch.violation.clone())
}
