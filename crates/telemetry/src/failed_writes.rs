//! Records the batches that could not be offloaded or diverted because a [`Dependency`] failed.
//!
//! Invariant: there are at most [`MAX_ENTRIES`] entries, with texts of bounded length. The oldest
//! is evicted first.

use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::text::first_bytes;
use sizegate_protocol::vocabulary::{Dependency, StoreKind};

use crate::refusal_entry::MAX_FIELD_BYTES;

const MAX_ENTRIES: usize = 100;
pub(crate) const MAX_CAUSE_BYTES: usize = 512;

/// The way in which a [`Dependency`] has failed. It determines the advice, and when the failure
/// counts as resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// An object could not be written to this store.
    Store(StoreKind),
    /// A copy could not be written to this side topic.
    SideTopic(Arc<str>, SideTopicFault),
    /// The control plane has not read the settings of this topic.
    SettingsUnread(Arc<str>),
    /// sizegate had no memory for the batch.
    NoMemory,
}

/// The reason why a copy could not be written to a side topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SideTopicFault {
    /// The side topic does not exist.
    Missing,
    /// The side topic is compacted.
    Compacted,
    /// sizegate has no login with permission to write, or the broker has refused the write.
    Refused,
    /// The write was not acknowledged in time.
    Unavailable,
}

impl Fault {
    /// Returns the dependency that failed.
    pub fn dependency(&self) -> Dependency {
        match self {
            Self::Store(store) => Dependency::Store(*store),
            Self::SideTopic(name, _) => Dependency::SideTopic(Arc::clone(name)),
            Self::SettingsUnread(name) => Dependency::Settings(Arc::clone(name)),
            Self::NoMemory => Dependency::Memory,
        }
    }
}

/// A batch that has just failed.
#[derive(Debug)]
pub struct FailedBatch<'a> {
    /// The fault.
    pub fault: Fault,
    /// The error, which must not contain a secret.
    pub cause: &'a str,
    /// The batch's topic.
    pub topic: &'a Arc<str>,
    /// The client id.
    pub client_id: &'a str,
    /// The client library, `name/version`, or an empty string.
    pub software: &'a str,
    /// The error with which the batch is answered.
    pub error_code: i16,
}

/// The batches of one topic and client that failed because of the same dependency.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedWrite {
    /// The last fault.
    pub fault: Fault,
    /// The topic of the batches.
    pub topic: Arc<str>,
    /// The client id.
    pub client_id: String,
    /// The client library, `name/version`, or an empty string.
    pub software: String,
    /// The cause of the last failure.
    pub cause: String,
    /// The error with which the last batch was answered.
    pub error_code: i16,
    /// The number of batches.
    pub batches: u64,
    /// The time of the last failure.
    pub last_at: SystemTime,
    /// Whether a write to the dependency has succeeded since the last failure.
    pub has_succeeded: bool,
}

/// The failed batches, oldest first.
#[derive(Debug, Default)]
pub struct FailedWrites(Mutex<Vec<FailedWrite>>);

impl FailedWrites {
    /// Counts a failed batch.
    pub fn failed(&self, batch: FailedBatch<'_>) {
        let client_id = first_bytes(batch.client_id, MAX_FIELD_BYTES);
        let dependency = batch.fault.dependency();
        let mut entries = self.0.lock();
        let is_same = |it: &mut FailedWrite| {
            it.topic == *batch.topic
                && it.client_id == client_id
                && it.fault.dependency() == dependency
        };
        let previous = entries.extract_if(.., is_same).next();
        let mut batches = previous.map_or(0, |it| it.batches);
        batches.increment();
        if entries.len() >= MAX_ENTRIES {
            entries.remove(0);
        }
        entries.push(FailedWrite {
            fault: batch.fault,
            topic: Arc::clone(batch.topic),
            client_id: client_id.to_owned(),
            software: first_bytes(batch.software, MAX_FIELD_BYTES).to_owned(),
            cause: first_bytes(batch.cause, MAX_CAUSE_BYTES).to_owned(),
            error_code: batch.error_code,
            batches,
            last_at: SystemTime::now(),
            has_succeeded: false,
        });
    }

    /// Records a successful write to a store or a side topic. Each such write has also had memory.
    pub fn succeeded(&self, dependency: &Dependency) {
        for entry in self.0.lock().iter_mut() {
            entry.has_succeeded |=
                entry.fault == Fault::NoMemory || entry.fault.dependency() == *dependency;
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

    fn fail(writes: &FailedWrites, fault: Fault, client_id: &str) {
        writes.failed(FailedBatch {
            fault,
            cause: "Timeout",
            topic: &"orders".into(),
            client_id,
            software: "",
            error_code: 19,
        });
    }

    #[test]
    fn a_success_resolves_only_the_failures_of_its_dependency_and_keeps_their_counts() {
        let writes = FailedWrites::default();
        let main = Fault::Store(StoreKind::Age);
        let reference = Fault::Store(StoreKind::Reference);
        let side = Fault::SideTopic("side".into(), SideTopicFault::Missing);
        for fault in [&main, &side, &reference, &main] {
            fail(&writes, fault.clone(), "shop");
        }
        writes.succeeded(&main.dependency());
        let states = writes
            .list()
            .into_iter()
            .map(|it| (it.fault, it.batches, it.has_succeeded));
        assert_eq!(
            Vec::from_iter(states),
            [(main, 2, true), (reference, 1, false), (side, 1, false)]
        );
    }

    #[test]
    fn the_oldest_of_too_many_clients_is_evicted() {
        let writes = FailedWrites::default();
        for n in 0..=MAX_ENTRIES {
            fail(&writes, Fault::NoMemory, &n.to_string());
        }
        let list = writes.list();
        assert_eq!(
            (list.len(), &*list.last().unwrap().client_id),
            (MAX_ENTRIES, "1")
        );
    }
}
