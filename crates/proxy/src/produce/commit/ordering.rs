//! Keeps an idempotent producer's batches in order after one has failed that the producer will
//! resend.
//!
//! A broker that has no state for a producer accepts any sequence number. If later batches were
//! forwarded, the broker would store them and reject the retry as out of order or duplicate, which
//! librdkafka reports as delivered. Such batches are therefore **held**: they get
//! `NOT_ENOUGH_REPLICAS (19)` instead of being forwarded.
//!
//! **After sizegate has failed a batch,** later ones are held until it is sent again or the
//! producer gives up on it. Every client resends a batch after a retriable error. Java also resends
//! a batch of several records after `MESSAGE_TOO_LARGE (10)`, in parts that keep its sequence
//! numbers.
//!
//! State per connection is enough: on a new connection, a client starts with its oldest
//! unacknowledged batch. The retry may also have gone to another broker, while that was the leader.
//! A connection is therefore closed if a later batch arrives long after the failure.
//!
//! **After the broker has failed a batch,** a later one is held if it has waited in sizegate or
//! unread in its socket, and its request may have begun to arrive before the error. Sent directly,
//! it would have met the same fault; after the wait, the broker may have recovered. A held batch
//! then holds the later ones like one that sizegate has failed, but never closes a connection.
//! Sequence number 0, and a retry that begins after the error, are never held.

use std::time::Instant;

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::error_code::{MESSAGE_TOO_LARGE, NOT_ENOUGH_REPLICAS, is_retriable};
use sizegate_protocol::wire::Malformed;
use sizegate_protocol::wire::produce::{TopicKey, encoded_key};
use sizegate_protocol::wire::produce_response::ProduceResponse;
use uuid::Uuid;

use crate::client::ClientInfo;
use crate::produce::evaluator::{Evaluator, records_of};
use crate::produce::state::{Key, Outcome};
use crate::topics::{Resolved, TopicCache};

pub(super) const BEHIND_FAILED_BATCH: &str =
    "sizegate: an earlier batch of this producer and partition must be retried first";

/// A batch's header and its destination.
pub(crate) struct AddressedBatch<'a> {
    pub topic: TopicKey<'a>,
    pub partition: i32,
    pub header: BatchHeader,
}

impl Evaluator {
    /// Holds each batch that would overtake a failed one. Requests must pass here in their order,
    /// and this one's first byte was read at `read_at`.
    #[cold]
    pub(super) fn hold_back_later_batches(
        &mut self,
        frame: &[u8],
        read_at: Instant,
        topics: &mut TopicCache,
        client: &ClientInfo,
    ) {
        let begun = self.broker_errors.begun(read_at);
        self.broker_errors.forget_before(Some(begun));
        let may_hold = self.broker_errors.may_hold(begun) && self.acks().client_waits();
        let mut evaluated = std::mem::take(&mut self.evaluated);
        for evaluated in &mut evaluated {
            let Some(batch) =
                self.batch_of(frame, evaluated.topic_entry, evaluated.partition_entry)
            else {
                continue;
            };
            let keys = self.keys_of(&batch, topics);
            let has_failed = keys.iter().any(|key| self.failed.contains(key));
            let behind_own_error = keys
                .iter()
                .find_map(|key| self.failed.check(key, &batch.header));
            if has_failed && behind_own_error.is_none() {
                for key in &keys {
                    self.broker_errors.forget_retried(key, read_at);
                }
            }
            let error_code = behind_own_error.or_else(|| {
                let is_held = may_hold
                    && !evaluated.outcome.is_refused()
                    && self.hold_for_broker_error(keys, &batch.header, begun);
                is_held.then_some(NOT_ENOUGH_REPLICAS)
            });
            if let Some(error_code) = error_code
                && let Outcome::Rewritten(rewrite) =
                    std::mem::replace(&mut evaluated.outcome, Outcome::Held(error_code))
            {
                self.report_moved(&rewrite.topic, &rewrite.moved, batch.partition, client);
            }
        }
        self.evaluated = evaluated;
    }

    /// Returns whether a batch that has waited must be held for an error of the broker, and if so
    /// records that.
    fn hold_for_broker_error(
        &mut self,
        keys: Vec<Key>,
        batch: &BatchHeader,
        begun: Instant,
    ) -> bool {
        let errors = &self.broker_errors;
        let is_held = keys
            .iter()
            .any(|key| errors.would_overtake(key, batch, begun));
        if is_held && let Some(key) = keys.into_iter().next_back() {
            self.failed.insert_held(key, batch);
        }
        is_held
    }

    /// Records the errors in a response that was read at `now`.
    pub(crate) fn record_broker_errors(
        &mut self,
        response: &ProduceResponse,
        version: i16,
        now: Instant,
    ) -> Result<(), Malformed> {
        for topic in &response.topics {
            let failed = topic.partitions.iter().filter(|it| it.error_code != 0);
            for result in failed.clone() {
                self.attempts
                    .count_error(encoded_key(&topic.key, version)?, result.index);
            }
            let failed = failed.filter(|result| is_retriable(result.error_code));
            let partitions: Vec<i32> = failed.map(|result| result.index).collect();
            if partitions.is_empty() {
                continue;
            }
            // A later request may identify the same topic by its name.
            let key = encoded_key(&topic.key, version)?;
            let known = match key {
                TopicKey::Id(id) => self.shared.cluster.topic_by_id(Uuid::from_bytes(id)),
                TopicKey::Name(_) => None,
            };
            let name = known.as_ref().map(|it| TopicKey::Name(it.name.as_bytes()));
            self.broker_errors
                .insert(name.unwrap_or(key).into(), &partitions, now);
        }
        Ok(())
    }

    /// Records that the batch of a topic entry and partition entry is answered with this error, if
    /// it will be resent.
    pub(super) fn record_failure(
        &mut self,
        frame: &[u8],
        topics: &mut TopicCache,
        topic_entry: usize,
        partition_entry: usize,
        error_code: i16,
        client: &ClientInfo,
    ) {
        if let Some(batch) = self.batch_of(frame, topic_entry, partition_entry) {
            self.record_failed_batch(&batch, topics, error_code, client);
        }
    }

    /// Like [`Evaluator::record_failure`], for a batch whose request may not be buffered.
    pub(crate) fn record_failed_batch(
        &mut self,
        batch: &AddressedBatch<'_>,
        topics: &mut TopicCache,
        error_code: i16,
        client: &ClientInfo,
    ) {
        let may_be_split = error_code == MESSAGE_TOO_LARGE && client.splits_refused_batches(true);
        // The client would split or fail the later batches too if they got MESSAGE_TOO_LARGE.
        let error_code = if may_be_split {
            NOT_ENOUGH_REPLICAS
        } else {
            error_code
        };
        if is_retriable(error_code)
            && (!may_be_split || batch.header.records_count > 1)
            && let Some(key) = self.keys_of(batch, topics).pop()
        {
            self.failed.insert(key, &batch.header, error_code);
        }
    }

    fn batch_of<'a>(
        &self,
        frame: &'a [u8],
        topic_entry: usize,
        partition_entry: usize,
    ) -> Option<AddressedBatch<'a>> {
        let records = frame.get(records_of(&self.layout, partition_entry)?)?;
        let topic = self.layout.topics.get(topic_entry)?;
        Some(AddressedBatch {
            topic: self.layout.topic_key(frame, topic).ok()?,
            partition: self.layout.partitions.get(partition_entry)?.index,
            header: BatchHeader::read(records).ok()?,
        })
    }

    /// Returns the keys of an idempotent batch: by topic id if the request uses ids, then by name
    /// if that is known.
    fn keys_of(&self, batch: &AddressedBatch<'_>, cache: &mut TopicCache) -> Vec<Key> {
        let AddressedBatch {
            topic,
            partition,
            header,
        } = *batch;
        if header.magic != 2 || header.producer_id < 0 || header.base_sequence < 0 {
            return Vec::new();
        }
        let mut topics = Vec::new();
        if let TopicKey::Id(_) = topic {
            topics.push(topic.into());
        }
        if let Resolved::Topic(handle) = cache.resolve(&self.shared, topic) {
            topics.push(TopicKey::Name(handle.name.as_bytes()).into());
        }
        let keys = topics.into_iter();
        keys.map(|topic| (header.producer_id, partition, topic))
            .collect()
    }
}
