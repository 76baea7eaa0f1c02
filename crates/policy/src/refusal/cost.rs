//! Counts and describes the good records that a refusal takes with it, and advises how to protect them.

use sizegate_config::SIDE_TOPIC;
use sizegate_protocol::text::counted;
use sizegate_protocol::vocabulary::{Action, Gate};

use super::cause::{Cause, cause};
use crate::findings::internal_topic_owner;
use crate::rules::side_topic;
use crate::{BatchFacts, Enforcement, Framework, Library, Violation};

/// The smallest `message.max.bytes` that librdkafka accepts.
const MIN_CLIENT_LIMIT_BYTES: u64 = 1_000;

/// The price of diverting, which all advice to divert states.
pub(crate) const UNTIL_REDRIVEN: &str =
    "Consumers do not see a diverted record until it is redriven.";

/// The condition that all advice to set `divert.placeholder` states.
pub const PLACEHOLDER_CONDITION: &str =
    "only for text, or for JSON whose consumers skip placeholders";

/// Returns whether to advise `action: divert` for a producer without sequence numbers.
///
/// A diverted update leaves a compacted or internal topic with a stale value. Frameworks track what they have delivered:
/// MirrorMaker 2, for example, would record wrong offsets.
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

/// Returns whether a single record is known to exceed the limit.
pub fn is_record_at_fault(violation: &Violation, facts: &BatchFacts) -> bool {
    match violation.limit.gate {
        _ if violation.unreadable.is_some() => false,
        Gate::Frame | Gate::Codec | Gate::Config => false,
        Gate::Ratio => violation.record.is_some() || facts.records == 1,
        _ => matches!(
            cause(facts, violation),
            Cause::Record(_) | Cause::OnlyRecord
        ),
    }
}

/// Returns how many records fail with a refused batch, other than the first that is too large, if the client does not
/// resend them.
pub fn collateral_records(violation: &Violation, facts: &BatchFacts) -> u64 {
    let records = u64::from(facts.records.max(0).unsigned_abs());
    match cause(facts, violation) {
        // The problem is the batch's encoding, which all of its records share.
        _ if violation.unreadable.is_some() || violation.limit.gate == Gate::Codec => 0,
        Cause::Batch(_) => records,
        Cause::Record(_) | Cause::OnlyRecord | Cause::Unknown => records.saturating_sub(1),
    }
}

/// Describes `collateral` lost records, without advice.
pub fn describe_loss(
    enforcement: Enforcement,
    (violation, facts): (&Violation, &BatchFacts),
    collateral: u64,
    library: Option<Library>,
) -> String {
    let client = library.map_or("The client", Library::label);
    let fails = match enforcement {
        Enforcement::Refused => "fails",
        _ => "would fail",
    };
    if collateral == 0 {
        String::new()
    } else if is_record_at_fault(violation, facts) {
        format!(
            "{client} {fails} the whole batch, including {}.",
            counted(collateral, "other record")
        )
    } else {
        format!("{client} {fails} the whole batch.")
    }
}

/// Describes `collateral` lost records, and advises how to keep them, the safest way first. `action` is the action that
/// would help, if there is one.
pub fn describe_cost(
    enforcement: Enforcement,
    (violation, facts): (&Violation, &BatchFacts),
    collateral: u64,
    library: Option<Library>,
    action: Option<Action>,
) -> String {
    if collateral == 0 {
        return String::new();
    }
    let loss = describe_loss(enforcement, (violation, facts), collateral, library);
    if !is_record_at_fault(violation, facts) {
        let can_divide = action == Some(Action::Divert)
            && matches!(violation.limit.gate, Gate::Batch | Gate::Uncompressed);
        let advice = can_divide.then(|| {
            format!(" To keep it, use action: divert, which divides the batch. {UNTIL_REDRIVEN}")
        });
        return format!("{loss}{}", advice.unwrap_or_default());
    }
    let limit_bytes = violation.limit.value;
    let setting = library
        .and_then(Library::record_limit_setting)
        .filter(|_| {
            matches!(
                violation.limit.gate,
                Gate::Record | Gate::Estimate | Gate::Value
            )
        })
        .filter(|_| limit_bytes >= MIN_CLIENT_LIMIT_BYTES)
        .map(|setting| {
            format!(
                "set {setting}={limit_bytes} in the producer, but only if the application skips a record that its library \
                 rejects: some retry it forever."
            )
        });
    let action = action.map(|action| match action {
        Action::Divert => format!("use action: divert. {UNTIL_REDRIVEN}"),
        Action::Offload => "use action: offload, which needs an object store.".to_owned(),
        other => format!("use action: {other}."),
    });
    let ways: Vec<String> = action.into_iter().chain(setting).collect();
    let advice = if ways.is_empty() {
        String::new()
    } else {
        format!(" To protect the other records, {}", ways.join(" Or "))
    };
    format!("{loss}{advice}")
}
