//! Tests with scenarios that are written by hand. Each must pass all checks, and most assert something more.

use sizegate_protocol::vocabulary::Codec;

use super::checks::check;
use super::history::History;
use super::network::Path;
use super::records::RecordId;
use super::rules::{Limits, Rule};
use super::run::run;
use super::scenario::{
    Acks, BatchPlan, ClientPlan, Exit, Fault, FaultKind, Habit, KIB, LOGS, Operation,
    RECOMPRESSING_TOPICS, RequestPlan, Scenario, Service,
};
use super::time::{NEVER, Time};

/// The time at which the troublesome clients start.
const START: Time = 2000;

/// Returns a request of short lines for this many partitions of the first group.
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

/// Returns a healthy client that sends `count` such requests at once.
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

/// Returns a sidecar with a crowd of equal clients, and one more client.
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

/// Asserts that the last client's request was acknowledged at its first attempt, and about as fast as without a proxy.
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

/// Returns the reasons for closing a client's connections to its leader.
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
fn a_silent_broker_is_given_up_after_thirty_seconds_only_if_others_wait_for_its_memory() {
    // The clients never close, because their host dies too.
    let crowd = ClientPlan {
        habit: Habit::Vanish {
            at: START + 1000,
            exit: Exit::Silence,
        },
        ..client(START, 1, produce(1_000_000, 4))
    };
    for (size, is_contended) in [(2, false), (14, true)] {
        let last = client(START + 3000, 1, produce(1_000_000, 4));
        let mut scenario = with_rule("reject", sidecar(size, crowd.clone(), last));
        scenario.memory_limit_mib = Some(64);
        let history = passes(&with_fault(
            FaultKind::Silence,
            START - 10..=START - 10,
            scenario,
        ));
        let given_up =
            (history.sessions.iter()).filter(|session| session.close_reason == "broker_stalled");
        let first_at = given_up.map(|session| session.closed_at).min();
        assert_eq!(first_at.is_some(), is_contended, "{size}");
        assert!(
            first_at.is_none_or(|at| (START + 30_000..START + 33_000).contains(&at)),
            "{first_at:?}"
        );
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
    // Requests arrive five times as fast as they leave, so reading on would hold 12 MB in addition to the dividing.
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
fn a_broker_that_refuses_connections_for_five_seconds_costs_a_client_one_connection() {
    let scenario = with_fault(
        FaultKind::Refuse,
        START - 500..=START + 4500,
        alone(client(START, 1, produce(1000, 1))),
    );
    assert_eq!(close_reasons(&passes(&scenario), 0), ["client_closed"]);
}

#[test]
fn a_request_whose_client_gave_up_while_it_waited_for_memory_is_not_forwarded() {
    let uploading = with_link(85_000, client(START, 1, produce(1_000_000, 4)));
    let impatient = ClientPlan {
        habit: Habit::GiveUp { timeout_ms: 1000 },
        ..client(START + 2000, 1, produce(400_000, 4))
    };
    let mut scenario = with_rule("reject", sidecar(30, uploading, impatient));
    scenario.memory_limit_mib = Some(64);
    let history = passes(&scenario);
    assert!(
        history.requests[30].attempts.len() > 1,
        "the request did not wait"
    );
    assert_eq!(stored_records(&history, 30), 400);
}

#[test]
fn a_request_whose_client_gave_up_while_it_waited_to_be_diverted_is_not_forwarded() {
    let request = RequestPlan::Produce(vec![BatchPlan {
        topic: LOGS,
        partition: 0,
        codec: Codec::Lz4,
        is_compressible: false,
        values: vec![1000, 1_000_000],
    }]);
    let impatient = ClientPlan {
        habit: Habit::GiveUp { timeout_ms: 1000 },
        ..client(START + 500, 1, request.clone())
    };
    // Five diversions that wait for slow brokers leave room for the impatient client's frame, but not for its work.
    let mut scenario = with_rule("divert", sidecar(5, client(START, 1, request), impatient));
    scenario.memory_limit_mib = Some(64);
    scenario.faults.extend((0..2).map(|broker| Fault {
        broker,
        kind: FaultKind::Slow { delay_ms: 4000 },
        period: START..=START + 1000,
    }));
    let history = passes(&scenario);
    assert_eq!(history.requests[5].attempts.len(), 3);
    assert_eq!(stored_records(&history, 5), 2);
}

#[test]
fn a_stalled_client_receives_its_outstanding_responses_before_it_is_disconnected() {
    let stalling = ClientPlan {
        service: Service::Slow {
            bytes_per_second: 5000,
        },
        habit: Habit::Pause {
            after_bytes: 500_000,
            duration_ms: 25_000,
        },
        ..ClientPlan::healthy(vec![
            (START, produce(25_000, 1)),
            (START, produce(1_000_000, 4)),
        ])
    };
    let uploading = with_link(85_000, client(START + 500, 1, produce(1_000_000, 4)));
    let mut scenario = with_rule("reject", sidecar(30, uploading, stalling));
    scenario.memory_limit_mib = Some(64);
    let history = passes(&scenario);
    assert_eq!(close_reasons(&history, 30)[0], "stalled");
    assert_eq!(stored_records(&history, 30), 1025);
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
fn consumers_that_stop_reading_cannot_exceed_the_limit() {
    let consumer = ClientPlan {
        habit: Habit::StopReading {
            at: START - 10,
            duration_ms: 20_000,
        },
        ..client(START, 1, RequestPlan::Fetch { max_bytes: 800_000 })
    };
    let mut scenario = sidecar(250, consumer, client(START + 5000, 1, produce(800_000, 4)));
    scenario.memory_limit_mib = Some(64);
    passes(&scenario);
}

#[test]
fn time_spent_waiting_for_memory_does_not_count_against_a_client() {
    let uploading = with_link(400_000, client(START, 1, produce(1_000_000, 4)));
    let mut scenario = with_rule(
        "reject",
        sidecar(24, uploading, client(START + 500, 1, produce(1_000_000, 4))),
    );
    scenario.memory_limit_mib = Some(64);
    let history = passes(&scenario);
    assert!(
        history.requests[24].finished_at > START + 2000,
        "the request did not wait"
    );
    (0..=24).for_each(|client| assert_eq!(close_reasons(&history, client), ["client_closed"]));
}

#[test]
fn the_header_timeout_applies_neither_to_a_slow_body_nor_to_an_idle_connection() {
    for (after_bytes, reason) in [
        (11, "head_late"),
        (12, "client_closed"),
        (13, "client_closed"),
    ] {
        let scenario = alone(ClientPlan {
            habit: Habit::Pause {
                after_bytes,
                duration_ms: 20_000,
            },
            ..ClientPlan::healthy(vec![
                (START, produce(1000, 1)),
                (START + 50_000, produce(1000, 1)),
            ])
        });
        assert_eq!(
            close_reasons(&passes(&scenario), 0)[0],
            reason,
            "{after_bytes}"
        );
    }
}

#[test]
fn a_close_and_a_reset_by_an_idle_client_are_told_apart() {
    for (exit, reason) in [
        (Exit::Close, "client_closed"),
        (Exit::Reset, "client_error"),
    ] {
        let scenario = alone(ClientPlan {
            habit: Habit::Vanish {
                at: START + 1000,
                exit,
            },
            ..ClientPlan::healthy(vec![
                (START, produce(1000, 1)),
                (START + 5000, produce(1000, 1)),
            ])
        });
        assert_eq!(close_reasons(&passes(&scenario), 0), [reason]);
    }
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
