//! Keeps topic families up to date as topics are created and deleted, and logs misaligned members.
//!
//! Invariant: the active families are those of the active configuration.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use sizegate_cluster::{Lookup, Topic, TopicName};
use sizegate_config::families::Family;
use sizegate_policy::Policy;
use tokio_util::sync::CancellationToken;

use super::misalignment_log::{MAX_LOG_LINES, MisalignmentLog};
use super::unusable_members::{self, UnusableMember};
use crate::clock;
use crate::shared::Shared;

/// The delay after a topic change, because topics are often created in bursts.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// The interval between checks when no topic is created or deleted.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum age of a new member's cached limits.
const MAX_LIMITS_AGE: Duration = Duration::from_secs(1);

/// The maximum time for learning new topics. A topic whose creation failed takes all of it.
const LEARN_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay between lookups of a topic that has just been created.
const PROPAGATION_INTERVAL: Duration = Duration::from_millis(50);

/// Tracks the cluster's topics until shutdown. Uses at most a tenth of a core: with very many
/// topics, checks become less frequent.
pub(super) async fn follow(shared: Arc<Shared>, shutdown: CancellationToken) {
    let mut log = MisalignmentLog::default();
    let mut logged_unusable = BTreeSet::new();
    loop {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            () = shared.cluster.topics_changed() => tokio::time::sleep(DEBOUNCE).await,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        let status = shared.cluster.status();
        // If the cluster is reachable but the topics cannot be read, waiting will not help. If it
        // is down, keep waiting.
        let are_topics_read =
            status.refresh_age.is_some() || (status.is_reached && status.error.is_some());
        let started = clock::now();
        run_blocking(&shared, Shared::regroup).await;
        let elapsed = clock::since(started);
        shared.read_members().await;
        let started = clock::now();
        log.update(
            &run_blocking(&shared, Shared::misalignments)
                .await
                .unwrap_or_default(),
        );
        if let Some(unusable) = run_blocking(&shared, unusable_members::find).await {
            let new = unusable.difference(&logged_unusable);
            new.take(MAX_LOG_LINES).for_each(UnusableMember::log);
            logged_unusable = unusable;
        }
        if are_topics_read {
            let _ = shared.grouped.set(());
            tokio::time::sleep(
                elapsed
                    .saturating_add(clock::since(started))
                    .saturating_mul(9),
            )
            .await;
        }
    }
}

/// Runs slow work on a blocking thread, so that it does not delay the control plane, or in place if
/// no thread can be started. Returns `None` if the work panicked, which the panic hook has already
/// logged.
pub(super) async fn run_blocking<T: Send + 'static>(
    shared: &Arc<Shared>,
    work: fn(&Shared) -> T,
) -> Option<T> {
    let runtime = tokio::runtime::Handle::current();
    let state = Arc::clone(shared);
    let running = crate::cpu::blocking::run(&runtime, 0, move || work(&state));
    // Tokio panics if it cannot start a thread.
    match AssertUnwindSafe(running).catch_unwind().await {
        Ok(finished) => finished.ok(),
        Err(_) => Some(work(shared)),
    }
}

impl Shared {
    /// Recomputes the families from the current topics.
    pub(super) fn regroup(&self) {
        if self.policy.load().looks_for_families() {
            let topics = self.topic_names();
            self.policy
                .rcu(|policy| match policy.with_families_among(&topics) {
                    Some(policy) => Arc::new(policy),
                    None => Arc::clone(policy),
                });
        }
    }

    /// Makes new topics count for their families. Waits briefly for brokers that do not report them
    /// yet.
    pub(crate) async fn adopt_new_topics(self: &Arc<Self>, names: &[Arc<str>]) {
        self.learn_topics(names).await;
        run_blocking(self, Shared::regroup).await;
    }

    /// Reads the topics of a policy's families that were created since the last refresh. Call it
    /// before [`Shared::set_policy`], so that a family holds from its first request.
    pub async fn learn_families_of(&self, policy: &Policy) {
        if !policy.names_families() {
            return;
        }
        let Ok(Ok(topics)) = tokio::time::timeout(LEARN_TIMEOUT, self.cluster.list_topics()).await
        else {
            return;
        };
        let grouped = policy.with_families_among(&topics);
        let families = grouped.as_ref().unwrap_or(policy).families().all().iter();
        let names = families.flat_map(|family| {
            family
                .enforced()
                .flat_map(|member| [&family.main, &member.topic])
        });
        self.learn_topics(&names.cloned().collect::<Vec<_>>()).await;
    }

    /// Looks up those of these topics whose limits have never been read.
    async fn learn_topics(&self, names: &[Arc<str>]) {
        let cluster = &self.cluster;
        let is_unread = |name: &&Arc<str>| {
            cluster
                .topic(name)
                .is_none_or(|known| known.limits_age().is_none())
        };
        let lookups = names.iter().filter(is_unread).map(async |name| {
            loop {
                match cluster
                    .recheck_topic(TopicName::Name(name), None, Duration::ZERO)
                    .await
                {
                    // If this fails, the next refresh reads the limits.
                    Lookup::Found(topic) => {
                        return cluster.read_limits(&topic, None, MAX_LIMITS_AGE).await.ok();
                    }
                    Lookup::Absent => tokio::time::sleep(PROPAGATION_INTERVAL).await,
                    Lookup::Hidden | Lookup::Unreachable => return None,
                }
            }
        });
        let _ = tokio::time::timeout(LEARN_TIMEOUT, futures_util::future::join_all(lookups)).await;
    }

    /// Activates a policy, after resolving its families against the current topics.
    pub fn set_policy(&self, policy: Policy) {
        let topics = if policy.looks_for_families() {
            self.topic_names()
        } else {
            Vec::new()
        };
        let policy = policy.with_families_among(&topics).unwrap_or(policy);
        let is_diverting = policy.rules().iter().any(|rule| rule.side_topic.is_some());
        self.cluster.set_diverting(is_diverting);
        self.policy.store(Arc::new(policy));
    }

    pub(super) fn topic_names(&self) -> Vec<Arc<str>> {
        let topics = self.cluster.topics();
        let topics = topics.iter().filter(|topic| !topic.is_internal);
        topics.map(|topic| Arc::clone(&topic.name)).collect()
    }

    /// Reads the limits of members that have not been read yet, because the limits of their main
    /// topics depend on them.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_work_runs_in_place_if_no_thread_can_be_started() {
        // No thread can have a stack of this size.
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.thread_stack_size(1 << 60).build().unwrap();
        let shared = crate::testing::shared("");
        let frame_bytes = runtime.block_on(run_blocking(&shared, |shared| shared.frame_bytes));
        assert_eq!(frame_bytes, Some(shared.frame_bytes));
    }
}
