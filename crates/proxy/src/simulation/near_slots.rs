//! Tests which connections to near brokers take a wide slot.

use std::cell::Cell;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use sizegate_config::HostPort;
use sizegate_net::simulation::Listener as _;
use sizegate_net::{Brokers, ReceiveWindow, Stream, WideSlots};

use super::network::{Block, Host, Listener, Network, Path};
use super::time::Clock;
use crate::shared::Shared;
use crate::testing::CapturedLog;
use crate::testing::shared;

/// The size of a default consumer's response for four partitions.
const RESPONSE_BYTES: usize = 4 << 20;
/// The time for a response at 180 kB for each round trip of 2 ms.
const LIMITED_MS: u64 = 46;

/// A proxy with 128 MiB, and brokers 0 and 1. They share an address, because only the path of a
/// connection sets its distance.
struct Sidecar {
    network: Arc<Network>,
    shared: Arc<Shared>,
    listener: Listener,
    live: Vec<(i32, Option<HostPort>)>,
    recalls: Cell<usize>,
}

struct Consumer {
    node_id: i32,
    stream: Stream,
    window: ReceiveWindow,
    response_bytes: usize,
}

fn broker() -> HostPort {
    HostPort {
        host: "10.0.0.1".to_owned(),
        port: 9092,
    }
}

impl Sidecar {
    fn new() -> Self {
        let network = Network::new(Clock::start());
        Self {
            listener: network.listen(([10, 0, 0, 1], 9092).into(), Host::PEER),
            network,
            shared: shared("memory: {limit: 128MiB}"),
            live: vec![(0, Some(broker())), (1, Some(broker()))],
            recalls: Cell::new(0),
        }
    }

    /// Sets the round trip of new connections.
    fn set_round_trip(&self, round_trip_ms: u64) {
        self.network.install(Path {
            delay_ms: round_trip_ms / 2,
            ..Path::LOCAL
        });
    }

    fn slots(&self) -> &WideSlots {
        self.shared.wide_slots.as_ref().unwrap()
    }

    /// Connects a client to a broker with this round trip, which later connections keep.
    async fn connect(&self, node_id: i32, round_trip_ms: u64) -> Consumer {
        self.set_round_trip(round_trip_ms);
        let stream = self.shared.connector.connect(&broker()).await.unwrap();
        self.slots().on_connected(node_id, &stream);
        Consumer {
            node_id,
            stream,
            window: ReceiveWindow::default(),
            response_bytes: RESPONSE_BYTES,
        }
    }

    /// Lets a consumer read `count` responses of `response_ms` each. Returns whether it then has a
    /// slot.
    async fn read(&self, consumer: &mut Consumer, count: usize, response_ms: u64) -> bool {
        let slots = self.slots();
        for _ in 0..count {
            let brokers = || Brokers {
                own: Some(consumer.node_id),
                live: self.live.clone(),
            };
            slots.offer(
                &mut consumer.window,
                &consumer.stream,
                consumer.response_bytes,
                brokers,
                || self.recalls.update(|count| count + 1),
            );
            tokio::time::sleep(Duration::from_millis(response_ms)).await;
        }
        consumer.window.wide_bytes().is_some()
    }

    /// Returns the number of connections that the broker has received since the last call.
    fn new_connections(&self) -> usize {
        let mut context = Context::from_waker(Waker::noop());
        let mut count = 0;
        while self.listener.poll_accept(&mut context).is_ready() {
            count += 1;
        }
        count
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_takes_a_slot_if_round_trips_explain_half_of_its_time() {
    for (response_ms, expected) in [(LIMITED_MS, true), (91, true), (94, false), (5000, false)] {
        let sidecar = Sidecar::new();
        let mut consumer = sidecar.connect(0, 2).await;
        let has_slot = sidecar.read(&mut consumer, 50, response_ms).await;
        assert_eq!(has_slot, expected, "{response_ms} ms");
        // Only a connection that qualifies makes the proxy measure the other broker.
        assert_eq!(sidecar.new_connections(), 1 + usize::from(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn one_sample_suffices_if_clients_have_reached_every_broker() {
    let sidecar = Sidecar::new();
    sidecar.connect(1, 2).await;
    // This handshake has waited behind other traffic.
    sidecar.connect(1, 20).await;
    let mut consumer = sidecar.connect(0, 2).await;
    assert!(!sidecar.read(&mut consumer, 2, LIMITED_MS).await);
    assert!(sidecar.read(&mut consumer, 1, LIMITED_MS).await);
    assert_eq!(sidecar.new_connections(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_slow_consumer_that_prefetches_one_large_response_takes_no_slot() {
    let sidecar = Sidecar::new();
    sidecar.connect(1, 2).await;
    let mut consumer = sidecar.connect(0, 2).await;
    consumer.response_bytes = 10 * RESPONSE_BYTES;
    sidecar.read(&mut consumer, 1, 10 * LIMITED_MS).await;
    assert!(!sidecar.read(&mut consumer, 10, 5000).await);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_speeds_up_takes_a_slot() {
    let sidecar = Sidecar::new();
    let mut consumer = sidecar.connect(0, 2).await;
    assert!(!sidecar.read(&mut consumer, 100, 5000).await);
    assert!(sidecar.read(&mut consumer, 7, LIMITED_MS).await);
}

#[tokio::test(start_paused = true)]
async fn a_connection_on_loopback_takes_no_slot_at_any_rate() {
    let sidecar = Sidecar::new();
    sidecar.connect(1, 0).await;
    let mut consumer = sidecar.connect(0, 0).await;
    assert!(!sidecar.read(&mut consumer, 50, 0).await);
}

#[tokio::test(start_paused = true)]
async fn a_connection_without_a_free_slot_gets_one_when_another_closes() {
    let sidecar = Sidecar::new();
    let mut holders = Vec::new();
    for _ in 0..3 {
        let mut consumer = sidecar.connect(0, 2).await;
        assert!(sidecar.read(&mut consumer, 5, LIMITED_MS).await);
        holders.push(consumer);
    }
    let mut fourth = sidecar.connect(0, 2).await;
    assert!(!sidecar.read(&mut fourth, 50, LIMITED_MS).await);
    holders.pop();
    assert!(sidecar.read(&mut fourth, 3, LIMITED_MS).await);
}

#[tokio::test(start_paused = true)]
async fn slots_stay_free_for_a_distant_broker_that_no_client_has_reached() {
    let sidecar = Sidecar::new();
    let mut near = sidecar.connect(0, 2).await;
    sidecar.set_round_trip(6);
    // These take 92 s, in which the other broker is measured twice, with three connections each
    // time.
    assert!(!sidecar.read(&mut near, 2000, LIMITED_MS).await);
    assert_eq!(sidecar.new_connections(), 1 + 6);
    let mut distant = sidecar.connect(1, 6).await;
    assert!(sidecar.read(&mut distant, 1, 0).await);
}

#[tokio::test(start_paused = true)]
async fn a_distant_broker_that_joins_later_recalls_the_borrowed_slots_once_none_is_free() {
    let mut sidecar = Sidecar::new();
    sidecar.live.pop();
    let mut near = [sidecar.connect(0, 2).await, sidecar.connect(0, 2).await];
    for consumer in &mut near {
        assert!(sidecar.read(consumer, 5, LIMITED_MS).await);
    }
    let is_recalled = |consumer: &Consumer| sidecar.slots().is_recalled(&consumer.window);
    let mut first = sidecar.connect(1, 60).await;
    assert!(sidecar.read(&mut first, 1, 0).await);
    assert!(!near.iter().any(is_recalled));

    let mut second = sidecar.connect(1, 60).await;
    assert!(!sidecar.read(&mut second, 10, 0).await);
    assert_eq!(sidecar.recalls.get(), 1);
    assert!(near.iter().all(is_recalled) && !is_recalled(&first));
    drop(near);
    assert!(sidecar.read(&mut second, 1, 0).await);

    // No slot is lent again, even if every broker is near.
    sidecar.connect(1, 2).await;
    let mut reconnected = sidecar.connect(0, 2).await;
    assert!(!sidecar.read(&mut reconnected, 50, LIMITED_MS).await);
}

#[tokio::test(start_paused = true)]
async fn the_log_warns_if_the_recalled_slots_are_not_returned_within_ten_seconds() {
    let log = CapturedLog::start();
    let warnings = || log.lines_with("none of the 3 wide slots is free").len();
    let mut sidecar = Sidecar::new();
    sidecar.live.pop();
    let mut holders = Vec::new();
    for _ in 0..3 {
        let mut consumer = sidecar.connect(0, 2).await;
        assert!(sidecar.read(&mut consumer, 5, LIMITED_MS).await);
        holders.push(consumer);
    }
    let mut distant = sidecar.connect(1, 60).await;
    assert!(!sidecar.read(&mut distant, 10, 1000).await);
    assert_eq!(warnings(), 0);
    assert!(!sidecar.read(&mut distant, 1, 0).await);
    assert_eq!(warnings(), 1);
}

#[tokio::test(start_paused = true)]
async fn congestion_on_the_link_to_a_near_broker_recalls_no_slot() {
    let sidecar = Sidecar::new();
    let mut holders = Vec::new();
    for _ in 0..3 {
        let mut consumer = sidecar.connect(0, 2).await;
        assert!(sidecar.read(&mut consumer, 5, LIMITED_MS).await);
        holders.push(consumer);
    }
    let mut delayed = sidecar.connect(0, 20).await;
    assert!(!sidecar.read(&mut delayed, 10, 0).await);
    assert_eq!(sidecar.recalls.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn slots_stay_free_while_a_distant_broker_restarts() {
    let mut sidecar = Sidecar::new();
    sidecar.connect(1, 40).await;
    sidecar.live.pop();
    let mut near = sidecar.connect(0, 2).await;
    assert!(!sidecar.read(&mut near, 2000, LIMITED_MS).await);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_moves_away_keeps_near_connections_narrow_until_it_is_near_again() {
    let sidecar = Sidecar::new();
    sidecar.connect(1, 2).await;
    let mut near = sidecar.connect(0, 2).await;
    let mut distant = sidecar.connect(1, 20).await;
    assert!(sidecar.read(&mut distant, 1, 0).await);
    assert!(!sidecar.read(&mut near, 10, LIMITED_MS).await);
    sidecar.set_round_trip(2);
    // These end 0.2 s before and 0.3 s after the next measurement is due.
    assert!(!sidecar.read(&mut near, 1292, LIMITED_MS).await);
    assert!(sidecar.read(&mut near, 11, LIMITED_MS).await);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_refuses_or_ignores_connections_is_not_near_until_it_answers() {
    for block in [Block::Refuse, Block::Ignore] {
        let sidecar = Sidecar::new();
        let mut consumer = sidecar.connect(0, 2).await;
        let address = ([10, 0, 0, 1], 9092).into();
        let outage = sidecar.network.block(address, block, 100_000);
        let ((), has_slot) = tokio::join!(outage, sidecar.read(&mut consumer, 2000, LIMITED_MS));
        assert!(!has_slot, "{block:?}");
        assert!(sidecar.read(&mut consumer, 1500, LIMITED_MS).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_takes_no_slot_unless_every_brokers_address_is_known() {
    for live in [vec![], vec![(0, Some(broker())), (1, None)]] {
        let sidecar = Sidecar {
            live,
            ..Sidecar::new()
        };
        let mut consumer = sidecar.connect(0, 2).await;
        assert!(!sidecar.read(&mut consumer, 50, LIMITED_MS).await);
    }
}
