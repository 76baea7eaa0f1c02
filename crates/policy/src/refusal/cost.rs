//! Counts the other records that a refusal takes with it, and decides whether to advise diverting.

use sizegate_config::SIDE_TOPIC;
use sizegate_protocol::vocabulary::Gate;

use crate::libraries::framework::Framework;
use crate::libraries::internal_topics::internal_topic_owner;
use crate::rules::side_topic;
use crate::violation::cause::{Cause, cause};
use crate::violation::{BatchFacts, Violation};

/// The price of diverting, which all advice to divert states.
pub const UNTIL_REDRIVEN: &str = "Consumers do not see a diverted record until it is redriven.";

/// The condition that all advice to set `divert.placeholder` states.
pub const PLACEHOLDER_CONDITION: &str =
    "only for text, or for JSON whose consumers skip placeholders";

/// Returns whether to advise `action: divert` for a producer without sequence numbers.
///
/// A diverted update leaves a compacted or internal topic with a stale value. Frameworks track what
/// they have delivered: MirrorMaker 2, for example, would record wrong offsets.
pub fn is_diverting_advisable(
    topic: &str,
    is_compacted: bool,
    framework: Option<Framework>,
) -> bool {
    !is_compacted
        && framework.is_none()
        && internal_topic_owner(topic, false).is_none()
        && side_topic(SIDE_TOPIC, topic).is_some()
}

/// Returns how many records fail with a refused batch, other than the first that is too large, if
/// the client does not resend them.
pub fn collateral_records(violation: &Violation, facts: &BatchFacts) -> u64 {
    let records = u64::from(facts.records.max(0).unsigned_abs());
    match cause(facts, violation) {
        // The problem is the batch's encoding, which all of its records share.
        _ if violation.unreadable.is_some() || violation.limit.gate == Gate::Codec => 0,
        Cause::Batch(_) => records,
        Cause::Record(_) | Cause::OnlyRecord | Cause::Unknown => records.saturating_sub(1),
    }
}
