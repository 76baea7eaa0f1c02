//! Counts and describes the good records that a refusal takes with it, and advises how to protect them.

use sizegate_protocol::text::counted;
use sizegate_protocol::vocabulary::{Action, Gate};

use super::cause::{Cause, cause};
use crate::{BatchFacts, Enforcement, Library, Violation};

/// The smallest `message.max.bytes` that librdkafka accepts.
const MIN_CLIENT_LIMIT_BYTES: u64 = 1_000;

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

/// Describes `collateral` lost records. If one record is the cause, it advises how this client can keep the others.
/// `action` is the action that would help, if there is one.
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
    let client = library.map_or("The client", Library::label);
    let fails = match enforcement {
        Enforcement::Refused => "fails",
        _ => "would fail",
    };
    if !is_record_at_fault(violation, facts) {
        return format!("{client} {fails} the whole batch.");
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
        .map(|setting| format!("set {setting}={limit_bytes} in the producer"));
    let actions = action.map(|action| format!("use action: {action}"));
    let advice = match setting
        .into_iter()
        .chain(actions)
        .collect::<Vec<_>>()
        .join(", or ")
    {
        advice if advice.is_empty() => advice,
        advice => format!(" To protect the other records, {advice}."),
    };
    format!(
        "{client} {fails} the whole batch, including {}.{advice}",
        counted(collateral, "other record")
    )
}
