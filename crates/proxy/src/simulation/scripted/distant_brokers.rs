//! Tests that wide sockets count against the memory limit with their real size.

use super::*;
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

/// Returns the highest number of sockets that held over 5 MiB at one time.
fn wide_sockets(history: &History) -> usize {
    let counts = history.samples.iter().map(|sample| {
        sample
            .socket_bytes
            .iter()
            .filter(|(_, bytes)| *bytes > 5 * MIB)
            .count()
    });
    counts.max().unwrap()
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

/// Returns a run in which a distant consumer arrives after 5 s, when three near ones hold every
/// slot and wait for a slow Fetch. The third starts to produce with `acks=0` at this time.
fn recall(produces_at: Time) -> History {
    let fetch = |max_bytes| RequestPlan::Fetch { max_bytes };
    let mut near = with_link(200_000_000, client(START, 10, fetch(8_000_000)));
    near.requests.push((START + 4900, fetch(1000)));
    let mut also_producing = near.clone();
    also_producing.acks = Acks::None;
    also_producing
        .requests
        .push((produces_at, produce(1000, 1)));
    also_producing.requests.sort_by_key(|(at, _)| *at);
    for consumer in [&mut near, &mut also_producing] {
        consumer.requests.push((START + 12_000, fetch(1000)));
    }
    let mut distant = client(START + 5000, 2, fetch(8_000_000));
    distant.group = 1;
    distant.requests.push((START + 9000, fetch(8_000_000)));
    distant.habit = Habit::StopReading {
        at: START + 8990,
        duration_ms: 2000,
    };
    let far = Path {
        delay_ms: 10,
        ..Path::LOCAL
    };
    passes(&Scenario {
        clients: vec![near.clone(), near, also_producing, distant],
        faults: vec![Fault {
            broker: 0,
            kind: FaultKind::Slow { delay_ms: 1500 },
            period: START + 4800..=START + 4950,
        }],
        operations: vec![(START + 4000, Operation::JoinBroker(far))],
        ..Scenario::sidecar()
    })
}

#[test]
fn near_consumers_give_their_slots_to_a_distant_broker_that_joins_unless_they_use_acks_0() {
    // The second time is between the recall and the response to the slow Fetch.
    for produces_at in [START + 3000, START + 5800] {
        let history = recall(produces_at);
        let sessions = history.sessions.iter();
        let recalled = sessions.filter(|session| session.close_reason == "slot_recalled");
        let mut clients = Vec::from_iter(recalled.map(|session| session.client));
        clients.sort_unstable();
        assert_eq!(clients, [0, 1], "{produces_at}");
        let mut sockets = history.samples.iter().flat_map(|it| &it.socket_bytes);
        assert!(sockets.any(|(client, bytes)| *client == Some(3) && *bytes > 5 * MIB));
    }
}
