//! Reads the topic settings on which a request's rewrites depend, once for all of its batches.
//!
//! Invariant: a request waits long for a slow broker only if the cached settings are missing, would
//! prevent a batch's rewrite, or must be recent (see `needs_recent_settings`).

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{OptionFuture, join, join_all};
use sizegate_cluster::{Cluster, LimitsError, Lookup, TopicName};
use sizegate_policy::Policy;
use sizegate_policy::lifetime::Placement;
use sizegate_policy::settings::{SettingsLookup, TopicSettings};
use tokio::time::timeout_at;

use crate::clock;
use crate::produce::deadline::after;
use crate::produce::state::{RewriteKind, ToRewrite};
use crate::shared::Shared;

/// The age at which a topic's cached settings are read again.
const MAX_SETTINGS_AGE: Duration = Duration::from_secs(1);
/// The longest wait for settings that are cached, and that allow the rewrite.
const MAX_RECHECK_WAIT: Duration = Duration::from_millis(250);

/// The settings that one request has read.
pub(super) struct Settings {
    cluster: Cluster,
    /// The policy with the latest families. Each batch still uses the rule with which it was
    /// evaluated.
    policy: Arc<Policy>,
    began: Instant,
    /// The topics about which a broker has answered.
    found: BTreeMap<Arc<str>, Lookup>,
}

impl Settings {
    /// Brings the cached settings of these batches' topics, side topics and members up to date.
    pub(super) async fn read(shared: &Shared, batches: &[ToRewrite], deadline: Instant) -> Self {
        let mut settings = Self {
            cluster: shared.cluster.clone(),
            policy: shared.policy.load_full(),
            began: clock::now(),
            found: BTreeMap::new(),
        };
        let mut wanted = BTreeMap::<Arc<str>, Vec<&ToRewrite>>::new();
        let by_topic = BTreeMap::from_iter(batches.iter().map(|it| (&it.topic.name, it)));
        for batch in by_topic.into_values() {
            for name in settings.needed_by(batch) {
                wanted.entry(name).or_default().push(batch);
            }
        }
        let reading = Vec::from_iter(
            wanted
                .iter()
                .map(|(name, batches)| settings.look_up(name, batches, deadline)),
        );
        let answers = join_all(reading).await;
        let found = wanted.into_keys().zip(answers);
        settings.found = found.filter_map(|(name, it)| Some((name, it?))).collect();
        settings
    }

    /// Returns the topics whose settings decide whether a batch is rewritten.
    fn needed_by(&self, batch: &ToRewrite) -> Vec<Arc<str>> {
        let name = &batch.topic.name;
        let policy = &batch.topic.policy;
        match &policy.offload {
            Some(offload) => self.policy.deciding_topics(offload, name),
            None => policy.side_topic.iter().chain([name]).cloned().collect(),
        }
    }

    /// Looks up a topic on behalf of these batches. Returns `None` if no broker has answered in
    /// time.
    async fn look_up(
        &self,
        name: &str,
        batches: &[&ToRewrite],
        deadline: Instant,
    ) -> Option<Lookup> {
        let needs_recent = batches
            .iter()
            .any(|batch| needs_recent_settings(batch, name));
        // The broker logs every denial, and the periodic refresh asks again anyway.
        if !needs_recent && matches!(self.cluster.settings(name), SettingsLookup::Denied(_)) {
            return None;
        }
        let mut reading = pin!(refresh(&self.cluster, name, batches.first()?.node_id));
        let soon = deadline.min(after(MAX_RECHECK_WAIT));
        match timeout_at(soon.into(), &mut reading).await {
            Ok(found) => found,
            Err(_)
                if needs_recent || batches.iter().any(|it| self.is_blocked_by_cache(it, name)) =>
            {
                timeout_at(deadline.into(), reading).await.ok()?
            }
            Err(_) => None,
        }
    }

    /// Returns whether a topic's cached settings are missing, or would prevent a batch's rewrite.
    fn is_blocked_by_cache(&self, batch: &ToRewrite, name: &str) -> bool {
        let cached = self.cluster.settings(name);
        // A declared member that is missing from the cached topics probably does not exist.
        let is_listed = name == &*batch.topic.name || self.cluster.topic(name).is_some();
        (is_listed && cached == SettingsLookup::Unread)
            || match batch.kind {
                RewriteKind::Divert => cached.is_compacted(),
                RewriteKind::Offload => !matches!(self.placement(batch), Some(Placement::Store(_))),
            }
    }

    /// Returns the state of the settings of a batch's topic, side topic or member.
    pub(super) fn of(&self, batch: &ToRewrite, name: &str) -> SettingsLookup {
        let cached = self.cluster.settings(name);
        match self.found.get(name) {
            Some(Lookup::Hidden) => cached.denied(),
            // The broker may have created the batch's own topic since it answered.
            Some(Lookup::Absent) if name != &*batch.topic.name => SettingsLookup::Absent,
            _ => cached,
        }
    }

    /// Returns the destination of a batch's values, if its rule offloads.
    pub(super) fn placement(&self, batch: &ToRewrite) -> Option<Placement> {
        let offload = batch.topic.policy.offload.as_ref()?;
        let topic = &batch.topic.name;
        let settings_of = |name: &str| self.of(batch, name);
        Some(
            self.policy
                .placement_under(offload, topic, batch.acks.client_waits(), settings_of),
        )
    }

    /// Returns a topic on which a batch's placement depends, and whose settings sizegate may not
    /// read.
    pub(super) fn denied(&self, batch: &ToRewrite) -> Option<Arc<str>> {
        let mut names = self.needed_by(batch).into_iter();
        names.find(|name| matches!(self.of(batch, name), SettingsLookup::Denied(_)))
    }

    /// Returns whether a batch must be sent again, because the settings of this topic have not been
    /// read yet.
    pub(super) fn postpones(&self, batch: &ToRewrite, name: &str) -> bool {
        self.of(batch, name) == SettingsLookup::Unread
            && self
                .policy
                .can_wait_for_settings(&batch.topic.name, batch.acks.client_waits())
    }

    /// Returns the broker's answer about a topic, or else the cached topic.
    pub(super) fn topic(&self, name: &str) -> Lookup {
        let cached = || self.cluster.topic(name).map(Lookup::Found);
        let found = self.found.get(name).cloned();
        found.or_else(cached).unwrap_or(Lookup::Unreachable)
    }

    /// Returns a topic's limits at the batch's broker, if they were recent when the request began
    /// to read them.
    pub(super) fn recent_limits(
        &self,
        batch: &ToRewrite,
        name: &str,
    ) -> Option<Arc<TopicSettings>> {
        let max_age = MAX_SETTINGS_AGE.saturating_add(clock::since(self.began));
        self.cluster
            .known_limits(&*self.cluster.topic(name)?, batch.node_id, max_age)
    }
}

/// Returns whether a topic's settings must be recent, because stale ones could cause a permanent
/// refusal. That applies to the side topic of a diverted batch, and to the batch's own topic if its
/// rule has a placeholder.
fn needs_recent_settings(batch: &ToRewrite, name: &str) -> bool {
    batch.kind == RewriteKind::Divert
        && (name != &*batch.topic.name || batch.topic.policy.placeholder.is_some())
}

/// Asks a broker about a topic and its settings, because it may have been changed or created again.
async fn refresh(cluster: &Cluster, name: &str, node_id: Option<i32>) -> Option<Lookup> {
    let began = clock::now();
    let found = cluster.recheck_topic(TopicName::Name(name), node_id, MAX_SETTINGS_AGE);
    // Queries that are made together are sent together, so that a request waits for a slow broker
    // only once.
    let cached = cluster.topic(name);
    let early = OptionFuture::from(
        cached
            .as_ref()
            .map(|it| cluster.read_limits(it, node_id, MAX_SETTINGS_AGE)),
    );
    let (found, early) = join(found, early).await;
    match found {
        Lookup::Found(topic) => {
            let max_age = MAX_SETTINGS_AGE.saturating_add(clock::since(began));
            let is_same_topic = cached.is_some_and(|it| Arc::ptr_eq(&it, &topic));
            let read = match early {
                Some(read) if is_same_topic => read,
                _ => cluster.read_limits(&topic, node_id, max_age).await,
            };
            match read {
                // The cache has replaced or forgotten the topic.
                Err(LimitsError::Gone) if topic.is_retired() => None,
                Err(LimitsError::Gone) => Some(Lookup::Absent),
                // After a failure, the previous answer applies.
                _ => Some(Lookup::Found(topic)),
            }
        }
        Lookup::Unreachable => None,
        found => Some(found),
    }
}
