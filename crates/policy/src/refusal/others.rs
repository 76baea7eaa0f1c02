//! Names the limits that a refused batch exceeds in addition to the one that refused it.

use sizegate_protocol::batch::{BATCH_HEADER_BYTES, RecordSizes};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Gate, LimitSource, MAX_MESSAGE_BYTES, SEGMENT_BYTES};

use super::remedy::{joint_remedy, with_framework_hint};
use super::{MAX_NAME_BYTES, truncated};
use crate::{
    BatchFacts, Framework, LearnedBatchLimit, Library, Limit, RecordSummary, TopicPolicy, Violation,
};

/// The most that the encoding adds to a record's key, value and headers, if it has few headers.
const RECORD_OVERHEAD_BYTES: u64 = 64;

/// Returns a sentence on the other limits that the measured sizes exceed; empty if there are none. `learned` holds the topic's
/// own limit and the tightest limit of its family.
pub fn describe_other_limits(
    policy: &TopicPolicy,
    (violation, facts): (&Violation, &BatchFacts),
    learned: [Option<LearnedBatchLimit>; 2],
) -> String {
    let others = other_limits(policy, (violation, facts), learned);
    let names: Vec<String> = others
        .iter()
        .map(|limit| format!("{} ({})", setting(limit), grouped(limit.value)))
        .collect();
    if names.is_empty() {
        return String::new();
    }
    format!("It also exceeds {}.", names.join(" and "))
}

/// Returns a remedy that helps with every limit that [`describe_other_limits`] names too, or `None` if it names none.
pub fn remedy_for_all_limits(
    policy: &TopicPolicy,
    (violation, facts): (&Violation, &BatchFacts),
    learned: [Option<LearnedBatchLimit>; 2],
    (library, framework): (Option<Library>, Option<Framework>),
) -> Option<String> {
    let others = other_limits(policy, (violation, facts), learned);
    (!others.is_empty() && violation.unreadable.is_none()).then(|| {
        let remedy = joint_remedy(violation, &others, facts, library);
        with_framework_hint(remedy, &violation.limit, framework)
    })
}

fn other_limits(
    policy: &TopicPolicy,
    (violation, facts): (&Violation, &BatchFacts),
    learned: [Option<LearnedBatchLimit>; 2],
) -> Vec<Limit> {
    // Offloading changes the sizes that the other gates see.
    if policy.offload.is_some() {
        return Vec::new();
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
    let violations = policy.violations(others, &facts, (0, &sizes));
    violations.map(|violation| violation.limit).collect()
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
