//! Records what the store, the brokers, the consumers and the operator observe of the claim check.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use crate::simulation::records::RecordId;
use crate::simulation::scenario::claims::DamageKind;
use crate::simulation::time::Time;

/// A topic's name and a partition's index.
pub(in crate::simulation) type Partition = (String, usize);

/// The place of a stored record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::simulation) struct Position {
    pub partition: Partition,
    pub offset: i64,
}

impl Position {
    pub(in crate::simulation) fn new(partition: &Partition, offset: i64) -> Self {
        Self {
            partition: partition.clone(),
            offset,
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}-{} at offset {}",
            self.partition.0, self.partition.1, self.offset
        )
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::simulation) struct ClaimHistory {
    /// The tickets that clients' requests have brought to a broker, whether or not they were
    /// stored.
    pub forwarded: Vec<ForwardedTicket>,
    /// The path of each stored ticket's object.
    pub tickets: BTreeMap<Position, String>,
    /// The successful requests for each object's path.
    pub calls: BTreeMap<String, Vec<StoreCall>>,
    /// The start of each GET and HEAD request, whatever its outcome.
    pub reads: Vec<Time>,
    pub damages: Vec<DamagedObject>,
    /// The records that have a copy in their fallback topic, each with the time at which the proxy
    /// could first know that: a broker acknowledged the copy, or returned it to the proxy.
    pub fallbacks: BTreeMap<Position, Time>,
    /// The consumers' requests for records, by attempt.
    pub polls: BTreeMap<usize, Poll>,
    /// The records that brokers have locked for each share group.
    pub shared: BTreeMap<(usize, Position), SharedRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::simulation) struct ForwardedTicket {
    pub attempt: usize,
    pub path: String,
    pub at: Time,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::simulation) struct StoreCall {
    pub method: Method,
    /// The period from the request until its response.
    pub period: RangeInclusive<Time>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::simulation) enum Method {
    Put,
    Head,
    Get,
    Delete,
    List,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::simulation) struct DamagedObject {
    pub path: String,
    pub kind: DamageKind,
    /// The period of the damage. Only an erasure takes time.
    pub period: RangeInclusive<Time>,
}

/// A Fetch or ShareFetch request, and its response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::simulation) struct Poll {
    /// The time since the connection's previous response, or 0 for its first request.
    pub absence_ms: u64,
    /// For Fetch, the offset that was requested from each partition, and that partition's end at
    /// the time.
    pub wanted: Vec<(Position, i64)>,
    /// The time at which the broker responded.
    pub released_at: Time,
    /// The offsets that the consumer has moved past or must acknowledge, in the order of the
    /// response.
    pub receipts: Vec<(Position, Receipt)>,
}

/// The content that a consumer has received for an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::simulation) enum Receipt {
    /// Exactly the record that a producer sent.
    Record(RecordId),
    /// A record that no producer sent, such as a ticket.
    Foreign,
    Nothing,
}

/// A record that a share group has acquired.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::simulation) struct SharedRecord {
    /// The attempts that have acquired it and count as deliveries.
    pub deliveries: Vec<usize>,
    /// The time at which the broker gave the record up after its last delivery.
    pub archived_at: Option<Time>,
    pub is_acknowledged: bool,
}

impl SharedRecord {
    pub(in crate::simulation) const fn is_finished(&self) -> bool {
        self.is_acknowledged || self.archived_at.is_some()
    }
}
