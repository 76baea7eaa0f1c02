//! The results of the phases that a request has completed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sizegate_policy::{LearnedBatchLimit, Violation};

use super::outcome::{Measured, Outcome};
use super::rewrite::{RewriteKind, ToRewrite};
use crate::claims::{Verified, VerifyError};
use crate::produce::decode_key::{DecodeKey, Pass};
use crate::produce::inspect::Decoded;
use crate::topics::{Learned, TopicHandle};

/// A learned limit of at most this age may refuse a batch without being read again. No broker
/// changes a limit and reports it faster, and a client that resends a refused batch without a pause
/// causes at most 200 reads per second.
pub(crate) const MAX_LIMIT_AGE: Duration = Duration::from_millis(5);

/// The results of verification, by partition entry.
pub(crate) type Verifications = BTreeMap<usize, Result<Verified, VerifyError>>;

/// The result of each completed [`Phase`](super::Phase), in their order. One is created and dropped
/// for every request, so it is small and allocates nothing until a phase has had work.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The real sizes of a request whose frame holds only its batch header.
    pub unbuffered: Option<Box<Unbuffered>>,
    /// `ResolvingIds` and `ResolvingNames`.
    pub resolution: Resolution,
    /// `Decoding`: the number of background decodes so far.
    pub decodes: u8,
    /// `Decoding`: the results.
    findings: Option<Box<Findings>>,
    /// `Authorizing`.
    #[expect(clippy::box_collection, reason = "the box keeps this struct small")]
    access: Option<Box<BTreeMap<Arc<str>, Access>>>,
    /// `Confirming`.
    confirmations: Option<Box<Confirmations>>,
    /// `Verifying`.
    pub verified: Option<Box<Verifications>>,
    /// `ReadingFrameLimit`.
    pub frame_limit: FrameLimit,
    /// `Rewriting`: the final outcomes by partition entry. These batches are not evaluated again.
    #[expect(clippy::box_collection, reason = "the box keeps this struct small")]
    pub settled: Option<Box<BTreeMap<usize, Outcome>>>,
    /// `Rewriting`: a plan has failed at a learned limit that was not confirmed.
    pub needs_confirmation: bool,
}

/// The sizes of a single-partition request that is too large to buffer.
#[derive(Debug)]
pub(crate) struct Unbuffered {
    pub request_bytes: u64,
    pub records_bytes: u64,
    /// The largest request that can be buffered.
    pub limit_bytes: u64,
}

/// The lookups that have been made for a request's unknown topics.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resolution {
    /// Only the control plane's cache has been used.
    #[default]
    Cached,
    /// Unknown ids have been looked up.
    Ids,
    /// Unknown ids and names have been looked up.
    Complete,
}

/// The request size limit of the connection's broker.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FrameLimit {
    #[default]
    Unread,
    /// The limit could not be read, or does not apply.
    Unknown,
    Bytes(u64),
}

/// The results of decoding the request's batches.
#[derive(Debug, Default)]
struct Findings {
    /// Sorted by key.
    decoded: Vec<Decoded>,
    /// The partition entries that a search of their own found free of tickets.
    ticket_free: BTreeSet<usize>,
}

/// The broker's answers about the topics that were confirmed.
#[derive(Debug, Default)]
struct Confirmations {
    /// Topics that could not be confirmed, because the cluster did not answer or hides them.
    unavailable: BTreeSet<Arc<str>>,
    /// Topics that the broker does not have.
    absent: BTreeSet<Arc<str>>,
    /// The limits that this connection's broker applies, freshly read.
    confirmed: BTreeMap<Arc<str>, LearnedBatchLimit>,
}

/// The client's permission to write to a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// The broker has not denied it.
    Granted,
    /// The broker denies it with this error code.
    Denied(i16),
}

/// The broker's answer about one topic.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Confirmation {
    /// The broker did not answer, or hides the topic.
    Unavailable,
    /// The topic does not exist.
    Absent,
    /// The topic exists and has this limit; `None` if the limit cannot be read.
    Exists(Option<LearnedBatchLimit>),
}

impl Progress {
    /// Returns the size that the `frame` gate compares: the request without its length prefix.
    pub(crate) fn request_bytes(&self, frame: &[u8]) -> u64 {
        match &self.unbuffered {
            Some(sizes) => sizes.request_bytes,
            None => (frame.len() as u64).saturating_sub(4),
        }
    }

    /// Discards confirmations that have become too old to justify a refusal, and the refusals that
    /// rest on them. They are repeated if they still matter.
    pub(crate) fn expire_confirmations(&mut self) {
        self.confirmations = None;
        if let Some(settled) = &mut self.settled {
            // A diversion is planned only in its turn, and may have written copies.
            let is_ordered = |(measured, violation): (&Measured, &Violation)| {
                RewriteKind::of(&measured.topic.policy, violation)
                    .is_some_and(RewriteKind::is_ordered)
            };
            settled.retain(|_, outcome| {
                outcome.learned_limit().is_none() || outcome.violation().is_some_and(is_ordered)
            });
        }
    }

    /// Returns whether the topic could not be confirmed.
    pub(crate) fn is_unavailable(&self, topic: &str) -> bool {
        let confirmations = self.confirmations.as_ref();
        confirmations.is_some_and(|confirmations| confirmations.unavailable.contains(topic))
    }

    /// Returns whether the broker does not have the topic.
    pub(crate) fn is_absent(&self, topic: &str) -> bool {
        let confirmations = self.confirmations.as_ref();
        confirmations.is_some_and(|confirmations| confirmations.absent.contains(topic))
    }

    /// Returns whether the broker has been asked about the request's topics and limits.
    pub(crate) const fn is_confirmed(&self) -> bool {
        self.confirmations.is_some()
    }

    /// Records the broker's answer about a topic.
    pub(crate) fn confirm(&mut self, topic: Arc<str>, confirmed: Confirmation) {
        let confirmations = self.confirmations.get_or_insert_default();
        match confirmed {
            Confirmation::Unavailable => drop(confirmations.unavailable.insert(topic)),
            Confirmation::Absent => drop(confirmations.absent.insert(topic)),
            Confirmation::Exists(Some(limit)) => drop(confirmations.confirmed.insert(topic, limit)),
            Confirmation::Exists(None) => {}
        }
    }

    /// Adds the results of a background decode. Another may follow if a learned limit turns out not
    /// to apply.
    pub(crate) fn add_inspected(&mut self, decoded: Vec<Decoded>) {
        self.decodes = self.decodes.saturating_add(1);
        self.remember(decoded);
    }

    /// Keeps the results of decodes for later evaluations. They replace earlier results with the
    /// same key.
    pub(crate) fn remember(&mut self, mut decoded: Vec<Decoded>) {
        let findings = self.findings.get_or_insert_default();
        decoded.append(&mut findings.decoded);
        decoded.sort_by_key(|decoded| decoded.key);
        decoded.dedup_by_key(|decoded| decoded.key);
        findings.decoded = decoded;
    }

    /// Returns the result of an earlier decode by its key.
    pub(in crate::produce) fn decoded(&self, key: DecodeKey) -> Option<&Decoded> {
        let decoded = &self.findings.as_ref()?.decoded;
        let index = decoded.binary_search_by_key(&key, |decoded| decoded.key);
        decoded.get(index.ok()?)
    }

    /// Records that a search found no ticket header in a partition entry.
    pub(crate) fn note_ticket_free(&mut self, partition_entry: usize) {
        let findings = self.findings.get_or_insert_default();
        findings.ticket_free.insert(partition_entry);
    }

    /// Returns whether an earlier decode or search found no ticket header in a partition entry.
    pub(crate) fn is_ticket_free(&self, partition_entry: usize) -> bool {
        let key = DecodeKey {
            partition_entry,
            is_inherited: false,
            pass: Pass::Contents,
        };
        let decoded = self.decoded(key);
        let findings = self.findings.as_ref();
        decoded.is_some_and(|decoded| decoded.contents.is_ticket_free)
            || findings.is_some_and(|findings| findings.ticket_free.contains(&partition_entry))
    }

    /// Returns the learned limits to apply: the confirmed ones after a confirmation, and the cached
    /// ones before.
    pub(crate) fn learned(&self, topic: &TopicHandle) -> Learned {
        let Some(confirmations) = &self.confirmations else {
            return topic.learned();
        };
        let confirmed = |name: &str| confirmations.confirmed.get(name).copied();
        let policy = &topic.policy;
        Learned {
            own: confirmed(&topic.name),
            family: policy.tightest(None, |index| {
                let member = policy.members.get(index)?;
                confirmed(&member.topic).map(|learned| learned.value)
            }),
        }
    }

    /// Returns the broker's answer about the client's permission to write to a topic, once it has
    /// been asked for.
    pub(crate) fn access(&self, topic: &str) -> Option<Access> {
        self.access.as_ref()?.get(topic).copied()
    }

    /// Records the answer about the client's permission to write to a topic.
    pub(crate) fn set_access(&mut self, topic: Arc<str>, access: Access) {
        self.access.get_or_insert_default().insert(topic, access);
    }

    /// Records a batch's outcome after rewriting. A refusal that rests on an unconfirmed limit is
    /// planned again instead.
    pub(crate) fn settle(&mut self, batch: &ToRewrite, outcome: Outcome) {
        if outcome
            .learned_limit()
            .is_some_and(|limit| *limit != batch.violation.limit)
            && !self.is_confirmed()
        {
            self.needs_confirmation = true;
        } else {
            self.settled
                .get_or_insert_default()
                .insert(batch.partition_entry, outcome);
        }
    }
}
