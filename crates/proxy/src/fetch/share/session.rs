//! Tracks a connection's share session, and decides which partitions and how many records each
//! request may acquire.
//!
//! A paused partition leaves the broker's session and stays in the client's. A refused topic is
//! removed from each request, and each response reports an error for it, as a broker does for a
//! topic that the client may not read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use sizegate_cluster::TopicName;
use sizegate_config::UnredeemedAction;
use sizegate_protocol::count::total;
use sizegate_protocol::error_code::{TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_ID};
use sizegate_protocol::wire::produce::{MAX_ENTRIES, TopicKey};
use sizegate_protocol::wire::share_fetch::{
    SessionChanges, ShareLimits, SharePartition, ShareRefusal, ShareRequest, ShareTopic, partitions,
};
use sizegate_protocol::wire::{Malformed, MalformedReason};
use uuid::Uuid;

use super::backlog::SharedBacklog;
use super::response::TrackedShareFetch;
use crate::claims::{ClaimTopic, Compaction};
use crate::fetch::redeem::{MAX_REQUESTED_BYTES, response_bytes};
use crate::memory::budget::Growth;
use crate::pipeline::Context;
use crate::shared::Shared;
use crate::topics::Resolved;

/// The refusal for `hold`, which promises that no consumer moves past a lost value. The broker
/// breaks that promise after a few deliveries, and a deployment that holds may have no fallback
/// topic to keep the record.
const HOLDS_LOST_VALUES: ShareRefusal<'static> = ShareRefusal {
    error_code: TOPIC_AUTHORIZATION_FAILED,
    text: "sizegate: this topic keeps large values in an object store, and share groups cannot wait for a lost value: \
           set claim_check.fallback.on_missing and on_corrupt to fallback or pass, or read it with a consumer group",
};
/// The refusal for a compacted topic, whose unreadable values are never skipped.
const COMPACTED: ShareRefusal<'static> = ShareRefusal {
    error_code: TOPIC_AUTHORIZATION_FAILED,
    text: "sizegate: this compacted topic keeps large values in an object store. A lost value must not be skipped, \
           and share groups cannot wait for it: set claim_check.fallback.on_missing and on_corrupt to pass, or read \
           the topic with a consumer group",
};
const MAY_BE_COMPACTED: ShareRefusal<'static> = ShareRefusal {
    error_code: TOPIC_AUTHORIZATION_FAILED,
    text: "sizegate: this topic keeps large values in an object store and may be compacted, and share groups cannot \
           wait for a lost value: allow cluster.admin to describe the topic's configs, or read it with a consumer group",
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
/// The maximum delay of an empty response, which is the Java client's default `fetch.max.wait.ms`.
const MAX_EMPTY_DELAY: Duration = Duration::from_millis(500);
/// Nothing more is acquired once the abandoned records of all groups take the memory for values
/// divided by this.
const KEPT_MEMORY_DIVISOR: u64 = 4;
/// The approximate memory per topic and per partition.
const TOPIC_BYTES: usize = 128;
const PARTITION_BYTES: usize = 16;

type TopicId = [u8; 16];

/// One connection's share session, as the client believes it to be.
#[derive(Debug, Default)]
pub(crate) struct ShareSession {
    is_open: bool,
    topics: BTreeMap<TopicId, SessionTopic>,
    /// The partitions that the latest request kept out of the broker's session.
    paused: BTreeSet<SharePartition>,
    backlog: SharedBacklog,
    /// A token that a running lookup holds a clone of.
    lookup: Arc<()>,
}

#[derive(Debug)]
struct SessionTopic {
    partitions: BTreeSet<i32>,
    /// `None` if the topic is forwarded to the broker.
    refusal: Option<ShareRefusal<'static>>,
}

/// The partitions that a request must not acquire from, and what the others may return.
#[derive(Default)]
struct Acquisition {
    paused: BTreeSet<SharePartition>,
    /// Whether a partition that is not paused may return tickets.
    expects_tickets: bool,
    /// Whether such a partition's topic has had a value offloaded.
    holds_tickets: bool,
}

impl ShareSession {
    /// Returns the approximate memory in use.
    pub(crate) fn memory_bytes(&self) -> usize {
        let partitions = self.topics.values().map(|topic| topic.partitions.len());
        total([
            self.topics.len().saturating_mul(TOPIC_BYTES),
            partitions.sum::<usize>().saturating_mul(PARTITION_BYTES),
            self.paused
                .len()
                .saturating_mul(size_of::<SharePartition>()),
            self.backlog.lock().bytes(),
        ])
    }

    /// Records a request, and returns its state and the frame for the broker. Returns `None` if the
    /// client must open a new session, because this one is unknown or the refusal of one of its
    /// topics has changed.
    ///
    /// # Errors
    /// Fails if the session has more partitions than can be tracked.
    pub(crate) fn track(
        &mut self,
        request: &ShareRequest,
        frame: &Bytes,
        ctx: &mut Context,
    ) -> Result<Option<(TrackedShareFetch, Bytes)>, Malformed> {
        if matches!(request.epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            self.topics.clear();
            self.paused.clear();
            self.backlog.lock().retain(|_| false);
            self.is_open = request.epoch == INITIAL_EPOCH;
        }
        // The closing request only acknowledges records.
        if request.epoch == FINAL_EPOCH {
            return Ok(Some((TrackedShareFetch::default(), frame.clone())));
        }
        let code = |refusal: Option<ShareRefusal<'_>>| refusal.map(|refusal| refusal.error_code);
        let mut known = self.topics.iter();
        self.is_open &= known.all(|(id, topic)| code(topic.refusal) == code(refusal(*id, ctx)));
        if !self.is_open {
            return Ok(None);
        }
        self.add(&request.topics, ctx)?;
        let mut tracked = self.tracked(request);
        self.forget(&request.forgotten);
        self.look_up_unknown(&ctx.shared);

        let acquisition = self.acquisition(&tracked.group, request.epoch == INITIAL_EPOCH, ctx);
        let limits = self.limits(request.limits, &acquisition, &mut tracked.growth, ctx);
        if !(acquisition.paused.is_empty() && tracked.refused.is_empty()) {
            let wait = u64::try_from(request.limits.max_wait_ms).unwrap_or(0);
            let delay = Duration::from_millis(wait).min(MAX_EMPTY_DELAY);
            tracked.empty_response_at = ctx.now.checked_add(delay);
        }
        let changes = self.changes(request, &tracked, acquisition.paused);
        let rewritten = request.rewrite(frame, limits, &changes);
        Ok(Some((
            tracked,
            rewritten.map_or_else(|| frame.clone(), Bytes::from),
        )))
    }

    fn contains(&self, partition: &SharePartition) -> bool {
        let (id, index) = partition;
        let topic = self.topics.get(id);
        topic.is_some_and(|topic| topic.partitions.contains(index))
    }

    fn add(&mut self, topics: &[ShareTopic], ctx: &mut Context) -> Result<(), Malformed> {
        for ShareTopic { id, partitions } in topics {
            let topic = self.topics.entry(*id).or_insert_with(|| SessionTopic {
                partitions: BTreeSet::new(),
                refusal: refusal(*id, ctx),
            });
            topic.partitions.extend(partitions);
        }
        let sizes = self.topics.values().map(|topic| topic.partitions.len());
        if total([sizes.sum(), self.topics.len()]) > MAX_ENTRIES {
            return Err(Malformed::new("topics", MalformedReason::TooLong));
        }
        Ok(())
    }

    fn tracked(&self, request: &ShareRequest) -> TrackedShareFetch {
        let limits = request.limits;
        let mut tracked = TrackedShareFetch {
            group: request.group.as_slice().into(),
            max_bytes: limits.wants_records().then_some(limits.max_bytes),
            backlog: self.backlog.clone(),
            ..TrackedShareFetch::default()
        };
        for (&id, topic) in &self.topics {
            match topic.refusal {
                None => tracked.forwarded.push(id),
                Some(refusal) => {
                    let refused = topic.partitions.iter().map(|index| ((id, *index), refusal));
                    tracked.refused.extend(refused);
                }
            }
        }
        tracked
    }

    fn forget(&mut self, forgotten: &[ShareTopic]) {
        for (id, index) in partitions(forgotten) {
            if let Some(topic) = self.topics.get_mut(&id) {
                topic.partitions.remove(&index);
            }
        }
        self.topics.retain(|_, topic| !topic.partitions.is_empty());
        self.backlog
            .lock()
            .retain(|partition| self.contains(partition));
    }

    /// Decides which partitions are paused for a request of `group`.
    fn acquisition(&self, group: &Arc<[u8]>, is_opening: bool, ctx: &mut Context) -> Acquisition {
        let backlog = self.backlog.lock();
        // Further tickets would only wait behind the withheld ones while their locks run out.
        let are_tickets_paused = backlog.is_draining() || !can_redeem(ctx);
        let mut acquisition = Acquisition::default();
        for (&id, topic) in self.topics.iter().filter(|(_, it)| it.refusal.is_none()) {
            let claim_topic = claim_topic(id, ctx).ok().flatten();
            let expects_tickets = claim_topic.as_ref().is_some_and(|it| it.expects_tickets);
            let holds_tickets = claim_topic
                .as_ref()
                .is_some_and(|it| ctx.shared.holds_tickets(&it.name));
            // The topic may yet be refused.
            let is_undecided = claim_topic
                .as_ref()
                .is_some_and(|it| compaction(it, &ctx.shared) != Compaction::Disabled);
            for partition in topic.partitions.iter().map(|index| (id, *index)) {
                let is_paused_for_group = claim_topic.as_ref().is_some_and(|topic| {
                    ctx.shared.share_pauses.is_paused(
                        &(Arc::clone(group), partition),
                        topic,
                        is_opening,
                    )
                });
                if is_paused_for_group
                    || is_undecided
                    || backlog.contains(&partition)
                    || (expects_tickets && are_tickets_paused)
                {
                    acquisition.paused.insert(partition);
                } else {
                    acquisition.expects_tickets |= expects_tickets;
                    acquisition.holds_tickets |= holds_tickets;
                }
            }
        }
        acquisition
    }

    /// Returns the limits for the broker. A response that will be held in memory gets its `growth`.
    fn limits(
        &self,
        asked: ShareLimits,
        acquisition: &Acquisition,
        growth: &mut Option<Growth>,
        ctx: &Context,
    ) -> ShareLimits {
        let mut limits = asked;
        if !asked.wants_records() {
            return limits;
        }
        let backlog = self.backlog.lock();
        if !backlog.is_empty() {
            limits.max_wait_ms = 0;
        }
        if acquisition.expects_tickets
            || !acquisition.paused.is_empty()
            || ctx.shared.are_ticket_topics_in_doubt(ctx.now)
        {
            let wanted_bytes = asked.max_bytes.min(MAX_REQUESTED_BYTES);
            let max_bytes = growth
                .insert(Growth::take(&ctx.shared.budget, wanted_bytes))
                .response_bytes();
            limits.max_bytes = asked.max_bytes.min(max_bytes);
            limits.min_bytes = asked.min_bytes.min(max_bytes);
        }
        let response_bytes = || response_bytes(&ctx.shared, asked.max_bytes);
        let window = backlog.window(acquisition.holds_tickets.then(response_bytes));
        if acquisition.expects_tickets && window < asked.max_records {
            // The broker counts the bytes of tickets, whereas the client's minimum refers to the
            // values.
            limits.min_bytes = asked.min_bytes.min(1);
            limits.max_records = window;
            limits.batch_size = asked.batch_size.min(window);
            // In record-limit mode, the broker sends the whole batch again for each part that is
            // acquired. Only large values justify that cost.
            if !backlog.has_outgrown(window) {
                limits.acquire_mode = asked.acquire_mode.and(Some(ShareLimits::RECORD_LIMIT_MODE));
            }
        }
        limits
    }

    /// Returns the changes that bring the broker's session in line with `paused`.
    fn changes(
        &mut self,
        request: &ShareRequest,
        tracked: &TrackedShareFetch,
        paused: BTreeSet<SharePartition>,
    ) -> SessionChanges {
        let resumed = self.paused.difference(&paused).copied();
        let mut changes = SessionChanges {
            removed: tracked.refused.iter().map(|(it, _)| *it).collect(),
            added: resumed.filter(|it| self.contains(it)).collect(),
            forgotten: BTreeSet::new(),
        };
        match request.epoch {
            // An opening request lists the whole session, and has no acknowledgements.
            INITIAL_EPOCH => changes.removed.extend(&paused),
            // An entry with acknowledgements adds its partition again, so every request repeats
            // these.
            _ => changes.forgotten.clone_from(&paused),
        }
        self.paused = paused;
        changes
    }

    /// Looks up unknown topic ids in the background, unless a lookup for this connection is still
    /// running.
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
        let cluster = shared.cluster.clone();
        let running = Arc::clone(&self.lookup);
        crate::task::spawn(async move {
            let names = ids
                .into_iter()
                .map(|id| TopicName::Id(Uuid::from_bytes(id)));
            join_all(names.map(|name| cluster.find_topic_at(name, None))).await;
            drop(running);
        });
    }
}

/// Returns whether newly acquired tickets can be expected to be redeemed.
fn can_redeem(ctx: &Context) -> bool {
    ctx.shared.claims.as_ref().is_some_and(|claims| {
        let max_kept_bytes = claims.handle().values().capacity_bytes() / KEPT_MEMORY_DIVISOR;
        claims.topics().all(|topics| topics.is_store_reachable())
            && (ctx.shared.share_pauses.kept_bytes() as u64) < max_kept_bytes
    })
}

/// Returns a topic if its tickets are redeemed for this client, or the refusal for an unknown id.
fn claim_topic(
    id: TopicId,
    ctx: &mut Context,
) -> Result<Option<Arc<ClaimTopic>>, ShareRefusal<'static>> {
    match ctx.topics.resolve(&ctx.shared, TopicKey::Id(id)) {
        Resolved::Topic(handle) => Ok(handle.claim_topic(&ctx.shared)),
        Resolved::Impossible => Ok(None),
        Resolved::UnknownId(_) => Err(UNKNOWN_ID),
    }
}

fn refusal(id: TopicId, ctx: &mut Context) -> Option<ShareRefusal<'static>> {
    let topic = match claim_topic(id, ctx) {
        Ok(topic) => topic.filter(|topic| topic.expects_tickets)?,
        Err(unknown) => return Some(unknown),
    };
    let actions = [topic.rules.on_missing, topic.rules.on_corrupt];
    let refusal = if actions.contains(&UnredeemedAction::Hold) {
        HOLDS_LOST_VALUES
    } else {
        match compaction(&topic, &ctx.shared) {
            Compaction::Enabled => COMPACTED,
            Compaction::Unknown => MAY_BE_COMPACTED,
            Compaction::Pending | Compaction::Disabled => return None,
        }
    };
    // Clients show only the error code.
    topic.logs_share_refusal.call_once(|| {
        tracing::warn!(
            target: "sizegate::redeem",
            topic = &*topic.name,
            client = %ctx.client.address,
            "refused a share consumer with TOPIC_AUTHORIZATION_FAILED (29): {}",
            refusal.text
        );
    });
    Some(refusal)
}

/// Returns a topic's compaction, or `Disabled` if that does not matter because none of its values
/// could be skipped.
fn compaction(topic: &ClaimTopic, shared: &Shared) -> Compaction {
    let actions = [topic.rules.on_missing, topic.rules.on_corrupt];
    let may_skip = topic.expects_tickets && actions != [UnredeemedAction::Pass; 2];
    match &shared.claims {
        Some(claims) if may_skip => claims.compaction(&shared.cluster, topic),
        _ => Compaction::Disabled,
    }
}
