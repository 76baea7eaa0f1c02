//! Caches the policy, limits and metrics of the topics that one connection uses, so that they are
//! resolved once per topic instead of once per request.
//!
//! A cached handle is resolved again when its topic, a member of the topic's family or the broker
//! is retired, or when its counters have been evicted.

mod learned;

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use sizegate_policy::{ClientRules, LearnedBatchLimit, Policy, TopicPolicy};
use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::vocabulary::{Codec, CompressionType, LimitSource, MAX_TOPIC_NAME_BYTES};
use sizegate_protocol::wire::produce::TopicKey;
use sizegate_telemetry::TopicMetrics;
use uuid::Uuid;

pub(crate) use self::learned::Learned;
use crate::claims::{ClaimTopic, Redemption, verifies_produced};
use crate::client::ClientInfo;
use crate::shared::Shared;

/// The maximum number of cached topics, by name and by id. Above it, each new topic evicts another.
const MAX_TOPICS: usize = 4096;

/// The maximum number of names unknown to the control plane that stay cached between requests. Any
/// client can invent names; one that uses more has them resolved again for each request.
const MAX_UNKNOWN_TOPICS: usize = 256;

/// The maximum number of unknown topic ids that wait for a lookup on the connection. The rest are
/// noted again later.
const MAX_UNKNOWN_IDS: usize = 256;

/// The approximate overhead of one map entry, including the key and the allocator's bookkeeping.
const ENTRY_BYTES: usize = 160;

/// Everything that a request needs to know about one topic.
#[derive(Debug)]
pub(crate) struct TopicHandle {
    /// The topic's name.
    pub name: Arc<str>,
    /// The configured policy for this topic and client.
    pub policy: TopicPolicy,
    /// The same topic under [`TopicPolicy::inherited`].
    pub inherited: Option<Arc<Self>>,
    /// The topic's counters.
    pub metrics: Arc<TopicMetrics>,
    /// The [`TopicMetrics::epoch`] at which `metrics` was resolved.
    metrics_epoch: u32,
    /// The control plane's entry for the topic; `None` while it knows no such topic.
    pub known: Option<Arc<sizegate_cluster::Topic>>,
    /// The family members whose limits apply, in the order of [`TopicPolicy::members`]; `None` for
    /// a deleted one.
    members: Box<[Option<Arc<sizegate_cluster::Topic>>]>,
    /// The broker whose limits apply; `None` if the broker is unknown or the connection is not to a
    /// specific one.
    node: Option<Arc<sizegate_cluster::Node>>,
    /// The id of the connection's broker, if it is a specific one.
    node_id: Option<i32>,
    /// The topic's limit at this broker is known or has been requested.
    was_looked_up: AtomicBool,
    /// Produced records with the ticket header must be verified.
    pub verifies_tickets: bool,
    redemption: Redemption,
    /// Set if the two fields above would change once the topic holds tickets: the generation at
    /// which it held none.
    without_tickets_at: Option<u64>,
}

impl TopicHandle {
    /// Returns whether to advise diverting this topic's records, for a producer without sequence
    /// numbers.
    pub(crate) fn is_diverting_advisable(
        &self,
        framework: Option<sizegate_policy::Framework>,
    ) -> bool {
        sizegate_policy::is_diverting_advisable(
            &self.name,
            self.known
                .as_ref()
                .is_some_and(|known| known.settings().is_compacted()),
            framework,
        )
    }

    /// Returns the approximate memory in use.
    pub(crate) fn memory_bytes(&self) -> usize {
        let member_bytes = size_of::<Option<Arc<sizegate_cluster::Topic>>>();
        total([
            size_of::<Self>(),
            self.name.len(),
            self.policy.remembered_bytes(),
            self.inherited
                .as_ref()
                .map_or(0, |handle| handle.memory_bytes()),
            self.members.len().saturating_mul(member_bytes),
        ])
    }

    /// Returns the counters for a refusal. Unlike `metrics`, they have the topic's own label
    /// whenever one can be freed.
    pub(crate) fn refusal_metrics(&self, shared: &Shared) -> Arc<TopicMetrics> {
        let known = self.known.as_ref();
        let label = known.map_or(sizegate_telemetry::OTHER, |known| &known.name);
        shared.metrics.topic_with_refusals(label)
    }

    /// Returns the topic's own limit at this connection's broker, as last read.
    pub(crate) fn own_limit(&self) -> Option<LearnedBatchLimit> {
        let known = self.known.as_ref()?;
        known
            .batch_limit_at(self.node.as_deref())
            .map(LearnedBatchLimit::own)
    }

    /// Returns whichever of `max.message.bytes` and `segment.bytes` is not the topic's limit `own`,
    /// as last read.
    pub(crate) fn limit_behind(&self, own: LearnedBatchLimit) -> Option<LearnedBatchLimit> {
        let mut limits = Arc::unwrap_or_clone(self.known.as_ref()?.learned()?);
        match own.source {
            LimitSource::Segment => limits.segment_bytes = None,
            _ => limits.max_message_bytes = None,
        }
        limits.batch_limit().map(LearnedBatchLimit::own)
    }

    /// Returns the learned limits, as last read.
    pub(crate) fn learned(&self) -> Learned {
        let member_limit = |at: usize| {
            let known = self.members.get(at)?.as_ref()?;
            let (bytes, _) = known.batch_limit_at(self.node.as_deref())?;
            Some(bytes)
        };
        Learned {
            own: self.own_limit(),
            family: if self.members.is_empty() {
                None
            } else {
                self.policy.tightest(None, member_limit)
            },
        }
    }

    /// Returns the topic's `compression.type` at this connection's broker, as last read.
    #[inline]
    pub(crate) fn compression_type(&self) -> Option<CompressionType> {
        self.known
            .as_ref()?
            .compression_type_at(self.node.as_deref())
    }

    /// Returns whether the broker rewrites a batch with this codec before storing it, because the
    /// topic has its own `compression.type` or may have one. The cached setting is good enough:
    /// rewriting changes the size only of batches that no common client produces.
    pub(crate) fn is_rewritten(&self, codec: Option<Codec>) -> bool {
        match self.compression_type() {
            Some(CompressionType::Producer) => false,
            // A batch already in the topic's codec is rewritten only if its offsets are not
            // consecutive.
            Some(CompressionType::Stored(stored)) => codec != Some(stored) || stored != Codec::None,
            None => true,
        }
    }

    /// Returns when this client's Fetch responses for the topic are inspected for tickets.
    pub(crate) const fn redemption(&self) -> Redemption {
        self.redemption
    }

    /// Returns what is needed to redeem the topic's tickets, unless they are never redeemed for
    /// this client.
    pub(crate) fn claim_topic(&self, shared: &Shared) -> Option<Arc<ClaimTopic>> {
        ClaimTopic::new(
            &self.name,
            self.known.as_deref(),
            &self.policy,
            self.redemption,
            shared.metrics.claims(),
        )
    }

    /// Returns the family member with this name, if its limits apply to this topic.
    pub(crate) fn member(&self, name: &str) -> Option<&Arc<sizegate_cluster::Topic>> {
        let mut members = self.members.iter().flatten();
        members.find(|known| &*known.name == name)
    }

    /// Returns whether the topic's own limit applies and must be looked up, because the topic or
    /// its limit at this broker is unknown. An unknown limit is reported only once, because
    /// sizegate may lack the permission to read it.
    pub(crate) fn take_lookup_request(&self) -> bool {
        if !self.needs_lookup() {
            return false;
        }
        if self.known.is_none() {
            return true;
        }
        let was_looked_up = self.was_looked_up.swap(true, Relaxed);
        !was_looked_up
    }

    /// Like [`TopicHandle::take_lookup_request`], without setting the flag.
    fn needs_lookup(&self) -> bool {
        self.policy.inherits && (self.known.is_none() || !self.was_looked_up.load(Relaxed))
    }

    /// Returns whether a batch's header can be enough for its verdict: the topic needs no lookup,
    /// codec check, inherited limit, offloading or ticket verification.
    pub(crate) fn allows_fast_path(&self) -> bool {
        self.known.is_some()
            && !self.needs_lookup()
            && self.policy.codecs.is_none()
            && self.inherited.is_none()
            && self.policy.offload.is_none()
            && !self.verifies_tickets
    }

    /// Returns whether everything that the handle was resolved from is still current: the topic
    /// (which may have been deleted, recreated or only just discovered), its family members, the
    /// broker and the counters.
    fn is_current(&self, shared: &Shared) -> bool {
        let is_known = match &self.known {
            Some(known) => !known.is_retired(),
            None => shared.cluster.topic(&self.name).is_none(),
        };
        let is_node_current = match (&self.node, self.node_id) {
            (Some(node), _) => !node.is_retired(),
            (None, Some(id)) => shared.cluster.node(id).is_none(),
            (None, None) => true,
        };
        is_known
            && is_node_current
            && self.metrics.epoch() == self.metrics_epoch
            && self
                .without_tickets_at
                .is_none_or(|at| at == shared.ticket_generation())
            && (self.members.is_empty() || self.are_members_current(shared))
    }

    /// Like [`TopicHandle::is_current`], for the family members.
    fn are_members_current(&self, shared: &Shared) -> bool {
        let mut members = self.members.iter().zip(&self.policy.members);
        members.all(|(known, bound)| match known {
            Some(known) => !known.is_retired(),
            None => shared.cluster.topic(&bound.topic).is_none(),
        })
    }

    /// Returns whether `key` names this topic.
    pub(crate) fn is(&self, key: TopicKey<'_>) -> bool {
        match key {
            TopicKey::Name(name) => name == self.name.as_bytes(),
            TopicKey::Id(id) => self
                .known
                .as_ref()
                .is_some_and(|known| known.id == Uuid::from_bytes(id)),
        }
    }
}

/// An owned [`TopicKey`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum OwnedKey {
    /// The topic's id.
    Id([u8; 16]),
    /// The topic's name.
    Name(Arc<[u8]>),
}

impl OwnedKey {
    /// The key that sorts before all others.
    pub(crate) const FIRST: Self = Self::Id([0; 16]);

    pub(crate) fn borrowed(&self) -> TopicKey<'_> {
        match self {
            Self::Name(name) => TopicKey::Name(name),
            Self::Id(id) => TopicKey::Id(*id),
        }
    }
}

impl From<TopicKey<'_>> for OwnedKey {
    fn from(key: TopicKey<'_>) -> Self {
        match key {
            TopicKey::Name(name) => Self::Name(name.into()),
            TopicKey::Id(id) => Self::Id(id),
        }
    }
}

/// The result of resolving a topic.
#[derive(Debug)]
pub(crate) enum Resolved {
    /// The topic's handle.
    Topic(Arc<TopicHandle>),
    /// The name is not a legal topic name.
    Impossible,
    /// The control plane does not know this id yet.
    UnknownId(Uuid),
}

/// The topic handles of one connection.
#[derive(Debug, Default)]
pub(crate) struct TopicCache {
    /// The id of the connection's broker, if it is a specific one.
    node_id: Option<i32>,
    /// The policy that the handles were resolved from.
    policy: Option<Arc<Policy>>,
    /// The rules that match this client, if any rule selects by client.
    client: ClientRules,
    /// The [`ClientInfo::revision`] for which `client` was computed.
    client_revision: Option<u64>,
    /// Incremented whenever the rules for this client change.
    generation: u64,
    // Most connections use a few topics, and a tree finds one faster than its name can be hashed.
    by_name: BTreeMap<Box<[u8]>, Arc<TopicHandle>>,
    by_id: BTreeMap<[u8; 16], Arc<TopicHandle>>,
    /// The approximate memory of all entries.
    bytes: usize,
    /// The number of entries in `by_name` that the control plane does not know.
    unknown: usize,
    /// The ids that could not be resolved, which a consumer's next request looks up.
    unknown_ids: BTreeSet<Uuid>,
    /// The time at which `unknown_ids` was last taken.
    unknown_ids_taken_at: Option<Instant>,
}

impl TopicCache {
    /// Creates an empty cache for a connection to this broker.
    pub(crate) fn new(node_id: Option<i32>) -> Self {
        Self {
            node_id,
            ..Self::default()
        }
    }

    /// Clears the cache if the policy has changed, or if different rules now match the client. The
    /// client is examined only if a rule selects by client.
    pub(crate) fn follow(&mut self, policy: &Arc<Policy>, client: &ClientInfo) {
        if self
            .policy
            .as_ref()
            .is_none_or(|known| !Arc::ptr_eq(known, policy))
        {
            *self = Self {
                policy: Some(Arc::clone(policy)),
                generation: self.generation.wrapping_add(1),
                ..Self::new(self.node_id)
            };
        }
        if policy.has_client_rules() && self.client_revision != Some(client.revision) {
            let rules = client.rules(policy);
            if self.client != rules {
                self.clear();
                self.generation = self.generation.wrapping_add(1);
            }
            self.client = rules;
            self.client_revision = Some(client.revision);
        }
    }

    /// Returns a number that changes whenever the rules for this client change.
    pub(crate) const fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns a copy of the policy and the client's rules, for work that outlives this cache.
    pub(crate) fn rules(&self) -> Option<(Arc<Policy>, ClientRules)> {
        Some((Arc::clone(self.policy.as_ref()?), self.client.clone()))
    }

    /// Returns the approximate memory in use.
    pub(crate) const fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Takes the ids that must be looked up on this connection. Returns none within `interval` of
    /// the last ones.
    pub(crate) fn take_unknown_ids(&mut self, now: Instant, interval: Duration) -> Vec<Uuid> {
        let is_recent = |at| now.saturating_duration_since(at) < interval;
        if self.unknown_ids.is_empty() || self.unknown_ids_taken_at.is_some_and(is_recent) {
            return Vec::new();
        }
        self.unknown_ids_taken_at = Some(now);
        std::mem::take(&mut self.unknown_ids).into_iter().collect()
    }

    /// Removes every topic.
    pub(crate) fn clear(&mut self) {
        self.by_name.clear();
        self.by_id.clear();
        self.bytes = 0;
        self.unknown = 0;
    }

    /// Removes the unknown topics if a request or response has named too many of them.
    pub(crate) fn release(&mut self) {
        if self.unknown > MAX_UNKNOWN_TOPICS {
            let unknown = self
                .by_name
                .extract_if(.., |_, handle| handle.known.is_none());
            for (name, handle) in unknown {
                self.bytes = self.bytes.saturating_sub(entry_bytes(&name, &handle));
            }
            self.unknown = 0;
        }
    }

    fn insert_by_name(&mut self, name: &[u8], handle: &Arc<TopicHandle>) {
        if self.by_name.len() >= MAX_TOPICS
            && !self.by_name.contains_key(name)
            && let Some(eviction_victim) = eviction_victim(&self.by_name, name)
        {
            let evicted = self.by_name.remove_entry(&eviction_victim);
            self.record_removal(evicted);
        }
        self.bytes.increase_by(entry_bytes(name, handle));
        self.unknown
            .increase_by(usize::from(handle.known.is_none()));
        let old = self.by_name.insert(name.into(), Arc::clone(handle));
        self.record_removal(old.map(|old| (name, old)));
    }

    fn insert_by_id(&mut self, id: [u8; 16], handle: &Arc<TopicHandle>) {
        if self.by_id.len() >= MAX_TOPICS
            && !self.by_id.contains_key(&id)
            && let Some(eviction_victim) = eviction_victim(&self.by_id, &id)
        {
            let evicted = self.by_id.remove_entry(&eviction_victim);
            self.record_removal(evicted);
        }
        self.bytes.increase_by(entry_bytes(&id, handle));
        let old = self.by_id.insert(id, Arc::clone(handle));
        self.record_removal(old.map(|old| (id, old)));
    }

    fn record_removal(&mut self, entry: Option<(impl AsRef<[u8]>, Arc<TopicHandle>)>) {
        if let Some((key, handle)) = entry {
            let bytes = entry_bytes(key.as_ref(), &handle);
            self.bytes = self.bytes.saturating_sub(bytes);
            // Entries in `by_id` are always known, so they never count here.
            self.unknown
                .decrease_by(usize::from(handle.known.is_none()));
        }
    }

    /// Returns the handle for a topic name or id.
    pub(crate) fn resolve(&mut self, shared: &Shared, key: TopicKey<'_>) -> Resolved {
        match key {
            TopicKey::Name(name) => match self.by_name.get(name) {
                Some(handle) if handle.is_current(shared) => Resolved::Topic(Arc::clone(handle)),
                _ => self.resolve_name(shared, name),
            },
            TopicKey::Id(id) => match self.by_id.get(&id) {
                Some(handle) if handle.is_current(shared) => Resolved::Topic(Arc::clone(handle)),
                _ => self.resolve_id(shared, id),
            },
        }
    }

    fn resolve_name(&mut self, shared: &Shared, name: &[u8]) -> Resolved {
        let Some(text) = std::str::from_utf8(name).ok().filter(|text| is_legal(text)) else {
            return Resolved::Impossible;
        };
        let handle = self.handle(shared, text, shared.cluster.topic(text));
        self.insert_by_name(name, &handle);
        Resolved::Topic(handle)
    }

    fn resolve_id(&mut self, shared: &Shared, id: [u8; 16]) -> Resolved {
        let uuid = Uuid::from_bytes(id);
        let Some(known) = shared.cluster.topic_by_id(uuid) else {
            self.by_id.remove(&id);
            if self.unknown_ids.len() < MAX_UNKNOWN_IDS {
                self.unknown_ids.insert(uuid);
            }
            return Resolved::UnknownId(uuid);
        };
        let handle = self.handle(shared, &Arc::clone(&known.name), Some(known));
        self.insert_by_id(id, &handle);
        Resolved::Topic(handle)
    }

    fn handle(
        &self,
        shared: &Shared,
        name: &str,
        known: Option<Arc<sizegate_cluster::Topic>>,
    ) -> Arc<TopicHandle> {
        let policy = match &self.policy {
            Some(policy) => policy.for_client(name, &self.client),
            None => shared.policy.load().for_client(name, &self.client),
        };
        // Only existing topics get their own metric label, because any client can invent names.
        let (metrics, metrics_epoch) = shared.metrics.topic_at_epoch(
            known
                .as_ref()
                .map_or(sizegate_telemetry::OTHER, |known| &known.name),
        );
        let node = self.node_id.and_then(|id| shared.cluster.node(id));
        let members = policy.members.iter();
        let members: Box<[_]> = members
            .map(|bound| shared.cluster.topic(&bound.topic))
            .collect();
        let is_read = known
            .as_ref()
            .is_some_and(|known| known.limits_age().is_some())
            && node.as_ref().is_none_or(|node| node.is_read());
        let generation = shared.ticket_generation();
        let holds_tickets = shared.holds_tickets(name);
        let handle = |policy: TopicPolicy, inherited| TopicHandle {
            verifies_tickets: verifies_produced(&policy, holds_tickets),
            redemption: Redemption::of(&policy, holds_tickets),
            without_tickets_at: (policy.tickets.is_some() && !holds_tickets).then_some(generation),
            name: name.into(),
            members: members.clone(),
            policy,
            inherited,
            metrics: Arc::clone(&metrics),
            metrics_epoch,
            known: known.clone(),
            node: node.clone(),
            node_id: self.node_id,
            was_looked_up: AtomicBool::new(is_read),
        };
        let inherited = policy.inherited.as_deref().map(|policy| TopicHandle {
            verifies_tickets: false,
            ..handle(policy.clone(), None)
        });
        Arc::new(handle(policy, inherited.map(Arc::new)))
    }
}

fn entry_bytes(key: &[u8], handle: &TopicHandle) -> usize {
    total([ENTRY_BYTES, key.len(), handle.memory_bytes()])
}

/// Chooses the entry to evict for a new key: its predecessor, or else the last entry. A client with
/// more topics than the cache holds cycles through them, so evicting the oldest would evict each
/// topic just before its next use.
fn eviction_victim<K: Ord + Clone + Borrow<Q>, Q: Ord + ?Sized>(
    topics: &BTreeMap<K, Arc<TopicHandle>>,
    new_key: &Q,
) -> Option<K> {
    let before = topics.range((Bound::Unbounded, Bound::Excluded(new_key)));
    let (key, _) = before
        .into_iter()
        .next_back()
        .or_else(|| topics.last_key_value())?;
    Some(key.clone())
}

/// Returns whether a topic name is legal, as `org.apache.kafka.common.internals.Topic.isValid`
/// does.
fn is_legal(name: &str) -> bool {
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    !name.is_empty()
        && name.len() <= MAX_TOPIC_NAME_BYTES
        && name != "."
        && name != ".."
        && name.chars().all(legal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn shared() -> Arc<Shared> {
        let limits = "limits: {batch_bytes: 100, record_bytes: 50}";
        testing::shared(&format!("rules: [{{name: r, topics: ['t*'], {limits}}}]"))
    }

    fn resolve(cache: &mut TopicCache, shared: &Shared, name: &str) -> Arc<TopicHandle> {
        match cache.resolve(shared, TopicKey::Name(name.as_bytes())) {
            Resolved::Topic(handle) => handle,
            other => panic!("{name}: {other:?}"),
        }
    }

    #[test]
    fn cycling_through_more_topics_than_the_cache_holds_keeps_most_of_them_cached() {
        let shared = shared();
        let mut cache = TopicCache::default();
        let names: Vec<String> = (0..MAX_TOPICS + 400).map(|n| format!("t{n:05}")).collect();
        let round = |cache: &mut TopicCache| -> Vec<Arc<TopicHandle>> {
            names
                .iter()
                .map(|name| resolve(cache, &shared, name))
                .collect()
        };
        let first = round(&mut cache);
        let again = round(&mut cache);
        let pairs = first.iter().zip(&again);
        let kept = pairs
            .filter(|(first, again)| Arc::ptr_eq(first, again))
            .count();
        assert!(
            kept > MAX_TOPICS * 3 / 4,
            "{kept} of {} were kept",
            names.len()
        );
        assert_eq!(cache.by_name.len(), MAX_TOPICS);
    }

    #[test]
    fn cache_byte_accounting_stays_correct_through_eviction_replacement_and_clearing() {
        let shared = shared();
        let mut cache = TopicCache::default();
        let sum = |cache: &TopicCache| -> usize {
            let topics = cache.by_name.iter();
            topics.map(|(name, handle)| entry_bytes(name, handle)).sum()
        };
        for n in 0..MAX_TOPICS + 10 {
            resolve(&mut cache, &shared, &format!("t{n}"));
        }
        // Replace a cached entry, as happens after a topic is created.
        let handle = resolve(&mut cache, &shared, "t1");
        cache.insert_by_name(b"t1", &handle);
        assert_eq!((cache.bytes, cache.unknown), (sum(&cache), MAX_TOPICS));
        // The estimated size per topic must be plausible for a name, a rule's limits and entries in
        // two trees.
        assert!(cache.bytes / MAX_TOPICS > 400 && cache.bytes / MAX_TOPICS < 1200);
        cache.release();
        assert_eq!((cache.bytes, cache.unknown, cache.by_name.len()), (0, 0, 0));
        for n in 0..MAX_UNKNOWN_TOPICS {
            resolve(&mut cache, &shared, &format!("t{n}"));
        }
        cache.release();
        assert_eq!(cache.by_name.len(), MAX_UNKNOWN_TOPICS);
        cache.clear();
        assert_eq!(cache.memory_bytes(), 0);
    }
}
