//! The task that writes one partition's records. It has one batch in flight, which it retries until
//! the batch is acknowledged or expires.
//!
//! Invariants:
//!
//! * A retry sends the same records with the same sequence number, so the broker stores them once.
//!   A broker that assigns no producer ids, or rejects the current one, may store a retried batch
//!   twice.
//! * An error does not prove that nothing was stored, so a batch that ends without an
//!   acknowledgement ends its producer id. The broker would otherwise take the next batch for a
//!   duplicate, and acknowledge it without storing it.
//!
//! Kafka can return even `NOT_LEADER_OR_FOLLOWER (6)`, `KAFKA_STORAGE_ERROR (56)` and
//! `UNKNOWN_TOPIC_OR_PARTITION (3)` after the append. Only a batch whose first attempt is refused
//! for its size keeps its id, or a topic with a low limit would cost the broker one producer id for
//! each halved batch.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    ApiKey, InitProducerIdRequest, ProduceRequest, ProduceResponse, ProducerId, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use sizegate_config::HostPort;
use sizegate_net::deadline_in;
use sizegate_protocol::backoff::Backoff;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::error_code as code;
use sizegate_protocol::text::printable;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::attempt::{AttemptError, ProducerIdUse, Progress, Step, decide};
use super::encode::{ProducerIdentity, encode, with_identity};
use super::leader_cache::{LeaderCache, LeaderError};
use super::record::{QueuedRecord, RecordLocation, WriteError};
use crate::client::link::Link;
use crate::client::responses::{failure_name, throttle_time};

/// The backoff between retries.
pub(super) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// The maximum number of records and bytes in one batch. A single record may exceed the byte limit.
const MAX_BATCH_RECORDS: usize = 1_000;
const MAX_BATCH_BYTES: usize = 256 << 10;

/// The timeout of one request, excluding the connection. The broker is given less time to wait for
/// its replicas.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const REPLICATION_TIMEOUT_MS: i32 = 8_000;

/// The producer id in a first InitProducerId request.
const NO_PRODUCER_ID: i64 = -1;

/// Serves one partition until its topic's task ends.
pub(super) async fn serve(
    leader_cache: Arc<LeaderCache>,
    partition: i32,
    mut records: mpsc::UnboundedReceiver<QueuedRecord>,
) {
    let mut writer = PartitionWriter {
        leader_cache,
        partition,
        leader: None,
        link: None,
        identity: None,
        since: Instant::now()
            .checked_sub(Duration::from_mins(1))
            .unwrap_or_else(Instant::now),
        max_records: MAX_BATCH_RECORDS,
        last_failure: None,
    };
    let mut waiting = VecDeque::<QueuedRecord>::new();
    let mut received = Vec::new();
    loop {
        if waiting.is_empty() && records.recv_many(&mut received, MAX_BATCH_RECORDS).await == 0 {
            return;
        }
        while received.len() < MAX_BATCH_RECORDS
            && let Ok(queued) = records.try_recv()
        {
            received.push(queued);
        }
        waiting.extend(received.drain(..));
        // Each record that expired behind a failed batch would otherwise wait for the same failure.
        if let Some((error, failed_at)) = &writer.last_failure {
            while let Some(expired) = waiting.pop_front_if(|queued| queued.deadline < *failed_at) {
                expired.end(Err(error.clone()));
            }
        }
        let batch = writer.take(&mut waiting);
        if batch.is_empty() {
            continue;
        }
        for unsent in writer.deliver(batch).await.into_iter().rev() {
            waiting.push_front(unsent);
        }
    }
}

struct PartitionWriter {
    leader_cache: Arc<LeaderCache>,
    partition: i32,
    /// The leader of the last attempt.
    leader: Option<HostPort>,
    link: Option<Link>,
    identity: Option<ProducerIdentity>,
    /// Leader metadata older than this is stale.
    since: Instant,
    /// The maximum number of records in the next batch. It is halved after a batch that was too
    /// large.
    max_records: usize,
    /// The error of the last batch that expired, and its time.
    last_failure: Option<(WriteError, Instant)>,
}

impl PartitionWriter {
    /// Takes the records of the next batch, at least one.
    fn take(&self, waiting: &mut VecDeque<QueuedRecord>) -> Vec<QueuedRecord> {
        let mut bytes = 0usize;
        let mut batch = Vec::new();
        while batch.len() < self.max_records
            && let Some(next) = waiting.front()
        {
            bytes = bytes.saturating_add(next.record.room_bytes());
            let is_apart = |first: &QueuedRecord| first.batch().or(next.batch()).is_some();
            if batch
                .first()
                .is_some_and(|first| bytes > MAX_BATCH_BYTES || is_apart(first))
            {
                break;
            }
            batch.extend(waiting.pop_front());
        }
        batch
    }

    /// Sends a batch until its outcome is known or its first record expires. Returns the records if
    /// they must be resent in smaller batches.
    async fn deliver(&mut self, batch: Vec<QueuedRecord>) -> Vec<QueuedRecord> {
        let mut backoff = BACKOFF;
        let mut is_first_attempt = true;
        let started = Instant::now();
        loop {
            let error = match self.attempt(&batch).await {
                Ok(first) => {
                    self.acknowledge(batch, first);
                    return Vec::new();
                }
                Err(error) => error,
            };
            if let AttemptError::Retriable(_) = error {
                self.since = Instant::now();
            }
            let progress = Progress {
                records: batch.len(),
                is_first_attempt,
                is_expired: batch.first().is_none_or(QueuedRecord::is_expired),
                elapsed: started.elapsed(),
            };
            let (step, producer_id) = decide(&error, progress);
            if producer_id == ProducerIdUse::End {
                self.identity = None;
            }
            let reason = error.into_reason();
            let end = match step {
                Step::Retry => {
                    tracing::debug!(
                        topic = %self.leader_cache.topic,
                        partition = self.partition,
                        reason = %WriteError::Expired(reason),
                        "the write will be retried"
                    );
                    is_first_attempt = false;
                    sleep(backoff.next_delay()).await;
                    continue;
                }
                Step::Halve => {
                    self.max_records = batch.len() / 2;
                    return batch;
                }
                Step::Refuse => WriteError::Refused(reason),
                Step::Expire => {
                    let end = WriteError::Expired(reason);
                    self.last_failure = Some((end.clone(), Instant::now()));
                    end
                }
            };
            for queued in batch {
                queued.end(Err(end.clone()));
            }
            return Vec::new();
        }
    }

    fn acknowledge(&mut self, batch: Vec<QueuedRecord>, first: RecordLocation) {
        let encoded = batch.first().and_then(QueuedRecord::batch);
        let records = match encoded.and_then(|encoded| BatchHeader::read(encoded.first()?).ok()) {
            Some(header) => header.records_count,
            None => i32::try_from(batch.len()).unwrap_or(i32::MAX),
        };
        if let Some(identity) = &mut self.identity {
            identity.advance(records);
        }
        self.max_records = self.max_records.saturating_mul(2).min(MAX_BATCH_RECORDS);
        for (delta, queued) in (0..).zip(batch) {
            queued.end(Ok(RecordLocation {
                offset: first.offset.map(|base: i64| base.saturating_add(delta)),
                ..first
            }));
        }
    }

    /// Sends the batch once. Returns the location of its first record.
    async fn attempt(&mut self, batch: &[QueuedRecord]) -> Result<RecordLocation, AttemptError> {
        self.connect().await?;
        let identity = self.ensure_producer_id().await?;
        let request = self.request();
        let records = match batch.first().and_then(QueuedRecord::batch) {
            Some(encoded) => with_identity(encoded, identity),
            None => vec![encode(
                batch.iter().map(|queued| &queued.record),
                identity,
                now_ms(),
            )],
        };
        let Some(link) = &mut self.link else {
            return Err(retriable("no connection"));
        };
        match link
            .produce(&request, &records, deadline_in(CALL_TIMEOUT))
            .await
        {
            Ok(response) => Ok(RecordLocation {
                partition: self.partition,
                offset: self.read(&response)?,
                throttle_time: throttle_time(response.throttle_time_ms),
            }),
            Err(error) => {
                self.link = None;
                Err(retriable(error))
            }
        }
    }

    /// Ensures that there is a link to the leader.
    async fn connect(&mut self) -> Result<(), AttemptError> {
        let leaders = self.leader_cache.leaders(self.since, self.leader.as_ref());
        let leaders = match leaders.await {
            Ok(leaders) => leaders,
            Err(LeaderError::Retriable(reason)) => return Err(retriable(reason)),
            Err(LeaderError::Permanent(reason)) => return Err(AttemptError::Permanent(reason)),
        };
        let Some(leader) = leaders.of(self.partition) else {
            let name = &self.leader_cache.topic;
            return Err(retriable(format!("{name}-{}: no leader", self.partition)));
        };
        self.leader = Some(leader.clone());
        if self.link.as_ref().is_none_or(|link| link.peer() != leader) {
            let deadline = deadline_in(CALL_TIMEOUT);
            let link = self.leader_cache.control_plane.open(leader, deadline).await;
            self.link = Some(link.map_err(retriable)?);
        }
        Ok(())
    }

    async fn ensure_producer_id(&mut self) -> Result<ProducerIdentity, AttemptError> {
        if let Some(identity) = self.identity {
            return Ok(identity);
        }
        let Some(link) = &mut self.link else {
            return Err(retriable("no connection"));
        };
        if !link.supports(ApiKey::InitProducerId, 0) {
            return Ok(ProducerIdentity::NONE);
        }
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(i32::MAX)
            .with_producer_id(ProducerId(NO_PRODUCER_ID))
            .with_producer_epoch(-1);
        let response = match link.call(&request, deadline_in(CALL_TIMEOUT)).await {
            Ok(response) => response,
            Err(error) => {
                self.link = None;
                return Err(retriable(error));
            }
        };
        match failure_name(response.error_code) {
            None => Ok(*self.identity.insert(ProducerIdentity {
                producer_id: response.producer_id.0,
                producer_epoch: response.producer_epoch,
                sequence: 0,
            })),
            Some(_) if response.error_code == code::UNSUPPORTED_VERSION => {
                Ok(ProducerIdentity::NONE)
            }
            Some(error) if response.error_code == code::CLUSTER_AUTHORIZATION_FAILED => {
                Err(AttemptError::Permanent(format!(
                    "no producer id: {error}; is Write on {} missing?",
                    self.leader_cache.topic
                )))
            }
            // A broker that has just started may not be able to assign ids yet.
            Some(error) => Err(AttemptError::Starting(format!("no producer id: {error}"))),
        }
    }

    fn request(&self) -> ProduceRequest {
        let data = PartitionProduceData::default()
            .with_index(self.partition)
            .with_records(Some(bytes::Bytes::new()));
        let topic = TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_string(
                self.leader_cache.topic.to_string(),
            )))
            .with_partition_data(vec![data]);
        ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(REPLICATION_TIMEOUT_MS)
            .with_topic_data(vec![topic])
    }

    /// Returns the offset of the batch, or `None` for a duplicate.
    fn read(&mut self, response: &ProduceResponse) -> Result<Option<i64>, AttemptError> {
        let found = response
            .responses
            .iter()
            .filter(|topic| topic.name.0.as_str() == &*self.leader_cache.topic)
            .flat_map(|topic| &topic.partition_responses)
            .find(|response| response.index == self.partition);
        let Some(found) = found else {
            self.link = None;
            return Err(retriable("the response refers to a different partition"));
        };
        let Some(error) = failure_name(found.error_code) else {
            return Ok(Some(found.base_offset));
        };
        let error = with_message(&error, found.error_message.as_deref());
        let reason = format!("{}-{}: {error}", self.leader_cache.topic, self.partition);
        match found.error_code {
            code::DUPLICATE_SEQUENCE_NUMBER => Ok(None),
            code::MESSAGE_TOO_LARGE | code::RECORD_LIST_TOO_LARGE => {
                Err(AttemptError::TooLarge(reason))
            }
            code::OUT_OF_ORDER_SEQUENCE_NUMBER
            | code::INVALID_PRODUCER_EPOCH
            | code::INVALID_PRODUCER_ID_MAPPING
            | code::UNKNOWN_PRODUCER_ID => Err(AttemptError::ProducerIdRejected(reason)),
            error_code if code::is_retriable(error_code) => Err(retriable(reason)),
            _ => Err(AttemptError::Permanent(reason)),
        }
    }
}

/// Appends the start of the broker's message to an error's name. A refusal quotes the result in
/// full, so it must be short.
fn with_message(error: &str, message: Option<&str>) -> String {
    let message = message.map(|message| format!(": {}", printable(message.as_bytes())));
    format!("{error}{}", message.unwrap_or_default())
}

fn retriable(reason: impl ToString) -> AttemptError {
    AttemptError::Retriable(reason.to_string())
}

fn now_ms() -> i64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::with_message;

    #[test]
    fn a_brokers_message_is_quoted_up_to_256_characters() {
        assert_eq!(with_message("ERROR", None), "ERROR");
        for (sent, quoted) in [(255, 255), (256, 256), (257, 256), (30_000, 256)] {
            let text = with_message("ERROR", Some(&"é".repeat(sent)));
            assert_eq!(text, format!("ERROR: {}", "é".repeat(quoted)));
        }
    }
}
