//! Periodically refreshes all topics and their limits.
//!
//! Invariant: a failed refresh removes nothing that an earlier one has read. Cached values stay and
//! grow older.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiKey, MetadataRequest};
use sizegate_net::{deadline_in, time_per_attempt};
use sizegate_protocol::backoff::{Backoff, Jitter};
use sizegate_protocol::count::Count as _;
use sizegate_protocol::error_code::TOPIC_AUTHORIZATION_FAILED;
use tokio::time::{sleep, timeout};

use crate::cache::topic::Topic;
use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::METADATA_BY_ID;
use crate::clock;
use crate::control_plane::ControlPlane;
use crate::control_plane::describe;
use crate::control_plane::describe::DescribeOutcome;
use crate::timeouts::REQUEST_TIMEOUT;
use crate::topology::Source;

/// The first delay after a failed refresh, and the minimum interval between early refreshes.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
/// The longest delay after a failed refresh, unless the refresh interval is shorter.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// The jitter of every delay, so that many proxies do not refresh at the same moment.
const JITTER: Jitter = Jitter::Fifth;

/// Refreshes the cache periodically. Never returns.
pub(crate) async fn run(control_plane: Arc<ControlPlane>) {
    let mut link = None;
    let max_backoff = MAX_BACKOFF.min(control_plane.refresh_interval);
    let mut backoff = Backoff::new(INITIAL_BACKOFF.min(max_backoff), max_backoff);
    let mut pace = Pace::Immediate;
    loop {
        let started = clock::now();
        let delay = match refresh_with_reconnect(&control_plane, &mut link, pace).await {
            Ok(()) => {
                if control_plane.status.refreshed() {
                    // Wake the waiter even if the cluster has no topics.
                    control_plane.registry.notify_topics_changed();
                }
                backoff.reset();
                pace = Pace::Spread;
                with_jitter(control_plane.refresh_interval).saturating_sub(clock::since(started))
            }
            Err(error) => {
                let cause = control_plane.degradation_cause(&error);
                control_plane.status.failed(&error, cause);
                if cause.is_some() {
                    control_plane.registry.remove_expired_client_topics(started);
                }
                if let Some(failed) = link.take() {
                    control_plane
                        .ranking(Source::ControlPlane)
                        .demote(failed.peer());
                }
                control_plane.health.check_now.notify_one();
                with_jitter(backoff.next_delay())
            }
        };
        if timeout(delay, control_plane.refresh_now.notified())
            .await
            .is_ok()
        {
            link = None;
            pace = Pace::Immediate;
            // Limits the rate of early refreshes.
            sleep(INITIAL_BACKOFF.saturating_sub(clock::since(started))).await;
        }
    }
}

/// Shortens a delay by a random amount, except in a simulation, which must be reproducible.
fn with_jitter(delay: Duration) -> Duration {
    #[cfg(feature = "simulation")]
    if sizegate_net::simulation::is_active() {
        return delay;
    }
    JITTER.apply(delay)
}

/// The pacing of the DescribeConfigs pages of a refresh.
#[derive(Debug, Clone, Copy)]
enum Pace {
    /// No delay between pages, because the limits are needed now.
    Immediate,
    /// Pages are spread over half the refresh interval, so that many topics cause no burst of load
    /// on the broker.
    Spread,
}

/// Refreshes over the existing link, or over a new one if the broker has closed it since the last
/// refresh.
async fn refresh_with_reconnect(
    control_plane: &ControlPlane,
    link: &mut Option<Link>,
    pace: Pace,
) -> Result<(), CallError> {
    if let Some(existing_link) = link {
        match refresh(control_plane, existing_link, pace, false).await {
            Err(error) if error.may_be_stale() => {}
            result => return result,
        }
    }
    let deadline = deadline_in(REQUEST_TIMEOUT);
    let link = link.insert(control_plane.open_any(deadline).await?);
    refresh(control_plane, link, pace, true).await
}

/// Reads all topics and their limits. `is_new` is true if the link was opened for this refresh.
async fn refresh(
    control_plane: &ControlPlane,
    link: &mut Link,
    pace: Pace,
    is_new: bool,
) -> Result<(), CallError> {
    let sent_at = clock::now();
    let request = MetadataRequest::default()
        .with_topics(None)
        .with_allow_auto_topic_creation(false);
    let deadline = deadline_in(REQUEST_TIMEOUT);
    let metadata = link.metadata(&request, deadline).await?;
    control_plane.status.reached();
    control_plane.learn_nodes(link, &metadata)?;
    if is_new {
        control_plane.served(link.peer(), &metadata);
    }
    let own = control_plane.own_nodes(&metadata.nodes()).await;
    control_plane.status.own_nodes(own);
    control_plane.retest_loops().await;
    control_plane.registry.reserve(metadata.topics_count());
    metadata.for_each_topic(|entry| {
        if let Some(existing) = entry.existing() {
            control_plane.registry.record(&existing, sent_at);
        }
    });
    drop(metadata);
    let unlisted = control_plane.registry.unlisted(sent_at);
    keep_hidden_topics(control_plane, link, &unlisted).await?;
    control_plane.registry.remove_unlisted(&unlisted, sent_at);

    let mut topics = control_plane.registry.topics();
    if let Some(select) = control_plane.selection.get() {
        select(&mut topics);
    }
    let pages = topics.len().div_ceil(describe::TOPICS_PER_REQUEST);
    let delay = match pace {
        Pace::Spread if pages > 1 => {
            time_per_attempt(control_plane.refresh_interval, pages.saturating_mul(2))
        }
        _ => Duration::ZERO,
    };
    let mut forbidden = 0usize;
    for (index, page) in topics.chunks(describe::TOPICS_PER_REQUEST).enumerate() {
        if index > 0 {
            sleep(delay).await;
        }
        let deadline = deadline_in(REQUEST_TIMEOUT);
        let outcomes = describe::describe(link, control_plane, page, deadline).await?;
        let hidden = outcomes
            .iter()
            .filter(|outcome| **outcome == DescribeOutcome::Forbidden);
        forbidden.increase_by(hidden.count());
    }
    control_plane
        .status
        .forbidden(forbidden, topics.len(), |topic| {
            control_plane.registry.is_known(topic)
        });
    Ok(())
}

/// Distinguishes hidden topics from deleted ones. The list of all topics omits both, but a request
/// by id tells them apart. A hidden topic stays cached like one that was learned from responses to
/// clients, so it is checked only once.
async fn keep_hidden_topics(
    control_plane: &ControlPlane,
    link: &mut Link,
    unlisted: &[Arc<Topic>],
) -> Result<(), CallError> {
    if !link.supports(ApiKey::Metadata, METADATA_BY_ID) {
        return Ok(());
    }
    let candidates = |topic: &&Arc<Topic>| !topic.is_from_clients() && !topic.id.is_nil();
    let candidates: Vec<&Arc<Topic>> = unlisted.iter().filter(candidates).collect();
    for page in candidates.chunks(describe::TOPICS_PER_REQUEST) {
        let sent_at = clock::now();
        let ids = page.iter().map(|topic| {
            MetadataRequestTopic::default()
                .with_name(None)
                .with_topic_id(topic.id)
        });
        let request = MetadataRequest::default()
            .with_topics(Some(ids.collect()))
            .with_allow_auto_topic_creation(false);
        let deadline = deadline_in(REQUEST_TIMEOUT);
        let metadata = link.metadata(&request, deadline).await?;
        metadata.for_each_topic(|entry| match entry.existing() {
            Some(existing) => {
                control_plane.registry.record(&existing, sent_at);
            }
            None if entry.error_code == TOPIC_AUTHORIZATION_FAILED => {
                let hidden = page.iter().find(|topic| topic.id == entry.id);
                if let Some(hidden) = hidden {
                    hidden.set_from_clients(true);
                    hidden.mark_seen(sent_at, None);
                }
            }
            None => {}
        });
    }
    Ok(())
}
