//! Tests which connections to near brokers take a wide slot.

use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use sizegate_config::HostPort;
use sizegate_net::simulation::Listener as _;
use sizegate_net::{ReceiveWindow, Stream, WideSlots};

use super::network::{Host, Listener, Network, Path};
use super::time::Clock;
use crate::shared::Shared;
use crate::testing::CapturedLog;
use crate::testing::shared;

/// The size of a default consumer's response for four partitions.
const RESPONSE_BYTES: usize = 4 << 20;
/// The time for a response at 180 kB for each round trip of 2 ms.
const LIMITED_MS: u64 = 46;

/// A proxy and its broker. The path of each connection sets its distance.
struct Sidecar {
    network: Arc<Network>,
    shared: Arc<Shared>,
    listener: Listener,
}

struct Consumer {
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
        Self::with_limit("128MiB")
    }

    fn with_limit(limit: &str) -> Self {
        let network = Network::new(Clock::start());
        Self {
            listener: network.listen(([10, 0, 0, 1], 9092).into(), Host::PEER),
            network,
            shared: shared(&format!("memory: {{limit: {limit}}}")),
        }
    }

    fn slots(&self) -> &WideSlots {
        self.shared.wide_slots.as_ref().unwrap()
    }

    /// Connects a client to a broker with this round trip.
    async fn connect(&self, round_trip_ms: u64) -> Consumer {
        self.network.install(Path {
            delay_ms: round_trip_ms / 2,
            ..Path::LOCAL
        });
        let stream = self.shared.connector.connect(&broker()).await.unwrap();
        Consumer {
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
            slots.offer(
                &mut consumer.window,
                &consumer.stream,
                consumer.response_bytes,
            );
            tokio::time::sleep(Duration::from_millis(response_ms)).await;
        }
        consumer.window.wide_bytes().is_some()
    }

    /// Connects fast consumers until one gets no slot, and returns the others.
    async fn take_slots(&self, round_trip_ms: u64) -> Vec<Consumer> {
        let mut holders = Vec::new();
        loop {
            let mut consumer = self.connect(round_trip_ms).await;
            if !self.read(&mut consumer, 50, LIMITED_MS).await {
                return holders;
            }
            holders.push(consumer);
        }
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
        let mut consumer = sidecar.connect(2).await;
        let has_slot = sidecar.read(&mut consumer, 50, response_ms).await;
        assert_eq!(has_slot, expected, "{response_ms} ms");
        // The proxy opens no connection of its own.
        assert_eq!(sidecar.new_connections(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn one_sample_suffices() {
    let sidecar = Sidecar::new();
    let mut consumer = sidecar.connect(2).await;
    assert!(!sidecar.read(&mut consumer, 2, LIMITED_MS).await);
    assert!(sidecar.read(&mut consumer, 1, LIMITED_MS).await);
}

#[tokio::test(start_paused = true)]
async fn a_slow_consumer_that_prefetches_one_large_response_takes_no_slot() {
    let sidecar = Sidecar::new();
    let mut consumer = sidecar.connect(2).await;
    consumer.response_bytes = 10 * RESPONSE_BYTES;
    sidecar.read(&mut consumer, 1, 10 * LIMITED_MS).await;
    assert!(!sidecar.read(&mut consumer, 10, 5000).await);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_speeds_up_takes_a_slot() {
    let sidecar = Sidecar::new();
    let mut consumer = sidecar.connect(2).await;
    assert!(!sidecar.read(&mut consumer, 100, 5000).await);
    assert!(sidecar.read(&mut consumer, 7, LIMITED_MS).await);
}

#[tokio::test(start_paused = true)]
async fn a_connection_on_loopback_takes_no_slot_at_any_rate() {
    let sidecar = Sidecar::new();
    let mut consumer = sidecar.connect(0).await;
    assert!(!sidecar.read(&mut consumer, 50, 0).await);
}

#[tokio::test(start_paused = true)]
async fn near_connections_leave_half_of_the_slots_to_distant_ones() {
    for (limit, near, distant) in [
        ("64MiB", 0, 0),
        ("128MiB", 2, 1),
        ("256MiB", 2, 2),
        ("320MiB", 3, 2),
        ("768MiB", 6, 6),
    ] {
        let sidecar = Sidecar::with_limit(limit);
        let near_holders = sidecar.take_slots(2).await;
        let distant_holders = sidecar.take_slots(20).await;
        let found = (near_holders.len(), distant_holders.len());
        assert_eq!(found, (near, distant), "{limit}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_near_connection_gets_a_slot_once_more_than_half_are_free() {
    let sidecar = Sidecar::new();
    let mut holders = sidecar.take_slots(20).await;
    let mut near = sidecar.connect(2).await;
    for free in 0..2 {
        assert!(!sidecar.read(&mut near, 50, LIMITED_MS).await, "{free}");
        holders.pop();
    }
    assert!(sidecar.read(&mut near, 3, LIMITED_MS).await);
}

#[tokio::test(start_paused = true)]
async fn only_a_distant_connection_without_a_slot_causes_a_warning() {
    let log = CapturedLog::start();
    let warnings = || log.lines_with("none of the 3 wide slots is free").len();
    let sidecar = Sidecar::new();
    let _near = sidecar.take_slots(2).await;
    assert_eq!(warnings(), 0);
    let _distant = sidecar.take_slots(20).await;
    assert_eq!(warnings(), 1);
}
