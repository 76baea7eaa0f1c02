//! Keeps an idempotent producer's batches in order after sizegate itself has failed one that the producer will resend.
//!
//! A broker that has no state for a producer accepts any sequence number. If later batches were forwarded, the broker
//! would store them and reject the retry as out of order or duplicate, which librdkafka reports as delivered. Later
//! batches therefore get a retriable error until the failed batch is sent again or the producer gives up on it.
//!
//! Every client resends a batch after a retriable error. Java also resends a batch of several records after
//! `MESSAGE_TOO_LARGE (10)`, in parts that keep its sequence numbers.
//!
//! State per connection is enough: on a new connection, a client starts with its oldest unacknowledged batch. The
//! retry may also have gone to another broker, while that was the leader. A connection is therefore closed if a later
//! batch arrives long after the failure.

use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::error_code::{MESSAGE_TOO_LARGE, NOT_ENOUGH_REPLICAS, is_retriable};
use sizegate_protocol::wire::produce::TopicKey;

use crate::client::ClientInfo;
use crate::produce::evaluator::{Evaluator, records_of};
use crate::produce::state::{Key, Outcome};
use crate::topics::{Resolved, TopicCache};

const BEHIND_FAILED_BATCH: &str =
    "sizegate: an earlier batch of this producer and partition must be retried first";

/// A batch's header and its destination.
pub(crate) struct AddressedBatch<'a> {
    pub topic: TopicKey<'a>,
    pub partition: i32,
    pub header: BatchHeader,
}

impl Evaluator {
    /// Replaces the outcome of each batch that would overtake a failed one. Requests must pass here in their order.
    #[cold]
    pub(super) fn hold_back_later_batches(&mut self, frame: &[u8], topics: &mut TopicCache) {
        let mut evaluated = std::mem::take(&mut self.evaluated);
        for evaluated in &mut evaluated {
            let Some(batch) =
                self.batch_of(frame, evaluated.topic_entry, evaluated.partition_entry)
            else {
                continue;
            };
            let keys = self.keys_of(&batch, topics);
            let mut errors = keys
                .iter()
                .filter_map(|key| self.failed.check(key, &batch.header));
            if let Some(error_code) = errors.next() {
                evaluated.outcome = Outcome::Error(error_code, BEHIND_FAILED_BATCH);
            }
        }
        self.evaluated = evaluated;
    }

    /// Records that the batch of a topic entry and partition entry is answered with this error, if it will be resent.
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

    /// Returns the keys of an idempotent batch: by topic id if the request uses ids, then by name if that is known.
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
