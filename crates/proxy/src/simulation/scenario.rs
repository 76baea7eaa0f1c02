//! Describes one run: the configuration, the clients, the brokers' faults and the operator's
//! actions.
//!
//! A scenario is plain data. The generator derives one from a seed, and scripted tests define one
//! explicitly.

pub(super) mod claims;
pub(super) mod lifetimes;

use std::fmt;
use std::ops::RangeInclusive;

use sizegate_protocol::error_code::{
    NOT_ENOUGH_REPLICAS_AFTER_APPEND, NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT,
    UNKNOWN_TOPIC_OR_PARTITION,
};
use sizegate_protocol::vocabulary::Codec;

use self::claims::{ClaimPlan, ConsumerPlan, OFFLOADED_TOPICS, THRESHOLD_BYTES};
use self::lifetimes::{LifetimePlan, MEMBERS};
use super::network::Path;
use super::rules::Rules;
use super::time::{Time, seconds};

pub(super) const KIB: usize = 1024;
pub(super) const MIB: usize = 1024 * KIB;

/// The time by which every fault and every quota has ended.
pub(super) const FAULTS_END: Time = 60_000;

/// The number of a producer's batches among which a partition recognises a duplicate: Kafka's
/// `NUM_BATCHES_TO_RETAIN`.
pub(super) const RETAINED_BATCHES: usize = 5;

/// The errors with which Kafka's `DelayedProduce` can end a batch that the leader has appended: the
/// replicas are late or too few, or the broker has lost the leadership, the log directory or the
/// partition meanwhile.
pub(super) const ERRORS_AFTER_APPEND: [i16; 5] = [
    REQUEST_TIMED_OUT,
    NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    NOT_LEADER_OR_FOLLOWER,
    KAFKA_STORAGE_ERROR,
    UNKNOWN_TOPIC_OR_PARTITION,
];
const KAFKA_STORAGE_ERROR: i16 = 56;

/// A topic to which clients produce. Each has a side topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Topic {
    pub name: &'static str,
    pub max_message_bytes: usize,
    /// The topic's `compression.type`, or `None` for `producer`.
    pub codec: Option<Codec>,
}

pub(super) const ORDERS: Topic = Topic {
    name: "orders",
    max_message_bytes: MIB + 12,
    codec: None,
};
pub(super) const LOGS: Topic = Topic {
    name: "logs",
    max_message_bytes: 24 * MIB,
    codec: None,
};
pub(super) const METRICS: Topic = Topic {
    name: "metrics",
    max_message_bytes: 24 * MIB,
    codec: None,
};
pub(super) const TOPICS: [Topic; 3] = [ORDERS, LOGS, METRICS];

pub(super) const EVENTS: Topic = Topic {
    name: "events",
    max_message_bytes: 64 * KIB,
    codec: Some(Codec::Lz4),
};
pub(super) const AUDIT: Topic = Topic {
    name: "audit",
    max_message_bytes: 64 * KIB,
    codec: Some(Codec::None),
};
/// The topics for which the broker recompresses each batch and then checks its size again.
pub(super) const RECOMPRESSING_TOPICS: [Topic; 2] = [EVENTS, AUDIT];

/// The number of partitions of each topic. Partition `p` belongs to group `p % brokers`. The
/// partitions of a group always have the same leader, so a client that uses one group needs one
/// connection.
pub(super) const PARTITIONS: usize = 12;

#[derive(Debug, Clone)]
pub(super) struct Scenario {
    pub memory_limit_mib: Option<usize>,
    pub rules: Rules,
    pub brokers: usize,
    /// The path from the proxy to the brokers.
    pub broker_path: Path,
    /// The brokers' `socket.request.max.bytes`.
    pub max_request_bytes: usize,
    pub clients: Vec<ClientPlan>,
    pub faults: Vec<Fault>,
    /// The operator's actions, in chronological order.
    pub operations: Vec<(Time, Operation)>,
    /// The claim check, if the proxy has one. The brokers then serve what was produced.
    pub claims: Option<ClaimPlan>,
    pub lifetimes: LifetimePlan,
}

impl Scenario {
    /// Returns a scenario with a 128 MiB proxy, no rules, no clients and two healthy brokers.
    pub(super) fn sidecar() -> Self {
        Self {
            memory_limit_mib: Some(128),
            rules: Rules::default(),
            brokers: 2,
            broker_path: Path::LOCAL,
            max_request_bytes: 100 * MIB,
            clients: Vec::new(),
            faults: Vec::new(),
            operations: Vec::new(),
            claims: None,
            lifetimes: LifetimePlan::default(),
        }
    }

    /// Returns the time by which every client must have finished. It allows several request
    /// timeouts after the last fault.
    pub(super) fn deadline(&self) -> Time {
        self.claims
            .as_ref()
            .map_or(FAULTS_END + 120_000, ClaimPlan::deadline)
    }

    /// Returns the time at which the last broker joins the cluster, unless it is there from the
    /// start.
    pub(super) fn joins_at(&self) -> Option<Time> {
        let mut operations = self.operations.iter();
        let (at, _) = operations.find(|(_, it)| matches!(it, Operation::JoinBroker(_)))?;
        Some(*at)
    }

    /// Returns the initial rules, followed by those of each reload.
    pub(super) fn all_rules(&self) -> impl Iterator<Item = &Rules> {
        let reloaded = self
            .operations
            .iter()
            .filter_map(|(_, operation)| match operation {
                Operation::Reload(rules) => Some(rules),
                Operation::JoinBroker(_) | Operation::Restart { .. } => None,
            });
        std::iter::once(&self.rules).chain(reloaded)
    }

    /// Returns whether a batch is too small to exceed any limit of this run, regardless of the mode
    /// and the action.
    pub(super) fn is_within_limits(&self, batch: &BatchPlan) -> bool {
        /// A size that the brokers and the proxy can handle in every scenario. It is below both
        /// `socket.request.max.bytes` and the proxy's ceiling.
        const MAX_BYTES: usize = 4 * MIB;
        batch.max_bytes() <= batch.topic.max_message_bytes.min(MAX_BYTES)
            && self.all_rules().all(|rules| rules.allow(batch))
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = self
            .memory_limit_mib
            .map_or("none".to_owned(), |mib| format!("{mib}MiB"));
        let brokers = self.brokers;
        let max_mib = self.max_request_bytes / MIB;
        writeln!(
            f,
            "memory.limit: {limit}, {brokers} brokers that accept requests of {max_mib} MiB"
        )?;
        write!(f, "{}", self.rules)?;
        self.claims.iter().try_for_each(|claims| claims.fmt(f))?;
        self.lifetimes.fmt(f)?;
        let mut first = 0;
        for same in self.clients.chunk_by(|a, b| a.to_string() == b.to_string()) {
            writeln!(f, "clients {first}-{}: {}", first + same.len() - 1, same[0])?;
            first += same.len();
        }
        Ok(())
    }
}

#[derive(Debug, Clone)]
pub(super) enum Operation {
    Reload(Rules),
    /// Lets the last broker join the cluster, and gives the proxy's later connections this path.
    JoinBroker(Path),
    /// Drains the proxy, and starts a new one when it has stopped.
    Restart {
        drain_timeout_ms: u64,
    },
}

/// A fault of one broker.
#[derive(Debug, Clone)]
pub(super) struct Fault {
    pub broker: usize,
    pub kind: FaultKind,
    pub period: RangeInclusive<Time>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FaultKind {
    /// Each Produce, Fetch and ShareFetch request takes `delay_ms` longer.
    Slow { delay_ms: u64 },
    /// Every batch gets `NOT_ENOUGH_REPLICAS (19)`, and is not stored.
    Errors,
    /// Every batch is stored, and then gets this error, which is one of [`ERRORS_AFTER_APPEND`].
    ErrorsAfterAppend { code: i16 },
    /// DescribeConfigs fails with `REQUEST_TIMED_OUT (7)`.
    NoConfigs,
    /// Each DescribeConfigs request takes `delay_ms`.
    SlowConfigs { delay_ms: u64 },
    /// The next broker becomes the leader of this broker's partitions.
    MoveLeaders,
    /// New connections are refused.
    Refuse,
    /// The process dies: its connections are closed, and new ones are refused.
    Kill,
    /// The host dies: its connections stay silent forever, and new ones get no answer during the
    /// period.
    Silence,
}

impl FaultKind {
    /// Returns a fault that fails every batch. Any `variant` selects one of the errors after the
    /// append.
    pub(super) const fn errors(after_append: bool, variant: u64) -> Self {
        if after_append {
            let code = ERRORS_AFTER_APPEND[variant as usize % ERRORS_AFTER_APPEND.len()];
            Self::ErrorsAfterAppend { code }
        } else {
            Self::Errors
        }
    }

    pub(super) const fn affects_only_configs(self) -> bool {
        matches!(self, Self::NoConfigs | Self::SlowConfigs { .. })
    }

    pub(super) const fn loses_connections(self) -> bool {
        matches!(self, Self::Kill | Self::Silence)
    }
}

/// A client, which uses one connection at a time.
#[derive(Debug, Clone)]
pub(super) struct ClientPlan {
    pub connects_at: Time,
    /// The group of partitions that the client uses.
    pub group: usize,
    pub acks: Acks,
    pub produce_version: i16,
    pub max_in_flight: usize,
    /// The `timeout_ms` of the client's Produce requests.
    pub timeout_ms: i32,
    /// Whether the client's Produce requests repeat the topic for each partition, and also list
    /// topics without partitions.
    pub has_odd_requests: bool,
    pub path: Path,
    pub service: Service,
    pub habit: Habit,
    /// The requests in order, each with the earliest time at which it is sent.
    pub requests: Vec<(Time, RequestPlan)>,
    /// The plan of a client that reads what was produced. Such a client has no planned requests.
    pub consumer: Option<ConsumerPlan>,
}

impl ClientPlan {
    /// Returns a healthy client that connects just before its first request.
    pub(super) fn healthy(requests: Vec<(Time, RequestPlan)>) -> Self {
        Self {
            connects_at: requests.first().map_or(0, |(at, _)| at.saturating_sub(100)),
            group: 0,
            acks: Acks::All,
            produce_version: 9,
            max_in_flight: 5,
            timeout_ms: 30_000,
            has_odd_requests: false,
            path: Path::LOCAL,
            service: Service::Normal,
            habit: Habit::None,
            requests,
            consumer: None,
        }
    }

    pub(super) fn consumer(connects_at: Time, consumer: ConsumerPlan) -> Self {
        Self {
            connects_at,
            consumer: Some(consumer),
            ..Self::healthy(Vec::new())
        }
    }

    /// Returns whether the client has a local link, does not misbehave, and is neither delayed nor
    /// throttled by the brokers.
    pub(super) fn is_healthy(&self) -> bool {
        self.path == Path::LOCAL && self.service == Service::Normal && self.habit == Habit::None
    }
}

impl fmt::Display for ClientPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(consumer) = &self.consumer {
            return write!(f, "from {}, {consumer}", seconds(self.connects_at));
        }
        let sizes = self.requests.iter().map(|(_, request)| request.bytes());
        let count = self.requests.len();
        let max_kb = sizes.max().unwrap_or(0).div_ceil(1000);
        write!(
            f,
            "acks {:?}, {count} requests of up to {max_kb} kB",
            self.acks
        )?;
        if let Some(rate) = self.path.bytes_per_second {
            write!(f, ", a link of {rate} bytes/s")?;
        }
        write!(
            f,
            ", delay {}, service {:?}, habit {:?}",
            seconds(self.path.delay_ms),
            self.service,
            self.habit
        )
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Acks {
    None,
    Leader,
    All,
    /// An idempotent producer, which uses `acks=all` and sequence numbers.
    Idempotent,
}

/// The way in which the brokers treat one client's Produce and Fetch requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    Normal,
    /// The broker processes requests at this rate, so a larger request gets a later response.
    Slow {
        bytes_per_second: usize,
    },
    /// A request is answered at once, and the connection is then muted for the announced throttle
    /// time.
    Quota {
        bytes_per_second: usize,
    },
}

/// The way in which a client misbehaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Habit {
    None,
    /// Stops writing once, after this many bytes of requests.
    Pause {
        after_bytes: usize,
        duration_ms: u64,
    },
    StopReading {
        at: Time,
        duration_ms: u64,
    },
    /// Sends its next request after each response, and then reads nothing while it processes the
    /// records.
    Prefetch {
        processing_ms: u64,
    },
    /// Uses this request timeout until it has timed out twice.
    GiveUp {
        timeout_ms: u64,
    },
    Vanish {
        at: Time,
        exit: Exit,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exit {
    Close,
    Reset,
    /// The client's host dies.
    Silence,
}

#[derive(Debug, Clone)]
pub(super) enum RequestPlan {
    /// A Produce request. Each batch is for a different partition, and the batches of one topic are
    /// adjacent.
    Produce(Vec<BatchPlan>),
    Fetch {
        max_bytes: usize,
    },
    /// A request that the broker holds until the other members have joined.
    JoinGroup {
        held_ms: u64,
    },
}

impl RequestPlan {
    /// Returns the size of the values that the request sends or asks for.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Produce(batches) => batches.iter().map(BatchPlan::value_bytes).sum(),
            Self::Fetch { max_bytes } => *max_bytes,
            Self::JoinGroup { .. } => 0,
        }
    }

    pub(super) fn batches(&self) -> &[BatchPlan] {
        match self {
            Self::Produce(batches) => batches,
            Self::Fetch { .. } | Self::JoinGroup { .. } => &[],
        }
    }

    pub(super) fn may_be_offloaded(&self) -> bool {
        self.batches().iter().any(BatchPlan::may_be_offloaded)
    }

    pub(super) const fn is_produce(&self) -> bool {
        matches!(self, Self::Produce(_))
    }
}

#[derive(Debug, Clone)]
pub(super) struct BatchPlan {
    pub topic: Topic,
    pub partition: usize,
    pub codec: Codec,
    pub is_compressible: bool,
    /// The size of each record's value.
    pub values: Vec<usize>,
}

impl BatchPlan {
    /// An upper bound on the framing of one record.
    pub(super) const RECORD_OVERHEAD_BYTES: usize = 20;

    pub(super) fn value_bytes(&self) -> usize {
        self.values.iter().sum()
    }

    /// Returns whether a rule may offload one of the batch's values.
    pub(super) fn may_be_offloaded(&self) -> bool {
        (OFFLOADED_TOPICS.contains(&self.topic) || MEMBERS.contains(&self.topic))
            && self.values.iter().any(|bytes| *bytes > THRESHOLD_BYTES)
    }

    /// Returns an upper bound on the batch's size, before or after compression.
    pub(super) fn max_bytes(&self) -> usize {
        let bytes = self.value_bytes() + self.values.len() * Self::RECORD_OVERHEAD_BYTES;
        bytes + bytes / 100 + 128
    }
}
