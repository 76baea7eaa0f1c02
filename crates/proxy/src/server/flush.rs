//! Flushes buffered output: the summaries of repeated log lines, and at shutdown the pending
//! uploads and refusals.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, timeout};

use crate::shared::Shared;

/// The interval between summaries of repeated log lines.
const SUMMARY_INTERVAL: Duration = Duration::from_mins(1);
/// The time allowed for pending uploads and refusals at shutdown. With the default drain timeout of
/// 25 s, shutdown stays within Kubernetes' default grace period of 30 s.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Calls [`log_summaries`] every minute, and reports a changed memory limit. Never returns.
pub(super) async fn log_summaries_periodically(shared: Arc<Shared>) {
    let mut interval = tokio::time::interval(SUMMARY_INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Skip the immediate first tick. Its summary would let the earliest events be logged again.
    interval.reset();
    let mut reported = None;
    loop {
        let resized = shared.memory.resize_warning();
        if resized != reported
            && let Some(warning) = &resized
        {
            tracing::warn!(target: "sizegate::run", "{warning}");
        }
        reported = resized;
        interval.tick().await;
        log_summaries(&shared);
    }
}

/// Logs the counts of the repeated events that were suppressed since the last call.
pub(super) fn log_summaries(shared: &Shared) {
    shared.refusal_log.summarise();
    if let Some(topic) = &shared.refusal_topic {
        topic.summarise();
    }
    shared.close_log.summarise();
    shared.observed.summarise();
    shared.offload_log.summarise();
    shared.redeem_log.summarise();
}

/// Waits until the tickets that share groups may miss are in the fallback topic.
pub(super) async fn finish_share_copies(shared: &Shared, remaining: Duration) {
    let Some(claims) = &shared.claims else { return };
    let tasks = &claims.fallbacks().protecting;
    tasks.close();
    if timeout(remaining.max(FLUSH_TIMEOUT), tasks.wait())
        .await
        .is_err()
    {
        tracing::error!(
            target: "sizegate::redeem",
            "the drain timeout expired before tickets that a share group may miss were copied to the fallback topic"
        );
    }
}

/// Waits briefly for running uploads. Their sessions have ended, so the objects will get no
/// tickets.
pub(super) async fn finish_uploads(shared: &Arc<Shared>) {
    #[cfg(test)]
    if let Some(claims) = &shared.claims
        && crate::simulation::seam::is_active()
    {
        claims.finish();
        let _ = timeout(FLUSH_TIMEOUT, sizegate_store::simulation::join_thread()).await;
        return;
    }
    if shared.claims.is_some() {
        let shared = Arc::clone(shared);
        let finished = sizegate_net::run_blocking(move || {
            if let Some(claims) = &shared.claims {
                claims.finish();
            }
        });
        let _ = timeout(FLUSH_TIMEOUT, finished).await;
    }
}

/// Writes the pending refusals and their summaries to the refusal topic. The control plane must
/// still be running.
pub(super) async fn finish_refusals(shared: &Shared) {
    if let Some(topic) = &shared.refusal_topic {
        topic.summarise();
        let _ = timeout(FLUSH_TIMEOUT, topic.finished()).await;
    }
}
