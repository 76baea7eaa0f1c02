//! Reaches an early verdict on an incomplete Produce request. If the batch headers prove that
//! everything passes, the rest of the request is forwarded as it arrives, which saves memory and
//! lets the broker start earlier.
//!
//! A response must name exactly the requested partitions, so nothing is forwarded before the last
//! batch's header has arrived. The request must also have the usual shape: one magic-2 batch per
//! partition that fills its field exactly, no repeated topic or partition, and only empty tags
//! after the last batch.
//!
//! Invariant: a request that passes here would also pass complete, by the same comparisons. A
//! request that needs more than its headers (a lookup, a decode, a sample or an offload) or exceeds
//! a limit, even an observed one, is buffered and goes through [`Evaluator::evaluate`], unless
//! there is no memory for it and [`Evaluator::accept_unmeasured`] applies.

use std::sync::Arc;

use sizegate_policy::{Policy, RequestArrival};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader};
use sizegate_protocol::inspect::{ContentLimits, InspectOptions, within_by_header};
use sizegate_protocol::vocabulary::Codec;
use sizegate_protocol::wire::api::{FrameHead, frame_client_id};
use sizegate_protocol::wire::produce::{PartialParse, RequestStart};
use smallvec::SmallVec;

use crate::client::ClientInfo;
use crate::pipeline::Context;
use crate::produce::Acks;
use crate::produce::commit::{may_linger, senders};
use crate::produce::evaluate::{FIRST_BATCH_VERSION, is_checked_for_size};
use crate::produce::evaluator::Evaluator;
use crate::produce::response::{ForwardedTally, SentBatches};
use crate::produce::sampling::try_reserve_sample;
use crate::produce::state::Measured;
use crate::produce::workspace::{is_trial, only_topic};
use crate::topics::{Learned, Resolved, TopicCache, TopicHandle};

/// The verdict on the beginning of a request.
pub(crate) enum HeaderVerdict {
    /// Undecided until this many bytes of the frame have arrived.
    NeedsBytes(usize),
    /// The request must be buffered to be evaluated.
    Buffer,
    /// The request would pass, but must be buffered to be sampled.
    Sample,
    /// The whole request passes.
    Accept(Box<AcceptedRequest>),
}

/// A request that has passed early. It is counted when its last byte arrives, so a truncated
/// request is never counted.
#[derive(Debug)]
pub(crate) struct AcceptedRequest {
    /// Whether the broker sends a response.
    pub broker_responds: bool,
    request_bytes: u64,
    /// The batches. There are none if the request passes unmeasured.
    parts: SmallVec<(Measured, i32), 1>,
}

impl AcceptedRequest {
    /// Returns the approximate memory in use.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.parts
            .len()
            .saturating_mul(size_of::<(Measured, i32)>())
    }
}

impl Evaluator {
    /// Evaluates the part of a Produce request that has arrived.
    pub(crate) fn early_verdict(
        &mut self,
        input: &[u8],
        head: &FrameHead,
        policy: &Arc<Policy>,
        ctx: &mut Context,
    ) -> HeaderVerdict {
        let version = head.api_version;
        if version < FIRST_BATCH_VERSION
            || u64::from(head.request_bytes) > self.shared.cluster.min_frame_limit()
        {
            return HeaderVerdict::Buffer;
        }
        match self.layout.read_ahead(input, head.frame_bytes(), version) {
            PartialParse::Known => {}
            PartialParse::Later(bytes) => return HeaderVerdict::NeedsBytes(bytes),
            PartialParse::Never => return HeaderVerdict::Buffer,
        }
        self.begin(input, policy, ctx);
        let Some(parts) = self.accept_partitions(input, &mut ctx.topics) else {
            return HeaderVerdict::Buffer;
        };
        let batches = parts.iter().map(|(measured, _)| measured);
        if head.frame_bytes() <= self.shared.budget.max_frame_bytes()
            && !self.shared.budget.has_waiters()
            && try_reserve_sample(
                policy.decode(),
                head.request_bytes,
                batches,
                &self.chosen,
                &self.shared.budget,
                ctx.now,
            )
        {
            return HeaderVerdict::Sample;
        }
        HeaderVerdict::Accept(Box::new(AcceptedRequest {
            broker_responds: self.acks().broker_responds(),
            request_bytes: head.request_bytes.into(),
            parts,
        }))
    }

    /// Accepts a request that has no memory without measuring it, if the policy has nothing to
    /// enforce. The broker's request limit, the order of a producer's batches and the verification
    /// of tickets do not depend on the policy.
    #[cold]
    pub(crate) fn accept_unmeasured(
        &self,
        input: &[u8],
        head: &FrameHead,
        start: &RequestStart,
        ctx: &mut Context,
    ) -> Option<Box<AcceptedRequest>> {
        let request_bytes = head.request_bytes.into();
        let may_pass = is_trial(&self.shared.policy.load())
            && request_bytes <= self.shared.cluster.cached_frame_limit(self.node_id)
            && self.failed.is_empty();
        ctx.client.learn_client_id(frame_client_id(input));
        let may_verify_tickets = self.shared.claims.is_some()
            && only_topic(input, head, start, ctx).is_none_or(|topic| topic.verifies_tickets);
        (may_pass && !may_verify_tickets).then(|| {
            Box::new(AcceptedRequest {
                broker_responds: start.wants_response,
                request_bytes,
                parts: SmallVec::new(),
            })
        })
    }

    /// Returns every partition's batch and index, if all of them are certain to pass.
    fn accept_partitions(
        &mut self,
        input: &[u8],
        topics: &mut TopicCache,
    ) -> Option<SmallVec<(Measured, i32), 1>> {
        if self.acks() == Acks::Invalid || !self.duplicates.is_unique(input, &self.layout).ok()? {
            return None;
        }
        let mut parts = SmallVec::with_capacity(self.layout.partitions.len());
        for topic_entry in 0..self.layout.topics.len() {
            let topic = self.fast_path_topic(input, topic_entry, topics)?;
            let learned = topic.learned();
            let entries = self.layout.topics.get(topic_entry)?.partitions.clone();
            for entry in self.layout.partitions.get(entries)? {
                let records = entry.records.clone()?;
                let batch = input.get(records.start..)?;
                let mut measured = self.accept_batch(&topic, learned, batch, records.len())?;
                if measured.facts.codec == Some(Codec::None) {
                    measured.uncompressed_bytes = Some(measured.facts.wire_bytes);
                }
                parts.push((measured, entry.index));
            }
        }
        Some(parts)
    }

    /// Resolves a topic of the request, if headers can be enough to decide on its batches.
    pub(super) fn fast_path_topic(
        &self,
        input: &[u8],
        topic_entry: usize,
        topics: &mut TopicCache,
    ) -> Option<Arc<TopicHandle>> {
        let topic = self.layout.topics.get(topic_entry)?;
        let key = self.layout.topic_key(input, topic).ok()?;
        let Resolved::Topic(handle) = topics.resolve(&self.shared, key) else {
            return None;
        };
        handle.allows_fast_path().then_some(handle)
    }

    /// Measures a partition's records if they are one batch that is certain to pass. Only the batch
    /// header has to be present.
    #[inline]
    pub(super) fn accept_batch(
        &self,
        topic: &Arc<TopicHandle>,
        learned: Learned,
        input: &[u8],
        records_bytes: usize,
    ) -> Option<Measured> {
        let header = BatchHeader::read(input.first_chunk::<BATCH_HEADER_BYTES>()?).ok()?;
        let policy = &topic.policy;
        let codec = header.codec()?;
        if header.wire_bytes() != records_bytes as u64
            || !is_checked_for_size(&self.layout, &header)
            || self.failed.has_producer(header.producer_id)
        {
            return None;
        }
        let mut measured = Measured::new(topic, header, learned);
        let learned = learned.leaving_own_to_broker(header.is_transactional());
        if !learned.fits_alone(policy, header.wire_bytes()) {
            return None;
        }
        if !policy.inside.is_none() {
            let limits = ContentLimits {
                is_rewritten: topic.is_rewritten(Some(codec)),
                ..policy.inside
            };
            let effort = InspectOptions::VERDICT.with_near_share(policy.near_limit);
            measured.inspected(&within_by_header(&header, &limits, effort)?);
        }
        Some(measured)
    }

    /// Counts a request whose last byte has arrived, as [`Evaluator::commit`] does for a buffered
    /// one.
    pub(crate) fn commit_streamed(
        &mut self,
        passing: AcceptedRequest,
        client: &ClientInfo,
        arrival: &RequestArrival,
    ) -> SentBatches {
        let may_linger = may_linger(client);
        if may_linger {
            self.linger.request(arrival);
        }
        if passing.parts.is_empty() {
            self.shared.metrics.skipped_measurements.inc();
        }
        let mut sent = SentBatches::with_capacity(passing.parts.len());
        let mut forwarded = ForwardedTally::default();
        for (measured, partition) in passing.parts {
            if may_linger {
                self.watch_linger(&measured, arrival, client);
            }
            self.count_proof(&measured);
            self.count_near(&measured, passing.request_bytes);
            senders::note_batch(&measured.topic.metrics, &measured, client);
            forwarded.add(&measured.topic);
            sent.push(measured.sent(partition));
        }
        sent
    }
}
