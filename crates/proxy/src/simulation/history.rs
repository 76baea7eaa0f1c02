//! Records everything that the clients, the brokers and the operator observe during a run. The
//! checks use no other observations.
//!
//! Entries refer to each other by their indexes in the history's lists. An event's time is
//! [`NEVER`] until the event happens.

pub(super) mod claims;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::ops::{Range, RangeInclusive};

use self::claims::{ClaimHistory, Partition};
use super::network::{Connection, Exchange};
use super::records::RecordId;
use super::scenario::{BatchPlan, Scenario};
use super::time::{NEVER, Time, seconds};

#[derive(Debug, Clone, Default)]
pub(super) struct History {
    pub timeline: Vec<Event>,
    pub clients: Vec<Client>,
    pub requests: Vec<Request>,
    pub batches: Vec<Batch>,
    pub attempts: Vec<Attempt>,
    pub sessions: Vec<Session>,
    pub errors: Vec<BatchError>,
    /// The batches that brokers have appended or rejected, in chronological order.
    pub appends: Vec<Append>,
    /// The records of each partition, in offset order. Fallback topics are omitted.
    pub logs: BTreeMap<Partition, Vec<RecordId>>,
    pub claims: ClaimHistory,
    pub descriptions: Vec<Description>,
    pub drains: Vec<Drain>,
    /// The times at which the scenario's reloads took effect. A reload that is due during a drain
    /// waits until the drain ends.
    pub reloads: Vec<Time>,
    pub samples: Vec<Sample>,
    /// The size of the proxy's memory budget.
    pub budget_bytes: usize,
    /// The number of waits for memory, according to the proxy's metrics.
    pub memory_waits: u64,
    /// The number of refused batches, according to the proxy's metrics.
    pub reported_refusals: u64,
    /// The number of diverted records, according to the proxy's metrics.
    pub reported_copies: u64,
    /// The messages of the tasks that panicked. A peer panics when it receives something that
    /// Kafka's protocol forbids.
    pub panics: Vec<(Time, String)>,
}

impl History {
    /// Creates the initial history, which lists a scenario's clients, requests and batches.
    pub(super) fn new(scenario: &Scenario) -> Self {
        let mut history = Self::default();
        for (client, plan) in scenario.clients.iter().enumerate() {
            let first_request = history.requests.len();
            for (_, request) in &plan.requests {
                let first_batch = history.batches.len();
                history
                    .batches
                    .extend(request.batches().iter().map(|plan| Batch {
                        client,
                        plan: plan.clone(),
                        wire_bytes: 0,
                        attempts: Vec::new(),
                        error_code: None,
                    }));
                history.requests.push(Request {
                    batches: first_batch..history.batches.len(),
                    attempts: Vec::new(),
                    finished_at: NEVER,
                });
            }
            history.clients.push(Client {
                requests: first_request..history.requests.len(),
                finished_at: NEVER,
                lapses: Vec::new(),
                backoffs: Vec::new(),
                closed_by_broker_at: Vec::new(),
            });
        }
        history
    }

    /// Returns the offset after a partition's last record.
    pub(super) fn log_end(&self, partition: &Partition) -> i64 {
        self.logs.get(partition).map_or(0, Vec::len) as i64
    }
}

/// A line of the timeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Event {
    pub at: Time,
    /// The affected client, or `None` if the event concerns all clients.
    pub client: Option<usize>,
    pub text: String,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let client = self
            .client
            .map_or(String::new(), |client| format!("client {client}"));
        write!(f, "{:>10}  {client:10}  {}", seconds(self.at), self.text)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Client {
    pub requests: Range<usize>,
    pub finished_at: Time,
    /// The periods in which the client stopped writing or reading.
    pub lapses: Vec<RangeInclusive<Time>>,
    /// The periods in which the client waited before a retry.
    pub backoffs: Vec<Range<Time>>,
    /// The times at which a broker closed the client's connection because of a request.
    pub closed_by_broker_at: Vec<Time>,
}

/// A planned request.
#[derive(Debug, Clone)]
pub(super) struct Request {
    /// The batches of a Produce request.
    pub batches: Range<usize>,
    pub attempts: Vec<usize>,
    /// The time at which the client finished with the request. With `acks=0`, this is when the
    /// client wrote the last byte.
    pub finished_at: Time,
}

#[derive(Debug, Clone)]
pub(super) struct Batch {
    pub client: usize,
    pub plan: BatchPlan,
    pub wire_bytes: usize,
    pub attempts: Vec<usize>,
    /// The error code of the final response, which is 0 for an acknowledgement.
    pub error_code: Option<i16>,
}

/// A batch as a broker has received it: a client's whole batch, a part of one, or copies for a side
/// topic.
#[derive(Debug, Clone)]
pub(super) struct Append {
    pub at: Time,
    /// The client's attempt that carried the batch, or `None` for the proxy's own writes.
    pub attempt: Option<usize>,
    pub exchange: Exchange,
    pub records: Vec<RecordId>,
    /// Whether the batch was added to the log, which is possible despite an error.
    pub is_stored: bool,
    pub wire_bytes: usize,
    /// The broker's error code, which is 0 for an acknowledgement.
    pub error_code: i16,
}

/// A broker's answer with a topic's settings.
#[derive(Debug, Clone)]
pub(super) struct Description {
    pub topic: String,
    /// The period from the proxy's request until the answer.
    pub period: RangeInclusive<Time>,
}

/// An error that a client received for a batch.
#[derive(Debug, Clone)]
pub(super) struct BatchError {
    pub batch: usize,
    pub attempt: usize,
    pub code: i16,
    /// The error message, which is empty before Produce version 8.
    pub message: String,
}

/// One transmission of a request. Its index in the history is also its correlation id.
#[derive(Debug, Clone)]
pub(super) struct Attempt {
    pub client: usize,
    pub session: usize,
    /// The frame's byte range in the connection's stream.
    pub frame: Range<usize>,
    /// The decompressed size of the request's compressed batches.
    pub decompressed_bytes: usize,
    /// Whether the client expects a response. This is false only for a Produce request with
    /// `acks=0`.
    pub expects_response: bool,
    pub is_produce: bool,
    pub started_at: Time,
    pub written_at: Time,
    /// The total size of the complete frames that a broker has read for this attempt.
    pub forwarded_bytes: usize,
    /// The time at which a broker read the last frame of this attempt.
    pub forwarded_at: Time,
    pub answered_at: Time,
    /// Whether the response had an error for any partition.
    pub has_error: bool,
    /// The time for which the broker has muted the connection after the request.
    pub throttle_ms: u64,
}

impl Attempt {
    /// Returns an attempt that starts at `now` and expects a response.
    pub(super) const fn new(client: usize, session: usize, frame: Range<usize>, now: Time) -> Self {
        Self {
            client,
            session,
            frame,
            decompressed_bytes: 0,
            expects_response: true,
            is_produce: false,
            started_at: now,
            written_at: NEVER,
            forwarded_bytes: 0,
            forwarded_at: NEVER,
            answered_at: NEVER,
            has_error: false,
            throttle_ms: 0,
        }
    }
}

/// A client's connection to the proxy.
#[derive(Debug, Clone)]
pub(super) struct Session {
    pub client: usize,
    /// The target broker, or `None` for the bootstrap address.
    pub broker: Option<usize>,
    pub address: SocketAddr,
    pub connection: Connection,
    pub opened_at: Time,
    /// The time at which the client closed its socket.
    pub left_at: Time,
    /// Whether the client left because the proxy had ended the stream.
    pub was_disconnected: bool,
    /// The time at which the proxy reported the close.
    pub closed_at: Time,
    pub close_reason: &'static str,
}

impl Session {
    pub(super) const fn period(&self) -> RangeInclusive<Time> {
        self.opened_at..=self.closed_at
    }
}

#[derive(Debug, Clone)]
pub(super) struct Drain {
    /// The period from the shutdown signal until the proxy stopped.
    pub period: RangeInclusive<Time>,
    pub timeout_ms: u64,
}

/// The proxy's memory at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sample {
    pub at: Time,
    /// The bytes that the budget counts.
    pub held_bytes: usize,
    /// One entry for each non-empty socket of the proxy: its client, if known, and the number of
    /// buffered bytes.
    pub socket_bytes: Vec<(Option<usize>, usize)>,
    /// The number of open sockets that serve clients, on either side of the proxy.
    pub open_sockets: usize,
}

impl Sample {
    pub(super) fn total_bytes(&self) -> usize {
        self.held_bytes
            + self
                .socket_bytes
                .iter()
                .map(|(_, bytes)| bytes)
                .sum::<usize>()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.held_bytes == 0 && self.open_sockets == 0
    }
}
