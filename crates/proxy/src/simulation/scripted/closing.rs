//! Tests each reason for closing a blocked connection, and the cases in which the connection must
//! stay open.

use super::*;

/// Returns the time at which the proxy closed a client's first connection to its leader, and the
/// reason.
fn first_close(history: &History, client: usize) -> (Time, &'static str) {
    let mut sessions = history.sessions.iter();
    let session = sessions.find(|session| session.client == client && session.broker.is_some());
    session
        .map(|session| (session.closed_at, session.close_reason))
        .unwrap()
}

/// Returns a scenario in which `client` competes for memory with other clients. The memory limit is
/// 64 MiB, and the other clients upload slowly for about a minute.
fn contended(client: ClientPlan) -> Scenario {
    contended_from(START + 1500, client)
}

fn contended_from(at: Time, client: ClientPlan) -> Scenario {
    let uploading = with_link(200_000, super::client(at, 4, produce(1_000_000, 4)));
    let mut scenario = with_rule("reject", sidecar(36, uploading, client));
    scenario.clients.rotate_right(1);
    scenario.memory_limit_mib = Some(64);
    scenario
}

#[test]
fn a_silent_broker_is_given_up_after_thirty_seconds_only_if_others_wait_for_its_memory() {
    // The clients' hosts die too, so the proxy never sees these clients close their connections.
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
        let given_up = history
            .sessions
            .iter()
            .filter(|session| session.close_reason == "broker_stalled");
        let first_at = given_up.map(|session| session.closed_at).min();
        assert_eq!(first_at.is_some(), is_contended, "{size}");
        assert!(
            first_at.is_none_or(|at| (START + 30_000..START + 33_000).contains(&at)),
            "{first_at:?}"
        );
    }
}

#[test]
fn a_request_whose_client_gave_up_while_it_waited_for_memory_is_not_forwarded() {
    let uploading = with_link(85_000, client(START, 1, produce(1_000_000, 4)));
    let impatient = ClientPlan {
        habit: Habit::GiveUp { timeout_ms: 1000 },
        // The request must fit into the proxy's receive buffer. Otherwise, the close that follows
        // it would not arrive.
        ..client(START + 2000, 1, produce(280_000, 4))
    };
    let mut scenario = with_rule("reject", sidecar(30, uploading, impatient));
    scenario.memory_limit_mib = Some(64);
    let history = passes(&scenario);
    assert!(
        history.requests[30].attempts.len() > 1,
        "the request did not wait"
    );
    assert_eq!(stored_records(&history, 30), 280);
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
    // Five diversions hold memory while they wait for slow brokers. The remaining memory is enough
    // to buffer the impatient client's request, but not to divert it.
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
    let history = passes(&scenario);
    assert!(
        history
            .sessions
            .iter()
            .any(|session| session.close_reason == "backlogged")
    );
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
fn a_client_that_has_closed_is_not_kept_for_a_silent_broker() {
    let leaving = ClientPlan {
        habit: Habit::Vanish {
            at: START + 1000,
            exit: Exit::Close,
        },
        ..client(START, 1, produce(300_000, 4))
    };
    let history = passes(&with_fault(
        FaultKind::Silence,
        START - 10..=START - 10,
        alone(leaving),
    ));
    let (at, reason) = first_close(&history, 0);
    assert_eq!(reason, "client_closed");
    assert!((START + 1000..START + 1500).contains(&at), "{at}");
}

#[test]
fn an_announced_throttle_time_above_thirty_seconds_does_not_count_against_a_broker() {
    let tenant = ClientPlan {
        service: Service::Quota {
            bytes_per_second: 22_000,
        },
        ..client(START, 2, produce(1_000_000, 4))
    };
    let history = passes(&contended(tenant));
    assert_eq!(history.attempts[0].throttle_ms, 45_000);
    let last_at = history.clients[1..]
        .iter()
        .map(|client| client.finished_at)
        .max();
    assert!(
        last_at > Some(START + 40_000),
        "no client waited for memory"
    );
    assert_eq!(close_reasons(&history, 0), ["client_closed"]);
}

#[test]
fn a_client_that_reads_nothing_is_closed_after_ten_seconds_only_if_others_wait_for_its_memory() {
    // The broker accepts the Produce request only after the client has read the Fetch response.
    let unreading = ClientPlan {
        habit: Habit::StopReading {
            at: START - 10,
            duration_ms: 20_000,
        },
        ..ClientPlan::healthy(vec![
            (
                START,
                RequestPlan::Fetch {
                    max_bytes: 4_000_000,
                },
            ),
            (START, produce(1_000_000, 4)),
        ])
    };
    let mut scenario = contended(unreading);
    let (at, reason) = first_close(&passes(&scenario), 0);
    assert_eq!(reason, "stalled");
    assert!((START + 10_000..START + 10_500).contains(&at), "{at}");
    scenario.clients.truncate(1);
    assert_eq!(close_reasons(&passes(&scenario), 0), ["client_closed"]);
}

#[test]
fn a_client_that_has_resumed_reading_before_is_closed_only_after_thirty_seconds() {
    const PAUSE_MS: u64 = 35_000;
    let fetch = RequestPlan::Fetch {
        max_bytes: 4_000_000,
    };
    let mut requests = vec![(START, fetch); 3];
    requests.push((START, produce(1_000_000, 4)));
    let bursting = ClientPlan {
        habit: Habit::Prefetch {
            processing_ms: PAUSE_MS,
        },
        ..ClientPlan::healthy(requests)
    };
    // No other client waits for memory during this client's first pause.
    let second_pause = START + PAUSE_MS;
    let (at, reason) = first_close(&passes(&contended_from(second_pause + 1500, bursting)), 0);
    assert_eq!(reason, "stalled");
    assert!((30_000..31_000).contains(&(at - second_pause)), "{at}");
}

#[test]
fn a_connection_whose_peers_have_both_died_is_closed_as_idle() {
    let dying = ClientPlan {
        habit: Habit::Vanish {
            at: START + 1000,
            exit: Exit::Silence,
        },
        acks: Acks::None,
        ..client(START, 1, produce(1_000_000, 1))
    };
    let history = passes(&with_fault(
        FaultKind::Silence,
        START - 10..=START - 10,
        alone(dying),
    ));
    let (at, reason) = first_close(&history, 0);
    assert_eq!(reason, "idle");
    assert!((START + 600_000..START + 612_000).contains(&at), "{at}");
}
