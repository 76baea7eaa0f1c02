//! Judges a Metadata response whose cluster id differs from that of the cluster that this replica serves.

use std::time::{Duration, Instant};

/// The minimum interval between moves to a cluster at the same addresses. Each move closes every client's connection, and
/// brokers behind another proxy may keep reporting different ids.
const MIN_REBUILD_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of ids that are adopted within that interval.
const MAX_IDS_PER_INTERVAL: usize = 4;

/// The facts about the response and the replica.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Evidence {
    /// The response is on the clients' listener, and only the control plane's own listener has reported the current id.
    pub(super) overrules_admin_listener: bool,
    /// The response is from a known broker's address.
    pub(super) is_from_known_broker: bool,
    /// The response lists a broker at every known address.
    pub(super) has_same_addresses: bool,
    /// The response is from a bootstrap server, on a client's connection.
    pub(super) bootstraps_client: bool,
    pub(super) is_busy: bool,
}

/// The effect of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The replica serves the response's cluster from now on, and closes its earlier connections.
    Move,
    /// The replica adopts the id, but has moved too recently to close its connections again.
    Rename,
    /// The response is used, but the id stays, because the brokers alternate between ids.
    Tolerate,
    /// The response is not used.
    Reject,
}

/// The recent changes of the id at the same addresses.
#[derive(Debug, Default)]
pub(super) struct Rebuilds {
    moved_at: Option<Instant>,
    /// The number of ids that were adopted at that time or since.
    adopted_ids: usize,
    has_warned: bool,
}

/// Judges a response with another id.
pub(super) fn judge(evidence: Evidence, rebuilds: &mut Rebuilds, now: Instant) -> Verdict {
    let follows = evidence.bootstraps_client && !evidence.is_busy;
    if evidence.overrules_admin_listener {
        Verdict::Move
    } else if evidence.has_same_addresses && (evidence.is_from_known_broker || follows) {
        rebuilds.follow(now)
    } else if follows {
        Verdict::Move
    } else {
        Verdict::Reject
    }
}

impl Rebuilds {
    fn follow(&mut self, now: Instant) -> Verdict {
        let is_recent = |at: Instant| now.saturating_duration_since(at) < MIN_REBUILD_INTERVAL;
        if !self.moved_at.is_some_and(is_recent) {
            *self = Self {
                moved_at: Some(now),
                adopted_ids: 1,
                has_warned: false,
            };
            return Verdict::Move;
        }
        if self.adopted_ids < MAX_IDS_PER_INTERVAL {
            self.adopted_ids = self.adopted_ids.saturating_add(1);
            return Verdict::Rename;
        }
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                target: "sizegate::cluster::identity",
                "the brokers keep reporting different cluster ids, so clients are disconnected once a minute, and tickets \
                 may name the wrong cluster; check that the brokers' advertised addresses all lead to one cluster"
            );
        }
        Verdict::Tolerate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REBUILT: Evidence = Evidence {
        overrules_admin_listener: false,
        is_from_known_broker: true,
        has_same_addresses: true,
        bootstraps_client: false,
        is_busy: true,
    };

    #[test]
    fn only_an_idle_replica_follows_a_bootstrap_server_at_once() {
        for (bootstraps_client, is_busy, expected) in [
            (true, false, Verdict::Move),
            (true, true, Verdict::Reject),
            (false, false, Verdict::Reject),
        ] {
            let evidence = Evidence {
                bootstraps_client,
                is_busy,
                ..Evidence::default()
            };
            let verdict = judge(evidence, &mut Rebuilds::default(), Instant::now());
            assert_eq!(verdict, expected, "{evidence:?}");
        }
    }

    #[test]
    fn changing_ids_cause_one_move_and_three_renames_a_minute() {
        use Verdict::{Move, Rename, Tolerate};
        let (mut rebuilds, start) = (Rebuilds::default(), Instant::now());
        let verdicts = [0, 1, 2, 3, 4, 59_999, 60_000]
            .map(|ms| judge(REBUILT, &mut rebuilds, start + Duration::from_millis(ms)));
        assert_eq!(
            verdicts,
            [Move, Rename, Rename, Rename, Tolerate, Tolerate, Move]
        );
    }
}
