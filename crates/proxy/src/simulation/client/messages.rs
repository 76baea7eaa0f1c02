//! Builds a client's requests and interprets their responses.
//!
//! An idempotent producer assigns a sequence number to each batch at its first attempt. A refused
//! batch leaves a gap in the sequence, so the broker rejects the oldest unanswered batch as out of
//! order. The producer then starts a new epoch for that partition and renumbers the remaining
//! batches.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, JoinGroupRequest, JoinGroupResponse, ProduceRequest,
    ProduceResponse, TopicName,
};
use sizegate_protocol::error_code::{
    NOT_LEADER_OR_FOLLOWER, OUT_OF_ORDER_SEQUENCE_NUMBER, is_retriable,
};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::Part;
use sizegate_test_support::client::{produce_request, text};

use super::link::{Link, decode};
use crate::simulation::broker::{BACKLOG_TOPIC, topic_id};
use crate::simulation::history::{Attempt, BatchError, History};
use crate::simulation::records::{self, Sequence};
use crate::simulation::scenario::{Acks, BatchPlan, ClientPlan, LOGS, RequestPlan, Topic};
use crate::simulation::time::NEVER;
use crate::simulation::world::World;

const FETCH_VERSION: i16 = 12;
const JOIN_GROUP_VERSION: i16 = 9;
/// The number of attempts after which a client abandons a request that exceeds
/// `socket.request.max.bytes`.
const MAX_HOPELESS_ATTEMPTS: usize = 3;

/// The retry that a response requires: none, on the same connection, or at the new leader. If the
/// partitions require different retries, the later variant takes precedence.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Retry {
    #[default]
    None,
    Here,
    AtLeader,
}

/// An attempt that has started.
#[derive(Debug, Clone)]
pub(super) struct Sent {
    /// The request's index in the client's plan.
    request: usize,
    attempt: usize,
    batches: Vec<usize>,
    pub expects_response: bool,
}

pub(super) struct Messages<'a> {
    world: &'a World,
    client: usize,
    plan: &'a ClientPlan,
    /// The index of the client's first request in the history.
    first_request: usize,
    /// The sent batches that have no final response, each with the producer epoch in which it was
    /// sent.
    unanswered: BTreeMap<usize, (Bytes, i16)>,
    /// The sequence number of each partition's next batch.
    sequences: BTreeMap<(Topic, usize), Sequence>,
}

impl<'a> Messages<'a> {
    pub(super) fn new(world: &'a World, client: usize) -> Self {
        Self {
            world,
            client,
            plan: &world.scenario.clients[client],
            first_request: world.history.lock().clients[client].requests.start,
            unanswered: BTreeMap::new(),
            sequences: BTreeMap::new(),
        }
    }

    /// Returns the index of the first unfinished request at or after `from`, or the number of
    /// requests if there is none.
    pub(super) fn first_unfinished(&self, from: usize) -> usize {
        let (history, count) = (self.world.history.lock(), self.plan.requests.len());
        let is_unfinished =
            |request: &usize| history.requests[self.first_request + request].finished_at == NEVER;
        (from..count).find(is_unfinished).unwrap_or(count)
    }

    /// Starts an attempt that sends a request's unanswered batches. Records the attempt in the
    /// history, and returns it with its frame.
    pub(super) fn start(&mut self, request: usize, link: &mut Link) -> (Sent, Bytes) {
        let world = self.world;
        let mut history = world.history.lock();
        let attempt = history.attempts.len();
        let entry = &mut history.requests[self.first_request + request];
        entry.attempts.push(attempt);
        let all = entry.batches.clone();
        let batches: Vec<usize> = all
            .filter(|batch| history.batches[*batch].error_code.is_none())
            .collect();
        let mut parts = Vec::new();
        let mut decompressed_bytes = 0;
        for id in &batches {
            let batch = &mut history.batches[*id];
            batch.attempts.push(attempt);
            let part = self.part(*id, &batch.plan);
            batch.wire_bytes = part.records.as_ref().unwrap().len();
            parts.push(part);
            if batch.plan.codec != Codec::None {
                decompressed_bytes += batch.plan.value_bytes();
            }
        }
        let plan = &self.plan.requests[request].1;
        let id = attempt as i32;
        let (frame, position) = match *plan {
            RequestPlan::Produce(_) => {
                link.encode(&self.produce_request(&parts), self.plan.produce_version, id)
            }
            RequestPlan::Fetch { max_bytes } => {
                link.encode(&self.fetch_request(request, max_bytes), FETCH_VERSION, id)
            }
            RequestPlan::JoinGroup { held_ms } => {
                let request = JoinGroupRequest::default().with_rebalance_timeout_ms(held_ms as i32);
                link.encode(&request, JOIN_GROUP_VERSION, id)
            }
        };
        // Give up on a request that exceeds `socket.request.max.bytes`, because the broker closes
        // the connection at every attempt. A real client would retry until its delivery timeout.
        let entry = &mut history.requests[self.first_request + request];
        if entry.attempts.len() == MAX_HOPELESS_ATTEMPTS
            && frame.len() > world.scenario.max_request_bytes
        {
            entry.finished_at = world.now();
            self.unanswered.retain(|id, _| !batches.contains(id));
        }
        let expects_response = self.plan.acks != Acks::None || !plan.is_produce();
        history.attempts.push(Attempt {
            decompressed_bytes,
            expects_response,
            is_produce: plan.is_produce(),
            ..Attempt::new(
                self.client,
                link.session,
                position..position + frame.len(),
                world.now(),
            )
        });
        drop(history);
        let count = batches.len();
        let bytes = frame.len();
        world.note(
            Some(self.client),
            format!("sends request {request} as #{attempt}: {count} batches, {bytes} bytes"),
        );
        (
            Sent {
                request,
                attempt,
                batches,
                expects_response,
            },
            frame,
        )
    }

    fn produce_request(&self, parts: &[Part]) -> ProduceRequest {
        let acks = match self.plan.acks {
            Acks::None => 0,
            Acks::Leader => 1,
            Acks::All | Acks::Idempotent => -1,
        };
        let mut request = produce_request(None, acks, parts).with_timeout_ms(self.plan.timeout_ms);
        if self.plan.has_odd_requests {
            let empty = TopicProduceData::default()
                .with_name(TopicName(text(LOGS.name)))
                .with_topic_id(topic_id(LOGS.name));
            let repeated = parts
                .chunks(1)
                .flat_map(|part| produce_request(None, acks, part).topic_data);
            request.topic_data = [empty.clone()]
                .into_iter()
                .chain(repeated)
                .chain([empty])
                .collect();
        }
        request
    }

    /// Builds a batch. A retry reuses the same bytes, unless the epoch has changed and the batch
    /// needs a new sequence number.
    fn part(&mut self, id: usize, plan: &BatchPlan) -> Part {
        let next = self
            .sequences
            .entry((plan.topic, plan.partition))
            .or_insert(Sequence {
                producer_id: self.client as i64,
                epoch: 0,
                base: 0,
            });
        if self
            .unanswered
            .get(&id)
            .is_none_or(|(_, epoch)| *epoch != next.epoch)
        {
            let sequence = (self.plan.acks == Acks::Idempotent).then_some(*next);
            self.unanswered
                .insert(id, (records::build(id, plan, sequence), next.epoch));
            next.base += plan.values.len() as i32;
        }
        let topic = sizegate_test_support::Topic {
            name: plan.topic.name.to_owned(),
            id: topic_id(plan.topic.name),
        };
        Part::at(
            &topic,
            plan.partition as i32,
            self.unanswered[&id].0.clone(),
        )
    }

    /// Returns the fetch offset of a request, which follows the records that the client's earlier
    /// Fetch requests return.
    fn fetch_offset(&self, request: usize) -> i64 {
        let earlier = self.plan.requests[..request].iter();
        earlier
            .map(|(_, plan)| records::fetched_count(plan.bytes()) as i64)
            .sum()
    }

    fn fetch_request(&self, request: usize, max_bytes: usize) -> FetchRequest {
        let partition = FetchPartition::default()
            .with_partition(self.plan.group as i32)
            .with_fetch_offset(self.fetch_offset(request))
            .with_partition_max_bytes(max_bytes as i32);
        let topic = FetchTopic::default()
            .with_topic(TopicName(text(BACKLOG_TOPIC)))
            .with_partitions(vec![partition]);
        FetchRequest::default().with_topics(vec![topic])
    }

    pub(super) fn on_written(&mut self, sent: &Sent) {
        let (mut history, now) = (self.world.history.lock(), self.world.now());
        history.attempts[sent.attempt].written_at = now;
        if !sent.expects_response {
            history.requests[self.first_request + sent.request].finished_at = now;
            self.unanswered.clear();
        }
    }

    /// Records a response. Returns the retry that it requires, and the announced throttle time.
    pub(super) fn on_response(&mut self, sent: &Sent, frame: Bytes) -> (Retry, u64) {
        let world = self.world;
        let mut history = world.history.lock();
        let (codes, throttle_ms) = match self.plan.requests[sent.request].1 {
            RequestPlan::Produce(_) => self.read_produce(sent, frame, &mut history),
            RequestPlan::Fetch { .. } => (vec![self.read_fetch(sent, frame)], 0),
            RequestPlan::JoinGroup { .. } => {
                let response: JoinGroupResponse =
                    decode(frame, JOIN_GROUP_VERSION, sent.attempt as i32);
                (vec![response.error_code], 0)
            }
        };
        let retry = codes
            .iter()
            .map(|code| retry_after(*code))
            .max()
            .unwrap_or_default();
        let mut errors: Vec<i16> = codes.into_iter().filter(|code| *code != 0).collect();
        errors.dedup();
        let attempt = &mut history.attempts[sent.attempt];
        attempt.answered_at = world.now();
        attempt.has_error = !errors.is_empty();
        if retry == Retry::None {
            history.requests[self.first_request + sent.request].finished_at = world.now();
        }
        drop(history);
        let text = format!(
            "receives the response to #{}: errors {errors:?}, throttle {throttle_ms} ms",
            sent.attempt
        );
        world.note(Some(self.client), text);
        (retry, throttle_ms)
    }

    fn read_fetch(&self, sent: &Sent, frame: Bytes) -> i16 {
        let response: FetchResponse = decode(frame, FETCH_VERSION, sent.attempt as i32);
        let named = response.responses.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|partition| (topic.topic.as_str(), partition.partition_index as usize))
        });
        assert_eq!(
            named.collect::<Vec<_>>(),
            [(BACKLOG_TOPIC, self.plan.group)],
            "a Fetch response names other partitions"
        );
        let partition = &response.responses[0].partitions[0];
        if partition.error_code == 0 {
            let expected = records::fetched(
                self.fetch_offset(sent.request),
                self.plan.requests[sent.request].1.bytes(),
            );
            assert!(
                partition.records == Some(expected),
                "the fetched bytes differ from those that the broker sent"
            );
        }
        partition.error_code
    }

    fn read_produce(
        &mut self,
        sent: &Sent,
        frame: Bytes,
        history: &mut History,
    ) -> (Vec<i16>, u64) {
        let response: ProduceResponse =
            decode(frame, self.plan.produce_version, sent.attempt as i32);
        let mut answers = Vec::new();
        for topic in &response.responses {
            let id = if topic.name.is_empty() {
                topic.topic_id
            } else {
                topic_id(&topic.name)
            };
            answers.extend(
                topic
                    .partition_responses
                    .iter()
                    .map(|answer| ((id, answer.index as usize), answer)),
            );
        }
        assert_eq!(
            answers.len(),
            sent.batches.len(),
            "the response to #{} has the wrong number of partitions",
            sent.attempt
        );
        let codes = sent.batches.iter().map(|id| {
            let BatchPlan {
                topic, partition, ..
            } = history.batches[*id].plan;
            let key = (topic_id(topic.name), partition);
            let Some((_, answer)) = answers.iter().find(|(answered, _)| *answered == key) else {
                panic!(
                    "the response to #{} does not name {}-{partition}",
                    sent.attempt, topic.name
                );
            };
            let code = &answer.error_code;
            if *code != 0 {
                history.errors.push(BatchError {
                    batch: *id,
                    attempt: sent.attempt,
                    code: *code,
                    message: answer
                        .error_message
                        .as_deref()
                        .unwrap_or_default()
                        .to_owned(),
                });
            }
            if retry_after(*code) == Retry::None {
                history.batches[*id].error_code = Some(*code);
                self.unanswered.remove(id);
            } else if *code == OUT_OF_ORDER_SEQUENCE_NUMBER {
                let mut unanswered = self
                    .unanswered
                    .keys()
                    .map(|id| (id, &history.batches[*id].plan));
                let oldest =
                    unanswered.find(|(_, plan)| (plan.topic, plan.partition) == (topic, partition));
                if oldest.is_some_and(|(oldest, _)| oldest == id) {
                    let next = self.sequences.get_mut(&(topic, partition)).unwrap();
                    next.epoch += 1;
                    next.base = 0;
                }
            }
            *code
        });
        (codes.collect(), response.throttle_time_ms as u64)
    }
}

const fn retry_after(error_code: i16) -> Retry {
    match error_code {
        0 => Retry::None,
        NOT_LEADER_OR_FOLLOWER => Retry::AtLeader,
        OUT_OF_ORDER_SEQUENCE_NUMBER => Retry::Here,
        _ if is_retriable(error_code) => Retry::Here,
        _ => Retry::None,
    }
}
