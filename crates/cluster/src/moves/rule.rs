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
    /// The ids that were replaced at that time or since.
    replaced: Vec<String>,
    has_warned: bool,
}

/// Judges a response with the id `reported` while the replica serves the cluster `current`.
pub(super) fn judge(
    evidence: Evidence,
    rebuilds: &mut Rebuilds,
    current: &str,
    reported: &str,
    now: Instant,
) -> Verdict {
    let follows = evidence.bootstraps_client && !evidence.is_busy;
    if evidence.overrules_admin_listener {
        Verdict::Move
    } else if evidence.has_same_addresses && (evidence.is_from_known_broker || follows) {
        rebuilds.follow(current, reported, now)
    } else if follows {
        Verdict::Move
    } else {
        Verdict::Reject
    }
}

impl Rebuilds {
    fn follow(&mut self, current: &str, reported: &str, now: Instant) -> Verdict {
        let is_recent = |at: Instant| now.saturating_duration_since(at) < MIN_REBUILD_INTERVAL;
        if !self.moved_at.is_some_and(is_recent) {
            *self = Self {
                moved_at: Some(now),
                replaced: vec![current.to_owned()],
                has_warned: false,
            };
            return Verdict::Move;
        }
        if self.replaced.len() < MAX_IDS_PER_INTERVAL
            && self.replaced.iter().all(|id| id != reported)
        {
            self.replaced.push(current.to_owned());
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
            let verdict = judge(evidence, &mut Rebuilds::default(), "a", "b", Instant::now());
            assert_eq!(verdict, expected, "{evidence:?}");
        }
    }

    #[test]
    fn alternating_ids_cause_one_move_a_minute() {
        let (mut rebuilds, start) = (Rebuilds::default(), Instant::now());
        let mut after = |ms, current, reported| {
            let now = start + Duration::from_millis(ms);
            judge(REBUILT, &mut rebuilds, current, reported, now)
        };
        assert_eq!(after(0, "a", "b"), Verdict::Move);
        assert_eq!(after(59_999, "b", "a"), Verdict::Tolerate);
        assert_eq!(after(60_000, "b", "a"), Verdict::Move);
        assert_eq!(after(60_001, "a", "b"), Verdict::Tolerate);
    }

    #[test]
    fn ever_new_ids_empty_the_cache_only_a_few_times_a_minute() {
        let (mut rebuilds, now) = (Rebuilds::default(), Instant::now());
        let verdicts = [("a", "b"), ("b", "c"), ("c", "d"), ("d", "e"), ("e", "f")]
            .map(|(current, reported)| judge(REBUILT, &mut rebuilds, current, reported, now));
        let (moves, renames) = (Verdict::Move, Verdict::Rename);
        assert_eq!(
            verdicts,
            [moves, renames, renames, renames, Verdict::Tolerate]
        );
    }
}
