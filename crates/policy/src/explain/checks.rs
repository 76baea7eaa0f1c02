//! Compares a record's sizes with every limit between the producer and the consumer.

use serde::Serialize;
use sizegate_config::Redeem;
use sizegate_protocol::inspect::{RATIO_THRESHOLD_BYTES, ratio_bytes};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    Action, COMPRESSION_TYPE, Codec, Gate, MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES,
    SEGMENT_BYTES, SOCKET_REQUEST_MAX_BYTES, labelled,
};

use super::clients::{BUFFER_MEMORY, DEFAULT_BUFFER_MEMORY, client_limit};
use super::limits::GateLimit;
use super::{EstimatedRecord, ExplainInputs, Question};
use crate::findings::{Setting, TopicFacts};
use crate::{Framework, LearnedBatchLimit, Library, TopicPolicy};

labelled! {
    /// The party that enforces a limit.
    Party {
        /// The producer, before anything is sent.
        Client = "client",
        /// The proxy.
        Sizegate = "sizegate",
        /// The Kafka broker.
        Broker = "broker",
        /// The consumer.
        Consumer = "consumer",
    }
}

labelled! {
    /// The result of a size check.
    CheckOutcome {
        /// The size is within the limit.
        Passes = "passes",
        /// The size exceeds the limit.
        Refuses = "refuses",
        /// The size exceeds the limit, but the violation is only counted and logged.
        Observes = "observes",
        /// The size exceeds the limit, so the value goes to the object store and a ticket replaces it.
        Offloads = "offloads",
        /// The result depends on details that are unknown until the record is sent.
        MayRefuse = "may refuse",
        /// The limit is not known.
        Unknown = "unknown",
        /// The record is accepted, but the consumer needs enough memory for it.
        Memory = "needs memory",
        /// The size exceeds the limit, so the record goes to the side topic.
        Diverts = "diverts",
    }
}

/// One comparison of a size with a limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// The party that enforces the limit.
    pub by: Party,
    /// The name of the gate or setting.
    pub what: String,
    /// The size that is compared.
    pub size_bytes: u64,
    /// The limit; `None` if it is unknown or there is none.
    pub limit_bytes: Option<u64>,
    /// The source of the limit.
    pub source: String,
    /// The result.
    pub outcome: CheckOutcome,
    /// An explanatory note.
    pub note: String,
}

/// The name of the broker's second check of `max.message.bytes`, which it makes after recompressing a batch.
pub(super) const MAX_MESSAGE_BYTES_AS_STORED: &str = "max.message.bytes, as stored";

/// The start of the note on a refusal that the rule would otherwise divert.
pub(super) const NOT_DIVERTED: &str = "not diverted, because ";

/// Returns the name of a gate's check. Names appear in the JSON output and identify the check, so they are stable.
fn gate_check_name(gate: Gate) -> String {
    format!("gate {gate}")
}

impl Check {
    /// Returns the gate that makes this check; `None` if it is not one of sizegate's.
    pub(super) fn gate(&self) -> Option<Gate> {
        let mut gates = Gate::ALL.iter().copied();
        gates.find(|gate| self.what == gate_check_name(*gate))
    }
}

/// Returns every check in the order in which the record meets them. `after_offload` describes the record with its
/// ticket.
pub(super) fn run_all(
    question: &Question,
    facts: &ExplainInputs<'_>,
    policy: &TopicPolicy,
    limits: &[GateLimit],
    record: &EstimatedRecord,
    after_offload: Option<(&Question, &EstimatedRecord)>,
) -> Vec<Check> {
    let mut checks = check_client(question, record);
    let own = facts
        .topic
        .and_then(TopicFacts::batch_limit)
        .map(LearnedBatchLimit::own);
    for limit in limits {
        let original = check_gate(question, limit, (policy, own), record);
        // After offloading, every gate is checked again. Only the frame gate applies to the original request alone.
        let offloaded = after_offload
            .filter(|_| limit.gate != Gate::Frame)
            .and_then(|(question, record)| check_gate(question, limit, (policy, own), record));
        let is_over = |check: &Check| {
            matches!(
                check.outcome,
                CheckOutcome::Offloads | CheckOutcome::Refuses
            )
        };
        match offloaded.filter(is_over) {
            Some(over) => checks.push(Check {
                outcome: CheckOutcome::Refuses,
                ..over
            }),
            None => checks.extend(original),
        }
    }
    divert(question, facts, policy, record, &mut checks);
    let (stored_question, stored) = after_offload.unwrap_or((question, record));
    if checks
        .iter()
        .any(|check| check.outcome == CheckOutcome::Diverts)
    {
        return checks;
    }
    checks.extend(check_broker(stored_question, facts, stored));
    let is_redeemed = facts
        .policy
        .may_offload(&question.topic)
        .is_some_and(|offload| offload.redeem != Redeem::Nobody);
    checks.push(super::consumer::check(match after_offload {
        // A response is cut between redeemed records, which are sent uncompressed.
        Some(_) if is_redeemed => record.single_batch_bytes,
        _ => stored.batch_bytes,
    }));
    checks
}

/// Turns the refusals of a record that is too large on its own into diversions, or notes why it is not diverted.
fn divert(
    question: &Question,
    facts: &ExplainInputs<'_>,
    policy: &TopicPolicy,
    record: &EstimatedRecord,
    checks: &mut [Check],
) {
    let Some(side_topic) = policy.side_topic.as_deref() else {
        return;
    };
    let library = question.library();
    let obstacle = match (facts.batch_limit_of)(side_topic) {
        _ if library.is_idempotent_by_default() => {
            Some(format!("{library} is idempotent by default"))
        }
        None => Some(format!(
            "the side topic {side_topic} does not exist or cannot be read"
        )),
        Some(limit) if record.batch_bytes.min(record.single_batch_bytes) > limit => Some(format!(
            "the side topic {side_topic} accepts only {} bytes",
            grouped(limit)
        )),
        Some(_) => None,
    };
    for check in checks {
        let is_divertible = check
            .gate()
            .is_some_and(|gate| !matches!(gate, Gate::Frame | Gate::Codec));
        if check.outcome != CheckOutcome::Refuses
            || !is_divertible
            || is_too_many_records(record, check)
        {
            continue;
        }
        match &obstacle {
            Some(obstacle) => check.note = format!("{NOT_DIVERTED}{obstacle}"),
            None => {
                (check.outcome, check.note) =
                    (CheckOutcome::Diverts, format!("written to {side_topic}"))
            }
        }
    }
}

/// Returns the checks that the producer makes before it sends anything.
fn check_client(question: &Question, record: &EstimatedRecord) -> Vec<Check> {
    let check = |what: &str, size, limit, source: &str, outcome, note: &str| Check {
        by: Party::Client,
        what: what.to_owned(),
        size_bytes: size,
        limit_bytes: Some(limit),
        source: source.to_owned(),
        outcome,
        note: note.to_owned(),
    };
    let library = question.library();
    let Some(own) = client_limit(library, record) else {
        return Vec::new();
    };
    let uncertainty_bytes = own.uncertainty_bytes.saturating_add(record.spread_bytes);
    let limit = question.max_request_size.unwrap_or(own.default_bytes);
    let source = |is_given: bool| {
        if is_given {
            "as given"
        } else {
            own.default_origin
        }
    };
    let mut checks = vec![check(
        own.setting,
        own.size_bytes,
        limit,
        source(question.max_request_size.is_some()),
        compare(own.size_bytes, limit, uncertainty_bytes),
        own.note,
    )];
    if library == Library::Java {
        let framework_default = question
            .framework()
            .and_then(Framework::buffer_memory_bytes);
        let (limit, source) = match (question.buffer_memory, framework_default) {
            (Some(given), _) => (given, source(true)),
            (None, Some(bytes)) => (bytes, "the framework's default"),
            (None, None) => (DEFAULT_BUFFER_MEMORY, source(false)),
        };
        checks.push(check(
            BUFFER_MEMORY,
            record.estimate_bytes,
            limit,
            source,
            compare(record.estimate_bytes, limit, record.spread_bytes),
            "the same estimate, compared with the producer's total buffer memory",
        ));
    }
    checks
}

/// Compares a size with a limit. The real size may be smaller by up to `uncertainty_bytes`.
fn compare(size: u64, limit: u64, uncertainty_bytes: u64) -> CheckOutcome {
    if size <= limit {
        CheckOutcome::Passes
    } else if size.saturating_sub(uncertainty_bytes) <= limit {
        CheckOutcome::MayRefuse
    } else {
        CheckOutcome::Refuses
    }
}

/// The allowance for the rest of a request: a different client id, a transactional id, or batches of other partitions.
const REQUEST_MARGIN_BYTES: u64 = 1024;

/// Compares the whole request with a limit. If the client id is given, the size of a request with only this batch is
/// exact.
fn compare_request(question: &Question, record: &EstimatedRecord, limit: u64) -> CheckOutcome {
    let spread = record.spread_bytes.saturating_mul(record.records.into());
    match compare(record.request_bytes, limit, spread) {
        outcome if question.client_id.is_some() => outcome,
        CheckOutcome::Refuses if record.min_request_bytes > limit => CheckOutcome::Refuses,
        CheckOutcome::Passes
            if record.request_bytes.saturating_add(REQUEST_MARGIN_BYTES) <= limit =>
        {
            CheckOutcome::Passes
        }
        _ => CheckOutcome::MayRefuse,
    }
}

/// Checks one of sizegate's gates. `own` is the topic's limit at the broker. Returns `None` if there is nothing to
/// compare.
fn check_gate(
    question: &Question,
    gate: &GateLimit,
    (policy, own): (&TopicPolicy, Option<LearnedBatchLimit>),
    record: &EstimatedRecord,
) -> Option<Check> {
    if gate.gate == Gate::Codec {
        return check_codec(gate, policy, record);
    }
    // A limit that comes from a family applies to each record, and only the operator's own to the total.
    let total = match gate.gate {
        Gate::Batch => policy.total_limit(own),
        gate => policy.total(gate).cloned(),
    };
    if record.records > 1
        && matches!(gate.gate, Gate::Batch | Gate::Uncompressed)
        && gate
            .limit_bytes
            .is_some_and(|bytes| total.as_ref().is_none_or(|total| total.value > bytes))
    {
        let alone = EstimatedRecord::of(&Question {
            records: None,
            compressed_bytes: question
                .compressed_bytes
                .map(|bytes| bytes.div_ceil(record.records.into())),
            ..question.clone()
        });
        let check = check_gate(question, gate, (policy, own), &alone)?;
        let Some(total) = total.filter(|_| check.outcome == CheckOutcome::Passes) else {
            return Some(check);
        };
        return check_gate(question, &GateLimit::of(&total), (policy, own), record);
    }
    let batch_spread = record.spread_bytes.saturating_mul(record.records.into());
    let wire_spread = if record.is_compressed {
        0
    } else {
        batch_spread
    };
    let (size, uncertainty_bytes) = match gate.gate {
        Gate::Codec | Gate::Config => return None,
        Gate::Ratio if !record.is_compressed => return None,
        Gate::Batch => (record.batch_bytes, wire_spread),
        Gate::Frame => (record.request_bytes, wire_spread),
        Gate::Uncompressed | Gate::Ratio => (record.uncompressed_bytes, batch_spread),
        Gate::Record | Gate::Estimate => (record.size_at(gate.gate), record.spread_bytes),
        part => (record.size_at(part), 0),
    };
    let limit = match (gate.gate, policy.inside.ratio) {
        (Gate::Ratio, Some(ratio)) => Some(ratio_bytes(ratio, record.batch_bytes)),
        _ => gate.limit_bytes,
    };
    let note = match (gate.gate, policy.inside.ratio) {
        (Gate::Ratio, Some(ratio)) => format!(
            "{ratio} times the {} bytes on the wire, but at least {}",
            grouped(record.batch_bytes),
            grouped(RATIO_THRESHOLD_BYTES)
        ),
        _ => gate.gate.measures().to_owned(),
    };
    let outcome = match limit {
        Some(limit) => {
            let outcome = match gate.gate {
                Gate::Frame => compare_request(question, record, limit),
                _ => compare(size, limit, uncertainty_bytes),
            };
            match (outcome, policy.action) {
                // The frame gate does not depend on a topic's rule. In observe mode it passes any request that can be
                // buffered.
                (CheckOutcome::Refuses, Action::Observe) => CheckOutcome::Observes,
                (CheckOutcome::Refuses, Action::Offload)
                    if gate.gate.is_reduced_by_offloading() =>
                {
                    CheckOutcome::Offloads
                }
                (outcome, _) => outcome,
            }
        }
        None if gate.gate == Gate::Batch && policy.inherits => CheckOutcome::Unknown,
        None => return None,
    };
    Some(Check {
        by: Party::Sizegate,
        what: gate_check_name(gate.gate),
        size_bytes: size,
        limit_bytes: limit,
        source: gate.source_text(),
        outcome,
        note,
    })
}

/// Checks the `codec` gate. The result may be uncertain: the question does not name the codec of a compressed batch,
/// and an uncompressed batch may be incompressible.
fn check_codec(gate: &GateLimit, policy: &TopicPolicy, record: &EstimatedRecord) -> Option<Check> {
    let rule = policy.codecs.as_deref()?;
    let batch_spread = record.spread_bytes.saturating_mul(record.records.into());
    let allowed = rule.allowed_list();
    let plain = format!("the batch is not compressed, and the rule allows {allowed}");
    let size = compare(record.uncompressed_bytes, rule.above_bytes, batch_spread);
    let (outcome, note) = match size {
        CheckOutcome::Passes => (size, "any codec is allowed up to this size".to_owned()),
        _ if record.is_compressed => (
            CheckOutcome::MayRefuse,
            format!("refused unless the codec is one of: {allowed}"),
        ),
        _ if rule.allows(Some(Codec::None)) => (CheckOutcome::Passes, plain),
        CheckOutcome::Refuses if policy.action == Action::Observe => {
            (CheckOutcome::Observes, plain)
        }
        CheckOutcome::Refuses if rule.unless_incompressible => (
            CheckOutcome::MayRefuse,
            format!(
                "the batch is not compressed, so it is refused unless it is incompressible; the rule allows {allowed}"
            ),
        ),
        size => (size, plain),
    };
    Some(Check {
        by: Party::Sizegate,
        what: gate_check_name(gate.gate),
        size_bytes: record.uncompressed_bytes,
        limit_bytes: Some(rule.above_bytes),
        source: gate.source_text(),
        outcome,
        note,
    })
}

fn check_broker(
    question: &Question,
    facts: &ExplainInputs<'_>,
    record: &EstimatedRecord,
) -> Vec<Check> {
    let mut checks = Vec::new();
    let batch_spread = match record.is_compressed {
        true => 0,
        false => record.spread_bytes.saturating_mul(record.records.into()),
    };
    let check = |what: &str, size, limit: Option<u64>, source: &str, note: &str| Check {
        by: Party::Broker,
        what: what.to_owned(),
        size_bytes: size,
        limit_bytes: limit,
        source: source.to_owned(),
        outcome: limit.map_or(CheckOutcome::Unknown, |limit| {
            compare(size, limit, batch_spread)
        }),
        note: note.to_owned(),
    };
    let sockets = facts
        .brokers
        .iter()
        .filter_map(|broker| broker.socket_request_max_bytes.as_ref());
    if let Some(socket) = sockets.min_by_key(|setting| setting.value()) {
        let note = "the whole request; above this limit, the broker closes the connection without a response";
        checks.push(Check {
            outcome: compare_request(question, record, socket.value()),
            ..check(
                SOCKET_REQUEST_MAX_BYTES,
                record.request_bytes,
                Some(socket.value()),
                socket.source().text(),
                note,
            )
        });
    }
    let Some(topic) = facts.topic else {
        let note = "the topic's settings are unknown";
        checks.push(check(
            MAX_MESSAGE_BYTES,
            record.batch_bytes,
            None,
            "not known",
            note,
        ));
        return checks;
    };
    let text = |setting: &Setting<u64>| (Some(setting.value()), setting.source().text());
    let unknown = (None, "not known");
    let (limit, source) = topic.max_message_bytes.as_ref().map_or(unknown, text);
    checks.push(check(
        MAX_MESSAGE_BYTES,
        record.batch_bytes,
        limit,
        source,
        "the batch as received, after compression: MESSAGE_TOO_LARGE (10), no error message",
    ));
    if let Some(limit) = limit {
        checks.extend(check_stored(topic, record, limit));
    }
    let decompressed = topic.max_decompressed_message_bytes.as_ref();
    for (what, size, setting, note) in [
        (
            SEGMENT_BYTES,
            record.batch_bytes,
            topic.segment_bytes.as_ref(),
            "a batch must fit into one segment: RECORD_LIST_TOO_LARGE (18)",
        ),
        (
            MAX_DECOMPRESSED_MESSAGE_BYTES,
            record.body_bytes,
            decompressed.filter(|_| record.is_compressed),
            "one decompressed record, in compressed batches only: INVALID_RECORD (87), no error message",
        ),
    ] {
        if let Some((limit, source)) = setting.map(text) {
            checks.push(check(what, size, limit, source, note));
        }
    }
    checks
}

/// Checks the batch as stored. If a topic recompresses batches, the broker checks their size again afterwards.
fn check_stored(topic: &TopicFacts, record: &EstimatedRecord, limit: u64) -> Option<Check> {
    let codec = topic.stored_codec()?;
    let (size, outcome, note) = if codec == Codec::None {
        (
            record.uncompressed_bytes,
            compare(record.uncompressed_bytes, limit, 0),
            "stored uncompressed, regardless of the producer's codec: MESSAGE_TOO_LARGE (10), no error message",
        )
    } else {
        // Incompressible data grows slightly: gzip adds about 300 bytes to 1 MiB of random data.
        let max_bytes = record
            .uncompressed_bytes
            .saturating_add(record.uncompressed_bytes / 1000)
            .saturating_add(64);
        let outcome = if max_bytes > limit {
            CheckOutcome::MayRefuse
        } else {
            CheckOutcome::Passes
        };
        (
            max_bytes,
            outcome,
            "recompressed with the topic's codec and checked again; the size is an approximate upper bound",
        )
    };
    let label = match codec {
        Codec::None => "uncompressed",
        codec => codec.label(),
    };
    Some(Check {
        by: Party::Broker,
        what: MAX_MESSAGE_BYTES_AS_STORED.to_owned(),
        size_bytes: size,
        limit_bytes: Some(limit),
        source: format!("{COMPRESSION_TYPE}={label}"),
        outcome,
        note: note.to_owned(),
    })
}

/// Returns whether the check limits the whole batch or request, and a single record would be within that limit.
pub(super) fn is_too_many_records(record: &EstimatedRecord, check: &Check) -> bool {
    let compares_batch = [
        record.batch_bytes,
        record.uncompressed_bytes,
        record.request_bytes,
    ]
    .contains(&check.size_bytes);
    let overhead_bytes = record.request_bytes.saturating_sub(record.batch_bytes);
    record.records > 1
        && compares_batch
        && check.by != Party::Client
        && check
            .limit_bytes
            .is_some_and(|limit| record.single_batch_bytes.saturating_add(overhead_bytes) <= limit)
}
