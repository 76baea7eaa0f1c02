//! Names the limits that a refused batch exceeds in addition to the one that refused it.

use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Gate, LimitSource, MAX_MESSAGE_BYTES, SEGMENT_BYTES};

use super::{MAX_NAME_BYTES, truncated};
use crate::{BatchFacts, LearnedBatchLimit, Limit, Size, TopicPolicy, Violation};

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
    let is_single = facts.records == 1;
    let record = violation.record.or(facts.largest).or(facts.seen);
    let size_at = |limit: &Limit| match limit.gate {
        Gate::Batch => {
            Some(facts.wire_bytes).filter(|_| is_single || limit.source != LimitSource::Family)
        }
        Gate::Uncompressed if is_single => facts.uncompressed.map(Size::bytes),
        Gate::Uncompressed | Gate::Estimate => Some(
            record?
                .record_bytes
                .saturating_add(BATCH_HEADER_BYTES as u64),
        ),
        Gate::Record => Some(record?.record_bytes),
        Gate::Key => Some(record?.key_bytes),
        Gate::Headers => Some(record?.headers_bytes),
        Gate::Value => record.map(|record| {
            let rest = [
                record.key_bytes,
                record.headers_bytes,
                RECORD_OVERHEAD_BYTES,
            ];
            rest.into_iter()
                .fold(record.record_bytes, u64::saturating_sub)
        }),
        // The summary of a record has no other sizes.
        _ => None,
    };
    let learned: Vec<Limit> = learned
        .into_iter()
        .filter_map(|learned| policy.smaller(None, learned))
        .collect();
    let exceeded = policy.configured().chain(&learned).filter(|limit| {
        (limit.gate, limit.source) != (violation.limit.gate, violation.limit.source)
            && size_at(limit).is_some_and(|size| size > limit.value)
    });
    let names: Vec<String> = exceeded
        .map(|limit| format!("{} ({})", setting(limit), grouped(limit.value)))
        .collect();
    match names.is_empty() {
        true => String::new(),
        false => format!("It also exceeds {}.", names.join(" and ")),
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
