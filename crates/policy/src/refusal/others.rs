//! Compares a refused batch with the limits other than the one that refused it.
//!
//! A batch is measured only as far as that is cheap. A limit is named if the smallest possible size
//! exceeds it, and it counts as met only if the largest possible size does not.

use sizegate_protocol::batch::{BATCH_HEADER_BYTES, ESTIMATE_OVERHEAD_BYTES, RecordSizes};
use sizegate_protocol::inspect::{RecordSummary, safe_alone_bytes};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    Codec, Field, Gate, Limit, LimitSource, MAX_MESSAGE_BYTES, SEGMENT_BYTES, Size,
};

use super::message::Message;
use crate::rules::{LearnedBatchLimit, TopicPolicy};
use crate::violation::cause::{Cause, cause, is_inflated_by_codec};
use crate::violation::{BatchFacts, Violation};

/// The most that the encoding adds to a record's key, value and headers, if it has few headers.
const RECORD_OVERHEAD_BYTES: u64 = 64;
/// The size that stands for an unknown one. It exceeds every limit.
const UNKNOWN_BYTES: u64 = u64::MAX / 2;

/// The other limits of a batch, and the remedies that they rule out.
#[derive(Debug, Default)]
pub(super) struct OtherLimits {
    /// The limits that are certainly exceeded, each once.
    pub exceeded: Vec<Violation>,
    /// Whether raising the violated limit may not be enough, or would itself be refused.
    pub needs_plan: bool,
    /// Whether a limit that changing the codec does not help with may be exceeded.
    pub outlasts_compression: bool,
    /// Whether the largest record may exceed one of these limits even in a batch of its own.
    pub blames_largest: bool,
}

impl OtherLimits {
    /// Compares a batch with the configured limits of `policy` and with the `learned` ones.
    pub(super) fn of(
        policy: &TopicPolicy,
        learned: &[LearnedBatchLimit],
        violation: &Violation,
        facts: &BatchFacts,
    ) -> Self {
        if violation.unreadable.is_some() {
            return Self::default();
        }
        let own = &violation.limit;
        let learned = learned.iter().map(|learned| policy.as_limit(*learned));
        let configured = policy.configured().chain(&policy.outranked).cloned();
        let codecs = policy.codecs.iter().map(|rule| rule.limit());
        let mut limits = Vec::from_iter(configured.chain(learned).chain(codecs));
        limits.retain(|limit| !is_same_setting(limit, own));
        limits.sort_by_key(|limit| (limit.gate, limit.value));
        let possible = Vec::from_iter(limits.iter().filter(|it| may_exceed(policy, it, facts)));
        let forbids_compression = policy
            .codecs
            .as_ref()
            .is_some_and(|rule| rule.fastest().is_none());
        // Offloading changes the sizes that the other gates see.
        let is_final = policy.offload.is_none();
        let mut exceeded = exceeded(policy, &limits, violation, facts);
        exceeded.retain(|_| is_final);
        let is_of_record = |it: &Violation| matches!(cause(facts, it), Cause::Record(_));
        // A member's batch limit applies to each record as a batch of its own.
        let limits_each = |it: &&Limit| {
            facts.records > 1 && (it.gate, it.source) == (Gate::Batch, LimitSource::Family)
        };
        let limits_value = |it: &&Limit| {
            it.gate.is_per_record() && it.gate.is_reduced_by_offloading() || limits_each(it)
        };
        Self {
            blames_largest: exceeded.iter().any(is_of_record)
                || is_final && facts.largest.is_some() && possible.iter().any(limits_value),
            exceeded,
            needs_plan: !possible.is_empty() || is_raise_refused(policy, &limits, violation),
            outlasts_compression: forbids_compression
                || possible
                    .iter()
                    .any(|limit| !matches!(limit.gate, Gate::Batch | Gate::Codec))
                || is_inflated_by_codec(facts, own) && possible.iter().any(limits_each),
        }
    }

    /// Returns whether enabling compression can be enough for a batch that exceeds the limit `own`.
    pub(super) fn allow_compressing(&self, own: &Limit, facts: &BatchFacts) -> bool {
        own.gate == Gate::Batch && facts.codec == Some(Codec::None) && !self.outlasts_compression
    }

    /// Returns the sentence that names the exceeded limits, if there are any. The message has
    /// already named the limit `own`.
    pub(super) fn describe(&self, own: &Limit, message: &mut Message) -> Option<String> {
        let member_of = |limit: &Limit| match limit.source {
            LimitSource::Family => limit.name.clone(),
            _ => None,
        };
        let mut last_member = member_of(own);
        let mut phrases = Vec::new();
        for Violation { limit, size, .. } in &self.exceeded {
            let gate = limit.gate;
            let name = limit.name.as_deref().unwrap_or_default();
            let setting = match limit.source {
                LimitSource::Rule if limit.is_room => {
                    format!("the {gate} limit for dead-letter topics")
                }
                LimitSource::Rule => format!("{} of \"{}\"", gate.limit_key(), message.name(name)),
                LimitSource::Topic | LimitSource::Broker => {
                    format!("the topic's {MAX_MESSAGE_BYTES}")
                }
                LimitSource::Segment => format!("the topic's {SEGMENT_BYTES}"),
                LimitSource::Family if last_member == limit.name => {
                    format!("that member's {gate} limit")
                }
                LimitSource::Family => format!(
                    "the {gate} limit derived from family member \"{}\"",
                    message.name(name)
                ),
            };
            last_member = member_of(limit).or(last_member);
            // `explain` cannot derive these two sizes from the others.
            let part = match gate {
                Gate::Key => Some((Field::LargeKeyBytes, "the key has")),
                Gate::Headers => Some((Field::LargeHeadersBytes, "the headers have")),
                _ => None,
            };
            if let Some((field, _)) = part {
                message.details.add_number(field, size.bytes());
            }
            let size =
                part.map_or_default(|(_, words)| format!("; {words} {}", grouped(size.bytes())));
            phrases.push(format!("{setting} ({}{size})", grouped(limit.value)));
        }
        let last = phrases.pop()?;
        let limits = || self.exceeded.iter().map(|it| &it.limit);
        let mut gates = Vec::from_iter(limits().map(|limit| limit.gate.label()));
        gates.dedup();
        message.details.add(Field::AlsoGates, gates.join(","));
        message.details.add_number(
            Field::AlsoLimitBytes,
            limits().map(|limit| limit.value).min(),
        );
        let and = if phrases.is_empty() { "" } else { " and " };
        Some(format!(
            "It also exceeds {}{and}{last}.",
            phrases.join(", ")
        ))
    }
}

/// Returns whether one change raises both limits. `sizegate align` raises the topics of all
/// members.
fn is_same_setting(first: &Limit, second: &Limit) -> bool {
    let is_same_member_setting =
        first.member_limit.is_none() || first.headroom_bytes == second.headroom_bytes;
    (first.gate, first.source, &first.member_limit)
        == (second.gate, second.source, &second.member_limit)
        && is_same_member_setting
}

/// Returns the violations of `limits` that are certain, and only the first of each setting.
fn exceeded(
    policy: &TopicPolicy,
    limits: &[Limit],
    violation: &Violation,
    facts: &BatchFacts,
) -> Vec<Violation> {
    let records = [violation.record, facts.largest.or(facts.seen)];
    let sizes = records.map(|record| record.map_or_default(lower_bounds));
    let mut found: Vec<Violation> = Vec::new();
    // Only a sample shows whether the data is exempt from a rule's codecs.
    for limit in limits.iter().filter(|limit| limit.gate != Gate::Codec) {
        if !found.iter().any(|it| is_same_setting(&it.limit, limit)) {
            let violate = |sizes| policy.violations([limit], facts, (0, sizes)).next();
            found.extend(sizes.iter().find_map(violate));
        }
    }
    found
}

/// Returns whether the batch exceeds a limit if all of its unknown sizes are as large as they can
/// be.
fn may_exceed(policy: &TopicPolicy, limit: &Limit, facts: &BatchFacts) -> bool {
    let uncompressed_bytes = match (facts.codec, facts.uncompressed) {
        (_, Some(Size::Exact(bytes))) => bytes,
        (Some(Codec::None), _) => facts.wire_bytes,
        _ => UNKNOWN_BYTES,
    };
    let sizes = upper_bounds(facts, uncompressed_bytes);
    if let (Gate::Batch, LimitSource::Family, Some(codec)) = (limit.gate, limit.source, facts.codec)
    {
        return facts.wire_bytes > limit.value
            && sizes.record_bytes > safe_alone_bytes(limit.value, codec);
    }
    let facts = BatchFacts {
        uncompressed: Some(Size::Exact(uncompressed_bytes)),
        ..*facts
    };
    let mut violations = policy.violations([limit], &facts, (0, &sizes));
    violations.next().is_some()
}

/// Returns whether sizegate would refuse the change that raises a batch limit far enough, because
/// the family's members or a `topic_config` must be raised first.
fn is_raise_refused(policy: &TopicPolicy, limits: &[Limit], violation: &Violation) -> bool {
    let batch_limits = limits.iter().filter(|limit| limit.gate == Gate::Batch);
    let (members, topic): (Vec<&Limit>, Vec<&Limit>) =
        batch_limits.partition(|limit| limit.source == LimitSource::Family);
    let smallest = |limits: Vec<&Limit>| limits.iter().map(|limit| limit.value).min();
    let own = &violation.limit;
    let size_bytes = violation.size.bytes();
    match (own.gate, own.source) {
        (Gate::Batch, LimitSource::Family) if own.member_limit.is_none() => {
            // `sizegate align` raises the members to the topic's own limit.
            let needed_bytes = smallest(topic).unwrap_or(size_bytes);
            policy.max_topic_bytes.is_some_and(|max| max < needed_bytes)
        }
        (Gate::Batch, _) => {
            let mut bounds = smallest(members).into_iter().chain(policy.max_topic_bytes);
            bounds.any(|bytes| bytes < size_bytes)
        }
        _ => false,
    }
}

/// Returns the smallest sizes that a record with this summary can have.
fn lower_bounds(record: RecordSummary) -> RecordSizes {
    let rest = [
        record.key_bytes,
        record.headers_bytes,
        RECORD_OVERHEAD_BYTES,
    ];
    RecordSizes {
        record_bytes: record.record_bytes,
        estimate_bytes: record
            .record_bytes
            .saturating_add(BATCH_HEADER_BYTES as u64),
        key_bytes: record.key_bytes,
        value_bytes: rest
            .into_iter()
            .fold(record.record_bytes, u64::saturating_sub),
        headers_bytes: record.headers_bytes,
        timestamp_delta: 0,
    }
}

/// Returns the largest sizes that any record of a batch can have.
fn upper_bounds(facts: &BatchFacts, uncompressed_bytes: u64) -> RecordSizes {
    let all_bytes = uncompressed_bytes.saturating_sub(BATCH_HEADER_BYTES as u64);
    let record_bytes = facts.largest.map_or(all_bytes, |it| it.record_bytes);
    let only = if facts.records == 1 {
        facts.largest
    } else {
        None
    };
    let rest_bytes = only.map_or(0, |it| it.key_bytes.saturating_add(it.headers_bytes));
    RecordSizes {
        record_bytes,
        estimate_bytes: record_bytes.saturating_add(ESTIMATE_OVERHEAD_BYTES),
        key_bytes: only.map_or(record_bytes, |it| it.key_bytes),
        value_bytes: record_bytes.saturating_sub(rest_bytes),
        headers_bytes: only.map_or(record_bytes, |it| it.headers_bytes),
        timestamp_delta: 0,
    }
}
