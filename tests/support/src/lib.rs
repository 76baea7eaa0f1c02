//! Provides the parts of the integration tests: real brokers, the proxy as a process, a raw client that sends exactly the
//! bytes a test wants, and real clients as programs. Nothing here asserts anything about sizegate.
//!
//! Every process that a test starts ends with it, even if the test panics or is interrupted ([`process`]).
//!
//! This crate does not depend on the proxy, policy or cluster crates, so a change in them does not recompile it.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::string_slice,
    clippy::unreachable,
    clippy::todo,
    missing_docs,
    unreachable_pub,
    reason = "tests"
)]

pub mod acl;
pub mod admin;
pub mod batch;
pub mod certs;
pub mod claims;
pub mod client;
pub mod command;
pub mod firewall;
pub mod fixtures;
pub mod guide;
pub mod http;
pub mod inspect;
pub mod kafka;
pub mod oauth;
pub mod ports;
pub mod process;
pub mod programs;
pub mod random;
pub mod relay;
pub mod scripted;
pub mod scripted_s3;
pub mod sizegate;
pub mod store_link;
pub mod stores;
pub mod tcp;
pub mod toolchain;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

pub use batch::{Record, batch, batch_of_bytes};
pub use client::{Connection, ErrorKind, Part, Response, Topic};
pub use kafka::{Kafka, KafkaOptions};
pub use programs::Program;
pub use random::Random;
pub use sizegate::Sizegate;

/// The Kafka release for tests of sizegate's own behaviour, and the only one that `make test` uses. `scripts/lib.sh` names
/// it too.
pub const LATEST_KAFKA: &str = "4.4.0";

/// The Kafka releases for tests whose result depends on how the broker behaves.
pub const KAFKA_VERSIONS: [&str; 2] = ["4.3.0", LATEST_KAFKA];

/// Asks `probe` again and again until it answers `Some`.
///
/// Panics with `what` after `limit`, which is a guard against hanging and no measure: give it tens of seconds,
/// test machines are slow at times.
pub fn eventually<T>(limit: Duration, what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(start.elapsed() < limit, "{what}: not within {limit:?}");
        // What takes seconds is asked for less often: asking takes the cores from those who are waited for.
        let pause = start.elapsed() / 10;
        std::thread::sleep(pause.clamp(Duration::from_millis(10), Duration::from_millis(100)));
    }
}

/// Demands that one of five attempts at what depends on real time succeeds. What is wrong with the proxy is wrong in all.
pub fn at_last(attempt: impl Fn() -> Result<(), String>) {
    const ATTEMPTS: usize = 5;
    let mut failures = Vec::new();
    while let Err(failure) = attempt() {
        println!("{failure}");
        failures.push(failure);
        assert!(failures.len() < ATTEMPTS, "{failures:#?}");
    }
}

/// An expensive resource that tests share. It is dropped when the last test that uses it ends.
pub struct Lent<T> {
    state: Mutex<(usize, Option<Arc<T>>)>,
}

impl<T> Lent<T> {
    /// For so many tests, each of which asks once. One more than that starts it again for itself.
    pub const fn to_tests(count: usize) -> Self {
        Self {
            state: Mutex::new((count, None)),
        }
    }

    /// It, started by whoever asks first.
    pub fn get(&self, start: impl FnOnce() -> T) -> Arc<T> {
        let mut state = lock(&self.state);
        let (left, shared) = &mut *state;
        let found = shared.take().unwrap_or_else(|| Arc::new(start()));
        *left = left.saturating_sub(1);
        if *left > 0 {
            *shared = Some(found.clone());
        }
        found
    }
}

/// Locks what tests share: one that failed meanwhile must not fail the rest by poison.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A number that a person sets in the environment, for what takes longer by hand.
pub fn number_from(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| {
        let number = text.parse();
        number.unwrap_or_else(|error| panic!("{variable}={text}: {error}"))
    })
}

/// A name that no other test uses: `stem-xxxxxxxx`.
pub fn unique(stem: &str) -> String {
    let id = uuid::Uuid::new_v4().simple().to_string();
    format!("{stem}-{}", &id[..8])
}

/// Stands in for a test binary's `external` module, so that a run without it lists an ignored test.
#[macro_export]
macro_rules! external_tests_are_omitted {
    () => {
        #[test]
        #[ignore = "the tests with real brokers, clients and other tools are not built; run them with `make test-all`"]
        fn external_tests_are_omitted() {
            panic!("enable the feature `external-tests`, as `make test-all` does");
        }
    };
}
