//! Asks the bootstrap servers which cluster they belong to, and then moves the replica or reports that it stays.
//!
//! Invariants: a missing id and a server that does not answer are no evidence of a move. No Metadata request is sent to a
//! listener that is known to require a login which sizegate lacks.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{FutureExt as _, join_all, select_ok};
use sizegate_config::HostPort;
use sizegate_net::{Connector, deadline_in, race};
use sizegate_protocol::text::printable;
use tokio::time::{sleep, timeout};

use super::{Report, Source};
use crate::call_error::CallError;
use crate::control_plane::ControlPlane;
use crate::health::connect_anonymously;
use crate::status::reached_a_broker;
use crate::timeouts::LOOKUP_TIMEOUT;

/// The minimum interval between checks, however many responses are rejected.
const MIN_INTERVAL: Duration = Duration::from_millis(250);

/// The answers of one listener's bootstrap servers.
type Answers = Vec<Result<Report, CallError>>;

/// Checks twice per refresh interval, and after each rejected response. `connector` is the one that sessions use. Never
/// returns.
pub(crate) async fn run(control_plane: &ControlPlane, connector: &Connector) {
    let mut were_silent = [false; 2];
    loop {
        sleep(MIN_INTERVAL).await;
        let interval = control_plane.refresh_interval.div_f32(2.0);
        let _ = timeout(interval, control_plane.moves.rejected.notified()).await;
        let answers = tokio::join!(
            control_plane.ask_bootstrap_servers(Source::ControlPlane, connector),
            control_plane.ask_bootstrap_servers(Source::Session, connector)
        );
        let answers = [answers.0, answers.1];
        for (answers, was_silent) in answers.iter().zip(&mut were_silent) {
            control_plane
                .report_silence(answers, was_silent, connector)
                .await;
        }
        let reports = answers.into_iter().flatten().flatten().collect();
        control_plane.decide(reports, connector).await;
    }
}

impl ControlPlane {
    /// Asks the bootstrap servers that connections of this kind use, if that is possible and can tell anything new.
    async fn ask_bootstrap_servers(&self, source: Source, connector: &Connector) -> Answers {
        let may_ask = match (source, &self.client_listener) {
            (Source::ControlPlane, _) => self.status.has_refreshed() && !self.status.is_degraded(),
            (Source::Session, Some(listener)) => listener.is_anonymous.load(Relaxed),
            (Source::Session, None) => false,
        };
        let (servers, known) = self.addresses(source);
        if !may_ask || servers.iter().all(|to| known.contains(to)) {
            return Vec::new();
        }
        let ask = async |to: &HostPort| {
            let deadline = deadline_in(LOOKUP_TIMEOUT);
            let mut link = match source {
                Source::ControlPlane => self.open(to, deadline).await?,
                Source::Session => self.open_without_login(connector, to, deadline).await?,
            };
            let metadata = link.brokers(deadline).await?;
            Ok(Report {
                source,
                ..Report::of(&link, &metadata)
            })
        };
        let answers: Answers = join_all(servers.iter().map(ask)).await;
        // The health check of a busy replica does not reach these servers, but its clients will once it is idle.
        for (to, answer) in servers.iter().zip(&answers) {
            match answer {
                Ok(_) => self.ranking_for(source).restore(to),
                Err(_) => self.ranking_for(source).demote(to),
            }
        }
        answers
    }

    /// Logs when the bootstrap servers stop answering although the cluster runs, and when they answer again.
    async fn report_silence(
        &self,
        answers: &Answers,
        was_silent: &mut bool,
        connector: &Connector,
    ) {
        let mut errors = answers.iter().map(|answer| answer.as_ref().err());
        let is_silent = errors.all(|error| error.is_some_and(|error| !reached_a_broker(error)));
        let is_new = is_silent && !*was_silent && self.status.is_up();
        match answers.first() {
            Some(Err(error)) if is_new && self.has_live_broker(connector).await => {
                *was_silent = true;
                tracing::warn!(
                    target: "sizegate::cluster::identity",
                    %error,
                    "no bootstrap server answers, although the known brokers do: this replica continues, but it \
                     cannot find the cluster after a restart; correct the bootstrap servers"
                );
            }
            Some(_) if !is_silent && std::mem::take(was_silent) => {
                tracing::info!(target: "sizegate::cluster::identity", "a bootstrap server answers again");
            }
            _ => {}
        }
    }

    /// Applies the rule to the bootstrap servers' reports and to the last rejected response.
    async fn decide(&self, mut reports: Vec<Report>, connector: &Connector) {
        let (generation, current) = (self.identity.generation(), self.identity.current());
        let Some(current) = current else { return };
        reports.retain(|report| report.id.is_some() && report.generation == generation);
        let (same, others): (Vec<_>, Vec<_>) = reports
            .into_iter()
            .partition(|report| report.id.as_deref() == Some(&*current));
        let target = {
            let mut state = self.moves.state.lock();
            let rejected = state.rejected.take();
            let can_decide = |report: &&Report| self.can_decide(&state, report);
            // Servers that disagree with each other give no reason to leave.
            let is_confirmed = same.iter().any(|report| can_decide(&report));
            let target = others.iter().find(can_decide).cloned().or(rejected);
            target.filter(|_| !is_confirmed)
        };
        if let Some(target) = target {
            let (bootstrap_servers, known) = self.addresses(target.source);
            // The known brokers' own responses decide about a cluster at their addresses, at most once a minute.
            let follows = bootstrap_servers.contains(&target.server)
                && !self.moves.is_busy()
                && !target.lists_all(&known);
            if follows || !self.has_live_broker(connector).await {
                let mut state = self.moves.state.lock();
                if target.generation == self.identity.generation() {
                    self.move_to(&mut state, &target, false);
                }
            }
        }
        if generation == self.identity.generation() {
            self.report_disagreement(others.first(), &current);
        }
    }

    /// Returns whether a known broker answers ApiVersions, which needs no login, and has not reported another cluster.
    async fn has_live_broker(&self, connector: &Connector) -> bool {
        let (_, known) = self.addresses(Source::Session);
        let mut best = self.client_ranking().order(&known, &[]);
        let taken_over = self.moves.state.lock().taken_over.clone();
        best.retain(|to| !taken_over.contains(to));
        // The others are tried together, so that the answer does not take a second for each dead broker.
        let others = best.split_off(best.len().min(1));
        let groups = [best, others].into_iter().filter(|group| !group.is_empty());
        let any_of = |group: Vec<HostPort>| {
            let connect = |to| connect_anonymously(connector, to).boxed();
            select_ok(group.into_iter().map(connect))
        };
        let answered = timeout(LOOKUP_TIMEOUT, race(groups.collect(), any_of)).await;
        matches!(answered, Ok(Ok(_)))
    }

    /// Records whether a bootstrap server names another cluster, and logs when that begins and ends.
    fn report_disagreement(&self, other: Option<&Report>, current: &str) {
        let note = other.map(|other| {
            format!(
                "the bootstrap server {} belongs to cluster {}, but this replica stays with cluster {}: a restarted or \
                 idle replica will follow the bootstrap servers. Correct them, or stop the clients and all replicas to \
                 complete the move",
                other.server,
                printable(other.id.as_deref().unwrap_or_default().as_bytes()),
                printable(current.as_bytes())
            )
        });
        let before = std::mem::replace(&mut *self.moves.disagreement.lock(), note.clone());
        match (before, note) {
            (None, Some(note)) => tracing::warn!(target: "sizegate::cluster::identity", "{note}"),
            (Some(_), None) => {
                tracing::info!(target: "sizegate::cluster::identity", "no bootstrap server names another cluster any more");
            }
            _ => {}
        }
    }
}
