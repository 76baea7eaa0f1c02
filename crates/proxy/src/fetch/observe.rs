//! Observes what one consumer is served: batch sizes by topic, batches that exceed the consumer's
//! own limits, and large batches that it does not get past. Observation never changes, delays or
//! rejects a Fetch.

mod sampling;
mod stuck;

use std::sync::Arc;
use std::time::Instant;

use sizegate_policy::TRACKED_BATCH_BYTES;
use sizegate_protocol::inspect::SizeBuckets;
use sizegate_protocol::wire::consumer::ConsumerRequest;
use sizegate_protocol::wire::fetch::{ResponseReader, ResponseVisitor};
use sizegate_protocol::wire::produce::TopicKey;
use sizegate_protocol::wire::{Malformed, Walker};
use sizegate_telemetry::{FetchSetting, OTHER, TopicMetrics};

use self::sampling::Sampler;
use self::stuck::{PartitionHistory, PositionVisitor, ServedPartition, StuckDetector};
use super::session::{FetchSession, ObservedPartition};
use crate::client::ClientInfo;
use crate::pipeline::Context;
use crate::shared::Shared;
use crate::topics::{Resolved, TopicCache, TopicHandle};

/// A connection's fetch session and its observer.
#[derive(Debug, Default)]
pub(super) struct Consumer {
    pub session: FetchSession<PartitionHistory>,
    pub observer: FetchObserver,
}

/// The observer of one connection's Fetch and ShareFetch responses.
#[derive(Debug, Default)]
pub(super) struct FetchObserver {
    /// The request that is streaming through, if it shows how the consumer arrived at its offset.
    position_request: Option<ConsumerRequest>,
    /// The number of unanswered Fetch requests. With more than one, the next response does not
    /// answer the latest.
    in_flight: usize,
    response: ResponseReader,
    sizes: TopicSizes,
    sampler: Sampler,
    detector: StuckDetector,
}

/// The next bytes of a response.
pub(super) enum ResponseChunk<'a> {
    /// Bytes that were read into memory.
    Read(&'a [u8]),
    /// The number of bytes that were spliced unread, at most [`FetchObserver::opaque_bytes`].
    Spliced(usize),
}

/// The batch sizes of the current topic. They are added to its histogram together, because a
/// response can contain ten thousand small batches.
#[derive(Debug, Default)]
struct TopicSizes {
    topic: Option<ServedTopic>,
    tally: SizeBuckets,
}

/// The topic whose batches are being read.
#[derive(Debug)]
enum ServedTopic {
    Known(Arc<TopicHandle>),
    /// A topic whose name is unknown, with the metrics that it is counted in.
    Unknown(Arc<TopicMetrics>),
}

impl TopicSizes {
    /// Records the sizes of the current topic and switches to `next`.
    fn switch_to(&mut self, next: Option<ServedTopic>) {
        let tally = std::mem::take(&mut self.tally);
        match std::mem::replace(&mut self.topic, next) {
            Some(ServedTopic::Known(handle)) => {
                handle.metrics.fetch_batch_bytes.observe_tally(&tally)
            }
            Some(ServedTopic::Unknown(metrics)) => metrics.fetch_batch_bytes.observe_tally(&tally),
            None => {}
        }
    }
}

impl FetchObserver {
    /// Counts a Fetch request in one of [`sizegate_protocol::wire::fetch::VERSIONS`].
    pub(super) fn on_fetch_request(&mut self) {
        self.in_flight = self.in_flight.saturating_add(1);
    }

    /// Starts reading a request that shows how the consumer arrived at its offset, such as
    /// JoinGroup or ListOffsets.
    pub(super) fn begin_position_request(&mut self, request: ConsumerRequest) {
        self.position_request = Some(request);
    }

    /// Reads the next bytes of that request, if one is being read.
    pub(super) fn read_position_request(
        &mut self,
        chunk: &[u8],
        is_last: bool,
        shared: &Shared,
        client: &mut ClientInfo,
    ) {
        let Some(request) = &mut self.position_request else {
            return;
        };
        let visitor = &mut PositionVisitor {
            detector: &mut self.detector,
            shared,
            client,
        };
        if request.read(chunk, visitor).is_err() || is_last {
            self.position_request = None;
        }
    }

    /// Returns whether the request that is streaming through must be read.
    pub(super) const fn reads_request(&self) -> bool {
        self.position_request.is_some()
    }

    /// Starts a response. With `can_splice`, records that are not sampled need not be read.
    pub(super) fn begin_response(&mut self, can_splice: bool) {
        self.response = ResponseReader::default();
        self.sampler.begin_response(can_splice);
        self.sizes.switch_to(None);
    }

    /// Returns how many of the next bytes of the response need not be read.
    pub(super) fn opaque_bytes(&self, walker: &Walker) -> u64 {
        self.response.opaque_bytes(walker)
    }

    /// Walks the next bytes of a response, and returns how many of them precede its tail.
    pub(super) fn read_response(
        &mut self,
        session: &mut FetchSession<PartitionHistory>,
        walker: &mut Walker,
        chunk: ResponseChunk<'_>,
        ctx: &mut Context,
    ) -> Result<usize, Malformed> {
        let batches = &mut BatchVisitor {
            session: (self.in_flight == 1).then_some(session),
            sizes: &mut self.sizes,
            sampler: &mut self.sampler,
            detector: &mut self.detector,
            topics: &mut ctx.topics,
            shared: &ctx.shared,
            client: &ctx.client,
            now: ctx.now,
        };
        let visitor = &mut self.response.seen_by(batches);
        match chunk {
            ResponseChunk::Read(bytes) => walker.advance(bytes, visitor),
            ResponseChunk::Spliced(bytes) => walker.pass(bytes as u64, visitor).map(|()| bytes),
        }
    }

    /// Ends the response to a request that [`FetchObserver::on_fetch_request`] counted.
    pub(super) fn end_fetch_response(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.flush_sizes();
    }

    /// Records the batch sizes of the last topic of a response.
    pub(super) fn flush_sizes(&mut self) {
        self.sizes.switch_to(None);
    }

    /// Saves the partitions' histories for the consumer's next connection.
    pub(super) fn on_disconnect(
        &mut self,
        session: &mut FetchSession<PartitionHistory>,
        shared: &Shared,
        now: Instant,
    ) {
        self.detector.end();
        for history in session.histories() {
            history.leave(shared, now);
        }
    }
}

/// The visitor of the batches of a response.
struct BatchVisitor<'a> {
    /// The session, if the response is known to answer its latest request.
    session: Option<&'a mut FetchSession<PartitionHistory>>,
    sizes: &'a mut TopicSizes,
    sampler: &'a mut Sampler,
    detector: &'a mut StuckDetector,
    topics: &'a mut TopicCache,
    shared: &'a Shared,
    client: &'a ClientInfo,
    now: Instant,
}

impl BatchVisitor<'_> {
    /// Reports a partition's first batch if it is oversized or its consumer is stuck at it. Returns
    /// whether the later batches must be checked for a large one.
    fn check_first_batch(&mut self, topic: TopicKey<'_>, partition: i32, wire_bytes: u64) -> bool {
        let (Some(session), Some(ServedTopic::Known(handle))) =
            (&mut self.session, &self.sizes.topic)
        else {
            return false;
        };
        let Some(ObservedPartition {
            request,
            response_max_bytes,
            history,
        }) = session.observed(topic, partition)
        else {
            return false;
        };
        let limits = [
            (
                FetchSetting::Partition,
                u64::try_from(request.max_bytes).unwrap_or(0),
            ),
            (
                FetchSetting::Whole,
                u64::try_from(response_max_bytes).unwrap_or(0),
            ),
        ];
        let exceeded = limits.into_iter().find(|(_, bytes)| wire_bytes > *bytes);
        if let Some((setting, setting_bytes)) = exceeded {
            self.shared.report_oversized(
                handle,
                request,
                wire_bytes,
                setting,
                setting_bytes,
                self.client,
            );
        }
        let is_large = wire_bytes >= TRACKED_BATCH_BYTES || exceeded.is_some();
        let served = ServedPartition {
            shared: self.shared,
            client: self.client,
            topic: handle,
            partition,
            offset: request.offset,
            now: self.now,
        };
        if let Some(times) = self.detector.on_first_batch(&served, history, is_large) {
            self.shared
                .report_stuck(handle, request, wire_bytes, None, times, self.client);
        }
        history.awaits_large()
    }
}

impl ResponseVisitor for BatchVisitor<'_> {
    fn topic(&mut self, topic: TopicKey<'_>) {
        let topic = match self.topics.resolve(self.shared, topic) {
            Resolved::Topic(handle) => ServedTopic::Known(handle),
            Resolved::UnknownId(_) | Resolved::Impossible => {
                ServedTopic::Unknown(self.shared.metrics.topic(OTHER))
            }
        };
        self.sizes.switch_to(Some(topic));
    }

    fn records(&mut self, bytes: u64) {
        self.sampler.begin_partition(bytes);
    }

    fn first(&mut self, topic: TopicKey<'_>, partition: i32, wire_bytes: u64) -> bool {
        // Both must run. A consumer that has just arrived at an offset may get stuck at a later
        // batch, so that partition is read even if the response is not sampled.
        self.sampler.on_first_batch(wire_bytes)
            | self.check_first_batch(topic, partition, wire_bytes)
    }

    fn batch(&mut self, wire_bytes: u64) {
        let weight = self.sampler.weight();
        if weight > 0 {
            self.sizes.tally.add_times(wire_bytes, weight);
        }
    }

    fn behind(&mut self, partition_key: (TopicKey<'_>, i32), base_offset: i64, wire_bytes: u64) {
        let (topic, partition) = partition_key;
        if wire_bytes < TRACKED_BATCH_BYTES {
            return;
        }
        let (Some(session), Some(ServedTopic::Known(handle))) =
            (&mut self.session, &self.sizes.topic)
        else {
            return;
        };
        let Some(ObservedPartition {
            request, history, ..
        }) = session.observed(topic, partition)
        else {
            return;
        };
        let served = ServedPartition {
            shared: self.shared,
            client: self.client,
            topic: handle,
            partition,
            offset: request.offset,
            now: self.now,
        };
        if let Some(times) = self.detector.on_later_batch(&served, history, base_offset) {
            self.shared.report_stuck(
                handle,
                request,
                wire_bytes,
                Some(base_offset),
                times,
                self.client,
            );
        }
    }
}
