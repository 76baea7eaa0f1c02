//! The steps that an evaluation can ask for, and the results that they feed into the next evaluation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sizegate_policy::Learned;
use uuid::Uuid;

use super::evaluate::{Inspected, LongDecode};
use super::offload::{OffloadedParts, ToOffload};
use super::{ToConfirm, ToVerify, TopicHandle, Verifications};

/// The results of a request's steps so far, which ensure that no step is repeated. One is created and dropped for every
/// request, so it is small and allocates nothing until a step has run.
#[derive(Debug, Default)]
pub(crate) struct Gathered {
    /// Unknown topic ids have been looked up.
    pub ids: bool,
    /// Unknown topic names have been looked up.
    pub names: bool,
    /// Topics and learned limits have been confirmed.
    pub limits: bool,
    said: Option<Box<Confirmations>>,
    /// The broker's request size limit has been looked up.
    pub frame: bool,
    /// The broker's request size limit, if it could be read.
    pub frame_limit: Option<u64>,
    /// The number of background decodes so far.
    pub(super) decodes: u8,
    pub(super) inspected: Inspected,
    /// The result of verifying the records with the ticket header, once that is done.
    pub verified: Option<Box<Verifications>>,
    /// The state of the offload, once it has been planned.
    pub offload: Option<Box<OffloadedParts>>,
}

/// The broker's answers about the topics that were confirmed.
#[derive(Debug, Default)]
struct Confirmations {
    /// Topics that could not be confirmed, because the cluster did not answer or hides them.
    unseen: BTreeSet<Arc<str>>,
    /// Topics that the broker does not have.
    absent: BTreeSet<Arc<str>>,
    /// The limits that this connection's broker applies, freshly read.
    confirmed: BTreeMap<Arc<str>, Learned>,
}

/// The broker's answer about one topic.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Confirmed {
    /// The broker did not answer, or hides the topic.
    Unseen,
    /// The topic does not exist.
    Absent,
    /// The topic exists and has this limit; `None` if the limit cannot be read.
    Here(Option<Learned>),
}

impl Gathered {
    /// Discards confirmations that have become too old to justify a refusal. They are repeated if they still matter.
    pub(crate) fn confirm_again(&mut self) {
        self.limits = false;
        self.said = None;
    }

    /// Returns whether the offload has been planned, after which the offload threshold is not checked again.
    pub(super) fn is_offload_decided(&self) -> bool {
        self.offload.is_some()
    }

    /// Discards the results of background decodes, because the frame has been rewritten.
    pub(crate) fn forget_inspected(&mut self) {
        self.decodes = 0;
        self.inspected.clear();
    }

    /// Returns whether the topic could not be confirmed.
    pub(super) fn is_unseen(&self, topic: &str) -> bool {
        let said = self.said.as_ref();
        said.is_some_and(|said| said.unseen.contains(topic))
    }

    /// Returns whether the broker does not have the topic.
    pub(super) fn is_absent(&self, topic: &str) -> bool {
        let said = self.said.as_ref();
        said.is_some_and(|said| said.absent.contains(topic))
    }

    /// Records the broker's answer about a topic.
    pub(crate) fn confirm(&mut self, topic: Arc<str>, confirmed: Confirmed) {
        let said = self.said.get_or_insert_default();
        match confirmed {
            Confirmed::Unseen => drop(said.unseen.insert(topic)),
            Confirmed::Absent => drop(said.absent.insert(topic)),
            Confirmed::Here(Some(limit)) => drop(said.confirmed.insert(topic, limit)),
            Confirmed::Here(None) => {}
        }
    }

    /// Adds the results of a background decode. Another may follow if a learned limit turns out not to apply.
    pub(crate) fn inspect(&mut self, inspected: Inspected) {
        self.decodes = self.decodes.saturating_add(1);
        self.inspected.extend(inspected);
        self.inspected.sort_by_key(|(entry, _)| *entry);
    }

    /// Returns the learned limit to apply: the confirmed one after a confirmation, and the cached one before.
    pub(super) fn learned(&self, topic: &TopicHandle) -> Option<Learned> {
        if !self.limits {
            return topic.learned();
        }
        let said = self.said.as_ref();
        let confirmed = |name: &str| said.and_then(|said| said.confirmed.get(name).copied());
        let policy = &topic.policy;
        policy.tightest(confirmed(&topic.name), |at| {
            let member = policy.members.get(at)?;
            confirmed(&member.topic).map(|learned| learned.value)
        })
    }
}

/// The next step for a request.
#[derive(Debug)]
pub(crate) enum Step {
    /// Query the cluster.
    Ask(ClusterQuestion),
    /// Do work that takes too long for the connection's thread.
    Do(Work),
    /// The request is ready to be committed.
    Done,
}

/// A query to the cluster that a verdict depends on.
#[derive(Debug)]
pub(crate) enum ClusterQuestion {
    /// Resolve these topic ids to names.
    Ids(Vec<Uuid>),
    /// Look up these topics, which the control plane does not know yet.
    Names(Vec<Arc<str>>),
    /// Confirm that these topics and their partitions exist, and read their current limits.
    Topics(Vec<ToConfirm>),
    /// Read the request size limit of this connection's broker.
    FrameLimit,
}

/// Background work that a verdict depends on.
#[derive(Debug)]
pub(crate) enum Work {
    /// Decode these batches.
    Decode(Vec<LongDecode>),
    /// Verify the records with the ticket header in these batches.
    Verify(Vec<ToVerify>),
    /// Plan which values of these batches to replace with tickets.
    Plan(Vec<ToOffload>),
    /// Upload the values of these partition entries.
    Upload(Vec<usize>),
}
