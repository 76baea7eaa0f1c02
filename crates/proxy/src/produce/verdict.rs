//! The verdict on one Produce request: what is forwarded, what is refused, what must be asked first.
//!
//! Judging has two halves. [`Judge::evaluate`] only looks; if it needs to know more (a topic id, whether a learned
//! limit still holds, what a long decode finds) or work is to be done first, that is a [`Step`]: the session takes it and
//! evaluates again. [`Judge::commit`] then counts, logs and writes refusals, once. Only what the broker itself would judge by size is judged here: a batch that is
//! wrong in a way the broker checks earlier is forwarded, and the broker answers it.

mod codec;
mod commit;
mod confirm;
mod evaluate;
mod foresee;
mod frame;
mod gathered;
mod measure;
mod offload;
mod ordering;
mod outcome;
mod repeated;
mod same_shape;
mod sampling;
mod sent;
mod ticket_header;

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use sizegate_config::Decode;
use sizegate_policy::{LingerWatch, LoopDetector, Policy};
use sizegate_protocol::count::total;
use sizegate_protocol::error_code::{UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION};
use sizegate_protocol::inspect::Measures;
use sizegate_protocol::wire::produce::Layout;
use sizegate_protocol::wire::produce_response::{PartitionResult, TopicResult};
use sizegate_protocol::wire::{Malformed, Reason};
use uuid::Uuid;

pub(crate) use self::confirm::ToConfirm;
use self::evaluate::Evaluation;
pub(crate) use self::evaluate::{Inspected, LongDecode, inspect_long};
pub(crate) use self::foresee::{Foresight, Passing};
pub(crate) use self::gathered::{ClusterQuestion, Confirmed, Gathered, Step, Work};
pub(crate) use self::offload::{OffloadedParts, Ready, Stage, ToOffload};
use self::ordering::FailedBatches;
pub(crate) use self::outcome::{Evaluated, Measured, Outcome};
use self::repeated::Repeated;
pub(crate) use self::sent::{Sent, SentBatches, Stored};
pub(crate) use self::ticket_header::{ToVerify, Verifications};
use crate::Shared;
use crate::pipeline::Context;
use crate::topics::{Resolved, TopicHandle};

/// The error text for a violation on an unknown partition.
const PLACE_UNKNOWN: &str =
    "sizegate: the batch breaks a rule, and the broker does not know the partition (yet)";

/// The error text for null records on an unknown partition.
const NO_RECORDS: &str = "sizegate: the request holds no records for this partition, and the cluster has no such partition";

/// A learned limit of at most this age may refuse a batch without being read again. No broker changes a limit and
/// reports it faster, and a client that resends a refused batch without a pause causes at most 200 reads per second.
pub(crate) const CURRENT: Duration = Duration::from_millis(5);

/// The maximum number of unknown topics that are looked up for one request. The rest are treated as not found.
const MOST_ASKED: usize = 1000;

/// The number of partitions for which a connection keeps its buffers between requests.
const KEPT_PARTITIONS: usize = 256;

/// A partition that is not forwarded.
#[derive(Debug)]
pub(crate) struct RefusedPartition {
    /// The topic's name or id, as the request encodes it.
    pub topic_key: Vec<u8>,
    /// The partition's entry in the response.
    pub result: PartitionResult,
}

impl RefusedPartition {
    /// Returns the approximate memory in use.
    pub(crate) fn remembered_bytes(&self) -> usize {
        total([
            size_of::<Self>(),
            self.topic_key.len(),
            self.result.remembered_bytes(),
        ])
    }
}

/// The final decision on a Produce request.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    /// The part of the request to forward.
    pub forward: Forward,
    /// The forwarded batches that were measured.
    pub sent: SentBatches,
    /// The partitions that sizegate answers itself.
    pub refused: Vec<RefusedPartition>,
}

/// The part of a request that is forwarded to the broker.
#[derive(Debug, Default)]
pub(crate) enum Forward {
    /// The unchanged frame.
    #[default]
    Whole,
    /// These entries of the frame, in the form that [`Layout::splice`] takes.
    Spliced(Vec<(usize, Vec<usize>)>),
    /// Nothing, because sizegate answers every partition itself.
    Nothing,
}

/// Evaluates the Produce requests of one connection. Each stage of the pipeline adds its own methods.
pub(crate) struct Judge {
    shared: Arc<Shared>,
    /// The broker whose limits apply; `None` if the connection is not to a specific broker.
    node_id: Option<i32>,
    /// The decode mode of the rules that the current request is evaluated with.
    decode: Decode,
    loops: LoopDetector,
    /// Tracks the age of the connection's batches on arrival.
    pub linger: LingerWatch<Arc<TopicHandle>>,
    /// The layout of the current request. Its buffers are reused.
    layout: Layout,
    pub(crate) evaluated: Vec<Evaluated>,
    repeated: Repeated,
    /// The topics of the current request whose tickets are verified, each with its partition entries.
    ticket_topics: Vec<(Arc<TopicHandle>, Range<usize>)>,
    /// The batches that got a retriable error from sizegate and have not been sent again.
    pub failed: FailedBatches,
    /// The sizes of the request's only batch, if the caller has measured it. Only a dry run sets this.
    pub(crate) measures: Option<Measures>,
}

impl Judge {
    /// Creates the evaluator for a connection to this broker.
    pub(crate) fn new(shared: Arc<Shared>, node_id: Option<i32>) -> Self {
        Self {
            decode: shared.policy.load().decode(),
            shared,
            node_id,
            loops: LoopDetector::default(),
            linger: LingerWatch::default(),
            layout: Layout::default(),
            evaluated: Vec::new(),
            repeated: Repeated::default(),
            ticket_topics: Vec::new(),
            failed: FailedBatches::default(),
            measures: None,
        }
    }

    /// Returns the layout of the request last evaluated.
    pub(crate) const fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns the `client_id` of the request last evaluated.
    pub(crate) fn client_id<'a>(&self, frame: &'a [u8]) -> Option<&'a [u8]> {
        frame.get(self.layout.client_id.clone()?)
    }

    /// Frees the buffers after an unusually large request.
    pub(crate) fn release(&mut self) {
        let room = self
            .layout
            .partitions
            .capacity()
            .max(self.layout.topics.capacity());
        if room.max(self.evaluated.capacity()) > KEPT_PARTITIONS {
            self.layout = Layout::default();
            self.evaluated = Vec::new();
            self.repeated = Repeated::default();
            self.ticket_topics = Vec::new();
        }
    }

    /// Switches to the client id in `frame` and to these rules.
    #[inline]
    fn begin(&mut self, frame: &[u8], policy: &Arc<Policy>, ctx: &mut Context) {
        ctx.client.learn_client_id(self.client_id(frame));
        ctx.topics.follow(policy, &ctx.client);
        self.decode = policy.decode();
    }

    /// Evaluates every partition of a complete frame, and returns the step that must come before [`Judge::commit`].
    pub(crate) fn evaluate(
        &mut self,
        frame: &[u8],
        version: i16,
        policy: &Arc<Policy>,
        asked: &Gathered,
        ctx: &mut Context,
    ) -> Result<Step, Malformed> {
        self.layout.read(frame, version)?;
        self.begin(frame, policy, ctx);
        let mut evaluated = std::mem::take(&mut self.evaluated);
        evaluated.clear();
        self.ticket_topics.clear();
        // `None` costs nothing to drop in the usual case, where every topic is known.
        let mut unknown_ids: Option<BTreeSet<Uuid>> = None;
        let mut unknown_names: Option<BTreeSet<Arc<str>>> = None;
        let may_look_up = !asked.names && self.shared.cluster.is_reached();
        let mut evaluation = Evaluation::new(frame, &self.layout, policy.decode(), asked)
            .knowing(self.measures.as_ref());
        if self.layout.has_many_tags {
            evaluation.judge_by_rules_only();
        }
        for (topic_entry, topic) in self.layout.topics.iter().enumerate() {
            let resolved = ctx
                .topics
                .resolve(&self.shared, self.layout.topic_key(frame, topic)?);
            match &resolved {
                Resolved::UnknownId(id) if may_ask(&unknown_ids) => {
                    unknown_ids.get_or_insert_default().insert(*id);
                }
                Resolved::Topic(handle)
                    if may_look_up && handle.wants_looking_up() && may_ask(&unknown_names) =>
                {
                    let names = unknown_names.get_or_insert_default();
                    names.insert(Arc::clone(&handle.name));
                }
                Resolved::Topic(_) | Resolved::UnknownId(_) | Resolved::Impossible => {}
            }
            if let Resolved::Topic(handle) = &resolved
                && handle.verifies_tickets
            {
                let entries = topic.partitions.clone();
                self.ticket_topics.push((Arc::clone(handle), entries));
            }
            for partition_entry in topic.partitions.clone() {
                evaluated.push(Evaluated {
                    topic_entry,
                    partition_entry,
                    outcome: self.evaluate_partition(
                        &mut evaluation,
                        &resolved,
                        partition_entry,
                        policy,
                        asked,
                    ),
                });
                if let (Some(offload), Resolved::Topic(topic), Some(last)) =
                    (&asked.offload, &resolved, evaluated.last_mut())
                {
                    let outcome = std::mem::replace(&mut last.outcome, Outcome::Pass);
                    last.outcome = offload.adjust(partition_entry, topic, outcome);
                }
            }
        }
        let long = evaluation.into_long();
        self.evaluated = evaluated;
        if let Some(verifications) = &asked.verified {
            self.apply_verifications(verifications);
        }
        self.leave_to_broker()?;
        if let Some(ids) = unknown_ids.filter(|_| !asked.ids) {
            let ids = ids.into_iter().collect();
            return Ok(Step::Ask(ClusterQuestion::Ids(ids)));
        }
        // Look each topic up once, so that a limit set at its creation applies from the first batch.
        if let Some(names) = unknown_names {
            let names = names.into_iter().collect();
            return Ok(Step::Ask(ClusterQuestion::Names(names)));
        }
        if !long.is_empty() {
            return Ok(Step::Do(Work::Decode(long)));
        }
        let mut outcomes = self.evaluated.iter().map(|evaluated| &evaluated.outcome);
        if outcomes.any(Outcome::spoils_request) {
            // The broker's error will be the response, but a batch that a rule forbids must not reach it anyway.
            let learned = self.over_learned();
            if let Some(work) = self.evaluate_by_rules(frame, &learned, asked) {
                return Ok(Step::Do(work));
            }
        }
        self.repeated.find(frame, &self.layout)?;
        if self.layout.partitions.len() > 1 {
            self.repeated.keep_last(&self.layout, &mut self.evaluated);
        }
        Ok(match self.to_confirm(frame, asked) {
            Step::Done => self.last_step(frame, asked),
            step => step,
        })
    }

    /// Returns the next step once everything is confirmed: verifying tickets, planning the offload, uploading, and
    /// checking that the request fits into the broker's socket limit.
    fn last_step(&self, frame: &[u8], asked: &Gathered) -> Step {
        if !self.ticket_topics.is_empty() {
            let to_verify = self.to_verify(frame, asked);
            if !to_verify.is_empty() {
                return Step::Do(Work::Verify(to_verify));
            }
        }
        let to_offload = self.to_offload(asked);
        if !to_offload.is_empty() {
            return Step::Do(Work::Plan(to_offload));
        }
        let to_upload = self.to_upload(asked);
        if !to_upload.is_empty() {
            return Step::Do(Work::Upload(to_upload));
        }
        if !asked.frame && self.may_be_too_large(frame) {
            return Step::Ask(ClusterQuestion::FrameLimit);
        }
        Step::Done
    }

    /// Handles a request with more than 10,000 tagged fields, on which Kafka 4.4 closes the connection and other
    /// versions do not. The broker applies its own limits to such a request; if a rule forbids a batch, sizegate closes
    /// the connection.
    fn leave_to_broker(&self) -> Result<(), Malformed> {
        if !self.layout.has_many_tags {
            return Ok(());
        }
        let is_forbidden = |evaluated: &Evaluated| {
            evaluated.outcome.violation().is_some() && evaluated.outcome.is_refused()
        };
        if self.evaluated.iter().any(is_forbidden) {
            return Err(Malformed::new("tagged_fields", Reason::UnsupportedVersion));
        }
        Ok(())
    }

    /// Returns the indexes in `evaluated` of the batches that exceed a learned limit.
    fn over_learned(&self) -> Vec<usize> {
        let is_over_learned = |evaluated: &Evaluated| {
            let violation = evaluated.outcome.violation();
            violation.is_some_and(|(measured, violation)| {
                !measured.topic.policy.is_configured(&violation.limit)
            })
        };
        let all = self.evaluated.iter().enumerate();
        all.filter(|(_, evaluated)| is_over_learned(evaluated))
            .map(|(at, _)| at)
            .collect()
    }

    /// Evaluates these batches again with the configured limits only. A learned limit that does not apply must not hide
    /// a rule that is violated inside the batch.
    fn evaluate_by_rules(
        &mut self,
        frame: &[u8],
        places: &[usize],
        asked: &Gathered,
    ) -> Option<Work> {
        let mut evaluation = Evaluation::new(frame, &self.layout, self.decode, asked)
            .knowing(self.measures.as_ref());
        evaluation.judge_by_rules_only();
        for at in places {
            let Some(evaluated) = self.evaluated.get_mut(*at) else {
                continue;
            };
            let entry = evaluated.partition_entry;
            let records = records_of(&self.layout, entry);
            if let (Some((measured, _)), Some(records)) = (evaluated.outcome.violation(), records) {
                let topic = Arc::clone(&measured.topic);
                let outcome = evaluation.evaluate(&topic, entry, records);
                evaluated.outcome = match &asked.offload {
                    Some(offload) => offload.adjust(entry, &topic, outcome),
                    None => outcome,
                };
            }
        }
        let long = evaluation.into_long();
        (!long.is_empty()).then_some(Work::Decode(long))
    }

    fn evaluate_partition(
        &self,
        evaluation: &mut Evaluation<'_>,
        resolved: &Resolved,
        partition_entry: usize,
        policy: &Policy,
        asked: &Gathered,
    ) -> Outcome {
        let records = records_of(&self.layout, partition_entry);
        let Some(records) = records else {
            return self.null_records(resolved, asked);
        };
        match resolved {
            // The broker refuses any other `acks` before it checks sizes.
            _ if !matches!(self.layout.acks, -1..=1) => evaluation.leave(records),
            Resolved::Topic(handle) => evaluation.evaluate(handle, partition_entry, records),
            // This error is retriable, and the broker returns the same for an id that it does not know.
            Resolved::UnknownId(_) if asked.ids && policy.is_governed() => Outcome::Response(
                UNKNOWN_TOPIC_ID,
                "sizegate: the topic's name is not known yet, so its limits are not either",
            ),
            Resolved::UnknownId(_) | Resolved::Impossible => evaluation.leave(records),
        }
    }

    /// Returns the outcome for a partition whose records are null. Such a partition is never forwarded: a broker that
    /// leads another partition of the request stores that one, and then neither answers nor closes the connection.
    fn null_records(&self, resolved: &Resolved, asked: &Gathered) -> Outcome {
        match resolved {
            // Kafka 4 closes the connection on these versions.
            _ if self.layout.version < 3 => Outcome::Pass,
            Resolved::Topic(handle) => Outcome::NoRecords(Arc::clone(handle)),
            Resolved::UnknownId(_) if !asked.ids => Outcome::Pass,
            Resolved::UnknownId(_) => Outcome::Response(UNKNOWN_TOPIC_ID, NO_RECORDS),
            Resolved::Impossible => Outcome::Response(UNKNOWN_TOPIC_OR_PARTITION, NO_RECORDS),
        }
    }

    /// Groups the kept partitions under one entry per topic, in the order in which the topics first appear.
    fn grouped(&self, frame: &[u8], kept: &[(usize, usize)]) -> Vec<(usize, Vec<usize>)> {
        let mut order: Vec<(usize, Vec<usize>)> = Vec::new();
        let mut places: HashMap<Option<&[u8]>, usize> = HashMap::new();
        for &(topic_entry, partition_entry) in kept {
            let topic = self.layout.topics.get(topic_entry);
            let key = topic.and_then(|topic| frame.get(topic.key.clone()));
            let next = order.len();
            let place = *places.entry(key).or_insert(next);
            match order.get_mut(place) {
                Some((_, partitions)) => partitions.push(partition_entry),
                None => order.push((topic_entry, vec![partition_entry])),
            }
        }
        order
    }
}

/// Returns whether one more topic may be looked up.
fn may_ask<T>(asked: &Option<BTreeSet<T>>) -> bool {
    asked.as_ref().is_none_or(|asked| asked.len() < MOST_ASKED)
}

/// Returns the position of a partition's records in the frame, or `None` if they are null.
fn records_of(layout: &Layout, partition_entry: usize) -> Option<Range<usize>> {
    layout.partitions.get(partition_entry)?.records.clone()
}

/// Groups refusals by topic, as the response does.
pub(crate) fn by_topic(refused: Vec<RefusedPartition>) -> Vec<TopicResult> {
    let mut topics: Vec<TopicResult> = Vec::new();
    let mut places: HashMap<Vec<u8>, usize> = HashMap::new();
    for RefusedPartition { topic_key, result } in refused {
        let next = topics.len();
        let place = *places.entry(topic_key).or_insert_with_key(|key| {
            topics.push(TopicResult {
                key: key.clone(),
                partitions: Vec::new(),
                tags: vec![0],
            });
            next
        });
        if let Some(topic) = topics.get_mut(place) {
            topic.partitions.push(result);
        }
    }
    topics
}
