//! Tests a new idempotent producer whose first batch the broker fails while later ones wait in the
//! proxy. The broker has recovered when their wait ends, and would accept any sequence number.

use sizegate_protocol::error_code::NOT_ENOUGH_REPLICAS;

use super::{
    START, alone, close_reasons, passes, produce, with_fault, with_link, with_oversized, with_rule,
};
use crate::simulation::broker::side_topic;
use crate::simulation::checks::check;
use crate::simulation::history::History;
use crate::simulation::rules::WITH_PLACEHOLDER;
use crate::simulation::scenario::{
    Acks, ClientPlan, Fault, FaultKind, LOGS, RequestPlan, Scenario,
};
use crate::simulation::time::Time;

/// Returns a request with one small record.
fn small(partition: usize) -> RequestPlan {
    let mut batches = produce(1000, 1).batches().to_vec();
    batches[0].partition = partition;
    RequestPlan::Produce(batches)
}

fn oversized(partition: usize) -> RequestPlan {
    with_oversized(small(partition))
}

fn producer(requests: impl IntoIterator<Item = RequestPlan>) -> ClientPlan {
    ClientPlan {
        acks: Acks::Idempotent,
        ..ClientPlan::healthy(requests.into_iter().map(|it| (START, it)).collect())
    }
}

/// Returns a scenario in which the producer's broker initially fails every batch, and a copy takes
/// two seconds.
fn outage(producer: ClientPlan) -> Scenario {
    let scenario = with_rule(WITH_PLACEHOLDER, alone(producer));
    let mut scenario = with_fault(FaultKind::Errors, START..=START + 300, scenario);
    scenario.faults.push(Fault {
        broker: 1,
        kind: FaultKind::Slow { delay_ms: 2000 },
        period: START..=START + 1500,
    });
    scenario
}

/// Returns the batches of a partition in their stored order.
fn stored(history: &History, partition: usize) -> Vec<usize> {
    let log = &history.logs[&(LOGS.name.to_owned(), partition)];
    let mut batches: Vec<usize> = log.iter().map(|record| record.batch).collect();
    batches.dedup();
    batches
}

/// Returns the batch of each error that the proxy has returned in place of the broker.
fn held(history: &History) -> Vec<usize> {
    let errors = history.errors.iter();
    let held = errors.filter(|error| error.message.contains("must be retried first"));
    held.inspect(|error| assert_eq!(error.code, NOT_ENOUGH_REPLICAS))
        .map(|error| error.batch)
        .collect()
}

/// Returns the times at which the proxy read the first and the last byte of an attempt.
fn read_at(history: &History, attempt: usize) -> [Time; 2] {
    let attempt = &history.attempts[attempt];
    let connection = &history.sessions[attempt.session].connection;
    [attempt.frame.start + 1, attempt.frame.end].map(|bytes| connection.proxy_read_at(bytes))
}

/// Returns the time at which the proxy read the broker's first error.
fn failed_at(history: &History) -> Time {
    let first = history.appends.iter().find(|it| it.error_code != 0);
    first.unwrap().exchange.returned_at()
}

#[test]
fn a_rewritten_batch_is_held_and_its_retry_is_not() {
    let history = passes(&outage(producer([small(0), oversized(0)])));
    assert_eq!((stored(&history, 0), held(&history)), (vec![0, 1], vec![1]));
    assert_eq!(close_reasons(&history, 0), ["client_closed"]);
    // Both attempts have written a copy.
    let copies = &history.logs[&(side_topic(LOGS.name), 0)];
    assert_eq!((copies.len(), history.reported_copies), (2, 2));
}

#[test]
fn a_small_batch_behind_another_partitions_copy_is_held() {
    let history = passes(&outage(producer([small(0), oversized(2), small(0)])));
    assert_eq!((stored(&history, 0), held(&history)), (vec![0, 2], vec![2]));
}

#[test]
fn a_batch_that_is_read_after_the_error_is_held_behind_a_held_one() {
    let mut producer = producer([small(0), oversized(0), small(0)]);
    // The client sends the third request just before it receives the error.
    producer.requests[2].0 = START + 3;
    let history = passes(&outage(producer));
    assert!(read_at(&history, 2)[0] > failed_at(&history));
    assert_eq!(
        (stored(&history, 0), held(&history)),
        (vec![0, 1, 2], vec![1, 2])
    );
}

#[test]
fn a_batch_that_was_still_arriving_at_the_error_is_held() {
    let history = passes(&outage(with_link(
        200_000,
        producer([small(0), oversized(0)]),
    )));
    let [begun_at, ended_at] = read_at(&history, 1);
    assert!((begun_at..ended_at).contains(&failed_at(&history)));
    assert_eq!((stored(&history, 0), held(&history)), (vec![0, 1], vec![1]));
}

#[test]
fn a_batch_that_cannot_join_the_queue_yet_is_held() {
    // Only Produce requests are queued, so the last request waits unprocessed behind the third.
    let other = RequestPlan::JoinGroup { held_ms: 0 };
    let history = passes(&outage(producer([small(0), oversized(2), other, small(0)])));
    assert_eq!((stored(&history, 0), held(&history)), (vec![0, 2], vec![2]));
}

/// Returns a producer whose last batch is written before the error reaches it, and stays unread
/// until the copy is written. The batch follows a request that cannot join the queue, and one that
/// takes several reads.
fn with_unread(copied: RequestPlan) -> ClientPlan {
    let mut large = produce(330_000, 1).batches().to_vec();
    large[0].partition = 2;
    let other = RequestPlan::JoinGroup { held_ms: 0 };
    producer([
        small(0),
        copied,
        other,
        RequestPlan::Produce(large),
        small(0),
    ])
}

#[test]
fn a_batch_that_waits_unread_is_held_behind_a_held_one() {
    let history = passes(&outage(with_unread(oversized(0))));
    assert!(read_at(&history, 4)[0] > START + 2000);
    assert_eq!(
        (stored(&history, 0), held(&history)),
        (vec![0, 1, 3], vec![1, 3])
    );
}

#[test]
fn a_batch_that_waits_unread_behind_another_partitions_copy_is_held() {
    let other = RequestPlan::JoinGroup { held_ms: 0 };
    let mut producer = producer([small(0), oversized(2), other, small(0)]);
    producer.requests[3].0 = START + 1;
    let history = passes(&outage(producer));
    assert!(read_at(&history, 3)[0] > START + 2000);
    assert_eq!((stored(&history, 0), held(&history)), (vec![0, 2], vec![2]));
}

#[test]
fn a_batch_that_does_not_wait_races_as_on_a_direct_connection() {
    let large = produce(150_000, 1);
    let history = passes(&outage(with_link(200_000, producer([small(0), large]))));
    let [begun_at, ended_at] = read_at(&history, 1);
    assert!((begun_at..ended_at).contains(&failed_at(&history)));
    assert_eq!((stored(&history, 0), held(&history)), (vec![1, 0], vec![]));
}

#[test]
fn batches_without_sequence_numbers_are_not_held() {
    let history = passes(&outage(ClientPlan {
        acks: Acks::All,
        ..producer([small(0), oversized(0)])
    }));
    assert_eq!((stored(&history, 0), held(&history)), (vec![1, 0], vec![]));
}

#[test]
fn the_check_notices_a_waiting_batch_that_was_forwarded_after_the_error() {
    // The proxy holds no batch without sequence numbers, so this run looks as if it had failed to
    // hold one.
    let mut scenario = outage(ClientPlan {
        acks: Acks::All,
        ..producer([small(0), oversized(0)])
    });
    let history = passes(&scenario);
    scenario.clients[0].acks = Acks::Idempotent;
    let report = check(&scenario, &history).unwrap_or_default();
    assert!(report.starts_with("[accounting: order]"), "{report}");
}
