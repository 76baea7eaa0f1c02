//! Tests the warning about distant brokers, whose distance a loopback socket cannot have.

use std::io::Read as _;
use std::time::Duration;

use sizegate_config::HostPort;

use super::network::{Host, Network, Path};
use super::time::Clock;
use crate::testing::shared;

/// Connects to a broker once for each round trip, in milliseconds, with a pause of a second after each.
async fn warnings(memory: &str, round_trips_ms: &[u64]) -> Vec<String> {
    warnings_with_pause(memory, round_trips_ms, Duration::from_secs(1)).await
}

/// Connects like [`warnings`] with another pause. Returns the warnings about socket buffers.
async fn warnings_with_pause(memory: &str, round_trips_ms: &[u64], pause: Duration) -> Vec<String> {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap());
    let _guard = tracing::subscriber::set_default(subscriber.finish());
    let (network, shared) = (
        Network::new(Clock::start()),
        shared(&format!("memory: {{{memory}}}")),
    );
    let _broker = network.listen(([10, 0, 0, 1], 9092).into(), Host::PEER);
    let broker = HostPort {
        host: "10.0.0.1".to_owned(),
        port: 9092,
    };
    for round_trip_ms in round_trips_ms {
        network.install_with(Path {
            delay_ms: round_trip_ms / 2,
            ..Path::LOCAL
        });
        shared.connector.connect(&broker).await.unwrap();
        tokio::time::sleep(pause).await;
    }
    let mut text = String::new();
    log.as_file().read_to_string(&mut text).unwrap();
    let lines = text
        .lines()
        .filter(|line| line.contains("memory.socket_buffer"));
    lines.map(str::to_owned).collect()
}

#[tokio::test(start_paused = true)]
async fn distant_brokers_cause_one_warning_if_the_memory_limit_has_bounded_the_sockets() {
    let [warning] = &warnings("limit: 768MiB", &[40, 30, 50, 30, 30, 30]).await[..] else {
        panic!("not exactly one warning");
    };
    // benches/README.md has 5.9 MB/s for this buffer and round trip.
    assert!(
        warning.contains("takes 30 ms") && warning.contains("about 6.0 MB/s"),
        "{warning}"
    );
    assert_eq!(warnings("limit: 128MiB", &[10, 10, 10]).await.len(), 1);
    for (memory, round_trips_ms) in [
        ("limit: 128MiB", [30, 8, 30]),
        ("limit: 128MiB, socket_buffer: 128KiB", [30; 3]),
        ("limit: 128MiB, socket_buffer: system", [30; 3]),
        ("limit: none", [30; 3]),
    ] {
        assert_eq!(warnings(memory, &round_trips_ms).await, [""; 0], "{memory}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_slow_connects_counts_once_and_a_fast_one_always_counts() {
    for (round_trips_ms, expected) in [
        (vec![40; 20], 0),
        ([vec![40, 2], vec![40; 60]].concat(), 0),
        (vec![40; 60], 1),
    ] {
        let found = warnings_with_pause("limit: 128MiB", &round_trips_ms, Duration::ZERO).await;
        assert_eq!(found.len(), expected, "{round_trips_ms:?}");
    }
}
