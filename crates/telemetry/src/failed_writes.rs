//! Remembers the batches that failed because sizegate could not write to the object store or to a side topic.
//!
//! Invariant: there are at most [`MAX_ENTRIES`] entries, with texts of bounded length. The oldest is evicted first.

use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::text::first_bytes;

use crate::refusal_entry::MAX_FIELD_BYTES;

const MAX_ENTRIES: usize = 100;
const MAX_CAUSE_BYTES: usize = 512;

/// A place to which sizegate moves large records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// The claim check's stores.
    Store,
    /// The side topic of this name.
    SideTopic(Arc<str>),
}

/// The failed batches of one topic and client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedWrite {
    /// The place that could not be written to.
    pub destination: Destination,
    /// The topic of the batches.
    pub topic: Arc<str>,
    /// The client id.
    pub client_id: String,
    /// The cause of the last failure.
    pub cause: String,
    /// The number of batches.
    pub batches: u64,
    /// The time of the last failure.
    pub last_at: SystemTime,
    /// Whether no write to the destination has succeeded since.
    pub is_failing: bool,
}

/// The failed batches, oldest first.
#[derive(Debug, Default)]
pub struct FailedWrites(Mutex<Vec<FailedWrite>>);

impl FailedWrites {
    /// Counts a failed batch. `cause` must not contain a secret.
    pub fn failed(&self, destination: Destination, topic: &Arc<str>, client_id: &str, cause: &str) {
        let client_id = first_bytes(client_id, MAX_FIELD_BYTES);
        let mut entries = self.0.lock();
        let is_same = |it: &mut FailedWrite| {
            it.destination == destination && it.topic == *topic && it.client_id == client_id
        };
        let mut batches = entries
            .extract_if(.., is_same)
            .next()
            .map_or(0, |it| it.batches);
        batches.increment();
        if entries.len() >= MAX_ENTRIES {
            entries.remove(0);
        }
        entries.push(FailedWrite {
            destination,
            topic: Arc::clone(topic),
            client_id: client_id.to_owned(),
            cause: first_bytes(cause, MAX_CAUSE_BYTES).to_owned(),
            batches,
            last_at: SystemTime::now(),
            is_failing: true,
        });
    }

    /// Notes that a destination has taken a write.
    pub fn succeeded(&self, destination: &Destination) {
        for entry in self.0.lock().iter_mut() {
            entry.is_failing &= entry.destination != *destination;
        }
    }

    /// Returns the entries, newest first.
    pub fn list(&self) -> Vec<FailedWrite> {
        self.0.lock().iter().rev().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_success_ends_only_its_own_destinations_failures_and_keeps_their_counts() {
        let (writes, side) = (
            FailedWrites::default(),
            Destination::SideTopic("side".into()),
        );
        for destination in [Destination::Store, side.clone(), Destination::Store] {
            writes.failed(destination, &"orders".into(), "shop", "Timeout");
        }
        writes.succeeded(&Destination::Store);
        let states = writes
            .list()
            .into_iter()
            .map(|it| (it.destination, it.batches, it.is_failing));
        assert_eq!(
            Vec::from_iter(states),
            [(Destination::Store, 2, false), (side, 1, true)]
        );
    }

    #[test]
    fn the_oldest_of_too_many_clients_is_evicted() {
        let writes = FailedWrites::default();
        for n in 0..=MAX_ENTRIES {
            writes.failed(
                Destination::Store,
                &"orders".into(),
                &n.to_string(),
                "Timeout",
            );
        }
        let list = writes.list();
        assert_eq!(
            (list.len(), &*list.last().unwrap().client_id),
            (MAX_ENTRIES, "1")
        );
    }
}
