//! Keeps topics that hold tickets out of a connection's share session (KIP-932).
//!
//! A share consumer treats an acquired record that is missing from the response as acknowledged, so a response cannot
//! be cut short while values are read. Such topics are therefore removed from each request, and each response reports
//! an error for them, as a broker does for a topic that the client may not read. All other topics work normally.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use sizegate_cluster::TopicName;
use sizegate_protocol::count::total;
use sizegate_protocol::error_code::{TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_ID};
use sizegate_protocol::wire::produce::{MAX_ENTRIES, TopicKey};
use sizegate_protocol::wire::share_fetch::{ShareRefusal, ShareRequest, ShareResponse, ShareTopic};
use sizegate_protocol::wire::{Malformed, MalformedReason};
use sizegate_ticket::MAX_SEARCHED_BYTES;
use uuid::Uuid;

use crate::claims::{ClaimTopic, Redemption};
use crate::shared::Shared;
use crate::topics::{Resolved, TopicCache};

const HOLDS_TICKETS: ShareRefusal<'static> = ShareRefusal {
    error_code: TOPIC_AUTHORIZATION_FAILED,
    text: "sizegate: this topic keeps large values in an object store, and share groups cannot receive them: read it \
           with a consumer group",
};
const UNKNOWN_ID: ShareRefusal<'static> = ShareRefusal {
    error_code: UNKNOWN_TOPIC_ID,
    text: "sizegate: the topic with this id is not known yet",
};

/// The epochs that open and close a session.
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;
/// The maximum number of unknown topic ids that one connection looks up at a time.
const MAX_LOOKUPS: usize = 1_000;
/// The maximum wait for memory to verify a response.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(5);
/// The approximate memory per topic and per partition.
const TOPIC_BYTES: usize = 128;
const PARTITION_BYTES: usize = 16;

type TopicId = [u8; 16];

/// The topics of one connection's share session, as the client believes it to be.
#[derive(Debug, Default)]
pub(crate) struct ShareSession {
    is_open: bool,
    topics: BTreeMap<TopicId, SessionTopic>,
    /// A token that a running lookup holds a clone of.
    lookup: Arc<()>,
}

#[derive(Debug)]
struct SessionTopic {
    partitions: BTreeSet<i32>,
    /// `None` if the topic was forwarded to the broker.
    refusal: Option<ShareRefusal<'static>>,
}

/// A forwarded ShareFetch request, as needed to handle its response.
#[derive(Debug, Default)]
pub(crate) struct TrackedShareFetch {
    forwarded: Vec<TopicId>,
    refused: Vec<(ShareTopic, ShareRefusal<'static>)>,
}

impl ShareSession {
    /// Returns the approximate memory in use.
    pub(crate) fn remembered_bytes(&self) -> usize {
        let topics = self.topics.values();
        topics.map(|topic| bytes_of(topic.partitions.len())).sum()
    }

    /// Records a request. Returns `None` if the client must open a new session, because this one is unknown or the
    /// decision about one of its topics has changed.
    ///
    /// # Errors
    /// Fails if the session has more partitions than can be tracked.
    pub(crate) fn track(
        &mut self,
        request: &ShareRequest,
        shared: &Arc<Shared>,
        topics: &mut TopicCache,
    ) -> Result<Option<TrackedShareFetch>, Malformed> {
        if matches!(request.epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            self.topics.clear();
            self.is_open = request.epoch == INITIAL_EPOCH;
        }
        // The closing request only acknowledges records.
        if request.epoch == FINAL_EPOCH {
            return Ok(Some(TrackedShareFetch::default()));
        }
        let mut known = self.topics.iter();
        self.is_open &= known.all(|(id, topic)| {
            let code =
                |refusal: Option<ShareRefusal<'_>>| refusal.map(|refusal| refusal.error_code);
            code(topic.refusal) == code(refusal(*id, shared, topics))
        });
        if !self.is_open {
            return Ok(None);
        }
        for ShareTopic { id, partitions } in &request.topics {
            let topic = self.topics.entry(*id).or_insert_with(|| SessionTopic {
                partitions: BTreeSet::new(),
                refusal: refusal(*id, shared, topics),
            });
            topic.partitions.extend(partitions);
        }
        let sizes = self.topics.values().map(|topic| topic.partitions.len());
        if total([sizes.sum(), self.topics.len()]) > MAX_ENTRIES {
            return Err(Malformed::new("topics", MalformedReason::TooLong));
        }
        let tracked = self.tracked();
        self.forget(&request.forgotten);
        self.look_up_unknown(shared);
        Ok(Some(tracked))
    }

    fn tracked(&self) -> TrackedShareFetch {
        let mut tracked = TrackedShareFetch::default();
        for (&id, topic) in &self.topics {
            match topic.refusal {
                None => tracked.forwarded.push(id),
                Some(refusal) => {
                    let partitions = topic.partitions.iter().copied().collect();
                    tracked
                        .refused
                        .push((ShareTopic { id, partitions }, refusal));
                }
            }
        }
        tracked
    }

    fn forget(&mut self, forgotten: &[ShareTopic]) {
        for ShareTopic { id, partitions } in forgotten {
            if let Some(topic) = self.topics.get_mut(id) {
                for partition in partitions {
                    topic.partitions.remove(partition);
                }
            }
        }
        self.topics.retain(|_, topic| !topic.partitions.is_empty());
    }

    /// Looks up unknown topic ids in the background, unless a lookup for this connection is still running.
    fn look_up_unknown(&self, shared: &Arc<Shared>) {
        let unknown = self.topics.iter().filter(|(_, topic)| {
            topic
                .refusal
                .is_some_and(|refusal| refusal.error_code == UNKNOWN_TOPIC_ID)
        });
        let ids: Vec<TopicId> = unknown.map(|(id, _)| *id).take(MAX_LOOKUPS).collect();
        if ids.is_empty() || Arc::strong_count(&self.lookup) > 1 {
            return;
        }
        let (cluster, running) = (shared.cluster.clone(), Arc::clone(&self.lookup));
        tokio::spawn(async move {
            let names = ids
                .into_iter()
                .map(|id| TopicName::Id(Uuid::from_bytes(id)));
            join_all(names.map(|name| cluster.find_topic_at(name, None))).await;
            drop(running);
        });
    }
}

fn bytes_of(partitions: usize) -> usize {
    total([TOPIC_BYTES, partitions.saturating_mul(PARTITION_BYTES)])
}

fn refusal(id: TopicId, shared: &Shared, topics: &mut TopicCache) -> Option<ShareRefusal<'static>> {
    match topics.resolve(shared, TopicKey::Id(id)) {
        Resolved::Topic(handle) => {
            (handle.redemption() == Redemption::Always).then_some(HOLDS_TICKETS)
        }
        Resolved::Impossible => None,
        Resolved::UnknownId(_) => Some(UNKNOWN_ID),
    }
}

impl TrackedShareFetch {
    /// Returns the approximate memory in use.
    pub(crate) fn remembered_bytes(&self) -> usize {
        let refused = self.refused.iter();
        let refused = refused.map(|(topic, _)| bytes_of(topic.partitions.len()));
        total([size_of_val(self.forwarded.as_slice()), refused.sum()])
    }

    /// Returns whether a topic is removed from the request.
    pub(crate) fn is_refused(&self, id: &TopicId) -> bool {
        let found = self.refused.binary_search_by_key(id, |(topic, _)| topic.id);
        found.is_ok()
    }

    /// Returns whether a response that arrives at `now` must be held and rewritten.
    pub(crate) fn is_rewritten(
        &self,
        shared: &Shared,
        topics: &mut TopicCache,
        now: Instant,
    ) -> bool {
        let threshold = match shared.are_ticket_topics_in_doubt(now) {
            true => Redemption::WhenInDoubt,
            false => Redemption::Always,
        };
        !self.refused.is_empty()
            || self.forwarded.iter().any(|id| {
                let topic = topics.resolve(shared, TopicKey::Id(*id));
                matches!(topic, Resolved::Topic(handle) if handle.redemption() >= threshold)
            })
    }

    /// Adds the errors for refused topics to a response, and withholds the records of topics that turned out to hold
    /// tickets after the request was forwarded. The broker delivers those again when their lock expires.
    ///
    /// # Errors
    /// Fails if the response is malformed.
    pub(crate) fn rewrite(
        mut self,
        frame: Bytes,
        shared: &Arc<Shared>,
        topics: &mut TopicCache,
        now: Instant,
    ) -> Result<impl Future<Output = Bytes> + use<>, Malformed> {
        let response = ShareResponse::read(&frame)?;
        let is_in_doubt = shared.are_ticket_topics_in_doubt(now);
        let inspected: Vec<Option<Arc<ClaimTopic>>> = (response.topics.iter())
            .map(
                |entry| match topics.resolve(shared, TopicKey::Id(entry.topic.id)) {
                    Resolved::Topic(handle) => handle.claim_topic(shared),
                    Resolved::Impossible | Resolved::UnknownId(_) => None,
                },
            )
            .map(|topic| topic.filter(|topic| topic.expects_tickets || is_in_doubt))
            .collect();
        let shared = Arc::clone(shared);
        Ok(async move {
            for (entry, topic) in response.topics.iter().zip(inspected) {
                let records = entry.records.iter().map(|range| frame.slice(range.clone()));
                if let Some(topic) = topic
                    && (topic.expects_tickets || may_hold_tickets(&shared, &topic, records).await)
                {
                    self.refused.push((entry.topic.clone(), HOLDS_TICKETS));
                }
            }
            if self.refused.is_empty() || response.error_code != 0 {
                return frame;
            }
            response.with_refusals(&frame, &self.refused).into()
        })
    }
}

/// Verifies the records of a topic that is not known to hold tickets, and records the topic if it does.
async fn may_hold_tickets(
    shared: &Shared,
    topic: &ClaimTopic,
    partitions: impl Iterator<Item = Bytes>,
) -> bool {
    let now = Instant::now();
    let deadline = now.checked_add(VERIFY_TIMEOUT).unwrap_or(now);
    let mut budget_bytes = MAX_SEARCHED_BYTES;
    for records in partitions {
        let verifier = (&topic.name, &topic.rules.verifier);
        match shared
            .verify_tickets(records, verifier, &mut budget_bytes, deadline)
            .await
        {
            Ok(verified) if verified.has_valid => {
                shared.learn_ticket_topic(&topic.name);
                return true;
            }
            Ok(_) => {}
            Err(_) => return true,
        }
    }
    false
}
