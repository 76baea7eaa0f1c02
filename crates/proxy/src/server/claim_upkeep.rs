//! Runs the claim check's background tasks: listing the topics that hold tickets, renewing their
//! markers, evicting expired values and buffers, and warning about missing keys and fallback
//! topics.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use sizegate_config::UnredeemedAction;
use sizegate_policy::{ClaimRules, Policy, TicketRule};
use sizegate_protocol::backoff::Backoff;
use sizegate_protocol::text::rfc3339;
use sizegate_protocol::vocabulary::{StoreOperation, StoreOutcome};
use sizegate_store::{TicketTopics, TopicListing};
use sizegate_telemetry::log::FailureFields;
use sizegate_ticket::{Namespace, StoreKind, UsedKey};

use crate::clock;
use crate::memory::large_buffers::LARGE_BUFFERS;
use crate::shared::Shared;

/// The interval of the tasks that are not urgent.
const INTERVAL: Duration = Duration::from_secs(3);
/// The polling interval while the cluster id is unknown.
const STARTUP_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum backoff after a failed listing.
const MAX_BACKOFF: Duration = Duration::from_secs(8);
/// The maximum number of topics named in one log line.
const MAX_NAMED_TOPICS: usize = 10;

/// Starts the tasks if a claim check is configured. They end with the store's thread.
pub(super) fn start(shared: &Arc<Shared>) {
    let Some(claims) = &shared.claims else {
        return;
    };
    for (store, topics) in claims.handle().topics_by_store().iter() {
        let upkeep = Upkeep {
            shared: Arc::downgrade(shared),
            store,
            topics: Arc::clone(topics),
        };
        claims.handle().spawn(async move {
            tokio::join!(
                upkeep.list_topics(),
                upkeep.renew_markers(),
                upkeep.check_keys()
            );
        });
    }
    claims
        .handle()
        .spawn(check_fallback_topics(Arc::downgrade(shared)));
    let values = Arc::clone(claims.handle().values());
    claims.handle().spawn(async move {
        loop {
            tokio::time::sleep(INTERVAL).await;
            values.evict_expired();
            values.revalidate_pinned();
            LARGE_BUFFERS.evict_expired(clock::now());
        }
    });
}

/// The tasks of one store.
struct Upkeep {
    shared: Weak<Shared>,
    store: StoreKind,
    topics: Arc<TicketTopics>,
}

impl Upkeep {
    /// Waits until the cluster id is known. Returns `None` once the proxy is gone.
    async fn context(&self) -> Option<(Arc<Shared>, Namespace)> {
        loop {
            let shared = self.shared.upgrade()?;
            let claims = shared.claims.as_ref()?;
            if let Some(namespace) = claims.namespace(&shared.cluster) {
                let namespace = claims.namespace_in(self.store, namespace.cluster())?;
                return Some((shared, namespace));
            }
            drop(shared);
            tokio::time::sleep(STARTUP_INTERVAL).await;
        }
    }

    async fn list_topics(&self) {
        let topics = &self.topics;
        let store = self.store.config_key();
        let mut is_failing = false;
        let mut backoff = Backoff::new(topics.interval(), MAX_BACKOFF);
        // The first delay is the regular interval, so the first failure already doubles it.
        backoff.next_delay();
        let mut previous = TopicListing::Trusted;
        while let Some((shared, namespace)) = self.context().await {
            let metrics = Arc::clone(shared.metrics.claims());
            let may_be_empty = may_be_empty(&shared.policy.load());
            drop(shared);
            let started = clock::now();
            let listed = topics.refresh(&namespace, may_be_empty).await;
            if let Ok(listing) = listed
                && listing != previous
            {
                previous = listing;
                log_listing(listing, store);
            }
            let failure = listed.err();
            let outcome = failure
                .as_ref()
                .map_or(StoreOutcome::Ok, |failure| failure.class.into());
            metrics.store_request(
                self.store,
                StoreOperation::List,
                outcome,
                clock::since(started),
            );
            match (&failure, is_failing) {
                (Some(failure), false) => {
                    let FailureFields { class, code, text } = failure.log_fields();
                    tracing::warn!(
                        target: "sizegate::redeem",
                        store,
                        class,
                        code,
                        "cannot list the object store, so all topics are inspected for tickets, which costs CPU: \
                         {text}"
                    );
                }
                (None, true) => {
                    tracing::info!(target: "sizegate::redeem", store, "the object store can be listed again");
                }
                (Some(_), true) | (None, false) => {}
            }
            is_failing = failure.is_some();
            if !is_failing {
                backoff.reset();
            }
            tokio::time::sleep(backoff.next_delay().saturating_sub(clock::since(started))).await;
        }
    }

    /// Renews the markers of topics that still exist; those of deleted topics may expire.
    async fn renew_markers(&self) {
        let topics = &self.topics;
        while let Some((shared, namespace)) = self.context().await {
            let mut marked = shared.cluster.topics();
            let rules = shared.policy.load().claim_rules().cloned();
            drop(shared);
            marked.retain(|topic| topics.contains(&namespace, &topic.name));
            marked.sort_by(|a, b| a.name.cmp(&b.name));
            for topic in marked {
                let renewed = if rules
                    .as_ref()
                    .is_some_and(|rules| rules.accepts_copies(&topic.name))
                {
                    topics.adopt(&namespace, &topic.name).await
                } else {
                    topics.renew(&namespace, &topic.name).await
                };
                if let Err(failure) = renewed {
                    tracing::debug!(
                        topic = &*topic.name,
                        %failure,
                        "could not renew the topic marker"
                    );
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Compares the keys that have signed tickets with the configured ones, at start and after each
    /// reload.
    async fn check_keys(&self) {
        let mut checked: Option<Arc<ClaimRules>> = None;
        while let Some((shared, namespace)) = self.context().await {
            let rules = shared.policy.load().claim_rules().cloned();
            drop(shared);
            let is_checked =
                |rules: &Arc<_>| checked.as_ref().is_some_and(|c| Arc::ptr_eq(c, rules));
            if let Some(rules) = rules.filter(|rules| !is_checked(rules))
                && let Ok(used) = self.topics.store().used_keys(&namespace).await
            {
                for key in &used {
                    warn_if_missing(key, &rules, self.store, &namespace);
                }
                checked = Some(rules);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

async fn check_fallback_topics(shared: Weak<Shared>) {
    let mut known = BTreeMap::new();
    while let Some(shared) = shared.upgrade() {
        let missing = missing_fallback_topics(&shared);
        let new = missing
            .iter()
            .filter(|(topic, _)| !known.contains_key(*topic));
        let new: Vec<&str> = new.map(|(_, fallback)| fallback.as_str()).collect();
        if !new.is_empty() {
            let named = new.get(..MAX_NAMED_TOPICS).unwrap_or(&new);
            tracing::warn!(
                target: "sizegate::redeem",
                count = new.len(),
                topics = named.join(","),
                "fallback topics are missing, so a lost object would block its partition: create them, and allow \
                 cluster.admin to describe, read and write them"
            );
        }
        shared
            .metrics
            .claims()
            .set_missing_fallback_topics(&missing);
        known = missing;
        drop(shared);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns whether an empty store is plausible: a rule or a trusted origin uses it, and may simply
/// not have written to it yet.
fn may_be_empty(policy: &Policy) -> bool {
    let rules = policy.claim_rules();
    policy.has_ticket_rule() || rules.is_some_and(|rules| !rules.trusted_origins().is_empty())
}

fn log_listing(listing: TopicListing, store: &str) {
    match listing {
        TopicListing::Trusted => {
            tracing::info!(target: "sizegate::redeem", store, "inspection is again limited to topics that contain tickets");
        }
        TopicListing::Empty => {
            tracing::warn!(
                target: "sizegate::redeem",
                store,
                "the object store is empty and no rule offloads, so all topics are inspected for tickets, which costs \
                 CPU; if values were offloaded before, check {store} and its volume"
            );
        }
        TopicListing::Suspect => {
            tracing::warn!(
                target: "sizegate::redeem",
                store,
                "the object store has no trace of a ticket and may be the wrong one, so all topics are inspected for \
                 tickets, which costs CPU"
            );
        }
    }
}

fn warn_if_missing(used: &UsedKey, rules: &ClaimRules, store: StoreKind, namespace: &Namespace) {
    let has_expired = store == StoreKind::Age
        && used
            .signed_at
            .elapsed()
            .is_ok_and(|age| age > rules.retention());
    let configured = rules.keys.iter().find(|key| key.id() == used.id);
    let (problem, fix) = match configured {
        _ if has_expired || rules.keys.accepts(used) => return,
        Some(_) => (
            "now has another secret",
            "its original secret is restored and its other secret is added with a new id",
        ),
        None => ("is no longer in claim_check.keys", "the key is restored"),
    };
    let message = match store {
        StoreKind::Age => format!(
            "a key that signed tickets within claim_check.retention {problem}: partitions will \
             stop at these tickets until {fix}"
        ),
        StoreKind::Reference => format!(
            "a key that signed tickets of claim_check.reference_store {problem}: partitions will \
             stop at these tickets until {fix}. If `sizegate claim verify` shows that no ticket \
             needs it, delete {}",
            namespace.uri(&namespace.key_marker(&used.id, &used.fingerprint))
        ),
    };
    tracing::error!(
        target: "sizegate::redeem",
        key = used.id,
        fingerprint = used.fingerprint,
        signed_at = rfc3339(used.signed_at),
        "{message}"
    );
}

/// Maps each redeemed topic whose fallback topic is needed but does not exist to that fallback
/// topic's name.
fn missing_fallback_topics(shared: &Shared) -> BTreeMap<String, String> {
    // Without a login only the topics that clients use are known, and the status already reports
    // fallback topics as off.
    if shared.cluster.is_degraded() {
        return BTreeMap::new();
    }
    let policy = shared.policy.load();
    let uses_fallback = |rules: &&Arc<ClaimRules>| {
        [rules.on_missing, rules.on_corrupt].contains(&UnredeemedAction::Fallback)
    };
    let Some(rules) = policy.claim_rules().filter(uses_fallback) else {
        return BTreeMap::new();
    };
    let topics = shared.cluster.topics();
    let redeemed = topics.iter().filter(|topic| {
        match policy
            .ticket_policy(&topic.name)
            .map(|tickets| tickets.rule)
        {
            Some(TicketRule::Redeems) => true,
            Some(TicketRule::Absent) => {
                shared.holds_tickets(&topic.name) || rules.accepts_copies(&topic.name)
            }
            Some(TicketRule::RedeemsForNobody) | None => false,
        }
    });
    redeemed
        .map(|topic| (topic.name.to_string(), rules.fallback_topic(&topic.name)))
        .filter(|(_, fallback)| shared.cluster.topic(fallback).is_none())
        .collect()
}
