//! Describes the claim check's part of a scenario: the store and its faults, the damage to objects,
//! and the consumers.

use std::fmt;
use std::ops::RangeInclusive;

use super::{KIB, MIB, Topic};
use crate::simulation::time::{Time, seconds};

pub(in crate::simulation) const SCANS: Topic = Topic {
    name: "scans",
    max_message_bytes: 24 * MIB,
    codec: None,
};
pub(in crate::simulation) const IMAGES: Topic = Topic {
    name: "images",
    ..SCANS
};
/// The topics that a rule may offload. Each has a fallback topic.
pub(in crate::simulation) const OFFLOADED_TOPICS: [Topic; 2] = [SCANS, IMAGES];

/// The usual action of their rules. Values up to its threshold are never offloaded.
pub(in crate::simulation) const OFFLOAD: &str = "offload, offload: {above: 4KiB}";
pub(in crate::simulation) const THRESHOLD_BYTES: usize = 4 * KIB;

/// The longest time for which a consumer is away between two requests.
pub(in crate::simulation) const MAX_ABSENCE_MS: u64 = 240_000;

#[derive(Debug, Clone)]
pub(in crate::simulation) struct ClaimPlan {
    /// `claim_check.grace`
    pub grace_ms: u64,
    /// The range of the time that a healthy store needs for one request.
    pub latency_ms: RangeInclusive<u64>,
    pub store_faults: Vec<StoreFault>,
    pub damages: Vec<Damage>,
    /// The brokers' `group.share.record.lock.duration.ms`.
    pub lock_ms: u64,
    /// The brokers' `group.share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// The time by which all faults have ended, and from which no consumer starts another absence.
    pub calm_at: Time,
}

impl ClaimPlan {
    /// Returns a plan with a fast and healthy store, and Kafka's default settings.
    pub(in crate::simulation) const fn healthy(calm_at: Time) -> Self {
        Self {
            grace_ms: 10_000,
            latency_ms: 20..=20,
            store_faults: Vec::new(),
            damages: Vec::new(),
            lock_ms: 30_000,
            delivery_limit: 5,
            calm_at,
        }
    }

    /// Returns the time by which every client must have finished. It allows for the last absence,
    /// and then for several request timeouts and locks.
    pub(in crate::simulation) const fn deadline(&self) -> Time {
        self.calm_at + MAX_ABSENCE_MS + 240_000
    }
}

impl fmt::Display for ClaimPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let grace = seconds(self.grace_ms);
        let lock = seconds(self.lock_ms);
        let calm = seconds(self.calm_at);
        writeln!(
            f,
            "a store with a latency of {:?} ms, grace {grace}, locks of {lock}, at most {} deliveries, calm from {calm}",
            self.latency_ms, self.delivery_limit
        )
    }
}

/// A fault of the requests that start during a period.
#[derive(Debug, Clone)]
pub(in crate::simulation) struct StoreFault {
    pub kind: StoreFaultKind,
    pub period: RangeInclusive<Time>,
    /// Limits the fault to one object: the index of its ticket among those that are stored, modulo
    /// their number.
    pub ticket: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::simulation) enum StoreFaultKind {
    Slow {
        latency_ms: u64,
    },
    /// A request is never answered, and has no effect.
    Hang,
    /// The connection breaks before a request has any effect.
    Fail,
    /// The connection breaks after a write has taken effect. Reads succeed.
    FailAfterWrite,
    /// The store denies all access.
    Deny,
}

/// The end of an offloaded value's object.
#[derive(Debug, Clone, Copy)]
pub(in crate::simulation) struct Damage {
    /// The earliest time. The damage waits until a ticket and its topic's marker are stored.
    pub at: Time,
    /// The index of the ticket among those that are stored by then, modulo their number.
    pub ticket: usize,
    pub kind: DamageKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::simulation) enum DamageKind {
    /// The operator erases the value.
    Erase,
    Lose,
    /// The object is lost, and the operator restores it after this time.
    LoseFor {
        duration_ms: u64,
    },
    /// One byte of the object changes.
    Corrupt,
    /// The object loses its last byte.
    Truncate,
}

/// A consumer that reads its partitions from their first offset to their end.
#[derive(Debug, Clone)]
pub(in crate::simulation) struct ConsumerPlan {
    /// The partitions, which all belong to the client's group of partitions.
    pub partitions: Vec<(Topic, usize)>,
    pub protocol: Protocol,
    /// The limit for a whole response.
    pub max_bytes: usize,
    /// The times for which the consumer is away after a response with records. It uses them in
    /// turn.
    pub absences_ms: Vec<u64>,
    /// The number of responses with records after which the consumer opens a new connection, until
    /// the run is calm.
    pub reconnects_after: Option<usize>,
}

#[derive(Debug, Clone, Copy)]
pub(in crate::simulation) enum Protocol {
    Fetch {
        version: i16,
        has_session: bool,
        partition_max_bytes: usize,
    },
    ShareFetch {
        group: usize,
        max_records: usize,
        /// Whether the consumer sends ShareAcknowledge, instead of acknowledging in its next
        /// ShareFetch.
        acknowledges_separately: bool,
    },
}

impl ConsumerPlan {
    pub(in crate::simulation) const fn share_group(&self) -> Option<usize> {
        match self.protocol {
            Protocol::Fetch { .. } => None,
            Protocol::ShareFetch { group, .. } => Some(group),
        }
    }
}

impl fmt::Display for ConsumerPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partitions = self
            .partitions
            .iter()
            .map(|(topic, index)| format!("{}-{index}", topic.name));
        write!(
            f,
            "reads {} with {:?} and at most {} bytes, is away for {:?} ms, reconnects after {:?}",
            Vec::from_iter(partitions).join(" "),
            self.protocol,
            self.max_bytes,
            self.absences_ms,
            self.reconnects_after
        )
    }
}
