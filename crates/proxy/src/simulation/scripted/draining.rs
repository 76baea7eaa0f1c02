//! Tests draining, in scenarios that restart the proxy.

use super::*;
use crate::simulation::scenario::Operation;

/// Runs a scenario with a restart of the proxy at time `at`. Returns the history and the duration
/// of the drain.
#[track_caller]
fn restarted(at: Time, mut scenario: Scenario) -> (History, u64) {
    let restart = Operation::Restart {
        drain_timeout_ms: 25_000,
    };
    scenario.operations.push((at, restart));
    let history = passes(&scenario);
    let drain_ms = history.drains[0].period.end() - at;
    (history, drain_ms)
}

#[test]
fn a_drain_stops_a_full_pipeline_between_two_requests_and_duplicates_nothing() {
    let mut scenario = alone(ClientPlan {
        max_in_flight: 250,
        service: Service::Slow {
            bytes_per_second: 1_000_000,
        },
        ..client(START, 1000, produce(16_000, 1))
    });
    scenario.memory_limit_mib = None;
    scenario.operations.push((
        START + 1000,
        Operation::Restart {
            drain_timeout_ms: 10_000,
        },
    ));
    let history = passes(&scenario);
    assert_eq!(close_reasons(&history, 0), ["shutdown", "client_closed"]);
    assert_eq!(stored_records(&history, 0), 16_000);
}

#[test]
fn a_drain_reads_what_a_closed_producer_without_acks_has_left_in_its_own_socket() {
    let job = ClientPlan {
        acks: Acks::None,
        service: Service::Slow {
            bytes_per_second: 200_000,
        },
        ..client(START, 76, produce(16_000, 1))
    };
    let (history, _) = restarted(START + 1000, alone(job));
    assert!(history.clients[0].finished_at < START + 1000);
    assert_eq!(stored_records(&history, 0), 76 * 16);
}

#[test]
fn a_drain_forwards_the_first_requests_of_a_producer_without_acks_that_await_the_login_probe() {
    let producer = ClientPlan {
        acks: Acks::None,
        ..client(START, 10, produce(16_000, 1))
    };
    // The fault keeps the control plane from reaching the broker, so the proxy has yet to learn
    // whether a login is required.
    let scenario = with_fault(FaultKind::Refuse, 0..=START - 200, alone(producer));
    for at in START + 1..START + 5 {
        assert_eq!(
            stored_records(&restarted(at, scenario.clone()).0, 0),
            160,
            "{at}"
        );
    }
}

#[test]
fn a_drain_starts_no_request_of_a_client_whose_handshake_has_waited_for_its_broker() {
    let waiting = alone(client(START, 1, produce(1000, 1)));
    let scenario = with_fault(FaultKind::Refuse, START - 500..=START + 3000, waiting);
    let (history, _) = restarted(START, scenario);
    assert_eq!(
        history.sessions[history.attempts[0].session].close_reason,
        "shutdown"
    );
    assert_eq!(history.attempts[0].forwarded_at, NEVER);
}

#[test]
fn a_steady_producer_without_acks_delays_a_drain_by_at_most_three_seconds() {
    for (interval_ms, bytes, count) in [(5, 1000, 2000), (400, 1000, 25), (0, 100_000, 300)] {
        let requests = (0..count).map(|n| (START + n * interval_ms, produce(bytes, 1)));
        let steady = ClientPlan {
            acks: Acks::None,
            ..ClientPlan::healthy(requests.collect())
        };
        let (history, drain_ms) = restarted(START + 20, alone(steady));
        assert_eq!(close_reasons(&history, 0), ["shutdown", "client_closed"]);
        assert!(drain_ms <= 3000, "{interval_ms}: {drain_ms}");
    }
}

#[test]
fn a_drain_waits_two_seconds_for_a_prefetched_response_or_a_held_join() {
    let fetch = RequestPlan::Fetch {
        max_bytes: 4_000_000,
    };
    for request in [fetch, RequestPlan::JoinGroup { held_ms: 20_000 }] {
        let consumer = ClientPlan {
            max_in_flight: 1,
            habit: Habit::Prefetch {
                processing_ms: 20_000,
            },
            ..client(START, 2, request)
        };
        let (_, drain_ms) = restarted(START + 1000, alone(consumer));
        assert!((1900..=2100).contains(&drain_ms), "{drain_ms}");
    }
}

#[test]
fn a_drain_answers_another_request_behind_a_prefetched_response() {
    let both = ClientPlan {
        habit: Habit::StopReading {
            at: START - 10,
            duration_ms: 10_000,
        },
        ..ClientPlan::healthy(vec![
            (
                START,
                RequestPlan::Fetch {
                    max_bytes: 4_000_000,
                },
            ),
            (START, produce(1000, 1)),
        ])
    };
    let (history, drain_ms) = restarted(START + 1000, alone(both));
    assert_eq!(
        (history.attempts.len(), history.batches[0].error_code),
        (2, Some(0))
    );
    assert!(drain_ms > 8000, "{drain_ms}");
}

#[test]
fn a_drain_waits_two_seconds_for_a_dead_broker_to_close_a_finished_connection() {
    let distant = ClientPlan {
        path: Path {
            delay_ms: 100,
            ..Path::LOCAL
        },
        ..client(START, 1, produce(1000, 1))
    };
    // The broker dies after its response, and before the client's close reaches it.
    let at = passes(&alone(distant.clone())).attempts[0].answered_at;
    let scenario = with_fault(FaultKind::Silence, at..=at, alone(distant));
    let (history, drain_ms) = restarted(at + 200, scenario);
    assert_eq!(history.attempts.len(), 1);
    assert!((1800..=2000).contains(&drain_ms), "{drain_ms}");
}

#[test]
fn a_drain_waits_for_the_requests_without_acks_that_are_still_on_a_distant_link() {
    let written_at = START + 10_000;
    let mut distant = ClientPlan {
        acks: Acks::None,
        path: Path {
            delay_ms: 700,
            ..Path::LOCAL
        },
        ..client(START, 2, produce(10_000, 1))
    };
    distant.requests[1].0 = written_at;
    let (history, _) = restarted(written_at + 10, alone(distant));
    assert_eq!(
        (history.attempts.len(), stored_records(&history, 0)),
        (2, 20)
    );
}
