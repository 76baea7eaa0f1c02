//! Stores observations that cause no refusal. The API lists them by client and topic. The log
//! reports the first occurrence immediately and repeats as one count per minute.
//!
//! Invariant: at most [`MAX_ENTRIES`] observations of each kind are stored, each of bounded size,
//! and at most as many lines are logged between two summaries. Every observation is either logged
//! or counted in a summary.

use std::collections::HashMap;
use std::hash::Hash;
use std::mem;
use std::time::SystemTime;

use parking_lot::Mutex;
use serde::Serialize;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::text::{as_rfc3339, first_bytes};

/// The maximum number of observations stored per kind. The least recently seen is evicted first.
pub(crate) const MAX_ENTRIES: usize = 200;
/// The maximum length of a string that a client supplies.
const MAX_STRING_BYTES: usize = 128;

/// An event that is worth reporting but causes no refusal.
pub trait Observation: Clone + Serialize {
    /// The identity of an observation. Observations with equal keys are repeats.
    type Key: Clone + Eq + Hash;

    /// Returns the key.
    fn key(&self) -> Self::Key;

    /// Merges a repeat into this observation.
    fn again(&mut self, newer: Self);

    /// Logs the observation. `more` is 0 for the first occurrence, and otherwise the number of
    /// repeats since the last line.
    fn log(&self, more: u64);

    /// Logs the number of observations that did not get their own line.
    fn log_rest(count: u64);
}

/// The most recent observations of one kind.
pub struct Observations<S: Observation> {
    table: Mutex<ObservationTable<S>>,
}

struct ObservationTable<S: Observation> {
    entries: HashMap<S::Key, Entry<S>>,
    /// A counter of observations, which orders the entries by recency.
    sequence: u64,
    /// The number of lines logged since the last summary.
    logged: usize,
    /// Observations that were neither logged nor counted in a surviving entry.
    overflow: u64,
}

#[derive(Debug)]
struct Entry<S> {
    seen: ObservationEntry<S>,
    sequence: u64,
    /// Repeats since the last line.
    more: u64,
    /// Whether a line was logged less than two summaries ago.
    is_logged: bool,
}

/// An observation with its count and times.
#[derive(Debug, Clone, Serialize)]
pub struct ObservationEntry<S> {
    /// The latest state of the observation.
    #[serde(flatten)]
    pub observation: S,
    /// The number of occurrences.
    pub count: u64,
    /// The time of the first occurrence.
    #[serde(serialize_with = "as_rfc3339")]
    pub first_at: SystemTime,
    /// The time of the last occurrence.
    #[serde(serialize_with = "as_rfc3339")]
    pub last_at: SystemTime,
}

impl<S: Observation> std::fmt::Debug for Observations<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Observations").finish_non_exhaustive()
    }
}

impl<S: Observation> Default for Observations<S> {
    fn default() -> Self {
        Self {
            table: Mutex::new(ObservationTable {
                entries: HashMap::new(),
                sequence: 0,
                logged: 0,
                overflow: 0,
            }),
        }
    }
}

impl<S: Observation> Observations<S> {
    /// Stores an observation, and logs it unless it was logged recently.
    pub fn record(&self, observation: S) {
        if let Some(observation) = self.store(observation) {
            observation.log(0);
        }
    }

    /// Stores an observation without logging it. Returns it if its line is due.
    pub(crate) fn store(&self, observation: S) -> Option<S> {
        self.table.lock().add(observation, SystemTime::now())
    }

    /// Logs the repeats counted since the last call. An observation without repeats is logged
    /// immediately the next time it occurs.
    pub(crate) fn summarise(&self) {
        let mut lines = Vec::new();
        let overflow = {
            let mut table = self.table.lock();
            for entry in table.entries.values_mut() {
                if entry.more > 0 {
                    lines.push((entry.seen.observation.clone(), mem::take(&mut entry.more)));
                } else {
                    entry.is_logged = false;
                }
            }
            table.logged = 0;
            mem::take(&mut table.overflow)
        };
        for (observation, more) in lines {
            observation.log(more);
        }
        if overflow > 0 {
            S::log_rest(overflow);
        }
    }

    /// Returns all stored observations, most recent first.
    pub fn view(&self) -> Vec<ObservationEntry<S>> {
        let table = self.table.lock();
        let mut entries: Vec<_> = table.entries.values().collect();
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.sequence));
        entries
            .into_iter()
            .map(|entry| entry.seen.clone())
            .collect()
    }
}

impl<S: Observation> ObservationTable<S> {
    /// Stores an observation and returns it if it should be logged now.
    fn add(&mut self, observation: S, at: SystemTime) -> Option<S> {
        self.sequence.increment();
        let key = observation.key();
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.sequence = self.sequence;
            entry.seen.count.increment();
            entry.seen.last_at = at;
            entry.seen.observation.again(observation);
            if entry.is_logged || self.logged >= MAX_ENTRIES {
                entry.is_logged = true;
                entry.more.increment();
                return None;
            }
            entry.is_logged = true;
            self.logged.increment();
            return Some(entry.seen.observation.clone());
        }
        if self.entries.len() >= MAX_ENTRIES {
            self.evict();
        }
        let is_logged = self.logged < MAX_ENTRIES;
        self.logged.increase_by(usize::from(is_logged));
        self.overflow.increase_by(u64::from(!is_logged));
        let entry = Entry {
            seen: ObservationEntry {
                observation: observation.clone(),
                count: 1,
                first_at: at,
                last_at: at,
            },
            sequence: self.sequence,
            more: 0,
            is_logged,
        };
        self.entries.insert(key, entry);
        is_logged.then_some(observation)
    }

    fn evict(&mut self) {
        let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.sequence);
        if let Some(key) = oldest.map(|(key, _)| key.clone()) {
            let unlogged = self.entries.remove(&key).map_or(0, |entry| entry.more);
            self.overflow.increase_by(unlogged);
        }
    }
}

/// Truncates a client-supplied string to [`MAX_STRING_BYTES`].
pub(crate) fn truncated(text: &str) -> String {
    first_bytes(text, MAX_STRING_BYTES).to_owned()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    thread_local! {
        static LINES: RefCell<Vec<(u32, u64)>> = const { RefCell::new(Vec::new()) };
    }

    #[derive(Debug, Clone, Serialize)]
    struct TestObservation {
        what: u32,
        largest: u64,
    }

    impl Observation for TestObservation {
        type Key = u32;

        fn key(&self) -> u32 {
            self.what
        }

        fn again(&mut self, newer: Self) {
            self.largest = self.largest.max(newer.largest);
        }

        fn log(&self, more: u64) {
            LINES.with_borrow_mut(|lines| lines.push((self.what, more)));
        }

        fn log_rest(count: u64) {
            LINES.with_borrow_mut(|lines| lines.push((u32::MAX, count)));
        }
    }

    fn see(observations: &Observations<TestObservation>, what: u32, largest: u64) {
        observations.record(TestObservation { what, largest });
    }

    fn lines() -> Vec<(u32, u64)> {
        LINES.take()
    }

    #[test]
    fn the_first_observation_is_logged_immediately_and_repeats_are_summarised() {
        let observations = Observations::default();
        for n in 0..100 {
            see(&observations, 1, n);
        }
        see(&observations, 2, 7);
        assert_eq!(lines(), [(1, 0), (2, 0)]);
        observations.summarise();
        assert_eq!(lines(), [(1, 99)]);
        see(&observations, 2, 7);
        assert_eq!(lines(), [(2, 0)], "key 2 had no repeats for a minute");
        see(&observations, 1, 7);
        assert_eq!(lines(), [], "key 1 was repeated within the last minute");
        observations.summarise();
        assert_eq!(lines(), [(1, 1)]);
    }

    #[test]
    fn the_view_lists_the_most_recent_observation_first_with_its_count() {
        let observations = Observations::default();
        for (what, largest) in [(1, 5), (2, 5), (1, 9), (1, 3)] {
            see(&observations, what, largest);
        }
        let view = serde_json::to_value(observations.view()).unwrap();
        assert_eq!(
            (&view[0]["what"], &view[0]["count"], &view[0]["largest"]),
            (&1.into(), &3.into(), &9.into())
        );
        assert_eq!(view[1]["what"], 2);
        assert!(view[0]["first_at"].is_string() && view[0]["last_at"].is_string());
    }

    #[test]
    fn stored_observations_are_bounded_and_the_overflow_is_still_counted() {
        let observations = Observations::default();
        see(&observations, 0, 1);
        see(&observations, 0, 1);
        for what in 1..10_000 {
            see(&observations, what, 1);
        }
        assert_eq!(observations.view().len(), MAX_ENTRIES);
        assert_eq!(lines().len(), MAX_ENTRIES);
        observations.summarise();
        assert_eq!(lines(), [(u32::MAX, 10_001 - MAX_ENTRIES as u64)]);
    }

    #[test]
    fn long_text_is_truncated_at_a_character_boundary() {
        assert_eq!(truncated(&"é".repeat(100)), "é".repeat(64));
    }
}
