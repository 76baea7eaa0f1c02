//! Tests what consumers receive after a value was lost or erased.

use super::{FETCH, READ_AT, SHARE_FETCH, consumer, offloaded_receipts, producer, with_backlog};
use crate::simulation::history::claims::Receipt;
use crate::simulation::scenario::claims::{
    ClaimPlan, ConsumerPlan, Damage, DamageKind, SCANS, StoreFault, StoreFaultKind,
};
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

#[test]
fn a_slow_consumer_passes_a_damaged_value_long_before_its_backlog_ends() {
    // Finding an erasure takes three requests and a loss six, but a response waits for only a tenth
    // of the absence.
    for (kind, latency_ms, absence_ms) in [
        (DamageKind::Erase, 100, 5000),
        (DamageKind::Erase, 300, 5000),
        (DamageKind::Lose, 50, 4000),
        (DamageKind::Lose, 300, 4000),
        (DamageKind::Lose, 700, 20_000),
    ] {
        let claims = ClaimPlan {
            latency_ms: latency_ms..=latency_ms,
            grace_ms: 0,
            calm_at: 900_000,
            ..damaged(kind, 7000)
        };
        let scenario = with_backlog(claims, 2, consumer(FETCH, absence_ms));
        let receipts = offloaded_receipts(&passes(&scenario), 2);
        // The backlog lasts for 30 responses.
        assert!(
            matches!(
                receipts[..],
                [(_, Receipt::Nothing), (at, Receipt::Record(_))] if at < READ_AT + 4 * absence_ms
            ),
            "{kind:?}, {latency_ms} ms: {receipts:?}"
        );
    }
}

#[test]
fn many_lost_values_take_at_most_nine_reads_each_and_four_times_the_fetches_of_intact_ones() {
    const VALUES: usize = 120;
    let read = |lost: usize| {
        let damage = |ticket| Damage {
            at: READ_AT - 1000,
            ticket,
            kind: DamageKind::Lose,
        };
        let claims = ClaimPlan {
            latency_ms: 100..=100,
            grace_ms: 0,
            damages: (0..lost).map(damage).collect(),
            ..ClaimPlan::healthy(600_000)
        };
        let reader = ConsumerPlan {
            partitions: vec![(SCANS, 0)],
            protocol: super::Protocol::Fetch {
                version: 17,
                has_session: true,
                partition_max_bytes: 100_000,
            },
            ..consumer(FETCH, 0)
        };
        let mut scenario = with_backlog(claims, 0, reader);
        scenario.clients[1] = producer((SCANS, 0), VALUES / 10, &[6000; 10]);
        let history = passes(&scenario);
        let receipts = offloaded_receipts(&history, 2);
        let skipped = receipts.iter().filter(|(_, it)| *it == Receipt::Nothing);
        assert_eq!((receipts.len(), skipped.count()), (VALUES, lost));
        let polls = history.claims.polls.keys();
        let fetches =
            polls.filter(|id| history.attempts[**id].answered_at <= receipts[VALUES - 1].0);
        let reads = history.claims.reads.iter().filter(|at| **at >= READ_AT);
        (reads.count(), fetches.count())
    };
    let ((_, intact_fetches), (reads, fetches)) = (read(0), read(VALUES));
    assert!(reads <= 9 * VALUES, "{reads} reads");
    assert!(
        fetches <= 4 * intact_fetches,
        "{fetches} fetches, and {intact_fetches} for intact values"
    );
}

#[test]
fn a_value_whose_object_alone_hangs_or_fails_is_delivered_once_it_answers() {
    for kind in [StoreFaultKind::Hang, StoreFaultKind::Fail] {
        let claims = ClaimPlan {
            store_faults: vec![StoreFault {
                kind,
                period: READ_AT - 100..=200_000,
                ticket: Some(0),
            }],
            ..ClaimPlan::healthy(200_000)
        };
        let receipts = offloaded_receipts(&passes(&with_backlog(claims, 2, consumer(FETCH, 0))), 2);
        assert!(
            matches!(
                receipts[..],
                [(200_000.., Receipt::Record(_)), (_, Receipt::Record(_))]
            ),
            "{kind:?}: {receipts:?}"
        );
    }
}

#[test]
fn a_value_that_is_restored_during_an_absence_reaches_that_consumer_and_a_new_one() {
    // The lookup outlasts the first response, and the object is back long before the next request.
    let claims = ClaimPlan {
        latency_ms: 100..=100,
        grace_ms: 0,
        calm_at: 200_000,
        ..damaged(
            DamageKind::LoseFor {
                duration_ms: 20_000,
            },
            READ_AT - 1000,
        )
    };
    let mut scenario = with_backlog(claims, 1, consumer(FETCH, 60_000));
    let newcomer = ClientPlan::consumer(READ_AT + 62_000, consumer(FETCH, 0));
    scenario.clients.push(newcomer);
    let history = passes(&scenario);
    for client in [2, 3] {
        let receipts = offloaded_receipts(&history, client);
        assert!(
            matches!(receipts[..], [(_, Receipt::Record(_))]),
            "{client}: {receipts:?}"
        );
    }
}

#[test]
fn an_old_lookup_skips_a_value_for_its_own_consumer_only() {
    // The store is too slow to find the restored object within the response's wait.
    let claims = ClaimPlan {
        latency_ms: 900..=900,
        grace_ms: 0,
        calm_at: 200_000,
        ..damaged(
            DamageKind::LoseFor {
                duration_ms: 30_000,
            },
            20_000,
        )
    };
    let mut scenario = with_backlog(claims, 1, consumer(FETCH, 60_000));
    scenario.clients[2].connects_at = 25_000;
    scenario
        .clients
        .push(ClientPlan::consumer(87_000, consumer(FETCH, 0)));
    let history = passes(&scenario);
    let [slow, newcomer] = [2, 3].map(|client| offloaded_receipts(&history, client));
    assert!(
        matches!(slow[..], [(..87_000, Receipt::Nothing)]),
        "{slow:?}"
    );
    assert!(
        matches!(newcomer[..], [(_, Receipt::Record(_))]),
        "{newcomer:?}"
    );
}
