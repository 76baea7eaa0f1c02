//! A circuit breaker for errors that affect more than one object: a missing bucket, invalid
//! credentials, or no permission below a prefix.
//!
//! There is one circuit for the store and one for each topic prefix. While a circuit is open, one
//! read at a time probes the store, and all others wait for its result.
//!
//! Invariants: a single denied object blocks only its own readers, and an open circuit is probed
//! within [`MAX_BACKOFF`] and closes by itself once the store works.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use sizegate_protocol::backoff::{Backoff, Jitter};
use sizegate_ticket::{FailureClass, ObjectKey, prefix_of};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::code::StoreCode;
use crate::failure::Failure;
use crate::system;

/// The maximum delay after the first failure, which doubles after each further one.
pub(super) const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// The upper bound for any delay, and so for the time it takes to notice that the store has
/// recovered.
pub(super) const MAX_BACKOFF: Duration = Duration::from_secs(15);
/// A prefix's circuit opens after this many different objects have been denied in a row.
const MAX_DENIED: usize = 3;
/// The maximum number of tracked prefixes. Above it, the denials of closed circuits are forgotten.
const MAX_PREFIXES: usize = 10_000;

/// The set of objects that a failure may apply to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Every request will fail in the same way.
    Store,
    /// Other objects below the same prefix may fail too.
    Prefix,
    /// The failure says nothing about other objects.
    Object,
}

fn failure_scope(failure: &Failure) -> Scope {
    if failure.class != FailureClass::Config {
        return Scope::Object;
    }
    match failure.store_code() {
        Some(
            StoreCode::NoSuchBucket
            | StoreCode::ContainerNotFound
            | StoreCode::InvalidCredentials
            | StoreCode::AuthenticationRequired
            | StoreCode::ClockSkew,
        ) => Scope::Store,
        Some(StoreCode::AccessDenied | StoreCode::PermissionDenied) => Scope::Prefix,
        _ => Scope::Object,
    }
}

/// The circuit of the store or of one prefix.
#[derive(Debug, Default)]
struct Circuit {
    /// The objects that were denied since the last success.
    denied: Vec<ObjectKey>,
    /// Set while the circuit is open and blocks reads.
    open: Option<OpenState>,
}

#[derive(Debug)]
struct OpenState {
    failure: Failure,
    /// The earliest time of the next probe.
    until: Instant,
    backoff: Backoff,
    /// A probe is in flight.
    is_probing: bool,
}

/// The circuits of the store and its prefixes.
#[derive(Debug, Default)]
pub(super) struct CircuitBreaker {
    circuits: Mutex<HashMap<String, Circuit>>,
    changed: Notify,
}

/// The key of the store's circuit. No prefix is empty.
const STORE: &str = "";

impl CircuitBreaker {
    /// Returns the failure that blocks a read, or `None` if the read may be made `now`. In that
    /// case the caller must [record](CircuitBreaker::record) its result.
    pub(super) fn check(&self, key: &ObjectKey, now: Instant) -> Option<Failure> {
        let mut circuits = self.circuits.lock();
        let scopes = [STORE, prefix(key)];
        // Check both scopes before taking either probe slot: a slot is released only by a request
        // that is made.
        let mut open = scopes
            .iter()
            .filter_map(|scope| circuits.get(*scope)?.open.as_ref());
        if let Some(open) = open.find(|open| open.is_probing || open.until > now) {
            return Some(open.failure.clone());
        }
        for scope in scopes {
            if let Some(open) = circuits
                .get_mut(scope)
                .and_then(|circuit| circuit.open.as_mut())
            {
                open.is_probing = true;
            }
        }
        None
    }

    /// Waits until [`CircuitBreaker::check`] is worth calling again.
    pub(super) async fn changed(&self, key: &ObjectKey) {
        let changed = self.changed.notified();
        let until = {
            let circuits = self.circuits.lock();
            let open = [STORE, prefix(key)]
                .into_iter()
                .filter_map(|scope| circuits.get(scope)?.open.as_ref());
            let until = open.filter(|open| !open.is_probing).map(|open| open.until);
            until.max()
        };
        match until {
            Some(until) => {
                let _ = tokio::time::timeout_at(until, changed).await;
            }
            // Time out in case we missed the probe's notification.
            None => {
                let _ = tokio::time::timeout(INITIAL_BACKOFF, changed).await;
            }
        }
    }

    /// Records the result of a read.
    pub(super) fn record(&self, key: &ObjectKey, failure: Option<&Failure>, now: Instant) {
        let affected = failure.map_or(Scope::Object, failure_scope);
        let mut circuits = self.circuits.lock();
        if circuits.len() > MAX_PREFIXES {
            circuits.retain(|_, circuit| circuit.open.is_some());
        }
        let was_open = match (affected, failure) {
            (Scope::Store, Some(failure)) => {
                if let Some(circuit) = circuits.get_mut(prefix(key)) {
                    circuit.release_probe();
                }
                circuits
                    .entry(STORE.to_owned())
                    .or_default()
                    .trip(failure, now);
                false
            }
            (Scope::Prefix, Some(failure)) => {
                let was_open = reset(&mut circuits, STORE);
                let circuit = circuits.entry(prefix(key).to_owned()).or_default();
                circuit.deny(key, failure, now);
                was_open
            }
            // A transient failure does not show whether the cause has been fixed.
            _ if failure.is_some_and(|failure| failure.class == FailureClass::Transient) => {
                for scope in [STORE, prefix(key)] {
                    if let Some(circuit) = circuits.get_mut(scope) {
                        circuit.release_probe();
                    }
                }
                false
            }
            _ => {
                let was_open = reset(&mut circuits, STORE);
                reset(&mut circuits, prefix(key)) || was_open
            }
        };
        drop(circuits);
        if was_open || affected != Scope::Object {
            self.changed.notify_waiters();
        }
    }
}

impl Circuit {
    /// Records a denied object.
    fn deny(&mut self, key: &ObjectKey, failure: &Failure, now: Instant) {
        if self.open.is_some() {
            self.trip(failure, now);
            return;
        }
        if !self.denied.contains(key) {
            self.denied.push(key.clone());
        }
        if self.denied.len() >= MAX_DENIED {
            self.denied.clear();
            self.trip(failure, now);
        }
    }

    /// Opens the circuit, or doubles its delay after a failed probe. Reads that began before it
    /// opened change nothing.
    fn trip(&mut self, failure: &Failure, now: Instant) {
        if self.open.as_ref().is_some_and(|open| !open.is_probing) {
            return;
        }
        let mut backoff = match self.open.take() {
            Some(open) => open.backoff,
            None => Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
        };
        let delay = system::next_delay(&mut backoff, Jitter::Half);
        self.open = Some(OpenState {
            failure: failure.clone(),
            until: now.checked_add(delay).unwrap_or(now),
            backoff,
            is_probing: false,
        });
    }

    /// Releases the probe slot after an inconclusive probe.
    fn release_probe(&mut self) {
        if let Some(open) = &mut self.open {
            open.is_probing = false;
        }
    }
}

/// Closes a circuit and returns whether it was open.
fn reset(circuits: &mut HashMap<String, Circuit>, scope: &str) -> bool {
    let circuit = circuits.remove(scope);
    circuit.is_some_and(|circuit| circuit.open.is_some())
}

fn prefix(key: &ObjectKey) -> &str {
    prefix_of(key.key())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use sizegate_ticket::{Digest, KeyLayout, Namespace, ObjectForm};

    use super::*;

    fn key(topic: &str, n: u8) -> ObjectKey {
        let namespace = Namespace::new("s3://b", "c");
        namespace.key_for_value(
            topic,
            KeyLayout::Content,
            ObjectForm::Plain,
            &Digest::of(&[n]),
            SystemTime::UNIX_EPOCH,
        )
    }

    fn failure(code: &str) -> Failure {
        Failure::new(FailureClass::Config, code, "x")
    }

    #[tokio::test]
    async fn a_missing_bucket_opens_the_circuit_and_allows_one_probe_at_a_time() {
        let breaker = CircuitBreaker::default();
        let now = Instant::now();
        assert_eq!(breaker.check(&key("a", 1), now), None);
        breaker.record(&key("a", 1), Some(&failure("NoSuchBucket")), now);
        for topic in ["a", "b"] {
            assert_eq!(
                breaker.check(&key(topic, 2), now).unwrap().code,
                "NoSuchBucket"
            );
        }
        breaker.changed(&key("b", 2)).await;
        let now = Instant::now();
        assert_eq!(breaker.check(&key("b", 2), now), None);
        assert!(
            breaker.check(&key("a", 1), now).is_some(),
            "only one probe may run at a time"
        );
        // The first probe fails and the second succeeds.
        breaker.record(&key("b", 2), Some(&failure("NoSuchBucket")), now);
        assert!(breaker.check(&key("b", 2), now).is_some());
        breaker.changed(&key("b", 2)).await;
        let now = Instant::now();
        assert_eq!(breaker.check(&key("b", 2), now), None);
        breaker.record(&key("b", 2), None, now);
        for topic in ["a", "b"] {
            assert_eq!(breaker.check(&key(topic, 3), now), None);
            assert_eq!(breaker.check(&key(topic, 3), now), None);
        }
    }

    #[test]
    fn a_paused_prefix_does_not_keep_the_probe_slot_of_the_store() {
        let breaker = CircuitBreaker::default();
        let mut now = Instant::now();
        for n in 0..20 {
            now += MAX_BACKOFF;
            assert_eq!(breaker.check(&key("a", n), now), None);
            breaker.record(&key("a", n), Some(&failure("AccessDenied")), now);
        }
        breaker.record(&key("b", 1), Some(&failure("InvalidAccessKeyId")), now);
        let later = now + 2 * INITIAL_BACKOFF;
        assert!(breaker.check(&key("a", 30), later).is_some());
        assert_eq!(breaker.check(&key("b", 2), later), None);
    }

    #[test]
    fn a_single_denied_object_does_not_open_the_prefix_circuit() {
        let breaker = CircuitBreaker::default();
        let now = Instant::now();
        let denied = failure("AccessDenied");
        for _ in 0..10 {
            breaker.record(&key("a", 1), Some(&denied), now);
            assert_eq!(breaker.check(&key("a", 2), now), None);
        }
        // A success resets the count of denied objects.
        breaker.record(&key("a", 2), Some(&denied), now);
        breaker.record(&key("a", 9), None, now);
        breaker.record(&key("a", 3), Some(&denied), now);
        breaker.record(&key("a", 4), Some(&denied), now);
        assert_eq!(breaker.check(&key("a", 5), now), None);
        breaker.record(&key("a", 5), Some(&denied), now);
        assert!(breaker.check(&key("a", 6), now).is_some());
        assert_eq!(
            breaker.check(&key("b", 6), now),
            None,
            "other topics are unaffected"
        );
    }

    #[test]
    fn per_object_errors_do_not_open_the_circuit_and_transient_errors_do_not_close_it() {
        let breaker = CircuitBreaker::default();
        let now = Instant::now();
        for code in ["InvalidObjectState", "KMS.DisabledException"] {
            breaker.record(&key("a", 1), Some(&failure(code)), now);
            assert_eq!(breaker.check(&key("a", 2), now), None, "{code}");
        }
        breaker.record(&key("a", 1), Some(&failure("InvalidAccessKeyId")), now);
        let slow = Failure::new(FailureClass::Transient, "SlowDown", "x");
        breaker.record(&key("a", 1), Some(&slow), now);
        assert!(breaker.check(&key("a", 2), now).is_some());
    }
}
