//! Generates all of `explain`'s advice: each obstacle has a [`Cure`], and a [`Plan`] turns cures
//! into changes to paste.
//!
//! `draft` applies cures to a copy of the settings until the record passes. A pasted error has no
//! settings, so its cure goes straight into a plan. `plan` writes the changes, and `producer` those
//! for each client.
//!
//! Invariant: a raised value exceeds both the record's size and the limit that it replaces.

pub(super) mod draft;
mod plan;
mod producer;

use serde::Serialize;
use sizegate_protocol::vocabulary::{
    Codec, Gate, LIMITS, Limit, LimitSource, MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES,
    MemberLimit, SEGMENT_BYTES, labelled,
};

pub(super) use self::plan::Plan;
use super::memory::Ceiling;

/// The allowance for the rest of a request: a different client id, a transactional id, or batches
/// of other partitions.
pub(super) const REQUEST_MARGIN_BYTES: u64 = 1024;

/// One change to make.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Change {
    /// The place of the change: `brokers`, `topic`, `source_topic`, `config`, `rule`, `new_rule`,
    /// `rule_copy`, `family`, `member_producer`, `producer`, `members` or `consumer`.
    pub kind: &'static str,
    /// The topic, the rule, or the `main` of the family.
    pub name: Option<String>,
    /// The instruction.
    pub text: String,
    /// The command, settings or YAML to paste. Empty if the instruction is all there is.
    pub paste: String,
    #[serde(skip)]
    pub(super) step: Step,
}

impl Change {
    fn new(step: Step, kind: &'static str, name: Option<&str>, text: &str, paste: String) -> Self {
        Self {
            kind,
            name: name.map(str::to_owned),
            text: text.to_owned(),
            paste,
            step,
        }
    }
}

labelled! {
    /// A step of the `remedy` field.
    #[allow(unreachable_pub, reason = "the macro declares it")]
    Step {
        Client = "the client's error message",
        Topic = "the topic's limits",
        Broker = "the broker's default",
        Compression = "compression",
        /// The family's members. The label is released, although side topics are something else.
        Members = "side topics",
        Consumers = "consumers",
    }
}

labelled! {
    /// A size limit of a topic at the broker.
    #[allow(unreachable_pub, reason = "the macro declares it")]
    TopicKey {
        Decompressed = MAX_DECOMPRESSED_MESSAGE_BYTES,
        Message = MAX_MESSAGE_BYTES,
        Segment = SEGMENT_BYTES,
    }
}

/// A setting to raise. The order is that of the changes: a rule bounds the changes of its topics,
/// and the producer sends the record only when every other party is ready.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// A setting in the brokers' `server.properties`.
    Brokers(&'static str),
    Frame,
    Budget,
    MemoryLimit,
    Rule(String, RuleKey),
    /// A limit in whichever rule applies to this topic.
    RuleFor(String, RuleKey),
    /// A limit in a rule for this topic alone, in place of its room for dead letters.
    OwnRule(String, RuleKey),
    /// The limit of a side topic that must be created.
    NewTopic(String),
    Topic(String, TopicKey),
    /// The limit of the producer that writes this main topic's dead letters.
    Writer(String),
    /// The producer's limit for one record.
    Producer,
    /// The producer's total buffer.
    Buffer,
    /// A consumer's limit for one response.
    Response,
    /// A consumer's limit for one partition.
    Fetch,
}

/// A setting of a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RuleKey {
    Limit(Gate),
    /// `offload.max_bytes`
    OffloadMaximum,
    /// A maximum in `topic_config`.
    Bound(TopicKey),
}

/// The way to remove an obstacle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Cure {
    /// Raise a setting so that it allows this size.
    Raise(Target, u64),
    /// Give sizegate the memory for this size.
    Memory(Ceiling, u64),
    /// Keep batches within this size, which holds this many records.
    Batches(u64, u64),
    /// Keep requests within this size.
    Requests(u64),
    Codec(Codec),
}

impl Cure {
    /// Returns the cure for one of sizegate's limits, which is raised at its source.
    pub(super) fn of_limit(limit: &Limit, topic: &str, size_bytes: u64, wire_bytes: u64) -> Self {
        let gate = limit.gate;
        let name = limit.name.as_deref().unwrap_or(LIMITS);
        // A limit of the `limits` section is overridden in a rule, so that it still applies to the
        // other topics.
        let in_rule = |rule: &str, topic: &str| match rule {
            LIMITS => Target::RuleFor(topic.to_owned(), RuleKey::Limit(gate)),
            _ => Target::Rule(rule.to_owned(), RuleKey::Limit(gate)),
        };
        let target = match (limit.source, &limit.member_limit) {
            (LimitSource::Broker, _) if gate == Gate::Frame => Target::SOCKET,
            _ if gate == Gate::Frame => Target::Frame,
            (LimitSource::Rule, _) if limit.is_room => {
                Target::OwnRule(topic.to_owned(), RuleKey::Limit(gate))
            }
            (LimitSource::Rule, _) => in_rule(name, topic),
            (LimitSource::Family, Some(MemberLimit::Rule(rule))) => in_rule(rule, name),
            (LimitSource::Family, Some(MemberLimit::Writer)) => Target::Writer(topic.to_owned()),
            (LimitSource::Family, None) => Target::Topic(name.to_owned(), TopicKey::Message),
            (LimitSource::Segment, _) => Target::Topic(topic.to_owned(), TopicKey::Segment),
            (LimitSource::Topic | LimitSource::Broker, _) => {
                Target::Topic(topic.to_owned(), TopicKey::Message)
            }
        };
        let size_bytes = size_bytes.max(limit.value);
        let needed = match (gate, limit.source) {
            (Gate::Ratio, _) => size_bytes.div_ceil(wire_bytes.max(1)),
            (Gate::Frame, _) => size_bytes.saturating_add(REQUEST_MARGIN_BYTES),
            (_, LimitSource::Family) => size_bytes.saturating_add(limit.headroom_bytes),
            _ => size_bytes,
        };
        Self::Raise(target, needed)
    }

    /// Returns the cure for a value above a rule's `offload.max_bytes`.
    pub(super) fn of_offload_maximum(limit: &Limit, size_bytes: u64) -> Self {
        let rule = limit.name.as_deref().unwrap_or_default().to_owned();
        Self::Raise(
            Target::Rule(rule, RuleKey::OffloadMaximum),
            size_bytes.max(limit.value),
        )
    }

    /// Returns the cure for a batch whose records, of `record_bytes` each, exceed a limit only
    /// together.
    pub(super) fn of_total(limit_bytes: u64, record_bytes: u64) -> Self {
        // Some clients have one limit for batches and records, so it must hold one record in a
        // batch.
        let bytes = limit_bytes
            .saturating_sub(limit_bytes / 10)
            .max(record_bytes.saturating_add(65));
        Self::Batches(
            bytes,
            bytes
                .saturating_sub(65)
                .checked_div(record_bytes)
                .unwrap_or(1),
        )
    }
}

impl Target {
    pub(super) const SOCKET: Self =
        Self::Brokers(sizegate_protocol::vocabulary::SOCKET_REQUEST_MAX_BYTES);
}
