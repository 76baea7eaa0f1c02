//! Keeps topic families up to date as topics are created and deleted, and logs misaligned members.
//!
//! Invariant: the active families are those of the active configuration.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use sizegate_cluster::Topic;
use sizegate_config::families::Family;
use sizegate_policy::Policy;
use tokio_util::sync::CancellationToken;

use super::family_gaps::Misalignment;
use crate::shared::Shared;

/// The delay after a topic change, because topics are often created in bursts.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// The interval between checks when no topic is created or deleted.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of members logged per check. Further members are only counted.
const MAX_LOG_LINES: usize = 20;
/// The maximum age of a new member's cached limits.
const MAX_LIMITS_AGE: Duration = Duration::from_secs(1);

/// Tracks the cluster's topics until shutdown. Uses at most a tenth of a core: with very many topics, checks become
/// less frequent.
pub(super) async fn follow(shared: Arc<Shared>, shutdown: CancellationToken) {
    let mut log = MisalignmentLog::default();
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = shared.cluster.topics_changed() => tokio::time::sleep(DEBOUNCE).await,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        let status = shared.cluster.status();
        // If the cluster is reachable but the topics cannot be read, waiting will not help. If it is down, keep
        // waiting.
        let are_topics_read =
            status.refresh_age.is_some() || (status.is_reached && status.error.is_some());
        let started = Instant::now();
        run_blocking(&shared, Shared::regroup).await;
        let elapsed = started.elapsed();
        shared.read_members().await;
        let started = Instant::now();
        log.update(
            &run_blocking(&shared, Shared::misalignments)
                .await
                .unwrap_or_default(),
        );
        if are_topics_read {
            shared.is_grouped.store(true, Ordering::Relaxed);
            tokio::time::sleep(elapsed.saturating_add(started.elapsed()).saturating_mul(9)).await;
        }
    }
}

/// Runs slow work on a blocking thread, so that it does not delay the control plane. Returns `None` if the work
/// panicked, which the panic hook has already logged.
async fn run_blocking<T: Send + 'static>(
    shared: &Arc<Shared>,
    work: fn(&Shared) -> T,
) -> Option<T> {
    let shared = Arc::clone(shared);
    tokio::task::spawn_blocking(move || work(&shared))
        .await
        .ok()
}

impl Shared {
    /// Recomputes the families from the current topics.
    fn regroup(&self) {
        if self.policy.load().looks_for_families() {
            let topics = self.topic_names();
            self.policy
                .rcu(|policy| match policy.with_families_among(&topics) {
                    Some(policy) => Arc::new(policy),
                    None => Arc::clone(policy),
                });
        }
    }

    /// Activates a policy, after resolving its families against the current topics.
    pub fn set_policy(&self, policy: Policy) {
        let topics = if policy.looks_for_families() {
            self.topic_names()
        } else {
            Vec::new()
        };
        let policy = policy.with_families_among(&topics).unwrap_or(policy);
        self.policy.store(Arc::new(policy));
    }

    fn topic_names(&self) -> Vec<Arc<str>> {
        let topics = self.cluster.topics();
        let topics = topics.iter().filter(|topic| !topic.is_internal);
        topics.map(|topic| Arc::clone(&topic.name)).collect()
    }

    /// Reads the limits of members that have not been read yet, because the limits of their main topics depend on them.
    async fn read_members(&self) {
        let policy = self.policy.load_full();
        let enforced = policy.families().all().iter().flat_map(Family::enforced);
        let unread = enforced.filter_map(|member| {
            let known = self.cluster.topic(&member.topic)?;
            known.limits_age().is_none().then_some(known)
        });
        let unread: Vec<Arc<Topic>> = unread.collect();
        let reading = unread
            .iter()
            .map(|member| self.cluster.read_limits(member, None, MAX_LIMITS_AGE));
        // Errors are ignored: the next refresh retries.
        futures_util::future::join_all(reading).await;
    }
}

/// The misalignments that have been logged, with the number of reasons for each.
#[derive(Default)]
struct MisalignmentLog(HashMap<(Arc<str>, Arc<str>), usize>);

impl MisalignmentLog {
    /// Logs each misalignment when it appears, when it gains a reason, and when it is resolved.
    fn update(&mut self, misalignments: &[Misalignment]) {
        let before = std::mem::take(&mut self.0);
        self.0 = misalignments
            .iter()
            .map(|misalignment| (misalignment.pair.clone(), misalignment.reasons.len()))
            .collect();
        let is_new = |misalignment: &&Misalignment| {
            let log = before.get(&misalignment.pair);
            log.is_none_or(|log| *log < misalignment.reasons.len())
        };
        let new: Vec<&Misalignment> = misalignments.iter().filter(is_new).collect();
        for misalignment in new.iter().take(MAX_LOG_LINES) {
            tracing::warn!(
                target: "sizegate::run::families",
                main = %misalignment.pair.0,
                member = %misalignment.pair.1,
                membership = %misalignment.membership,
                alignment = %misalignment.alignment,
                "records that fit the main topic may be too large for this family member: {}",
                misalignment.reasons.join("; ")
            );
        }
        let is_resolved = |pair: &&(Arc<str>, Arc<str>)| !self.0.contains_key(*pair);
        let resolved: Vec<_> = before.keys().filter(is_resolved).collect();
        for (main, member) in resolved.iter().take(MAX_LOG_LINES) {
            tracing::info!(target: "sizegate::run::families", %main, %member, "this family member is now aligned with its main topic");
        }
        let untold = new.len().max(resolved.len()).saturating_sub(MAX_LOG_LINES);
        if untold > 0 {
            tracing::warn!(
                target: "sizegate::run::families",
                untold,
                "the alignment of more family members changed: see /api/v1/families"
            );
        }
    }
}
