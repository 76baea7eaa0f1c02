//! Tests what consumers receive after a value was lost or erased.

use super::{FETCH, READ_AT, SHARE_FETCH, consumer, offloaded_receipts, with_backlog};
use crate::simulation::history::claims::Receipt;
use crate::simulation::scenario::claims::{ClaimPlan, Damage, DamageKind};
use crate::simulation::scenario::{ClientPlan, Fault, FaultKind};
use crate::simulation::scripted::passes;
use crate::simulation::time::Time;

fn damaged(kind: DamageKind, at: Time) -> ClaimPlan {
    ClaimPlan {
        damages: vec![Damage {
            at,
            ticket: 0,
            kind,
        }],
        ..ClaimPlan::healthy(120_000)
    }
}

#[test]
fn a_lost_value_is_skipped_only_after_its_failing_fallback_topic_has_recovered() {
    for protocol in [FETCH, SHARE_FETCH] {
        let mut scenario = with_backlog(
            damaged(DamageKind::Lose, READ_AT - 1000),
            1,
            consumer(protocol, 0),
        );
        scenario.faults.extend([0, 1].map(|broker| Fault {
            broker,
            kind: FaultKind::Errors,
            period: READ_AT..=100_000,
        }));
        let receipts = offloaded_receipts(&passes(&scenario), 2);
        assert!(
            matches!(receipts[..], [(100_000.., Receipt::Nothing)]),
            "{protocol:?}: {receipts:?}"
        );
    }
}

#[test]
fn a_cached_value_is_not_served_forty_seconds_after_its_erasure() {
    let erased_at = READ_AT + 2000;
    let mut scenario = with_backlog(damaged(DamageKind::Erase, erased_at), 1, consumer(FETCH, 0));
    let readers = [5000, 40_000]
        .map(|after_ms| ClientPlan::consumer(erased_at + after_ms, consumer(FETCH, 0)));
    scenario.clients.extend(readers);
    let history = passes(&scenario);
    let is_served =
        [2, 3, 4].map(|client| offloaded_receipts(&history, client)[0].1 != Receipt::Nothing);
    // The second reader shows that the value was cached.
    assert_eq!(is_served, [true, true, false]);
}

/// The manual states this limit.
#[test]
fn a_slow_consumer_passes_an_erased_value_of_a_slow_store_only_after_its_backlog() {
    // Finding the erasure takes three requests, and a response waits for 500 ms.
    for (latency_ms, is_delayed) in [(100, false), (300, true)] {
        let claims = ClaimPlan {
            latency_ms: latency_ms..=latency_ms,
            calm_at: 300_000,
            ..damaged(DamageKind::Erase, 7000)
        };
        let receipts =
            offloaded_receipts(&passes(&with_backlog(claims, 2, consumer(FETCH, 5000))), 2);
        assert!(
            matches!(
                receipts[..],
                [(_, Receipt::Nothing), (_, Receipt::Record(_))]
            ),
            "{receipts:?}"
        );
        // The backlog lasts for 30 responses.
        assert_eq!(
            receipts[0].0 > READ_AT + 29 * 5000,
            is_delayed,
            "{receipts:?}"
        );
    }
}
