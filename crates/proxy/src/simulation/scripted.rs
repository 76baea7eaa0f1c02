//! Tests explicitly defined scenarios. Each must pass all checks, and most tests add their own
//! assertions.

mod claims;
mod closing;
mod distant_brokers;
mod draining;
mod failed_copies;
mod held_batches;
mod unconfirmed_limits;
mod without_acks;

use sizegate_protocol::error_code::{MESSAGE_TOO_LARGE, NOT_ENOUGH_REPLICAS};
use sizegate_protocol::vocabulary::Codec;

use super::checks::check;
use super::history::History;
use super::network::Path;
use super::records::RecordId;
use super::rules::{Limits, Rule};
use super::run::run;
use super::scenario::{
    Acks, BatchPlan, ClientPlan, Exit, Fault, FaultKind, Habit, KIB, LOGS, MIB,
    RECOMPRESSING_TOPICS, RequestPlan, Scenario, Service,
};
use super::time::{NEVER, Time};

/// The time at which most clients send their first request.
const START: Time = 2000;

/// Returns a request with `bytes` of 1 kB records, spread over `partitions` partitions of the first
/// group.
fn produce(bytes: usize, partitions: usize) -> RequestPlan {
    let batches = (0..partitions).map(|index| BatchPlan {
        topic: LOGS,
        partition: 2 * index,
        codec: Codec::None,
        is_compressible: true,
        values: vec![1000; bytes / partitions / 1000],
    });
    RequestPlan::Produce(batches.collect())
}

/// Appends an oversized record to the request's first batch. The record exceeds the limit that
/// [`with_rule`] sets.
fn with_oversized(mut request: RequestPlan) -> RequestPlan {
    if let RequestPlan::Produce(batches) = &mut request {
        batches[0].values.push(100_000);
    }
    request
}

/// Returns a healthy client that sends `count` copies of `request` at time `at`.
fn client(at: Time, count: usize, request: RequestPlan) -> ClientPlan {
    ClientPlan::healthy(vec![(at, request); count])
}

fn with_link(bytes_per_second: usize, client: ClientPlan) -> ClientPlan {
    let path = Path {
        bytes_per_second: Some(bytes_per_second),
        ..Path::LOCAL
    };
    ClientPlan { path, ..client }
}

/// Returns a scenario with `size` copies of the client `crowd`, followed by the client `last`.
fn sidecar(size: usize, crowd: ClientPlan, last: ClientPlan) -> Scenario {
    Scenario {
        clients: std::iter::repeat_n(crowd, size).chain([last]).collect(),
        ..Scenario::sidecar()
    }
}

fn alone(client: ClientPlan) -> Scenario {
    Scenario {
        clients: vec![client],
        ..Scenario::sidecar()
    }
}

fn with_rule(action: &'static str, mut scenario: Scenario) -> Scenario {
    let limits = Limits {
        record_bytes: Some(64 * KIB),
        ..Limits::default()
    };
    scenario.rules.rules.push(Rule {
        topic: LOGS,
        limits,
        codecs: None,
        action,
    });
    scenario
}

fn with_fault(
    kind: FaultKind,
    period: std::ops::RangeInclusive<Time>,
    mut scenario: Scenario,
) -> Scenario {
    scenario.faults.push(Fault {
        broker: 0,
        kind,
        period,
    });
    scenario
}

#[track_caller]
fn passes(scenario: &Scenario) -> History {
    let history = run(scenario);
    if let Some(report) = check(scenario, &history) {
        panic!("{report}");
    }
    history
}

/// Asserts that the last client's request was acknowledged at its first attempt, and about as fast
/// as without a proxy.
#[track_caller]
fn assert_last_client_is_not_delayed(history: &History) {
    let attempts = &history.requests.last().unwrap().attempts;
    let attempt = &history.attempts[attempts[0]];
    assert_eq!(
        (attempts.len(), history.batches.last().unwrap().error_code),
        (1, Some(0))
    );
    assert!(
        attempt.answered_at - attempt.started_at < 200,
        "{attempt:?}"
    );
}

/// Returns the close reason of each connection that a client opened to its partition leader.
fn close_reasons(history: &History, client: usize) -> Vec<&'static str> {
    let sessions = history
        .sessions
        .iter()
        .filter(|session| session.client == client && session.broker.is_some());
    sessions.map(|session| session.close_reason).collect()
}

fn stored_records(history: &History, client: usize) -> usize {
    history
        .logs
        .values()
        .flatten()
        .filter(|record| history.batches[record.batch].client == client)
        .count()
}

#[test]
fn a_batch_that_times_out_between_its_copies_writes_no_further_ones() {
    let request = (0..4).fold(produce(10_000, 1), |request, _| with_oversized(request));
    let producer = ClientPlan {
        acks: Acks::None,
        timeout_ms: 2000,
        ..client(START, 2, request)
    };
    let mut scenario = with_rule("divert", alone(producer));
    scenario.faults.push(Fault {
        broker: 1,
        kind: FaultKind::Slow { delay_ms: 1500 },
        period: START..=START + 20_000,
    });
    // Each write to the side topic holds two records. The first request times out during its second
    // write, and the second request during its first write.
    assert_eq!(stored_records(&passes(&scenario), 0), 4 + 2);
}

#[test]
fn a_slow_upload_to_a_diverting_topic_does_not_delay_another() {
    let slow = with_link(170_000, client(START, 1, produce(2_000_000, 1)));
    let scenario = sidecar(1, slow, client(START + 1500, 1, produce(2_000_000, 1)));
    assert_last_client_is_not_delayed(&passes(&with_rule("divert", scenario)));
}

#[test]
fn ten_slow_uploads_do_not_delay_a_local_producer() {
    let slow = with_link(85_000, client(START, 1, produce(1_000_000, 6)));
    let scenario = sidecar(10, slow, client(START + 1500, 1, produce(800_000, 6)));
    assert_last_client_is_not_delayed(&passes(&scenario));
    assert_last_client_is_not_delayed(&passes(&with_rule("reject", scenario)));
}

#[test]
fn dead_broker_connections_do_not_delay_a_new_request_and_release_their_memory() {
    let crowd = ClientPlan {
        habit: Habit::Vanish {
            at: START + 1000,
            exit: Exit::Close,
        },
        ..client(START, 1, produce(1_000_000, 4))
    };
    let scenario = sidecar(10, crowd, client(START + 3000, 1, produce(1_000_000, 4)));
    let scenario = with_fault(FaultKind::Silence, START - 10..=START - 10, scenario);
    for scenario in [scenario.clone(), with_rule("reject", scenario)] {
        assert_last_client_is_not_delayed(&passes(&scenario));
    }
}

#[test]
fn the_timeout_of_a_divided_batch_starts_with_its_turn() {
    let pipelining = ClientPlan {
        max_in_flight: 6,
        timeout_ms: 2000,
        ..client(START, 6, produce(500_000, 1))
    };
    let mut scenario = with_fault(
        FaultKind::Slow { delay_ms: 100 },
        0..=20_000,
        with_rule("divert", alone(pipelining)),
    );
    scenario.rules.rules[0].limits.batch_bytes = Some(64 * KIB);
    let history = passes(&scenario);
    assert_eq!(
        (history.attempts.len(), stored_records(&history, 0)),
        (6, 3000)
    );
    assert!(history.attempts[5].answered_at > START + 4000);
}

#[test]
fn parts_fit_as_their_topic_stores_them() {
    for topic in RECOMPRESSING_TOPICS {
        let batch = BatchPlan {
            topic,
            partition: 0,
            codec: Codec::Gzip,
            is_compressible: true,
            values: vec![500; 2000],
        };
        let mut scenario = with_rule(
            "divert",
            alone(client(START, 1, RequestPlan::Produce(vec![batch]))),
        );
        scenario.rules.rules[0].topic = topic;
        let history = passes(&scenario);
        assert!(history.batches[0].wire_bytes > topic.max_message_bytes);
        assert_eq!(
            (history.attempts.len(), stored_records(&history, 0)),
            (1, 2000)
        );
    }
}

#[test]
fn no_request_is_read_behind_a_divided_batch() {
    let mut scenario = with_rule(
        "divert",
        alone(ClientPlan {
            max_in_flight: 15,
            service: Service::Slow {
                bytes_per_second: 2_000_000,
            },
            ..ClientPlan::healthy(
                (0..15)
                    .map(|n| (START + 100 * n, produce(1_000_000, 1)))
                    .collect(),
            )
        }),
    );
    scenario.rules.rules[0].limits.batch_bytes = Some(128 * KIB);
    let history = passes(&scenario);
    assert_eq!(stored_records(&history, 0), 15_000);
    // Requests arrive five times as fast as they are forwarded. If the proxy read ahead, it would
    // hold 12 MB more than it needs to divide one batch.
    let max_bytes = history.samples.iter().map(|sample| sample.held_bytes).max();
    assert!(
        (1_000_000..8_000_000).contains(&max_bytes.unwrap()),
        "{max_bytes:?}"
    );
}

#[test]
fn a_throttled_tenant_is_not_disconnected_and_delays_nobody() {
    let tenant = ClientPlan {
        service: Service::Quota {
            bytes_per_second: 100_000,
        },
        ..client(START, 3, produce(1_000_000, 4))
    };
    let scenario = sidecar(10, tenant, client(START + 1500, 1, produce(800_000, 4)));
    for scenario in [scenario.clone(), with_rule("reject", scenario)] {
        let history = passes(&scenario);
        assert_last_client_is_not_delayed(&history);
        (0..10).for_each(|tenant| assert_eq!(close_reasons(&history, tenant), ["client_closed"]));
    }
}

#[test]
fn a_producer_without_acks_that_pauses_while_memory_is_free_loses_nothing() {
    let pausing = ClientPlan {
        acks: Acks::None,
        habit: Habit::Pause {
            after_bytes: 1_900_000,
            duration_ms: 2000,
        },
        ..client(START, 1, produce(2_000_000, 1))
    };
    let history = passes(&with_rule(
        "divert",
        sidecar(1, pausing, client(START + 500, 1, produce(2_000_000, 1))),
    ));
    assert_eq!(close_reasons(&history, 0), ["client_closed"]);
    assert_eq!(stored_records(&history, 0), 2000);
}

#[test]
fn a_broker_that_refuses_connections_for_five_seconds_costs_a_client_one_connection() {
    let scenario = with_fault(
        FaultKind::Refuse,
        START - 500..=START + 4500,
        alone(client(START, 1, produce(1000, 1))),
    );
    assert_eq!(close_reasons(&passes(&scenario), 0), ["client_closed"]);
}

#[test]
fn a_broker_that_dies_in_the_middle_of_a_response_is_reported_as_closed() {
    let consumer = with_link(
        1_000_000,
        client(
            START,
            1,
            RequestPlan::Fetch {
                max_bytes: 4_000_000,
            },
        ),
    );
    let history = passes(&with_fault(
        FaultKind::Kill,
        START + 1000..=START + 1100,
        alone(consumer),
    ));
    assert_eq!(
        close_reasons(&history, 0),
        ["broker_closed", "client_closed"]
    );
}

#[test]
fn an_enforced_rule_holds_while_memory_is_short() {
    let uploading = with_link(85_000, client(START, 1, produce(1_000_000, 4)));
    let oversized = client(START + 2000, 1, with_oversized(produce(500_000, 1)));
    let mut scenario = with_rule("reject", sidecar(30, uploading, oversized));
    scenario.memory_limit_mib = Some(64);
    let history = passes(&scenario);
    assert!(
        history.requests[30].finished_at > START + 4000,
        "the request did not wait"
    );
    assert_eq!(
        history.batches.last().unwrap().error_code,
        Some(MESSAGE_TOO_LARGE)
    );
}

#[test]
fn a_divided_batch_stops_at_its_first_failed_part() {
    let slow = ClientPlan {
        service: Service::Slow {
            bytes_per_second: 500_000,
        },
        ..client(START, 1, produce(500_000, 1))
    };
    let mut scenario = with_fault(
        FaultKind::Errors,
        START + 300..=START + 450,
        with_rule("divert", alone(slow)),
    );
    scenario.rules.rules[0].limits.batch_bytes = Some(64 * KIB);
    let history = passes(&scenario);
    let first = history
        .appends
        .iter()
        .filter(|append| append.attempt == Some(0));
    let codes: Vec<i16> = first.map(|append| append.error_code).collect();
    assert_eq!(codes, [0, 0, NOT_ENOUGH_REPLICAS]);
}

#[test]
fn a_request_that_lists_a_topic_twice_without_partitions_is_answered() {
    let odd = ClientPlan {
        has_odd_requests: true,
        ..client(START, 1, RequestPlan::Produce(Vec::new()))
    };
    assert_eq!(passes(&alone(odd)).attempts.len(), 1);
}

#[test]
fn a_request_is_split_for_a_limit_that_could_not_be_read_while_its_broker_was_down() {
    for acks in [Acks::All, Acks::None] {
        let large = ClientPlan {
            acks,
            ..client(START + 5000, 1, produce(12_000_000, 6))
        };
        let mut scenario = with_fault(FaultKind::Refuse, 0..=START, alone(large));
        scenario.max_request_bytes = 8 * MIB;
        let history = passes(&scenario);
        assert_eq!(
            (history.attempts.len(), stored_records(&history, 0)),
            (1, 12_000)
        );
    }
}

#[test]
fn a_frozen_bootstrap_server_does_not_delay_a_diversion_between_other_brokers() {
    let RequestPlan::Produce(mut batches) = with_oversized(produce(10_000, 1)) else {
        unreachable!();
    };
    batches[0].partition = 1;
    let mut producer = ClientPlan {
        group: 1,
        ..client(START + 1000, 2, RequestPlan::Produce(batches))
    };
    // Send the first request before the fault, because the proxy's first diversion obtains a
    // producer id from an arbitrary broker.
    (producer.connects_at, producer.requests[0].0) = (500, 1000);
    let mut scenario = with_fault(
        FaultKind::Silence,
        START..=START + 30_000,
        with_rule("divert", alone(producer)),
    );
    scenario.brokers = 3;
    assert_last_client_is_not_delayed(&passes(&scenario));
}

#[test]
fn the_checks_notice_a_damaged_history() {
    type Damage = fn(&mut History);
    fn log(history: &mut History) -> &mut Vec<RecordId> {
        history.logs.values_mut().next().unwrap()
    }
    let cases: [(Acks, &str, Damage); 9] = [
        (Acks::All, "accounting: acknowledged", |history| {
            log(history).truncate(19)
        }),
        (Acks::None, "accounting: acks=0", |history| {
            log(history).truncate(19)
        }),
        (Acks::All, "accounting: refusals", |history| {
            history.batches[0].error_code = Some(10)
        }),
        (Acks::All, "accounting: order", |history| {
            log(history).extend_from_within(19..)
        }),
        (Acks::Idempotent, "accounting: order", |history| {
            log(history).rotate_left(10)
        }),
        (Acks::All, "isolation", |history| {
            history.requests[1].finished_at += 1001
        }),
        (Acks::All, "bounds: release", |history| {
            history.samples.last_mut().unwrap().held_bytes = 1
        }),
        (Acks::All, "progress: clients", |history| {
            history.clients[0].finished_at = NEVER
        }),
        (Acks::All, "progress: close reason", |history| {
            history.sessions[1].close_reason = "broker_closed"
        }),
    ];
    for (acks, name, damage) in cases {
        let scenario = alone(ClientPlan {
            acks,
            ..client(START, 2, produce(10_000, 1))
        });
        let mut history = passes(&scenario);
        damage(&mut history);
        let report = check(&scenario, &history).unwrap_or_default();
        assert!(report.starts_with(&format!("[{name}]")), "{name}: {report}");
    }
}
