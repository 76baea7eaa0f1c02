//! Predicts the verdict on a stored batch if it were produced now, without a connection.
//!
//! Invariant: the same code decides as for a client's request, but nothing is counted, logged,
//! stored or forwarded. A topic is confirmed once, and the answer holds for every dry run that
//! shares the [`ConfirmationCache`].

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use sizegate_policy::Violation;
use sizegate_protocol::inspect::{BatchMaxima, Scratch};
use sizegate_protocol::vocabulary::{Action, Gate};
use sizegate_protocol::wire::Writer;
use sizegate_protocol::wire::record_batch::{
    ATTRIBUTES_LOW_AT, BATCH_LENGTH_AT, TRANSACTIONAL_FLAG,
};

use super::evaluator::Evaluator;
use super::inspect::inspect_deferred;
use super::lookups::confirm;
use super::rewrite::Rewriter;
use super::state::{
    Access, Confirmation, FrameLimit, Moved, OffloadError, Outcome, Phase, Progress, Resolution,
};
use crate::client::ClientInfo;
use crate::memory::budget::Lease;
use crate::pipeline::Context;
use crate::shared::Shared;

/// The first version with error messages and the last that is not flexible. It identifies topics by
/// name.
const PRODUCE_VERSION: i16 = 8;
const PRODUCE_KEY: i16 = 0;
/// The maximum number of steps for one batch. A batch that needs more is left to the broker.
const MAX_STEPS: usize = 16;

/// The predicted verdict on a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PredictedVerdict {
    /// The batch is within all known limits.
    Forwarded,
    /// The batch would be refused.
    Refused,
    /// The batch exceeds a limit that is only observed.
    Observed,
    /// Some of the batch's values would be offloaded.
    Offloaded,
    /// The batch is not evaluated by size, so the broker would decide.
    LeftToBroker,
    /// Some of the batch's records would go to a side topic.
    Diverted,
}

/// The result of a dry run for one batch.
#[derive(Debug, Clone)]
pub struct DryRunResult {
    /// The predicted verdict.
    pub fate: PredictedVerdict,
    /// The first violation or, if the batch is only observed, all of them.
    pub over: Vec<Violation>,
    /// The gates at which the batch is within the limit but near it.
    pub near: Vec<Gate>,
    /// The number of records whose values would be offloaded.
    pub offloaded_records: u64,
    /// The total size of those values.
    pub offloaded_bytes: u64,
    /// Whether the batch is observed because its topic only inherits the limit, so that enforcing
    /// would forward it too.
    pub is_exempt: bool,
}

impl DryRunResult {
    const fn of(fate: PredictedVerdict) -> Self {
        Self {
            fate,
            over: Vec::new(),
            near: Vec::new(),
            offloaded_records: 0,
            offloaded_bytes: 0,
            is_exempt: false,
        }
    }
}

/// A cache of confirmed topics, shared by dry runs that must apply the same limits.
#[derive(Debug, Clone, Default)]
pub struct ConfirmationCache(Arc<Mutex<BTreeMap<Arc<str>, Confirmation>>>);

impl ConfirmationCache {
    fn get(&self, topic: &str) -> Option<Confirmation> {
        let known = self.0.lock();
        known.get(topic).copied()
    }

    /// Stores an answer and returns the one in force: the first one wins.
    fn keep(&self, topic: &Arc<str>, confirmed: Confirmation) -> Confirmation {
        let mut known = self.0.lock();
        *known.entry(Arc::clone(topic)).or_insert(confirmed)
    }
}

/// Evaluates batches as a connection would.
pub struct DryRun {
    evaluator: Evaluator,
    ctx: Context,
    confirmed: ConfirmationCache,
    scratch: Scratch,
}

impl DryRun {
    /// Creates a dry run for an anonymous client.
    pub fn new(shared: Arc<Shared>, confirmed: ConfirmationCache) -> Self {
        Self {
            evaluator: Evaluator::new(Arc::clone(&shared), None),
            ctx: Context::new(
                shared,
                ClientInfo {
                    address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
                    client_id: None,
                    software: None,
                    principal: None,
                    revision: 0,
                },
                None,
            ),
            confirmed,
            scratch: Scratch::new(),
        }
    }

    /// Evaluates a stored batch of an existing partition. If `measured` has its sizes, the batch is
    /// decoded only to identify a violation.
    pub async fn judge(
        &mut self,
        topic: &str,
        partition: i32,
        stored: &[u8],
        measured: Option<BatchMaxima>,
    ) -> DryRunResult {
        self.evaluator.measures = measured;
        let frame = frame(topic, partition, stored);
        let mut progress = progress();
        for _ in 0..MAX_STEPS {
            match self.evaluate(&frame, &mut progress) {
                Some(Phase::Confirming(to_confirm)) => {
                    for wanted in to_confirm {
                        let confirmed = match self.confirmed.get(&wanted.topic) {
                            Some(known) => known,
                            None => {
                                let answer = confirm(&self.ctx.shared, &wanted, None).await;
                                self.confirmed.keep(&wanted.topic, answer)
                            }
                        };
                        progress.confirm(wanted.topic, confirmed);
                    }
                }
                Some(Phase::Rewriting(batches)) => {
                    let cpu = self.ctx.cpu.with(Lease::default().workspace(frame.len()));
                    self.rewriter(&frame).run(cpu, batches, &mut progress).await;
                }
                Some(Phase::Ready) => {
                    let settled = progress.settled.as_ref().and_then(|all| all.get(&0));
                    let evaluated = self.evaluator.evaluated.first();
                    let outcome = settled.or(evaluated.map(|evaluated| &evaluated.outcome));
                    return predict(outcome.unwrap_or(&Outcome::Pass));
                }
                // A single batch of a topic that is identified by name needs no other lookup.
                _ => break,
            }
        }
        DryRunResult::of(PredictedVerdict::LeftToBroker)
    }

    /// Evaluates the request up to the first phase that may need the cluster.
    fn evaluate(&mut self, frame: &[u8], progress: &mut Progress) -> Option<Phase> {
        let policy = self.ctx.shared.policy.load_full();
        loop {
            match self
                .evaluator
                .evaluate(frame, PRODUCE_VERSION, &policy, progress, &mut self.ctx)
                .ok()?
            {
                Phase::Decoding(decodes) => progress.add_inspected(inspect_deferred(
                    frame,
                    &decodes,
                    &self.ctx.shared,
                    &mut self.scratch,
                )),
                Phase::Authorizing(topics) => {
                    for topic in topics {
                        progress.set_access(topic, Access::Granted);
                    }
                }
                // Stored records were verified when they were produced.
                Phase::Verifying(_) => progress.verified = Some(Box::default()),
                phase => return Some(phase),
            }
        }
    }

    fn rewriter(&self, frame: &Bytes) -> Rewriter {
        Rewriter {
            shared: Arc::clone(&self.ctx.shared),
            client: self.ctx.client.clone(),
            permissions: None,
            frame: frame.clone(),
            lease: Arc::default(),
        }
    }

    /// Returns the batch if the configured limits alone select it for rewriting.
    #[cfg(feature = "fuzzing")]
    pub(super) fn select_offline(
        &mut self,
        topic: &str,
        stored: &[u8],
    ) -> Option<(Rewriter, super::state::ToRewrite)> {
        let frame = frame(topic, 0, stored);
        let mut progress = progress();
        progress.confirm(topic.into(), Confirmation::Unavailable);
        let Phase::Rewriting(mut batches) = self.evaluate(&frame, &mut progress)? else {
            return None;
        };
        Some((self.rewriter(&frame), batches.pop()?))
    }
}

/// Returns the progress of a request that needs no lookup of its topic or its broker.
fn progress() -> Progress {
    let mut progress = Progress::default();
    progress.resolution = Resolution::Complete;
    progress.frame_limit = FrameLimit::Unknown;
    progress
}

fn predict(outcome: &Outcome) -> DryRunResult {
    let mut result = DryRunResult::of(PredictedVerdict::Forwarded);
    match outcome {
        Outcome::Within(measured) => result.near = measured.near_gates().collect(),
        Outcome::Over(measured, violation) if measured.topic.policy.action == Action::Observe => {
            result.fate = PredictedVerdict::Observed;
            result.is_exempt = measured.topic.policy.is_inherited(violation);
            result.over = [violation]
                .into_iter()
                .chain(&measured.also)
                .cloned()
                .collect();
        }
        Outcome::Over(_, violation) => {
            result.fate = PredictedVerdict::Refused;
            result.over = vec![violation.clone()];
        }
        Outcome::Rewritten(rewrite) => match &rewrite.moved {
            Moved::Nothing => {}
            Moved::Records(diverted) => {
                result.fate = PredictedVerdict::Diverted;
                result.over = vec![diverted.violation.clone()];
            }
            Moved::Values(offloaded) => {
                result.fate = PredictedVerdict::Offloaded;
                result.offloaded_records = offloaded.records;
                result.offloaded_bytes = offloaded.bytes;
                result.near = rewrite
                    .first
                    .iter()
                    .flat_map(|part| part.measured.near_gates())
                    .collect();
            }
        },
        Outcome::OffloadError(_, OffloadError::Unread(_)) => {
            result.fate = PredictedVerdict::LeftToBroker
        }
        // The batch has an invalid ticket, or cannot be offloaded.
        Outcome::OffloadError(..) => result.fate = PredictedVerdict::Refused,
        Outcome::Pass
        | Outcome::InvalidPartition
        | Outcome::InvalidRequest
        | Outcome::NoRecords(_)
        | Outcome::Error(..)
        | Outcome::Held(_) => {
            result.fate = PredictedVerdict::LeftToBroker;
        }
    }
    result
}

/// Builds a Produce request for one stored batch. The base offset is reset to 0, as the producer
/// sent it.
fn frame(topic: &str, partition: i32, stored: &[u8]) -> Bytes {
    let is_transactional = stored
        .get(ATTRIBUTES_LOW_AT)
        .is_some_and(|low| i16::from(*low) & TRANSACTIONAL_FLAG != 0);
    let mut w = Writer::frame(stored.len().saturating_add(topic.len()).saturating_add(64));
    w.int16(PRODUCE_KEY);
    w.int16(PRODUCE_VERSION);
    // Correlation id, no client id.
    w.int32(0);
    w.int16(-1);
    let transactional_id = if is_transactional { "scan" } else { "" };
    if is_transactional {
        put_string(&mut w, transactional_id);
    } else {
        w.int16(-1);
    }
    // acks, timeout
    w.int16(-1);
    w.int32(30_000);
    w.int32(1);
    put_string(&mut w, topic);
    w.int32(1);
    w.int32(partition);
    w.int32(i32::try_from(stored.len()).unwrap_or(i32::MAX));
    w.int64(0);
    w.raw(stored.get(BATCH_LENGTH_AT..).unwrap_or_default());
    w.into_frame().into()
}

fn put_string(w: &mut Writer, text: &str) {
    w.int16(i16::try_from(text.len()).unwrap_or(i16::MAX));
    w.raw(text.as_bytes());
}

#[cfg(test)]
mod dead_letters;
