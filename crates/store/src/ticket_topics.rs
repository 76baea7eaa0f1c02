//! Tracks which topics hold tickets, so that redemption does not depend on the current rules.
//!
//! Replicas share only the store. Each one lists the cluster's topic prefixes at a fixed interval
//! and trusts a listing for one lease, counted from the moment it was requested. A writer forwards
//! a topic's first ticket only when the topic's prefix has been visible for a full lease. A replica
//! that receives a ticket therefore either knows the topic or has no current listing, and in that
//! case it inspects every topic.
//!
//! A listing is not trusted if there is reason to think that it is of the wrong store: a ticket was
//! found that the store has no trace of, or the store is empty although no rule explains why it is
//! configured.
//!
//! A running process never forgets a topic, even if the topic's prefix disappears from the store.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use sizegate_ticket::{FailureClass, Namespace, ObjectKey, SigningKey, StoreKind, prefix_of};
use tokio::time::Instant;

use crate::code::StoreCode;
use crate::failure::Failure;
use crate::markers::{KEY_RENEWAL, TOPIC_RENEWAL, TopicMarker, unix_millis};
use crate::store::{PutOutcome, Store};
use crate::system;
use crate::trace::no_trace;

/// How often replicas list the store, and how long they trust the result. All replicas must use the
/// same values, so these are not configurable, and a release may never lengthen the time for which
/// a listing is trusted.
#[derive(Debug, Clone, Copy)]
struct Timing {
    interval: Duration,
    lease: Duration,
}

/// Listing a directory is nearly free.
const LOCAL: Timing = Timing {
    interval: Duration::from_millis(250),
    lease: Duration::from_secs(1),
};
/// Object stores charge for each listing and may take a second to answer.
const REMOTE: Timing = Timing {
    interval: Duration::from_secs(1),
    lease: Duration::from_secs(3),
};

/// The wait after the store has denied access to a marker.
const DENIED_BACKOFF: Duration = Duration::from_mins(1);

/// How long listings are not trusted after a ticket without a trace in the store. A held read is
/// retried more often.
const DISTRUST_PERIOD: Duration = Duration::from_mins(1);

/// The result of a successful listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicListing {
    /// The listing is trusted for one lease.
    Trusted,
    /// The store is empty, and no rule suggests that it is new.
    Empty,
    /// The store recently had no trace of a ticket.
    Suspect,
}

/// The topics that hold tickets of one store, as far as this process knows.
#[derive(Debug)]
pub struct TicketTopics {
    pub(crate) kind: StoreKind,
    store: Store,
    timing: Timing,
    started: Instant,
    /// The end of the latest listing's lease, in milliseconds after `started`.
    current_until_ms: AtomicU64,
    generation: AtomicU64,
    is_reachable: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The cluster that listings are valid for.
    namespace: Option<Namespace>,
    /// When a ticket was last found that the store has no trace of.
    suspected_at: Option<Instant>,
    /// By topic prefix, which includes the cluster id.
    topics: HashMap<String, Arc<Topic>>,
    /// When each key marker was last written.
    keys: HashMap<ObjectKey, Instant>,
}

#[derive(Debug, Default)]
struct Topic {
    holds_tickets: AtomicBool,
    /// The start of the period in which the prefix has been seen in the store without a gap.
    visible_since: Mutex<Option<Instant>>,
    /// This process has seen the marker, so a store without it is not one that an earlier release
    /// wrote.
    had_marker: AtomicBool,
    /// The time and result of the latest attempt to write the marker. Locked during an attempt.
    marked: tokio::sync::Mutex<Option<(Instant, Result<(), Failure>)>>,
}

impl TicketTopics {
    pub(crate) fn new(kind: StoreKind, store: Store) -> Self {
        Self {
            kind,
            timing: if store.is_local() { LOCAL } else { REMOTE },
            store,
            started: Instant::now(),
            current_until_ms: AtomicU64::new(0),
            generation: AtomicU64::new(0),
            is_reachable: AtomicBool::new(false),
            state: Mutex::default(),
        }
    }

    /// Returns the store whose topics these are.
    pub const fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the time between two calls of [`TicketTopics::refresh`].
    pub const fn interval(&self) -> Duration {
        self.timing.interval
    }

    /// Returns whether every topic that held a ticket at `now` is known. Call it before reading the
    /// topics.
    pub fn is_complete(&self, now: std::time::Instant) -> bool {
        self.millis(now.into()) < self.current_until_ms.load(Ordering::Acquire)
    }

    /// Returns whether the store responded to the latest listing. A denied listing counts, because
    /// reads may be allowed.
    pub fn is_store_reachable(&self) -> bool {
        self.is_reachable.load(Ordering::Relaxed)
    }

    /// Returns a number that changes whenever [`TicketTopics::contains`] may give another answer.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Returns whether a topic is known to hold tickets.
    pub fn contains(&self, namespace: &Namespace, topic: &str) -> bool {
        let prefix = namespace.prefix(topic);
        let state = self.state.lock();
        let topic = state.topics.get(&prefix);
        topic.is_some_and(|topic| topic.holds_tickets.load(Ordering::Relaxed))
    }

    /// Switches to another cluster, of which nothing has been listed yet.
    pub fn follow(&self, namespace: &Namespace) {
        let mut state = self.state.lock();
        state.namespace = Some(namespace.clone());
        self.current_until_ms.store(0, Ordering::Release);
        self.generation.fetch_add(1, Ordering::Release);
    }

    /// Lists the topic prefixes in the store and starts a new lease if the listing is trusted.
    /// `may_be_empty` says that a rule offloads or redeems, so that an empty store may simply be
    /// new.
    ///
    /// # Errors
    /// The store could not be listed.
    pub async fn refresh(
        &self,
        namespace: &Namespace,
        may_be_empty: bool,
    ) -> Result<TopicListing, Failure> {
        let root = namespace.root();
        let requested = Instant::now();
        let folders = self.store.folders(&root).await;
        let is_reachable = folders.as_ref().err().is_none_or(|failure| {
            matches!(
                failure.store_code(),
                Some(StoreCode::AccessDenied | StoreCode::PermissionDenied)
            )
        });
        self.is_reachable.store(is_reachable, Ordering::Relaxed);
        let folders = folders?;
        let mut state = self.state.lock();
        for (prefix, topic) in &state.topics {
            let folder = prefix.strip_prefix(&root).and_then(|f| f.strip_suffix('/'));
            if folder.is_some_and(|folder| !folders.contains(folder)) {
                topic
                    .visible_since
                    .lock()
                    .take_if(|since| *since < requested);
            }
        }
        for folder in folders.iter().filter(|name| !Namespace::is_reserved(name)) {
            self.record_visible(state.topics.entry(format!("{root}{folder}/")).or_default());
        }
        if folders.is_empty() && !may_be_empty {
            return Ok(TopicListing::Empty);
        }
        if state
            .suspected_at
            .is_some_and(|at| at.elapsed() < DISTRUST_PERIOD)
        {
            return Ok(TopicListing::Suspect);
        }
        if state.namespace.as_ref() == Some(namespace) {
            let until = requested.checked_add(self.timing.lease);
            let until_ms = self.millis(until.unwrap_or(requested));
            self.current_until_ms.store(until_ms, Ordering::Release);
        }
        Ok(TopicListing::Trusted)
    }

    /// Records that a topic's prefix is in the store, and returns since when that is known.
    fn record_visible(&self, topic: &Topic) -> Instant {
        self.record(topic);
        *topic.visible_since.lock().get_or_insert_with(Instant::now)
    }

    fn record(&self, topic: &Topic) {
        let held_tickets = topic.holds_tickets.swap(true, Ordering::Relaxed);
        if !held_tickets {
            self.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// Records a topic in which a valid ticket was found.
    pub fn learn(&self, namespace: &Namespace, topic: &str) {
        self.record(&self.topic(&namespace.prefix(topic)));
    }

    fn topic(&self, prefix: &str) -> Arc<Topic> {
        let mut state = self.state.lock();
        Arc::clone(state.topics.entry(prefix.to_owned()).or_default())
    }

    fn millis(&self, at: Instant) -> u64 {
        let since_start = at.saturating_duration_since(self.started);
        u64::try_from(since_start.as_millis()).unwrap_or(u64::MAX)
    }

    /// Writes a topic's marker before an upload, unless that was done recently.
    ///
    /// # Errors
    /// A transient failure. Any other failure is left to the upload, which also makes the prefix
    /// visible.
    pub(crate) async fn mark_for_upload(&self, prefix: &str) -> Result<(), Failure> {
        match self.mark(prefix, true).await {
            Err(failure) if failure.class == FailureClass::Transient => Err(failure),
            _ => Ok(()),
        }
    }

    /// Renews a topic's marker if it is due, and adds one to a topic that an earlier release
    /// offloaded.
    ///
    /// # Errors
    /// The marker could not be read or written.
    pub async fn renew(&self, namespace: &Namespace, topic: &str) -> Result<(), Failure> {
        self.mark(&namespace.prefix(topic), false).await
    }

    /// Like [`TicketTopics::renew`], for a topic that holds copies of tickets and may have no
    /// marker yet.
    ///
    /// # Errors
    /// The marker could not be written.
    pub async fn adopt(&self, namespace: &Namespace, topic: &str) -> Result<(), Failure> {
        self.mark(&namespace.prefix(topic), true).await
    }

    async fn mark(&self, prefix: &str, is_for_upload: bool) -> Result<(), Failure> {
        let topic = self.topic(prefix);
        let requested_at = Instant::now();
        let mut marked = topic.marked.lock().await;
        if let Some((at, result)) = &*marked {
            let is_reusable = match result {
                Ok(()) => at.elapsed() < TOPIC_RENEWAL && topic.visible_since.lock().is_some(),
                // Callers that were waiting for the failed attempt share its result.
                Err(failure) if failure.class == FailureClass::Transient => *at > requested_at,
                Err(_) => at.elapsed() < DENIED_BACKOFF,
            };
            if is_reusable {
                return result.clone();
            }
        }
        let result = self.write_marker(prefix, &topic, is_for_upload).await;
        *marked = Some((Instant::now(), result.clone()));
        result
    }

    async fn write_marker(
        &self,
        prefix: &str,
        topic: &Topic,
        is_for_upload: bool,
    ) -> Result<(), Failure> {
        let history = self.history(prefix, topic).await;
        let was_read = history.is_ok();
        let content = match history {
            Ok(Some(content)) => content,
            Err(failure) if failure.class == FailureClass::Transient || !is_for_upload => {
                return Err(failure);
            }
            // The topic is known only from a ticket. A marker would make the wrong store look like
            // the right one.
            Ok(None) if !is_for_upload && !topic.had_marker.load(Ordering::Relaxed) => {
                return Ok(());
            }
            Ok(None) | Err(_) => TopicMarker {
                since: unix_millis(system::wall_time()),
            },
        };
        let marker = ObjectKey::topic_marker(prefix);
        let put = self
            .store
            .write_topic_marker(&marker, content, was_read)
            .await?;
        if put == PutOutcome::Created && content.since > 0 {
            *topic.visible_since.lock() = None;
        }
        topic.had_marker.store(true, Ordering::Relaxed);
        self.record_visible(topic);
        Ok(())
    }

    /// Returns since when the store has held a topic's objects, or `None` if it shows no trace of
    /// them.
    async fn history(&self, prefix: &str, topic: &Topic) -> Result<Option<TopicMarker>, Failure> {
        let marker = ObjectKey::topic_marker(prefix);
        if let Some(content) = self.store.read_topic_marker(&marker).await? {
            topic.had_marker.store(true, Ordering::Relaxed);
            return Ok(Some(content));
        }
        if topic.had_marker.load(Ordering::Relaxed) {
            return Ok(None);
        }
        self.store.history_without_marker(prefix).await
    }

    /// Waits until every replica knows the topic or is inspecting all topics. Call it after the
    /// topic's object has been written.
    pub(crate) async fn wait_until_known(&self, prefix: &str) {
        let since = self.record_visible(&self.topic(prefix));
        let remaining = self.timing.lease.saturating_sub(since.elapsed());
        if !remaining.is_zero() {
            tokio::time::sleep(remaining).await;
        }
    }

    /// Records in the store that a key signs tickets, unless that was done recently. A failure
    /// costs only the warning when the key is removed too early.
    pub(crate) async fn mark_key(&self, namespace: &Namespace, key: &SigningKey) {
        let marker = namespace.key_marker(key.id(), key.fingerprint_text());
        {
            let keys = &mut self.state.lock().keys;
            let marked_at = keys.get(&marker);
            if marked_at.is_some_and(|at| at.elapsed() < KEY_RENEWAL) {
                return;
            }
            keys.insert(marker.clone(), Instant::now());
        }
        if let Err(failure) = self.store.write_key_marker(&marker).await {
            tracing::debug!(key = key.id(), %failure, "could not write the key marker");
        }
    }

    /// Checks that the store which reports an object as lost is the store that the object was
    /// written to.
    ///
    /// # Errors
    /// The store shows no trace of the topic from the time of the ticket, or it could not be read.
    pub(crate) async fn confirm_store(
        &self,
        key: &ObjectKey,
        ticket_at_ms: Option<u64>,
    ) -> Result<(), Failure> {
        let prefix = prefix_of(key.key());
        let history = self.history(prefix, &self.topic(prefix)).await?;
        if history.is_some_and(|marker| marker.covers(ticket_at_ms)) {
            return Ok(());
        }
        let mut state = self.state.lock();
        state.suspected_at = Some(Instant::now());
        let marker = ObjectKey::topic_marker(prefix);
        let uri = state.namespace.as_ref().map(|of| of.uri(&marker));
        Err(no_trace(self.kind, uri.as_deref().unwrap_or(marker.key())))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    fn replica(folder: &std::path::Path) -> (TicketTopics, Namespace) {
        let uri = format!("file://{}", folder.display());
        let topics = TicketTopics::new(
            StoreKind::Age,
            Store::open(&uri.parse().unwrap(), &[]).unwrap(),
        );
        let namespace = Namespace::new(&uri, "cluster");
        topics.follow(&namespace);
        (topics, namespace)
    }

    #[tokio::test]
    async fn a_listing_that_misses_a_topic_expires_before_its_first_ticket_is_forwarded() {
        let folder = tempfile::tempdir().unwrap();
        let (writer, namespace) = replica(folder.path());
        let (reader, _) = replica(folder.path());
        let before = Instant::now();
        assert!(!reader.is_complete(before));
        reader.refresh(&namespace, true).await.unwrap();
        assert!(reader.is_complete(before) && !reader.contains(&namespace, "scans"));

        let prefix = namespace.prefix("scans");
        writer.mark_for_upload(&prefix).await.unwrap();
        writer.wait_until_known(&prefix).await;
        assert!(!reader.is_complete(Instant::now()));

        let generation = reader.generation();
        reader.refresh(&namespace, true).await.unwrap();
        assert!(reader.contains(&namespace, "scans") && !reader.contains(&namespace, "other"));
        assert_ne!(reader.generation(), generation);
    }

    #[tokio::test]
    async fn an_expired_marker_is_written_again_and_its_topic_stays_known() {
        let folder = tempfile::tempdir().unwrap();
        let (topics, namespace) = replica(folder.path());
        let prefix = namespace.prefix("scans");
        topics.mark_for_upload(&prefix).await.unwrap();
        std::fs::remove_dir_all(folder.path().join(&prefix)).unwrap();
        topics.refresh(&namespace, true).await.unwrap();
        assert!(topics.contains(&namespace, "scans"));
        topics.renew(&namespace, "scans").await.unwrap();
        assert!(folder.path().join("cluster/scans/=topic").is_file());
    }

    #[tokio::test]
    async fn a_listing_of_another_cluster_is_not_trusted() {
        let folder = tempfile::tempdir().unwrap();
        let (topics, old) = replica(folder.path());
        let before = Instant::now();
        topics.follow(&Namespace::new("file:///claims", "rebuilt"));
        topics.refresh(&old, true).await.unwrap();
        assert!(!topics.is_complete(before));
    }
}
