//! The verdict on a Produce of which only the front is here: where the heads alone decide that everything passes, the rest
//! need not be held.
//!
//! Invariant: what is let pass here would be let pass whole, by the same comparisons. Whatever needs more than heads (a
//! question, a decode, a sample, a value for the store), is refused, or is only observed to be too large, waits until it is
//! whole, and is judged by [`Judge::evaluate`].

use std::sync::Arc;

use sizegate_policy::{Arrival, Learned, Policy};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader};
use sizegate_protocol::inspect::{DeepLimits, Effort, within_by_header};
use sizegate_protocol::vocabulary::Codec;
use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::produce::Ahead;
use smallvec::SmallVec;

use super::evaluate::{FIRST_BATCH_VERSION, is_judged_by_size};
use super::sent::Forwarded;
use super::{Judge, Measured, SentBatches, TopicHandle, sampling};
use crate::ClientInfo;
use crate::pipeline::Context;
use crate::topics::{Resolved, TopicCache};

/// What the front of a request tells.
pub(crate) enum Foresight {
    /// Nothing yet: so many bytes of the frame must be here first.
    Later(usize),
    /// It must be whole to be judged.
    Hold,
    /// It would pass, and must be whole to be measured.
    Measure,
    /// All of it passes.
    Passes(Box<Passing>),
}

/// A request that passes. Counted when its last byte has come.
#[derive(Debug)]
pub(crate) struct Passing {
    /// A response is wanted.
    pub wants_response: bool,
    request_bytes: u64,
    parts: SmallVec<[(Measured, i32); 1]>,
}

impl Passing {
    /// About the memory it takes.
    pub(crate) fn remembered_bytes(&self) -> usize {
        self.parts
            .len()
            .saturating_mul(size_of::<(Measured, i32)>())
    }
}

impl Judge {
    /// Looks at the front of a Produce, by these rules.
    pub(crate) fn foresee(
        &mut self,
        here: &[u8],
        head: &FrameHead,
        policy: &Arc<Policy>,
        ctx: &mut Context,
    ) -> Foresight {
        let version = head.api_version;
        if version < FIRST_BATCH_VERSION
            || u64::from(head.request_bytes) > self.shared.cluster.least_frame_limit()
        {
            return Foresight::Hold;
        }
        match self.layout.read_ahead(here, head.frame_bytes(), version) {
            Ahead::Known => {}
            Ahead::Later(bytes) => return Foresight::Later(bytes),
            Ahead::Never => return Foresight::Hold,
        }
        self.begin(here, policy, ctx);
        let Some(parts) = self.foresee_parts(here, &mut ctx.topics) else {
            return Foresight::Hold;
        };
        let batches = parts.iter().map(|(measured, _)| measured);
        if sampling::holds(policy.decode(), head.request_bytes, batches, ctx.now) {
            return Foresight::Measure;
        }
        Foresight::Passes(Box::new(Passing {
            wants_response: self.layout.acks != 0,
            request_bytes: head.request_bytes.into(),
            parts,
        }))
    }

    /// Every partition of the layout, if all are certain to pass.
    fn foresee_parts(
        &mut self,
        here: &[u8],
        topics: &mut TopicCache,
    ) -> Option<SmallVec<[(Measured, i32); 1]>> {
        if !matches!(self.layout.acks, -1..=1)
            || !self.repeated.has_none(here, &self.layout).ok()?
        {
            return None;
        }
        let mut parts = SmallVec::with_capacity(self.layout.partitions.len());
        for topic_entry in 0..self.layout.topics.len() {
            let topic = self.foresee_topic(here, topic_entry, topics)?;
            let learned = topic.learned();
            let entries = self.layout.topics.get(topic_entry)?.partitions.clone();
            for entry in self.layout.partitions.get(entries)? {
                let records = entry.records.clone()?;
                let batch = here.get(records.start..)?;
                let mut measured = self.foresee_batch(&topic, learned, batch, records.len())?;
                if measured.facts.codec == Some(Codec::None) {
                    measured.uncompressed_bytes = Some(measured.facts.wire_bytes);
                }
                parts.push((measured, entry.index));
            }
        }
        Some(parts)
    }

    /// A topic of the layout, if heads may decide about its batches.
    pub(super) fn foresee_topic(
        &self,
        here: &[u8],
        topic_entry: usize,
        topics: &mut TopicCache,
    ) -> Option<Arc<TopicHandle>> {
        let topic = self.layout.topics.get(topic_entry)?;
        let key = self.layout.topic_key(here, topic).ok()?;
        let Resolved::Topic(handle) = topics.resolve(&self.shared, key) else {
            return None;
        };
        handle.may_go_by_heads().then_some(handle)
    }

    /// Records for such a topic, of which only the first bytes need to be `here`, if they are one batch that is certain to pass.
    #[inline]
    pub(super) fn foresee_batch(
        &self,
        topic: &Arc<TopicHandle>,
        learned: Option<Learned>,
        here: &[u8],
        records_bytes: usize,
    ) -> Option<Measured> {
        let header = BatchHeader::read(here.first_chunk::<BATCH_HEADER_BYTES>()?).ok()?;
        let policy = &topic.policy;
        let codec = header.codec()?;
        if header.wire_bytes() != records_bytes as u64
            || !is_judged_by_size(&self.layout, &header)
            || self.failed.has_producer(header.producer_id)
        {
            return None;
        }
        let mut measured = Measured::new(topic, header, learned);
        let learned = learned.filter(|_| !header.is_transactional());
        if policy.judge_batch(&measured.facts, learned).is_some() {
            return None;
        }
        if !policy.inside.is_none() {
            let limits = DeepLimits {
                is_rewritten: topic.is_rewritten(Some(codec)),
                ..policy.inside
            };
            let effort = Effort::VERDICT.noticing_near(policy.near_limit);
            measured.inspected(&within_by_header(&header, &limits, effort)?);
        }
        Some(measured)
    }

    /// Counts a request of which the last byte has come: what [`Judge::commit`] does for one that is here.
    pub(crate) fn commit_passing(
        &mut self,
        passing: Passing,
        client: &ClientInfo,
        arrival: &Arrival,
    ) -> SentBatches {
        let may_linger = client.may_linger();
        if may_linger {
            self.linger.request(arrival);
        }
        let mut sent = SentBatches::with_capacity(passing.parts.len());
        let mut forwarded = Forwarded::default();
        for (measured, partition) in passing.parts {
            if may_linger {
                self.watch_linger(&measured, client);
            }
            self.count_proof(&measured);
            self.count_near(&measured, passing.request_bytes);
            forwarded.add(&measured.topic);
            sent.push(measured.sent(partition));
        }
        sent
    }
}
