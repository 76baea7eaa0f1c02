//! Predicts the verdict on a stored batch if it were produced now, without a connection.
//!
//! Invariant: the same code decides as for a client's request, but nothing is counted, logged, stored or forwarded. A
//! topic is confirmed once, and the answer holds for every dry run that shares the [`SharedConfirmed`].

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use sizegate_policy::Violation;
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::inspect::Measures;
use sizegate_protocol::vocabulary::{Action, Gate};
use sizegate_protocol::wire::Writer;
use sizegate_protocol::wire::record_batch::{ATTRIBUTES_LOW_AT, BATCH_LENGTH_AT};

use super::lookups::confirm;
use super::offload::upload::{plan_one, rebuilt};
use super::verdict::{
    ClusterQuestion, Confirmed, Gathered, Judge, OffloadedParts, Outcome, Stage, Step, ToOffload,
    Work, inspect_long,
};
use crate::pipeline::Context;
use crate::{ClientInfo, Shared};

/// The first version with error messages and the last that is not flexible. It identifies topics by name.
const PRODUCE_VERSION: i16 = 8;
const PRODUCE_KEY: i16 = 0;
/// The maximum number of steps for one batch. A batch that needs more is left to the broker.
const MOST_QUESTIONS: usize = 16;
/// The transactional flag in a batch's attributes.
const TRANSACTIONAL: u8 = 0x10;
/// The maximum uncompressed size of a batch whose offload is planned. A dry run has no offload memory to derive it
/// from.
const MOST_PLANNED_BYTES: u64 = 256 << 20;

/// The predicted verdict on a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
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
}

/// The result of a dry run for one batch.
#[derive(Debug, Clone)]
pub struct Tried {
    /// The predicted verdict.
    pub fate: Fate,
    /// The first violation or, if the batch is only observed, all of them.
    pub over: Vec<Violation>,
    /// The gates at which the batch is within the limit but near it.
    pub near: Vec<Gate>,
    /// The number of records whose values would be offloaded.
    pub offloaded_records: u64,
    /// The total size of those values.
    pub offloaded_bytes: u64,
}

impl Tried {
    const fn of(fate: Fate) -> Self {
        Self {
            fate,
            over: Vec::new(),
            near: Vec::new(),
            offloaded_records: 0,
            offloaded_bytes: 0,
        }
    }
}

/// A cache of confirmed topics, shared by dry runs that must apply the same limits.
#[derive(Debug, Clone, Default)]
pub struct SharedConfirmed(Arc<Mutex<BTreeMap<Arc<str>, Confirmed>>>);

impl SharedConfirmed {
    fn get(&self, topic: &str) -> Option<Confirmed> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(topic).copied()
    }

    /// Stores an answer and returns the one in force: the first one wins.
    fn keep(&self, topic: &Arc<str>, confirmed: Confirmed) -> Confirmed {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *known.entry(Arc::clone(topic)).or_insert(confirmed)
    }
}

/// Evaluates batches as a connection would.
pub struct Trial {
    judge: Judge,
    ctx: Context,
    confirmed: SharedConfirmed,
    decoders: Decoders,
}

impl Trial {
    /// Creates a dry run for an anonymous client.
    pub fn new(shared: Arc<Shared>, confirmed: SharedConfirmed) -> Self {
        Self {
            judge: Judge::new(Arc::clone(&shared), None),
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
            decoders: Decoders::default(),
        }
    }

    /// Evaluates a stored batch of an existing partition. If `measured` has its sizes, the batch is decoded only to
    /// identify a violation.
    pub async fn judge(
        &mut self,
        topic: &str,
        partition: i32,
        stored: &[u8],
        measured: Option<Measures>,
    ) -> Tried {
        self.judge.measures = measured;
        let mut frame = frame(topic, partition, stored);
        let mut asked = Gathered::default();
        (asked.ids, asked.names, asked.frame) = (true, true, true);
        for _ in 0..MOST_QUESTIONS {
            let policy = self.ctx.shared.policy.load_full();
            let evaluated =
                self.judge
                    .evaluate(&frame, PRODUCE_VERSION, &policy, &asked, &mut self.ctx);
            match evaluated {
                Ok(Step::Do(Work::Decode(long))) => asked.inspect(inspect_long(&frame, &long)),
                Ok(Step::Ask(ClusterQuestion::Topics(to_confirm))) => {
                    for wanted in to_confirm {
                        let confirmed = match self.confirmed.get(&wanted.topic) {
                            Some(known) => known,
                            None => {
                                let said = confirm(&self.ctx.shared, &wanted, None).await;
                                self.confirmed.keep(&wanted.topic, said)
                            }
                        };
                        asked.confirm(wanted.topic, confirmed);
                    }
                    asked.limits = true;
                }
                // Stored records were verified when they were produced.
                Ok(Step::Do(Work::Verify(_))) => asked.verified = Some(Box::default()),
                Ok(Step::Do(Work::Plan(to_offload))) => {
                    frame = self.plan(&frame, to_offload, &mut asked);
                }
                // The batch is within all limits once it has placeholders for its tickets.
                Ok(Step::Do(Work::Upload(_)) | Step::Done) => return self.tried(&asked),
                // A single batch of a topic that is identified by name needs no other lookup.
                Ok(Step::Ask(_)) | Err(_) => break,
            }
        }
        Tried::of(Fate::LeftToBroker)
    }

    /// Plans the offload, and returns the frame with placeholders for any tickets.
    fn plan(&mut self, frame: &Bytes, wanted: Vec<ToOffload>, asked: &mut Gathered) -> Bytes {
        let mut progress = OffloadedParts::default();
        let mut chains = BTreeMap::new();
        let place = self.ctx.shared.claims.as_ref();
        let namespace = place.and_then(|claims| claims.namespace(&self.ctx.shared.cluster));
        for wanted in wanted {
            let Some(namespace) = &namespace else { break };
            let entry = wanted.partition_entry;
            let stage = plan_one(
                frame,
                wanted,
                namespace,
                MOST_PLANNED_BYTES,
                &mut self.decoders,
            );
            if let Stage::Planned(ready) = &stage {
                chains.insert(entry, ready.stand_in.clone());
            }
            progress.stages.insert(entry, stage);
        }
        let made = (!chains.is_empty())
            .then(|| rebuilt(frame, PRODUCE_VERSION, &chains))
            .flatten();
        asked.offload = Some(Box::new(progress));
        asked.forget_inspected();
        if made.is_some() {
            // The measurements describe the original records.
            self.judge.measures = None;
        }
        made.unwrap_or_else(|| frame.clone())
    }

    fn tried(&self, asked: &Gathered) -> Tried {
        let Some(evaluated) = self.judge.evaluated.first() else {
            return Tried::of(Fate::LeftToBroker);
        };
        match &evaluated.outcome {
            Outcome::Within(measured) => {
                let stages = asked.offload.as_ref().map(|offload| &offload.stages);
                let stage = stages.and_then(|stages| stages.get(&evaluated.partition_entry));
                let mut tried = Tried::of(Fate::Forwarded);
                if let Some(Stage::Planned(ready)) = stage {
                    tried.fate = Fate::Offloaded;
                    tried.offloaded_records = ready.plan.claims.len() as u64;
                    tried.offloaded_bytes = ready.plan.value_bytes();
                }
                tried.near = measured.near_gates().collect();
                tried
            }
            Outcome::Over(measured, violation) => {
                let fate = if measured.topic.policy.action == Action::Observe {
                    Fate::Observed
                } else {
                    Fate::Refused
                };
                Tried {
                    over: [violation]
                        .into_iter()
                        .chain(&measured.also)
                        .cloned()
                        .collect(),
                    ..Tried::of(fate)
                }
            }
            // The batch has an invalid ticket, or cannot be offloaded.
            Outcome::Undone(..) => Tried::of(Fate::Refused),
            Outcome::Pass
            | Outcome::Invalid
            | Outcome::SpoilsRequest
            | Outcome::NoRecords(_)
            | Outcome::Response(..) => Tried::of(Fate::LeftToBroker),
        }
    }
}

/// Builds a Produce request for one stored batch. The base offset is reset to 0, as the producer sent it.
fn frame(topic: &str, partition: i32, stored: &[u8]) -> Bytes {
    let is_transactional = stored
        .get(ATTRIBUTES_LOW_AT)
        .is_some_and(|low| low & TRANSACTIONAL != 0);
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
