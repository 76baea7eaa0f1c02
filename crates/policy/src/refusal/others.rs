//! Names the limits that a refused batch exceeds in addition to the one that refused it.

use sizegate_protocol::batch::{BATCH_HEADER_BYTES, RecordSizes};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Gate, LimitSource, MAX_MESSAGE_BYTES, SEGMENT_BYTES};

use super::{MAX_NAME_BYTES, truncated};
use crate::{BatchFacts, LearnedBatchLimit, Limit, RecordSummary, TopicPolicy, Violation};

/// The most that the encoding adds to a record's key, value and headers, if it has few headers.
const RECORD_OVERHEAD_BYTES: u64 = 64;

/// Returns a sentence on the other limits that the measured sizes exceed; empty if there are none. `learned` holds the topic's
/// own limit and the tightest limit of its family.
pub fn describe_other_limits(
    policy: &TopicPolicy,
    (violation, facts): (&Violation, &BatchFacts),
    learned: [Option<LearnedBatchLimit>; 2],
) -> String {
    // Offloading changes the sizes that the other gates see.
    if policy.offload.is_some() {
        return String::new();
    }
    let record = violation.record.or(facts.largest).or(facts.seen);
    // Fewer records would fix a total, so only one record's size is worth mentioning.
    let facts = BatchFacts {
        uncompressed: facts.uncompressed.filter(|_| facts.records == 1),
        ..*facts
    };
    let learned: Vec<Limit> = learned
        .into_iter()
        .filter_map(|learned| policy.learned_limit(learned?))
        .collect();
    let others = policy.configured().chain(&learned).filter(|limit| {
        (limit.gate, limit.source) != (violation.limit.gate, violation.limit.source)
            && limit.gate != Gate::Ratio
    });
    let sizes = record.map(lower_bounds).unwrap_or_default();
    let names: Vec<String> = policy
        .violations(others, &facts, (0, &sizes))
        .map(|Violation { limit, .. }| format!("{} ({})", setting(&limit), grouped(limit.value)))
        .collect();
    if names.is_empty() {
        return String::new();
    }
    format!("It also exceeds {}.", names.join(" and "))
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

fn setting(limit: &Limit) -> String {
    let name = truncated(
        limit.name.as_deref().unwrap_or_default().to_owned(),
        MAX_NAME_BYTES,
    );
    match limit.source {
        LimitSource::Rule => format!("{} of \"{name}\"", limit.gate.limit_key()),
        LimitSource::Topic | LimitSource::Broker => format!("the topic's {MAX_MESSAGE_BYTES}"),
        LimitSource::Segment => format!("the topic's {SEGMENT_BYTES}"),
        LimitSource::Family => format!(
            "the {} limit derived from family member \"{name}\"",
            limit.gate
        ),
    }
}
