//! Checks that the configuration can still redeem the tickets in the cluster, for `check --cluster` and `doctor`.
//!
//! The check is best effort, because `check --cluster` often runs without access to the store or to records. Anything
//! that cannot be read becomes a note and does not change the exit code.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use sizegate_cluster::Cluster;
use sizegate_config::ClaimCheck;
use sizegate_policy::explain::LIBRDKAFKA_RECEIVE_BYTES;
use sizegate_policy::findings::claims::{DEFAULT_FALLBACK_SUFFIX, keys, redeem_settings};
use sizegate_policy::findings::{Comparison, Finding};
use sizegate_protocol::text::{counted, grouped};
use sizegate_protocol::vocabulary::Action;
use sizegate_ticket::{Namespace, UsedKey};

use super::cluster_namespace;
use super::samples::{Sample, sample};
use crate::cli::open_store;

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

/// Compares the configured keys with the store's markers and with the oldest and newest tickets of suspect topics.
pub(in crate::cli) async fn audit(comparison: &Comparison<'_>, cluster: &Cluster) -> Audit {
    let config = comparison.config;
    let claim = config.claim_check.as_ref();
    let mut audit = Audit::default();
    audit.notes.extend(consumer_limit(comparison));
    if claim.is_none() && suspects(comparison, &BTreeSet::new()).0.is_empty() {
        return audit;
    }
    let store = claim
        .map(|claim| claim.store.to_string())
        .unwrap_or_default();
    let namespace = match cluster_namespace(&store, cluster).await {
        Ok(namespace) => namespace,
        Err(why) => {
            audit
                .notes
                .extend(claim.map(|_| format!("claim_check: tickets were not checked: {why}")));
            return audit;
        }
    };
    let (used, marked) = match claim {
        Some(claim) => markers(claim, &namespace).await.unwrap_or_else(|why| {
            audit.notes.push(format!(
                "claim_check: the store could not be listed, so a removed key may go unnoticed: {why}"
            ));
            Markers::default()
        }),
        None => Markers::default(),
    };
    let keys = claim.and_then(|claim| claim.signing_keys().ok());
    let (topics, likely) = suspects(comparison, &marked);
    let mut samples = sample(cluster, &topics, &namespace, keys.as_ref()).await;
    // A topic that is unrelated to this store and these rules belongs to another deployment on the same cluster.
    samples.found.retain(|Sample { seen, ticket }| {
        claim.is_none()
            || namespace.key_of(&ticket.uri).is_some()
            || marked.contains(&seen.topic)
            || redeem_settings(comparison, &seen.topic).is_some()
    });
    audit.findings = keys::find_in_tickets(samples.found.iter().map(|sample| &sample.seen));
    if let Some(keys) = &keys {
        let is_proven = |used: &&UsedKey| {
            let mut seen = samples.found.iter().map(|sample| &sample.seen);
            seen.any(|seen| seen.key_id == used.id && seen.is_key_wrong())
        };
        let unproven: Vec<UsedKey> = used
            .iter()
            .filter(|used| !is_proven(used))
            .cloned()
            .collect();
        let now = SystemTime::now();
        audit.findings.extend(keys::find_in_markers(
            comparison,
            keys,
            (&unproven, &marked),
            now,
        ));
    }
    let unread: Vec<_> = samples
        .unread
        .iter()
        .filter(|(topic, _)| likely.contains(topic))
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
    audit.samples = samples.found;
    audit
}

/// The keys that have signed tickets, and the topics that have held some.
type Markers = (Vec<UsedKey>, BTreeSet<String>);

async fn markers(claim: &ClaimCheck, namespace: &Namespace) -> Result<Markers, String> {
    let store = open_store(claim).map_err(|error| error.to_string())?;
    let listed =
        async { tokio::try_join!(store.used_keys(namespace), store.ticket_topics(namespace)) };
    match tokio::time::timeout(STORE_TIMEOUT, listed).await {
        Ok(listed) => listed.map_err(|failure| failure.to_string()),
        Err(_) => Err(format!("no response within {} s", STORE_TIMEOUT.as_secs())),
    }
}

/// Returns the topics to sample, the likeliest first, and those of them that probably hold tickets.
fn suspects(
    comparison: &Comparison<'_>,
    marked: &BTreeSet<String>,
) -> (Vec<String>, BTreeSet<String>) {
    let is_likely = |topic: &String| {
        marked.contains(topic)
            || redeem_settings(comparison, topic).is_some()
            || comparison
                .topic(&format!("{topic}{DEFAULT_FALLBACK_SUFFIX}"))
                .is_some()
    };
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
    (likely.iter().cloned().chain(with_rule).collect(), likely)
}

/// Warns that producers can store values that a default librdkafka consumer cannot read.
fn consumer_limit(comparison: &Comparison<'_>) -> Option<String> {
    let config = comparison.config;
    let frame = u64::from(config.listener.frame_bytes);
    let offloads = config
        .rules
        .iter()
        .any(|rule| rule.action == Action::Offload);
    (offloads && frame > LIBRDKAFKA_RECEIVE_BYTES).then(|| {
        format!(
            "listener.frame_bytes admits offloaded values of up to {} bytes, but a librdkafka consumer stops at a record \
             above its receive.message.max.bytes ({} by default). If values can be that large, raise that setting in \
             the consumers",
            grouped(frame),
            grouped(LIBRDKAFKA_RECEIVE_BYTES)
        )
    })
}
