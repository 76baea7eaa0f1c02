//! Executes the moves that `claim gc` has planned.
//!
//! Invariant: no move brings back an erased value. `claim erase` writes its marker before it
//! deletes, and a move reads the marker after it copies. Either the erasure deletes the copy, or
//! the move sees the marker and deletes it. [`Store::put_into_trash`] does that itself, and this
//! module does it for restores.

use std::time::{Duration, SystemTime};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use sizegate_protocol::text::{counted, grouped};
use sizegate_store::{Failure, MoveOutcome, ObjectInfo, Store};
use sizegate_ticket::{ObjectKey, StoreKind};

use crate::cli::claim::ClaimContext;
use crate::cli::claim::progress::ProgressLine;

/// The number of failures after which no further moves are started.
const MAX_FAILURES: usize = 20;

/// The action to take on an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GcAction {
    IntoTrash,
    Restore,
    Remove,
}

pub(super) struct PlannedStep {
    pub step: GcAction,
    pub topic: String,
    pub store: StoreKind,
    pub object_key: ObjectKey,
    pub listed: ObjectInfo,
}

/// The actual or predicted result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepOutcome {
    Done(MoveOutcome),
    /// The object was left over from an erasure, so it is deleted instead of moved.
    Erased,
    /// The object was left over from an erasure, and this run deletes nothing.
    Withheld,
}

/// Runs steps, or predicts their results.
pub(super) struct Executor<'a> {
    pub context: &'a ClaimContext<'a>,
    pub applies: bool,
    pub may_delete: bool,
}

impl Executor<'_> {
    /// Passes the result of each step to `count`. Returns the failures, each with its object key.
    pub(super) async fn run(
        &self,
        steps: Vec<PlannedStep>,
        progress: &mut ProgressLine,
        mut count: impl FnMut(&PlannedStep, StepOutcome),
    ) -> Vec<(String, Failure)> {
        let all = steps.len() as u64;
        let mut steps = steps.into_iter();
        let mut moving = FuturesUnordered::new();
        let mut failures = Vec::new();
        let mut done = 0u64;
        loop {
            while moving.len() < sizegate_store::MAX_COMMAND_REQUESTS
                && failures.len() < MAX_FAILURES
            {
                let Some(planned) = steps.next() else { break };
                moving.push(async move {
                    let outcome = self.execute(&planned).await;
                    (planned, outcome)
                });
            }
            let Some((planned, outcome)) = moving.next().await else {
                return failures;
            };
            match outcome {
                Ok(outcome) => count(&planned, outcome),
                Err(failure) => failures.push((planned.listed.key, failure)),
            }
            done = done.saturating_add(1);
            progress.update(|| format!("{} of {} moved", grouped(done), counted(all, "object")));
        }
    }

    async fn execute(&self, planned: &PlannedStep) -> Result<StepOutcome, Failure> {
        let store = self.context.stores.get(planned.store)?;
        let key = &planned.object_key;
        let listed = &planned.listed;
        match planned.step {
            GcAction::Restore => self.restore(store, planned).await,
            _ if !self.applies => Ok(StepOutcome::Done(MoveOutcome::Moved)),
            GcAction::Remove => store
                .remove_from_trash(key, listed)
                .await
                .map(StepOutcome::Done),
            GcAction::IntoTrash => store
                .put_into_trash(key, listed)
                .await
                .map(StepOutcome::Done),
        }
    }

    async fn restore(&self, store: &Store, planned: &PlannedStep) -> Result<StepOutcome, Failure> {
        let key = &planned.object_key;
        // A copy in the trash has the time of its move, and only objects older than `renew_after`
        // are moved. A copy that appeared soon after an erasure therefore holds the erased value,
        // not one that was produced again. The other half of that time allows for clock skew.
        let min_age = self.context.claim.renew_after().checked_div(2);
        let written = min_age.and_then(|age| planned.listed.written.checked_sub(age));
        let written = written.unwrap_or(SystemTime::UNIX_EPOCH);
        if is_erased_by(store, key, written).await? {
            if !self.may_delete {
                return Ok(StepOutcome::Withheld);
            }
            if self.applies {
                store.delete(&key.in_trash()).await?;
            }
            return Ok(StepOutcome::Erased);
        }
        if !self.applies {
            return Ok(StepOutcome::Done(MoveOutcome::Moved));
        }
        let moved = store.restore(key).await;
        if !matches!(moved, Ok(MoveOutcome::Written)) && is_erased_by(store, key, written).await? {
            // A producer may have reused the restored object, so the marker must cover its ticket
            // too.
            store.erase(key, None).await?;
            return Ok(StepOutcome::Erased);
        }
        moved.map(StepOutcome::Done)
    }
}

/// Returns whether an erasure covers the value that was written to this key at that time.
async fn is_erased_by(
    store: &Store,
    key: &ObjectKey,
    written: SystemTime,
) -> Result<bool, Failure> {
    let since_epoch = written.duration_since(SystemTime::UNIX_EPOCH);
    let through = store.erased_through(key).await?.map(Duration::from_millis);
    Ok(through.is_some_and(|through| since_epoch.unwrap_or_default() <= through))
}
