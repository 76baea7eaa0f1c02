//! Tests that wide sockets count against the memory limit with their real size, and that the
//! competition for them closes no connection.

use sizegate_test_support::Random;

use super::*;
use crate::simulation::history::Sample;
use crate::simulation::scenario::Operation;

/// Returns a run in which consumers of brokers with this round trip stop reading at once.
fn stopped_consumers(count: usize, round_trip_ms: u64) -> History {
    let stopped = ClientPlan {
        habit: Habit::StopReading {
            at: START - 10,
            duration_ms: 25_000,
        },
        ..client(
            START,
            1,
            RequestPlan::Fetch {
                max_bytes: 8_000_000,
            },
        )
    };
    passes(&Scenario {
        clients: vec![stopped; count],
        broker_path: Path {
            delay_ms: round_trip_ms / 2,
            ..Path::LOCAL
        },
        ..Scenario::sidecar()
    })
}

/// Returns the number of sockets that hold over 5 MiB.
fn count_wide(sample: &Sample) -> usize {
    let sockets = sample.socket_bytes.iter();
    sockets.filter(|(_, bytes)| *bytes > 5 * MIB).count()
}

/// Returns the highest number of wide sockets at one time.
fn wide_sockets(history: &History) -> usize {
    history.samples.iter().map(count_wide).max().unwrap()
}

fn wide_sockets_at(history: &History, at: Time) -> usize {
    count_wide(history.samples.iter().find(|it| it.at >= at).unwrap())
}

#[test]
fn three_of_a_sidecars_stopped_consumers_get_a_slot_and_only_at_a_distance() {
    assert_eq!(wide_sockets(&stopped_consumers(5, 6)), 3);
    assert_eq!(wide_sockets(&stopped_consumers(5, 4)), 0);
}

#[test]
fn the_documented_number_of_stopped_consumers_fits_with_every_slot_taken_and_more_are_closed() {
    let closed = |history: &History| {
        history
            .sessions
            .iter()
            .filter(|it| it.close_reason == "backlogged")
            .count()
    };
    let documented = stopped_consumers(127, 20);
    assert_eq!((wide_sockets(&documented), closed(&documented)), (3, 0));
    assert!(closed(&stopped_consumers(200, 20)) > 0);
}

/// Returns a run in which a consumer of brokers 2 ms away reads a backlog for a second, and then
/// stops.
fn near_consumer(bytes_per_second: usize) -> History {
    let fetch = RequestPlan::Fetch {
        max_bytes: 8_000_000,
    };
    let consumer = ClientPlan {
        habit: Habit::StopReading {
            at: START + 1000,
            duration_ms: 5000,
        },
        max_in_flight: 2,
        ..client(START, 40, fetch)
    };
    passes(&Scenario {
        clients: vec![with_link(bytes_per_second, consumer)],
        ..Scenario::sidecar()
    })
}

#[test]
fn a_near_consumer_gets_a_slot_only_if_it_is_faster_than_its_narrow_buffer() {
    assert_eq!(wide_sockets(&near_consumer(200_000_000)), 1);
    assert_eq!(wide_sockets(&near_consumer(30_000_000)), 0);
}

/// Returns a scenario in which near consumers take their slots, and a distant broker then joins,
/// whose consumers want every slot. Some of the near ones later start to produce with `acks=0`.
fn competition(seed: u64) -> Scenario {
    let mut random = Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    let fetch = |max_bytes| RequestPlan::Fetch { max_bytes };
    let mut clients = Vec::new();
    for _ in 0..random.between(2, 4) {
        let mut near = with_link(200_000_000, client(START, 10, fetch(8_000_000)));
        near.requests.push((START + 4900, fetch(1000)));
        if random.choose(&[true, false]) {
            let produces_at = START + random.between(4950, 8000) as Time;
            near.acks = Acks::None;
            near.requests.push((produces_at, produce(1000, 1)));
        }
        near.requests.push((START + 12_000, fetch(1000)));
        clients.push(near);
    }
    for _ in 0..random.between(2, 4) {
        let arrives_at = START + random.between(4500, 7000) as Time;
        let mut distant = client(arrives_at, 2, fetch(8_000_000));
        distant.group = 1;
        distant.requests.push((START + 9000, fetch(8_000_000)));
        distant.habit = Habit::StopReading {
            at: START + 8990,
            duration_ms: 2000,
        };
        clients.push(distant);
    }
    let far = Path {
        delay_ms: 10,
        ..Path::LOCAL
    };
    Scenario {
        clients,
        operations: vec![(START + 4000, Operation::JoinBroker(far))],
        ..Scenario::sidecar()
    }
}

#[test]
fn no_connection_is_closed_to_free_a_slot() {
    for seed in 0..8 {
        let history = passes(&competition(seed));
        for session in &history.sessions {
            assert!(!session.was_disconnected, "seed {seed}: {session:?}");
        }
        // Of the distant consumers that have stopped, one has the slot that the near ones have left.
        assert_eq!(wide_sockets_at(&history, START + 10_500), 1, "seed {seed}");
    }
}
