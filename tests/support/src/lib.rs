//! Provides the building blocks of the integration tests. It runs real brokers, real clients and
//! the proxy as processes, and has a raw client that can send arbitrary bytes. Assertions about
//! sizegate belong in the tests, not in this crate.
//!
//! Every process that a test starts is killed when the test ends, even if the test panics or is
//! interrupted ([`process`]).
//!
//! This crate does not depend on the proxy, policy or cluster crates, so a change in them does not
//! recompile it.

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
pub mod clock;
pub mod command;
pub mod firewall;
pub mod fixtures;
pub mod guide;
pub mod http;
pub mod inspect;
pub mod kafka;
pub mod name;
pub mod oauth;
pub mod ports;
pub mod process;
pub mod programs;
pub mod random;
pub mod relay;
pub mod scripted;
#[cfg(feature = "tickets")]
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

/// The Kafka release for tests of sizegate's own behaviour, and the only one that `make test` uses.
/// It must match the release in `scripts/lib.sh`.
pub const LATEST_KAFKA: &str = "4.4.0";

/// The Kafka releases for tests whose result depends on how the broker behaves.
pub const KAFKA_VERSIONS: [&str; 2] = ["4.3.0", LATEST_KAFKA];

/// The time after which a test stops waiting and fails, so that it cannot hang. It allows for the
/// slowest wait on a busy machine.
///
/// No test's meaning may depend on this value. A test that waits on purpose, sets a timeout, or
/// shows that something happens before a timer expires needs a constant of its own.
pub const HANG_TIMEOUT: Duration = Duration::from_mins(5);

/// Polls `probe` until it returns `Some`, and returns that value.
///
/// Panics with `what` after `limit`. The limit must not be used to measure speed, because test
/// machines can be slow. It is usually [`HANG_TIMEOUT`].
pub fn eventually<T>(limit: Duration, what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(start.elapsed() < limit, "{what}: not within {limit:?}");
        // Back off during long waits, because polling takes CPU time from the processes that the
        // test is waiting for.
        let pause = start.elapsed() / 10;
        std::thread::sleep(pause.clamp(Duration::from_millis(10), Duration::from_millis(100)));
    }
}

/// An expensive resource that tests share. It is dropped when the last test that uses it ends.
pub struct SharedResource<T> {
    state: Mutex<(usize, Option<Arc<T>>)>,
}

impl<T> SharedResource<T> {
    /// Creates a resource for `count` tests that each call [`Self::get`] once. Any further call
    /// starts a separate instance.
    pub const fn for_tests(count: usize) -> Self {
        Self {
            state: Mutex::new((count, None)),
        }
    }

    /// Returns the resource, and creates it with `start` if it is not running.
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

/// Locks a mutex and ignores poisoning, so that one failed test does not fail the others.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the number in an environment variable, or `default`. Developers set these variables for
/// longer manual runs.
pub fn env_number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| {
        let number = text.parse();
        number.unwrap_or_else(|error| panic!("{variable}={text}: {error}"))
    })
}

/// Returns the seeds of a property test that has its own generator. `variable` overrides their
/// number.
pub fn seeds(variable: &str, default_count: u64) -> std::ops::Range<u64> {
    let first = env_number("PROPTEST_RNG_SEED", 0);
    first..first + env_number(variable, default_count)
}

/// Returns a name that no other test uses: `stem-xxxxxxxx`.
pub fn unique(stem: &str) -> String {
    let id = uuid::Uuid::new_v4().simple().to_string();
    format!("{stem}-{}", &id[..8])
}

/// Declares an ignored test in place of the `external` module, so that the test output shows that
/// the module was not built.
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
