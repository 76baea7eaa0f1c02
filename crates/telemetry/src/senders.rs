//! Remembers the clients that have sent a topic's largest records.
//!
//! Invariant: a topic has at most [`MAX_SENDERS`] entries, with names of bounded length.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use serde::Serialize;
use sizegate_protocol::text::as_rfc3339;

use crate::refusal_entry::{MAX_FIELD_BYTES, truncate_in_place};

/// The size from which a record's sender is listed. This is Java's default `batch.size`, below
/// which no record limit is suggested.
pub const MIN_SENDER_BYTES: u64 = 16 * 1024;
const MAX_SENDERS: usize = 5;
/// The age at which an entry expires.
const MAX_AGE: Duration = Duration::from_hours(24);

/// A client and its largest record. The fields have the same names as in a refusal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Sender {
    /// The client id.
    pub client_id: String,
    /// The authenticated user, if known.
    pub principal: Option<String>,
    /// The client library, `name/version`.
    pub software: String,
    /// The client's address.
    pub address: String,
    /// The size of the record as it was sent, before compression.
    pub size_bytes: u64,
    /// Whether `size_bytes` is a lower bound.
    pub at_least: bool,
    /// The time at which the record arrived.
    #[serde(serialize_with = "as_rfc3339")]
    pub at: SystemTime,
}

impl Sender {
    /// Returns the principal, and the client id without the suffixes that tell an application's
    /// instances apart. Otherwise, the pods of one application would take every place.
    fn application(&self) -> (Option<&str>, &str) {
        let id = self.client_id.as_str();
        let has_digit = |part: &str| part.contains(|c: char| c.is_ascii_digit());
        let stem = id.match_indices(['-', '_']).find_map(|(at, _)| {
            let (stem, rest) = id.split_at_checked(at)?;
            rest.split(['-', '_'])
                .nth(1)
                .is_some_and(has_digit)
                .then_some(stem)
        });
        (self.principal.as_deref(), stem.unwrap_or(id))
    }

    fn is_expired(&self, now: SystemTime) -> bool {
        now.duration_since(self.at).is_ok_and(|age| age >= MAX_AGE)
    }
}

/// The senders of one topic, largest first. Senders of equal size are ordered newest first.
#[derive(Debug, Default)]
pub(crate) struct Senders(Mutex<Vec<Sender>>);

impl Senders {
    /// Adds a sender. If the list is full, it evicts the smallest entry whose application also has
    /// a larger one, or else the smallest entry. Takes a lock.
    pub(crate) fn add(&self, mut sender: Sender) {
        let names = [&mut sender.client_id, &mut sender.software];
        for name in names.into_iter().chain(&mut sender.principal) {
            truncate_in_place(name, MAX_FIELD_BYTES);
        }
        let mut senders = self.0.lock();
        senders.retain(|known| !known.is_expired(sender.at));
        match senders.iter_mut().find(|known| {
            (&known.principal, &known.client_id) == (&sender.principal, &sender.client_id)
        }) {
            Some(known) if known.size_bytes > sender.size_bytes => return,
            Some(known) => *known = sender,
            None => senders.push(sender),
        }
        senders.sort_by_key(|known| Reverse((known.size_bytes, known.at)));
        if senders.len() > MAX_SENDERS {
            let applications = Vec::from_iter(senders.iter().map(Sender::application));
            let mut places = applications.iter().enumerate();
            let repeated = places
                .rposition(|(at, it)| applications.iter().take(at).any(|larger| larger == it));
            senders.remove(repeated.unwrap_or(MAX_SENDERS));
        }
    }

    pub(crate) fn list(&self, now: SystemTime) -> Vec<Sender> {
        let mut senders = self.0.lock();
        senders.retain(|known| !known.is_expired(now));
        senders.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: SystemTime = SystemTime::UNIX_EPOCH;

    fn sender(client_id: &str, size_bytes: u64) -> Sender {
        Sender {
            client_id: client_id.to_owned(),
            principal: None,
            software: String::new(),
            address: String::new(),
            size_bytes,
            at_least: false,
            at: START,
        }
    }

    fn ids(senders: &Senders, now: SystemTime) -> Vec<String> {
        Vec::from_iter(senders.list(now).into_iter().map(|it| it.client_id))
    }

    #[test]
    fn the_five_clients_with_the_largest_records_are_listed_largest_first() {
        let senders = Senders::default();
        for (id, bytes) in [
            ("a", 3),
            ("b", 7),
            ("c", 1),
            ("d", 5),
            ("e", 4),
            ("f", 6),
            ("g", 2),
            ("b", 1),
            ("a", 9),
        ] {
            senders.add(sender(id, bytes));
        }
        assert_eq!(ids(&senders, START), ["a", "b", "f", "d", "e"]);
    }

    #[test]
    fn a_second_instance_of_an_application_is_evicted_only_from_a_full_list() {
        for (first, second, is_shared) in [
            ("checkout-7d9f-x2kqp", "checkout-55c1-bqzzt", true),
            ("checkout", "checkout-1", true),
            ("s3-sink-0", "s3-sink-1", true),
            ("s3-sink-0", "s3-source-0", false),
            ("checkout-api", "checkout-web", false),
            ("app1", "app2", false),
            ("capture_1", "capture_2", true),
            ("заказы-1", "заказы-2", true),
        ] {
            let senders = Senders::default();
            for (id, bytes) in [(first, 8), (second, 9), ("x", 3), ("y", 2), ("z", 1)] {
                senders.add(sender(id, bytes));
            }
            assert_eq!(ids(&senders, START), [second, first, "x", "y", "z"]);
            senders.add(sender("new", 4));
            let expected = if is_shared {
                [second, "new", "x", "y", "z"]
            } else {
                [second, first, "new", "x", "y"]
            };
            assert_eq!(ids(&senders, START), expected);
        }
    }

    #[test]
    fn the_newer_of_two_senders_of_one_size_stays() {
        for stem in ["job-", "job"] {
            let senders = Senders::default();
            for n in 0..7 {
                senders.add(Sender {
                    at: START + Duration::from_secs(n),
                    ..sender(&format!("{stem}{n}"), 9)
                });
            }
            let newest = [6, 5, 4, 3, 2].map(|n| format!("{stem}{n}"));
            assert_eq!(ids(&senders, START), newest);
        }
    }

    #[test]
    fn different_principals_never_share_a_place() {
        let senders = Senders::default();
        for principal in [None, Some("alice"), Some("bob")] {
            senders.add(Sender {
                principal: principal.map(str::to_owned),
                ..sender("producer-1", 1)
            });
        }
        assert_eq!(senders.list(START).len(), 3);
    }

    #[test]
    fn an_entry_expires_after_a_day_and_makes_room_for_a_smaller_record() {
        let senders = Senders::default();
        let day = Duration::from_hours(24);
        senders.add(sender("app-1", 9));
        assert_eq!(
            ids(&senders, START + day - Duration::from_secs(1)),
            ["app-1"]
        );
        senders.add(Sender {
            at: START + day,
            ..sender("app-2", 1)
        });
        assert_eq!(ids(&senders, START + day), ["app-2"]);
        assert!(senders.list(START + 2 * day).is_empty());
    }

    #[test]
    fn long_names_are_truncated() {
        let senders = Senders::default();
        senders.add(Sender {
            principal: Some("é".repeat(9_000)),
            ..sender(&"é".repeat(9_000), 1)
        });
        let [kept] = &senders.list(START)[..] else {
            panic!()
        };
        assert_eq!(
            (kept.client_id.len(), kept.principal.as_ref().unwrap().len()),
            (256, 256)
        );
    }
}
