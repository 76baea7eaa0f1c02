//! Tests how long a response waits for its values after its consumer was away.

use std::collections::BTreeSet;

use super::{FETCH, READ_AT, SHARE_FETCH, consumer, offloaded_receipts, producer, with_backlog};
use crate::simulation::history::History;
use crate::simulation::history::claims::Poll;
use crate::simulation::rules::Rules;
use crate::simulation::scenario::Operation;
use crate::simulation::scenario::claims::{
    ClaimPlan, ConsumerPlan, OFFLOAD, Protocol, SCANS, StoreFault, StoreFaultKind,
};
use crate::simulation::scripted::passes;
use crate::simulation::time::Time;

const SLOW: StoreFaultKind = StoreFaultKind::Slow { latency_ms: 7000 };

/// Returns a store that has a fault from just before the consumer connects until the run is calm.
fn faulty(kind: StoreFaultKind, calm_at: Time) -> ClaimPlan {
    ClaimPlan {
        store_faults: vec![StoreFault {
            kind,
            period: READ_AT - 100..=calm_at,
            ticket: None,
        }],
        ..ClaimPlan::healthy(calm_at)
    }
}

/// Returns the times for which the records that need no read have waited in the proxy, rounded down
/// to 10 ms. Only the requests that began before `until` count.
fn waits_ms(history: &History, until: Time) -> BTreeSet<u64> {
    let has_inline_record = |poll: &Poll| {
        poll.receipts
            .iter()
            .any(|(at, _)| !history.claims.tickets.contains_key(at))
    };
    let polls = history
        .claims
        .polls
        .iter()
        .map(|(id, poll)| (&history.attempts[*id], poll));
    let polls =
        polls.filter(|(attempt, poll)| attempt.started_at < until && has_inline_record(poll));
    polls
        .map(|(attempt, poll)| (attempt.answered_at - poll.released_at) / 10 * 10)
        .collect()
}

#[test]
fn a_slow_consumer_with_a_backlog_receives_offloaded_values_at_the_pace_of_a_direct_connection() {
    let claims = ClaimPlan {
        latency_ms: 300..=300,
        ..ClaimPlan::healthy(600_000)
    };
    let history = passes(&with_backlog(claims, 12, consumer(FETCH, 60_000)));
    // A direct connection needs four responses. The connection's first response does not wait.
    let (last_at, _) = offloaded_receipts(&history, 2)[11];
    assert_eq!((last_at - READ_AT) / 60_000, 4);
}

#[test]
fn a_slow_share_consumer_with_a_backlog_receives_an_offloaded_record_before_the_broker_archives_it()
{
    let claims = ClaimPlan {
        latency_ms: 300..=300,
        ..ClaimPlan::healthy(600_000)
    };
    let history = passes(&with_backlog(claims, 1, consumer(SHARE_FETCH, 20_000)));
    assert_eq!(offloaded_receipts(&history, 2).len(), 1);
    assert!(history.claims.fallbacks.is_empty());
}

#[test]
fn plain_records_wait_for_a_tenth_of_the_absence_from_one_second_on_and_at_most_four_seconds() {
    // A separate acknowledgement arrives just before the next request, and does not end the
    // absence.
    let share = |acknowledges_separately| Protocol::ShareFetch {
        group: 0,
        max_records: 16,
        acknowledges_separately,
    };
    for protocol in [FETCH, share(false), share(true)] {
        for (absence_ms, wait_ms) in [(990, 0), (1000, 100), (20_000, 2000), (60_000, 4000)] {
            let calm_at = READ_AT + 10_000 + 6 * absence_ms;
            let mut scenario =
                with_backlog(faulty(SLOW, calm_at), 12, consumer(protocol, absence_ms));
            scenario.claims.as_mut().unwrap().lock_ms = 200_000;
            let longest_ms = waits_ms(&passes(&scenario), calm_at).pop_last();
            assert_eq!(longest_ms, Some(wait_ms), "{protocol:?}, {absence_ms}");
        }
    }
}

#[test]
fn no_response_waits_for_reads_that_have_all_failed() {
    for protocol in [FETCH, SHARE_FETCH] {
        let history = passes(&with_backlog(
            faulty(StoreFaultKind::Fail, 60_000),
            1,
            consumer(protocol, 5000),
        ));
        assert_eq!(waits_ms(&history, 60_000), [0].into(), "{protocol:?}");
    }
}

#[test]
fn the_first_request_of_a_connection_does_not_wait() {
    let reconnecting = ConsumerPlan {
        reconnects_after: Some(1),
        ..consumer(FETCH, 20_000)
    };
    let history = passes(&with_backlog(faulty(SLOW, 120_000), 12, reconnecting));
    assert_eq!(waits_ms(&history, 120_000), [0].into());
}

#[test]
fn a_fetch_response_with_one_partition_waits_no_longer_after_an_absence() {
    let single = ConsumerPlan {
        partitions: vec![(SCANS, 0)],
        ..consumer(FETCH, 60_000)
    };
    let mut scenario = with_backlog(faulty(SLOW, 300_000), 0, single);
    // Most responses begin with a record that needs no read.
    scenario.clients[1] = producer((SCANS, 0), 6, &[4000, 4000, 6000, 6000]);
    let waits_ms = waits_ms(&passes(&scenario), 300_000);
    assert!(
        waits_ms.contains(&500) && !waits_ms.contains(&4000),
        "{waits_ms:?}"
    );
}

#[test]
fn an_absence_also_follows_a_response_that_was_not_inspected() {
    let mut scenario = with_backlog(ClaimPlan::healthy(60_000), 1, consumer(FETCH, 20_000));
    // The consumer's topic gets its rule and its first ticket during the first absence.
    scenario.rules.rules.retain(|rule| rule.topic != SCANS);
    scenario.operations.push((
        READ_AT + 1000,
        Operation::Reload(Rules::offloading(OFFLOAD)),
    ));
    scenario.clients[1].requests[0].0 = READ_AT + 2000;
    let history = passes(&scenario);
    assert_eq!(history.claims.tickets.len(), 1);
    assert_eq!((offloaded_receipts(&history, 2)[0].0 - READ_AT) / 20_000, 1);
}
