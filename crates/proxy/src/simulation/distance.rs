//! Tests the wide slots and their warning with distant brokers, whose distance a loopback socket
//! cannot have.

use sizegate_config::HostPort;
use sizegate_net::ReceiveWindow;

use super::network::{Host, Network, Path};
use super::time::Clock;
use crate::testing::CapturedLog;
use crate::testing::shared;

/// Offers a response of `response_bytes` to three rounds of `connections` new connections. Returns
/// the number of slots in use in each round, and the warnings.
async fn slots(
    memory: &str,
    round_trip_ms: u64,
    connections: usize,
    response_bytes: usize,
) -> ([usize; 3], Vec<String>) {
    let log = CapturedLog::start();
    let network = Network::new(Clock::start());
    let shared = shared(&format!("memory: {{{memory}}}"));
    let _broker = network.listen(([10, 0, 0, 1], 9092).into(), Host::PEER);
    let broker = HostPort {
        host: "10.0.0.1".to_owned(),
        port: 9092,
    };
    network.install(Path {
        delay_ms: round_trip_ms / 2,
        ..Path::LOCAL
    });
    let slots = shared.wide_slots.as_ref().unwrap();
    let mut in_use = [0; 3];
    for count in &mut in_use {
        let mut windows = Vec::from_iter((0..connections).map(|_| ReceiveWindow::default()));
        for window in &mut windows {
            slots.offer(
                window,
                &shared.connector.connect(&broker).await.unwrap(),
                response_bytes,
            );
        }
        *count = slots.in_use();
        drop(windows);
        assert_eq!(slots.in_use(), 0);
    }
    (in_use, log.lines_with("memory.socket_buffer"))
}

#[tokio::test(start_paused = true)]
async fn a_first_response_gets_a_slot_if_it_exceeds_the_buffer_and_the_broker_is_distant() {
    for (round_trip_ms, response_bytes, expected) in [
        (4, 4_000_000, 0),
        (6, 212_991, 0),
        (6, 212_992, 0),
        (6, 212_993, 3),
    ] {
        let found = slots("limit: 128MiB", round_trip_ms, 3, response_bytes).await;
        assert_eq!(
            found,
            ([expected; 3], Vec::new()),
            "{round_trip_ms} ms, {response_bytes} bytes"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_without_a_slot_causes_one_warning_whose_advice_helps() {
    let (in_use, warnings) = slots("limit: 128MiB", 30, 4, 4_000_000).await;
    let [warning] = &warnings[..] else {
        panic!("{warnings:?}");
    };
    assert_eq!(in_use, [3; 3]);
    // benches/README.md has 5.9 MB/s for this buffer and round trip.
    for words in [
        "takes 30 ms",
        "none of the 3 wide slots",
        "about 6.0 MB/s",
        "one for each 64MiB",
    ] {
        assert!(warning.contains(words), "{warning}");
    }
    assert_eq!(
        slots("limit: 256MiB", 30, 4, 4_000_000).await,
        ([4; 3], Vec::new())
    );
    assert_eq!(slots("limit: 64MiB", 30, 1, 4_000_000).await.1.len(), 1);
    assert_eq!(slots("limit: 64MiB", 2, 1, 4_000_000).await.1.len(), 0);
}
