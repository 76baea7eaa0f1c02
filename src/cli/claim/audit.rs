//! Checks that the configuration can still redeem the tickets in the cluster, for `check --cluster`
//! and `doctor`.
//!
//! The check is best effort, because `check --cluster` often runs without access to the store or to
//! records. Anything that cannot be read becomes a note and does not change the exit code.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use sizegate_advice::explain::LIBRDKAFKA_RECEIVE_BYTES;
use sizegate_advice::findings::claims::{
    DEFAULT_FALLBACK_SUFFIX, expiring, keys, redeem_settings, share_dead_letters,
};
use sizegate_advice::findings::{Comparison, Finding};
use sizegate_cluster::Cluster;
use sizegate_protocol::text::{counted, grouped};
use sizegate_protocol::vocabulary::{Action, OFFLOAD_MAX_BYTES};
use sizegate_store::{Store, Stores};
use sizegate_ticket::{Namespace, StoreKind, UsedKey};

use super::samples::{SHARED_BYTES, Sample, sample};
use super::{cluster_namespace, open_stores};

/// The timeout for listing the store's markers.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of the check.
#[derive(Default)]
pub(in crate::cli) struct Audit {
    /// Keys and configuration that tickets need and that are missing.
    pub findings: Vec<Finding>,
    /// Advice, and the parts of the check that could not be done.
    pub notes: Vec<String>,
    /// The tickets that were found.
    pub(super) samples: Vec<Sample>,
    /// The reason why topics that probably hold tickets were not sampled.
    pub(super) unread: Option<String>,
}

/// Compares the configured keys with the store's markers and with the oldest and newest tickets of
/// suspect topics.
pub(in crate::cli) async fn audit(comparison: &Comparison<'_>, cluster: &Cluster) -> Audit {
    let config = comparison.config;
    let claim = config.claim_check.as_ref();
    let mut audit = Audit::default();
    audit.notes.extend(consumer_limit(comparison));
    if claim.is_none() && suspects(comparison, &BTreeSet::new()).is_empty() {
        return audit;
    }
    let store = claim.map_or_default(|claim| claim.store.to_string());
    let namespace = match cluster_namespace(&store, cluster).await {
        Ok(namespace) => namespace,
        Err(why) => {
            audit
                .notes
                .extend(claim.map(|_| format!("claim_check: tickets were not checked: {why}")));
            return audit;
        }
    };
    let mut markers = Vec::new();
    match claim.map(open_stores).transpose() {
        Ok(stores) => {
            for (kind, store) in stores.iter().flat_map(Stores::iter) {
                match read_markers(store, &namespace).await {
                    Ok(found) => markers.push((kind, found)),
                    Err(why) => audit.notes.push(unlisted(&why)),
                }
            }
        }
        Err(why) => audit.notes.push(unlisted(&why)),
    }
    let marked = markers.iter().flat_map(|(_, (_, topics))| topics);
    let marked: BTreeSet<String> = marked.cloned().collect();
    let keys = claim.and_then(|claim| claim.signing_keys().ok());
    let rules = comparison.policy.claim_rules();
    let verifier = rules.map(|rules| &*rules.verifier);
    let Suspects {
        likely,
        others,
        reported,
    } = suspects(comparison, &marked);
    let topics = (likely.as_slice(), others.as_slice());
    let sampling = sample(cluster, topics, &namespace, keys.as_ref().zip(verifier));
    let queues = async {
        if !comparison.policy.has_ticket_rule() {
            return None;
        }
        let queues = cluster.share_dead_letter_topics(comparison.facts).await;
        queues.ok()
    };
    let (mut samples, queues) = tokio::join!(sampling, queues);
    // A topic that is unrelated to this store and these rules belongs to another deployment on the
    // same cluster.
    samples.found.retain(
        |Sample {
             seen,
             ticket,
             verdict,
         }| {
            claim.is_none()
                || namespace.key_of(&ticket.uri).is_some()
                || verdict.as_ref().is_some_and(Result::is_ok)
                || accepts_copies(comparison, &seen.topic)
                || marked.contains(&seen.topic)
                || redeem_settings(comparison, &seen.topic).is_some()
        },
    );
    audit.findings = keys::find_in_tickets(samples.found.iter().map(|sample| &sample.seen));
    let tickets = samples
        .found
        .iter()
        .map(|sample| (&sample.seen, &sample.ticket));
    audit
        .findings
        .extend(expiring::find_in_tickets(comparison, tickets));
    if let Some(queues) = queues {
        audit.findings.extend(share_dead_letters(queues));
    }
    if let Some(keys) = &keys {
        let is_proven = |used: &&UsedKey| {
            let mut seen = samples.found.iter().map(|sample| &sample.seen);
            seen.any(|seen| seen.key_id == used.id && seen.is_key_wrong())
        };
        let now = SystemTime::now();
        for (kind, (used, marked)) in &markers {
            let unproven = used.iter().filter(|used| !is_proven(used));
            let unproven: Vec<UsedKey> = unproven.cloned().collect();
            let markers = (unproven.as_slice(), marked);
            audit.findings.extend(match kind {
                StoreKind::Age => keys::find_in_markers(comparison, keys, markers, now),
                StoreKind::Reference => {
                    keys::find_in_reference_markers(comparison, keys, markers, now)
                }
            });
        }
    }
    let unread: Vec<_> = samples
        .unread
        .iter()
        .filter(|(topic, _)| reported.contains(topic))
        .collect();
    audit.unread = unread.first().map(|(topic, why)| {
        let count = counted(unread.len() as u64, "topic");
        format!("the tickets of {count} were not checked, starting with {topic}: {why}")
    });
    audit.notes.extend(
        audit
            .unread
            .iter()
            .map(|unread| format!("claim_check: {unread}")),
    );
    // Without a ticket or a fallback topic, nothing suggests that a claim check was ever used.
    let has_evidence = !samples.found.is_empty() || !likely.is_empty();
    if samples.unsampled > 0 && has_evidence {
        audit.notes.push(format!(
            "{} of the {} with a rule were not sampled for tickets of a removed claim_check, because the sample is limited \
             to {} MiB and in time",
            grouped(samples.unsampled),
            counted(others.len() as u64, "topic"),
            SHARED_BYTES >> 20
        ));
    }
    audit.samples = samples.found;
    audit
}

/// The keys that have signed tickets, and the topics that have held some.
type Markers = (Vec<UsedKey>, BTreeSet<String>);

fn unlisted(why: &str) -> String {
    format!("claim_check: the store could not be listed, so a removed key may go unnoticed: {why}")
}

fn accepts_copies(comparison: &Comparison<'_>, topic: &str) -> bool {
    let rules = comparison.policy.claim_rules();
    rules.is_some_and(|rules| rules.accepts_copies(topic))
}

async fn read_markers(store: &Store, namespace: &Namespace) -> Result<Markers, String> {
    let listed =
        async { tokio::try_join!(store.used_keys(namespace), store.ticket_topics(namespace)) };
    match tokio::time::timeout(STORE_TIMEOUT, listed).await {
        Ok(listed) => listed.map_err(|failure| failure.to_string()),
        Err(_) => Err(format!("no response within {} s", STORE_TIMEOUT.as_secs())),
    }
}

/// The topics to sample.
struct Suspects {
    /// The topics that probably hold tickets.
    likely: Vec<String>,
    /// The topics whose rule may once have offloaded.
    others: Vec<String>,
    /// The likely topics that are reported if they cannot be read.
    reported: BTreeSet<String>,
}

impl Suspects {
    const fn is_empty(&self) -> bool {
        self.likely.is_empty() && self.others.is_empty()
    }
}

fn suspects(comparison: &Comparison<'_>, marked: &BTreeSet<String>) -> Suspects {
    let is_own = |topic: &String| {
        marked.contains(topic)
            || accepts_copies(comparison, topic)
            || redeem_settings(comparison, topic).is_some()
    };
    let has_fallback = |topic: &String| {
        let fallback = format!("{topic}{DEFAULT_FALLBACK_SUFFIX}");
        comparison.topic(&fallback).is_some()
    };
    let is_likely = |topic: &String| is_own(topic) || has_fallback(topic);
    let topics = comparison
        .facts
        .topics
        .iter()
        .filter(|topic| !topic.is_internal);
    let (likely, others): (BTreeSet<String>, BTreeSet<String>) = topics
        .map(|topic| topic.name.to_string())
        .partition(is_likely);
    // Without a store to ask, any topic with a rule may be one whose rule used to offload.
    let policy = &comparison.policy;
    let with_rule = others.into_iter().filter(|topic| {
        comparison.config.claim_check.is_none()
            && (policy.rule_for(topic).is_some()
                || policy.rules_for_some_clients(topic).next().is_some())
    });
    // With a store to ask, any other topic belongs to another deployment.
    let is_reported = |topic: &String| comparison.config.claim_check.is_none() || is_own(topic);
    Suspects {
        reported: likely
            .iter()
            .filter(|it| is_reported(it))
            .cloned()
            .collect(),
        likely: likely.into_iter().collect(),
        others: with_rule.collect(),
    }
}

/// Warns that producers can store values that a default librdkafka consumer cannot read.
fn consumer_limit(comparison: &Comparison<'_>) -> Option<String> {
    let config = comparison.config;
    let frame = u64::from(config.listener.frame_bytes);
    let offloading = config
        .rules
        .iter()
        .filter(|rule| rule.action == Action::Offload);
    let maxima = offloading.map(|rule| {
        let max_bytes = rule.offloading().and_then(|offload| offload.max_bytes);
        max_bytes.unwrap_or(frame).min(frame)
    });
    let value_bytes = maxima.max()?;
    let setting = if value_bytes < frame {
        OFFLOAD_MAX_BYTES
    } else {
        "listener.frame_bytes"
    };
    (value_bytes > LIBRDKAFKA_RECEIVE_BYTES).then(|| {
        format!(
            "{setting} admits offloaded values of up to {} bytes, but a librdkafka consumer stops at a record above its \
             receive.message.max.bytes ({} by default). If values can be that large, raise that setting in the consumers; \
             otherwise, set a lower {OFFLOAD_MAX_BYTES}",
            grouped(value_bytes),
            grouped(LIBRDKAFKA_RECEIVE_BYTES)
        )
    })
}
