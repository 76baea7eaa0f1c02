//! Decides which cluster the replica serves. [`Topology::judge`] is the whole rule.
//!
//! A busy replica stays with its cluster while a known broker answers for it, and any other replica
//! follows the bootstrap servers. A missing id and a bootstrap server that does not answer are no
//! evidence of a move.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sizegate_config::HostPort;
use sizegate_protocol::text::printable;

use super::{Action, KnownBrokers, Moment, Report, Source, Topology};

/// The minimum interval between moves to a cluster at the same addresses. Each move closes every
/// client's connection, and brokers behind another proxy may keep reporting different ids.
const MIN_REBUILD_INTERVAL: Duration = Duration::from_mins(1);
/// The maximum number of ids that are adopted within that interval.
const MAX_IDS_PER_INTERVAL: usize = 4;

/// The effect of a report with another cluster id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// The replica serves the report's cluster from now on, and closes its earlier connections.
    Move { is_rebuilt: bool },
    /// The replica adopts the id, but has moved too recently to close its connections again.
    Rename,
    /// The response is used, but the id stays, because the brokers keep reporting different ids.
    Tolerate,
    /// The response is not used.
    Reject,
}

/// The recent changes of the id at the same addresses.
#[derive(Debug, Default)]
pub(super) struct Rebuilds {
    moved_at: Option<Instant>,
    /// The number of changes at that time or since, including those that were not followed.
    changes: usize,
}

impl Rebuilds {
    fn follow(&mut self, now: Instant) -> Verdict {
        let is_recent = |at: Instant| now.saturating_duration_since(at) < MIN_REBUILD_INTERVAL;
        if !self.moved_at.is_some_and(is_recent) {
            self.moved_at = Some(now);
            self.changes = 1;
            return Verdict::Move { is_rebuilt: true };
        }
        self.changes = self.changes.saturating_add(1);
        if self.changes <= MAX_IDS_PER_INTERVAL {
            Verdict::Rename
        } else {
            Verdict::Tolerate
        }
    }
}

impl Topology {
    /// Judges a report with another cluster id. `probe` is `None` for a single response, and
    /// otherwise says that no bootstrap server has contradicted the report.
    fn judge(&mut self, report: &Report, probe: Option<KnownBrokers>, now: Instant) -> Verdict {
        let listener = self.listener(report.source);
        let is_for_client = report.source == Source::Session;
        // A client needs its answer now, whereas the control plane first asks all bootstrap
        // servers.
        let follows = listener.bootstrap_servers.contains(&report.server)
            && !self.is_busy()
            && (is_for_client || probe.is_some());
        if is_for_client && self.clients.is_some() && !self.is_from_clients {
            Verdict::Move { is_rebuilt: false }
        } else if listener.is_listed_in(report)
            && (follows || listener.has_broker_at(&report.server))
        {
            self.rebuilds.follow(now)
        } else if follows || probe == Some(KnownBrokers::Silent) {
            Verdict::Move { is_rebuilt: false }
        } else {
            Verdict::Reject
        }
    }

    /// Rejects a response of another cluster, or follows that cluster if the rule says so.
    pub(super) fn admit(&mut self, report: &Report, at: Moment) {
        let is_current = report.generation == self.generation;
        let is_admitted = match (report.id(), self.id.as_deref()) {
            (None, _) => is_current && !self.is_from_stranger(report),
            (Some(id), None) => {
                self.adopt(id);
                true
            }
            (Some(id), Some(own)) if id == own => true,
            (Some(_), Some(_)) if !is_current => false,
            (Some(_), Some(_)) => {
                let verdict = self.judge(report, None, at.now);
                if verdict == Verdict::Reject {
                    self.record_rejection(report);
                }
                self.follow(verdict, report, at);
                verdict != Verdict::Reject
            }
        };
        if !is_admitted {
            self.outcome.rejection = Some(self.describe_rejection(report));
        } else if report.id().is_some() {
            self.confirmed_at = Some(at.now);
            self.is_from_clients |= self.is_clients_listener(report.source);
            self.taken_over.remove(&report.server);
        }
    }

    /// Returns whether a response without an id would replace all brokers of a busy replica whose
    /// cluster has one. A client's response does not count, because old versions of Metadata have
    /// no id.
    fn is_from_stranger(&self, report: &Report) -> bool {
        let mut addresses = report.addresses().chain([&report.server]);
        report.source == Source::ControlPlane
            && self.id.is_some()
            && self.is_busy()
            && !self.own.brokers.is_empty()
            && !addresses.any(|at| self.own.has_broker_at(at))
    }

    /// Judges the bootstrap servers' reports and the last rejected response.
    pub(super) fn judge_probe(&mut self, reports: &[Report], known: KnownBrokers, at: Moment) {
        let is_evidence = |it: &&Report| {
            it.id().is_some() && it.generation == self.generation && self.id.is_some()
        };
        let evidence = reports.iter().filter(is_evidence);
        let (same, others): (Vec<&Report>, Vec<&Report>) =
            evidence.partition(|it| it.id() == self.id.as_deref());
        // Servers that disagree with each other give no reason to leave.
        let is_confirmed = same.iter().any(|report| self.can_decide(report));
        let mut candidates = others.iter().copied().chain(&self.rejected);
        let target = candidates
            .find(|it| self.can_decide(it) && it.id() != self.id.as_deref() && !is_confirmed);
        if let Some(target) = target.cloned() {
            let verdict = self.judge(&target, Some(known), at.now);
            if (verdict, known) == (Verdict::Reject, KnownBrokers::Unchecked) {
                self.outcome.brokers_to_check = Some(self.unclaimed_brokers());
                return;
            }
            self.follow(verdict, &target, at);
        }
        self.rejected = None;
        let other = others
            .iter()
            .find(|it| it.generation == self.generation && it.id() != self.id.as_deref());
        let note = other.map(|report| self.describe_disagreement(report));
        if note.is_some() != self.disagreement.is_some() {
            self.outcome
                .actions
                .push(Action::ReportDisagreement(note.clone()));
        }
        self.disagreement = note;
    }

    /// Returns whether a report can cause a move. Once a client's connection has reported the
    /// cluster's id, reports from the admin listener cannot.
    const fn can_decide(&self, report: &Report) -> bool {
        self.is_clients_listener(report.source) || !self.is_from_clients
    }

    /// Changes the state as the verdict says.
    fn follow(&mut self, verdict: Verdict, report: &Report, at: Moment) {
        let id = report.id().unwrap_or_default();
        match verdict {
            Verdict::Move { is_rebuilt } => {
                self.generation = self.generation.next();
                self.is_rebuilt = is_rebuilt;
                // The move comes first, so that whoever reads the new id also sees that its
                // connection is obsolete.
                self.outcome.actions.push(Action::Move(self.generation));
                self.adopt(id);
                self.is_from_clients = self.is_clients_listener(report.source);
                self.rejected = None;
                self.disagreement = None;
                self.taken_over.clear();
                self.forget_brokers();
                self.outcome.actions.push(Action::UpdateBrokers);
                self.learn_report(report, at);
            }
            Verdict::Rename => {
                self.adopt(id);
                self.outcome.actions.push(Action::Refresh);
            }
            Verdict::Tolerate if self.rebuilds.changes == MAX_IDS_PER_INTERVAL + 1 => {
                self.outcome.actions.push(Action::WarnOfUnstableIds);
            }
            Verdict::Tolerate | Verdict::Reject => {}
        }
    }

    fn adopt(&mut self, id: &str) {
        let id = Arc::<str>::from(id);
        self.previous_id = self.id.replace(Arc::clone(&id));
        self.outcome.actions.push(Action::Adopt(id));
    }

    /// Avoids the addresses that a rejected response shows to belong to another cluster, and asks
    /// for a probe if the replica might have to move to that cluster.
    fn record_rejection(&mut self, report: &Report) {
        let listener = self.listener(report.source);
        let claimed = Vec::from_iter(report.addresses().filter(|at| listener.has_broker_at(at)));
        // The brokers of a rebuilt cluster start one at a time. A cluster with any unknown address
        // is unrelated.
        let may_be_rebuilt = claimed.len() == report.brokers.len();
        let is_from_broker = listener.has_broker_at(&report.server);
        if self.can_decide(report)
            && (may_be_rebuilt || listener.bootstrap_servers.contains(&report.server))
        {
            self.rejected = Some(report.clone());
            self.outcome.actions.push(Action::Probe);
        }
        if self.is_clients_listener(report.source) {
            self.listener_mut(Source::Session)
                .ranking
                .demote(&report.server);
            if is_from_broker {
                let claimed = claimed.into_iter().chain([&report.server]);
                self.taken_over.extend(claimed.cloned());
            }
        }
    }

    /// Lists the known brokers on the clients' listener whose addresses no other cluster has
    /// claimed, best first.
    pub(crate) fn unclaimed_brokers(&self) -> Vec<HostPort> {
        let mut brokers = self.listener(Source::Session).ranked_brokers();
        brokers.retain(|to| !self.taken_over.contains(to));
        brokers
    }

    /// Returns the time at which a broker last reported an id that was accepted.
    pub(crate) const fn confirmed_at(&self) -> Option<Instant> {
        self.confirmed_at
    }

    /// Describes a bootstrap server of another cluster, while there is one.
    pub(crate) fn disagreement(&self) -> Option<String> {
        self.disagreement.clone()
    }

    /// Describes the last change of the id, if there was one.
    pub(crate) fn describe_change(&self) -> Option<String> {
        Some(format!(
            "the cluster id changed from {} to {}: clients now reach a different Kafka cluster",
            shown(Some(self.previous_id.as_deref()?)),
            shown(self.id.as_deref())
        ))
    }

    fn describe_rejection(&self, report: &Report) -> String {
        let advice = if self.is_clients_listener(report.source) {
            ""
        } else {
            ": cluster.admin.bootstrap_servers must lead to the same cluster as cluster.bootstrap_servers"
        };
        format!(
            "{} belongs to cluster {}, but this replica serves cluster {}{advice}",
            report.server,
            shown(report.id()),
            shown(self.id.as_deref()),
        )
    }

    fn describe_disagreement(&self, report: &Report) -> String {
        format!(
            "the bootstrap server {} belongs to cluster {}, but this replica stays with cluster {}: a restarted or \
             idle replica will follow the bootstrap servers. Correct them, or stop the clients and all replicas to \
             complete the move",
            report.server,
            shown(report.id()),
            shown(self.id.as_deref())
        )
    }
}

fn shown(id: Option<&str>) -> String {
    printable(id.unwrap_or("(no id)").as_bytes())
}
