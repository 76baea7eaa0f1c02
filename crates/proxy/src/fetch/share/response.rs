//! Rewrites a ShareFetch response: redeems its tickets, adds records that earlier responses
//! withheld, and adds the errors of refused topics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::wire::Malformed;
use sizegate_protocol::wire::produce::TopicKey;
use sizegate_protocol::wire::share_fetch::{
    ShareEntry, SharePartition, ShareRefusal, ShareResponse,
};

use super::backlog::SharedBacklog;
use crate::claims::{ClaimTopic, Redemption};
use crate::fetch::redeem::{
    Acquired, AcquiredOffsets, Codecs, Job, Rewrite, Split, redeem_acquired,
};
use crate::pipeline::Context;
use crate::shared::Shared;
use crate::topics::{Resolved, TopicCache};

/// Kafka's default `group.share.record.lock.duration.ms`, for a response that states none.
const DEFAULT_LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// A forwarded ShareFetch request, as needed to handle its response.
#[derive(Debug, Default)]
pub(crate) struct TrackedShareFetch {
    pub(super) group: Arc<[u8]>,
    /// The topics that are not refused.
    pub(super) forwarded: Vec<[u8; 16]>,
    pub(super) refused: Vec<(SharePartition, ShareRefusal<'static>)>,
    /// The client's own `max_bytes`; `None` if the request only acknowledges records.
    pub(super) max_bytes: Option<i32>,
    /// The earliest time for a response without records, if partitions were kept from the broker. A
    /// broker responds immediately to an empty session, and the client would repeat its request in
    /// a tight loop.
    pub(super) empty_response_at: Option<Instant>,
    /// The consumer's absence before this request.
    pub(in crate::fetch) absence: Duration,
    pub(super) backlog: SharedBacklog,
    pub(super) growth: Option<crate::memory::budget::Growth>,
}

/// A partition of the response whose records are redeemed.
struct Redeemed {
    partition: SharePartition,
    acquired: Acquired,
    /// Whether an earlier response withheld the records.
    is_from_backlog: bool,
}

impl TrackedShareFetch {
    /// Returns the approximate memory in use.
    pub(crate) fn memory_bytes(&self) -> usize {
        total([
            self.group.len(),
            size_of_val(self.forwarded.as_slice()),
            size_of_val(self.refused.as_slice()),
        ])
    }

    /// Returns whether a response that arrives at `now` must be held and rewritten.
    pub(crate) fn is_rewritten(
        &self,
        shared: &Shared,
        topics: &mut TopicCache,
        now: Instant,
    ) -> bool {
        let threshold = if shared.are_ticket_topics_in_doubt(now) {
            Redemption::WhenInDoubt
        } else {
            Redemption::Always
        };
        self.empty_response_at.is_some()
            || self
                .forwarded
                .iter()
                .any(|id| match topics.resolve(shared, TopicKey::Id(*id)) {
                    Resolved::Topic(handle) => handle.redemption() >= threshold,
                    Resolved::Impossible => false,
                    Resolved::UnknownId(_) => true,
                })
    }

    /// Starts rewriting the response.
    ///
    /// # Errors
    /// Fails if the response is malformed.
    pub(crate) fn rewrite(self, frame: Bytes, ctx: &mut Context) -> Result<Rewrite, Malformed> {
        let mut response = ShareResponse::read(&frame)?;
        let shared = Arc::clone(&ctx.shared);
        if response.error_code != 0 {
            // The client opens a new session.
            self.backlog.lock().retain(|_| false);
            let pieces = response.splice(&frame, BTreeMap::new(), &shared.advertised)?;
            return Ok(Rewrite::Ready(pieces));
        }
        let (job, redeemed) = self.job(&frame, &response, ctx);
        Ok(Rewrite::Pending(Box::pin(async move {
            let has_records = !job.with_records.is_empty();
            let response_bytes = job.response_bytes();
            let splits = redeem_acquired(job).await?;
            let acquired = response
                .partitions
                .iter()
                .flat_map(|entry| entry.acquired.iter().copied());
            let acquired = AcquiredOffsets::new(acquired.collect()).count();
            // The consumer must know how much of the oldest lock remains.
            let locked_for = redeemed
                .values()
                .map(|it| self.backlog.lock().locked_for(&it.partition))
                .max();
            let locked_ms =
                i32::try_from(locked_for.unwrap_or_default().as_millis()).unwrap_or(i32::MAX);
            if response.lock_timeout_ms > 0 {
                response.lock_timeout_ms =
                    response.lock_timeout_ms.saturating_sub(locked_ms).max(1);
            }
            let (mut changed, value_bytes) = self.settle(&shared, redeemed, splits);
            self.backlog
                .lock()
                .resize_window(acquired, value_bytes, response_bytes);
            let refused = self.refused.iter();
            changed.extend(refused.map(|(partition, why)| (*partition, ShareEntry::Refused(*why))));
            if !has_records && let Some(at) = self.empty_response_at {
                tokio::time::sleep_until(at.into()).await;
            }
            response.splice(&frame, changed, &shared.advertised)
        })))
    }

    /// Collects the withheld records and those of the response. The latter join the backlog before
    /// anything waits, so that they are protected if the client disconnects.
    fn job(
        &self,
        frame: &Bytes,
        response: &ShareResponse,
        ctx: &mut Context,
    ) -> (Job, BTreeMap<usize, Redeemed>) {
        let lock_timeout = match u64::try_from(response.lock_timeout_ms) {
            Ok(millis @ 1..) => Duration::from_millis(millis),
            _ => DEFAULT_LOCK_TIMEOUT,
        };
        // The consumer will need as much of its locks as last time. If that is all of them, a
        // shorter wait saves nothing.
        let spare = lock_timeout.checked_sub(self.absence);
        let mut job = Job {
            shared: Arc::clone(&ctx.shared),
            cpu: ctx.cpu.clone(),
            node_id: ctx.node_id,
            max_bytes: self.max_bytes.unwrap_or(0),
            codecs: Codecs::All,
            candidates: Vec::new(),
            with_records: Vec::new(),
            ordinary: Vec::new(),
            absence: self.absence,
            max_delay: spare
                .and_then(|spare| spare.checked_div(2))
                .unwrap_or(Duration::MAX),
            rules: ctx.topics.rules(),
        };
        let mut backlog = self.backlog.lock();
        for entry in &response.partitions {
            // A partition's leader may have changed, or a pipelined request has acquired more of
            // it.
            if (entry.error_code != 0 || !entry.acquired.is_empty())
                && backlog.contains(&entry.partition)
            {
                backlog.retain(|partition| *partition != entry.partition);
            }
        }
        let withheld = self
            .max_bytes
            .map(|_| backlog.records())
            .unwrap_or_default();
        let withheld = withheld.into_iter().map(|(partition, acquired)| Redeemed {
            partition,
            acquired,
            is_from_backlog: true,
        });
        let fresh = response
            .partitions
            .iter()
            .filter(|it| !it.acquired.is_empty());
        let fresh = fresh.map(|entry| Redeemed {
            partition: entry.partition,
            acquired: Acquired {
                records: frame.slice(entry.records.clone()),
                offsets: AcquiredOffsets::new(entry.acquired.clone()),
            },
            is_from_backlog: false,
        });
        let is_in_doubt = ctx.shared.are_ticket_topics_in_doubt(ctx.now);
        let mut redeemed = BTreeMap::new();
        for (entry, records) in withheld.chain(fresh).enumerate() {
            job.with_records.push(entry);
            let (topic, is_unknown) = claim_topic(records.partition.0, ctx);
            let expects_tickets = topic.as_ref().is_some_and(|topic| topic.expects_tickets);
            job.ordinary.extend((!expects_tickets).then_some(entry));
            let is_inspected = expects_tickets
                || is_unknown
                || (topic.is_some() && (is_in_doubt || records.is_from_backlog));
            let candidate = if is_inspected && let Some(claims) = &job.shared.claims {
                records
                    .acquired
                    .candidate(entry, records.partition, topic.clone(), claims)
            } else {
                None
            };
            if candidate.is_some() && !records.is_from_backlog {
                let key = (Arc::clone(&self.group), records.partition);
                backlog.insert(
                    &job.shared,
                    key,
                    topic,
                    records.acquired.clone(),
                    lock_timeout,
                );
            }
            if candidate.is_some() || records.is_from_backlog {
                redeemed.insert(entry, records);
            }
            job.candidates.extend(candidate);
        }
        (job, redeemed)
    }

    /// Updates the backlog. Returns the changed entries of the response, and the size of the newly
    /// acquired values.
    fn settle(
        &self,
        shared: &Shared,
        mut redeemed: BTreeMap<usize, Redeemed>,
        splits: Vec<Split>,
    ) -> (BTreeMap<SharePartition, ShareEntry>, u64) {
        let mut backlog = self.backlog.lock();
        let mut changed = BTreeMap::new();
        let mut value_bytes = 0u64;
        for split in splits {
            let Some(records) = redeemed.remove(&split.entry) else {
                continue;
            };
            if !records.is_from_backlog {
                value_bytes.increase_by(split.value_bytes);
            }
            backlog.update(shared, &records.partition, split.withheld, split.is_blocked);
            let entry = match split.offsets.ranges() {
                [] => ShareEntry::Records(Vec::new(), Vec::new()),
                ranges => ShareEntry::Records(split.records, ranges.to_vec()),
            };
            changed.insert(records.partition, entry);
        }
        // These partitions turned out to have no tickets.
        for Redeemed {
            partition,
            acquired,
            ..
        } in redeemed.into_values()
        {
            backlog.update(shared, &partition, None, false);
            let ranges = acquired.offsets.ranges().to_vec();
            changed.insert(
                partition,
                ShareEntry::Records(vec![acquired.records], ranges),
            );
        }
        (changed, value_bytes)
    }
}

/// Returns a partition's topic if its tickets are redeemed for this client, and whether its id is
/// unknown.
fn claim_topic(id: [u8; 16], ctx: &mut Context) -> (Option<Arc<ClaimTopic>>, bool) {
    match ctx.topics.resolve(&ctx.shared, TopicKey::Id(id)) {
        Resolved::Topic(handle) => (handle.claim_topic(&ctx.shared), false),
        Resolved::Impossible => (None, false),
        Resolved::UnknownId(_) => (None, true),
    }
}
