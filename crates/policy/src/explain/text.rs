//! Renders an explanation as human-readable text.

use std::fmt::Write;

use sizegate_protocol::text::{counted, grouped, row, table};
use sizegate_protocol::vocabulary::Gate;

use super::checks::{Check, CheckOutcome, NOT_DIVERTED, Party, is_too_many_records};
use super::consumer::is_unreadable;
use super::triage::MEMBERS_STEP;
use super::{EstimatedRecord, Explanation, Question};

/// Summarises the result in a sentence or two.
pub(super) fn verdict(
    question: &Question,
    record: &EstimatedRecord,
    checks: &[Check],
    is_offloaded: bool,
    is_all_read: bool,
) -> String {
    let what = if record.records == 1 {
        "the record".to_owned()
    } else {
        format!("the batch of {}", counted(record.records.into(), "record"))
    };
    let mut refusing = checks
        .iter()
        .filter(|check| check.outcome == CheckOutcome::Refuses);
    let Some(first) = refusing.next() else {
        if let Some(check) = checks
            .iter()
            .find(|check| check.outcome == CheckOutcome::Diverts)
        {
            return format!(
                "sizegate diverts {what}: it counts as {} bytes for {}, which allows {} ({}), so it is {} instead of {}. The \
                 producer is told that it was delivered.",
                grouped(check.size_bytes),
                check.what,
                grouped(check.limit_bytes.unwrap_or(0)),
                check.source,
                check.note,
                question.topic
            );
        }
        let is_certain = checks
            .iter()
            .all(|check| check.outcome != CheckOutcome::MayRefuse || is_unreadable(check));
        let is_unknown = |check: &Check| check.outcome == CheckOutcome::Unknown;
        let mut text = if is_certain && (!is_all_read || checks.iter().any(is_unknown)) {
            format!(
                "No known limit is exceeded, but some limits of {} could not be read.",
                question.topic
            )
        } else if is_certain && checks.iter().any(is_unreadable) {
            format!(
                "{} accepts {what}, but not every consumer can read it.",
                question.topic
            )
        } else if is_certain {
            format!("No limit is exceeded: {} accepts {what}.", question.topic)
        } else {
            format!(
                "{} may accept {what}, but it is close to a limit.",
                question.topic
            )
        };
        text.extend(checks.iter().filter_map(|check| remark(check, record)));
        return text;
    };
    // The client and these gates see the record as it was sent; the other checks see it with its ticket.
    let sees_ticket = is_offloaded
        && first.by != Party::Client
        && !matches!(first.gate(), Some(Gate::Frame | Gate::Ratio | Gate::Codec));
    let what = match record.value_bytes {
        Some(bytes) if sees_ticket => format!(
            "{what}, with a ticket in place of its {}-byte value,",
            grouped(bytes)
        ),
        _ => what,
    };
    let mut text = format!(
        "{} refuses it first: {what} counts as {} bytes for {}, which allows {} ({}).",
        party_name(first.by),
        grouped(first.size_bytes),
        first.what,
        first
            .limit_bytes
            .map_or_else(|| "an unknown size".to_owned(), grouped),
        first.source
    );
    if first.by == Party::Client {
        text.push_str(" Nothing reaches sizegate or the broker.");
    }
    if first.note.starts_with(NOT_DIVERTED) {
        let _ = write!(text, " It is {}.", first.note);
    }
    if is_too_many_records(record, first) {
        let _ = write!(
            text,
            " No single record is too large ({} bytes each), but the batch of {} is: {}.",
            grouped(record.record_bytes),
            grouped(record.records.into()),
            fewer_records(question)
        );
    }
    let later: Vec<String> = refusing
        .map(|check| format!("{} ({})", check.by, check.what))
        .collect();
    if later.is_empty() {
        text.push_str(" No later check would refuse it.");
    } else {
        let _ = write!(
            text,
            " These later checks would also refuse it: {}.",
            later.join(", ")
        );
    }
    let uncertain = checks
        .iter()
        .filter(|check| check.outcome == CheckOutcome::MayRefuse);
    text.extend(uncertain.filter_map(|check| remark(check, record)));
    text
}

pub(super) const fn party_name(party: Party) -> &'static str {
    match party {
        Party::Client => "The client",
        Party::Sizegate => "sizegate",
        Party::Broker => "The broker",
        Party::Consumer => "A consumer",
    }
}

/// Returns a remark on a check that neither passes nor certainly refuses.
fn remark(check: &Check, record: &EstimatedRecord) -> Option<String> {
    Some(match check.outcome {
        CheckOutcome::Observes => format!(
            " sizegate counts a violation of {} but forwards the record.",
            check.what
        ),
        CheckOutcome::Offloads => {
            " sizegate moves the value to the object store and replaces it with a ticket."
                .to_owned()
        }
        CheckOutcome::MayRefuse => format!(
            " {} may refuse it because of {} (size {}, limit {}): {}.",
            party_name(check.by),
            check.what,
            grouped(check.size_bytes),
            check
                .limit_bytes
                .map_or_else(|| "unknown".to_owned(), grouped),
            check.note
        ),
        CheckOutcome::Memory => format!(
            " Consumers need memory for {} bytes at once: {}.",
            grouped(record.uncompressed_bytes.max(record.batch_bytes)),
            check.note
        ),
        CheckOutcome::Unknown => format!(
            " {} may still refuse it, because the limit for {} is unknown.",
            party_name(check.by),
            check.what
        ),
        CheckOutcome::Passes | CheckOutcome::Refuses | CheckOutcome::Diverts => return None,
    })
}

/// Returns the advice for a batch that is too large although none of its records is.
pub(super) fn fewer_records(question: &Question) -> String {
    let mut advice = question.library().fewer_records().to_owned();
    if let Some(first) = advice.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    advice
}

pub(super) fn render(explanation: &Explanation) -> String {
    let mut text = String::new();
    let rule = match &explanation.rule {
        Some(rule) => format!("rule \"{rule}\""),
        None => "no rule (the top-level limits apply)".to_owned(),
    };
    let _ = writeln!(
        text,
        "{}: {rule}, action {}\n",
        explanation.topic, explanation.action
    );
    if !explanation.rules_for_some_clients.is_empty() {
        let rules = explanation.rules_for_some_clients.join("\", \"");
        let _ = writeln!(
            text,
            "Client-specific rules are not included: \"{rules}\"\n"
        );
    }
    write_limits(explanation, &mut text);
    if let Some(record) = &explanation.record {
        text.push('\n');
        write_sizes("A record", record, &mut text);
        if let Some(after) = &explanation.after_offload {
            match explanation.offloaded_records {
                Some(offloaded) if offloaded < after.records => {
                    let what = format!(
                        "{} of {} values are replaced with tickets so that the batch fits; each other record",
                        grouped(offloaded.into()),
                        grouped(after.records.into())
                    );
                    write_sizes(&what, after, &mut text);
                }
                _ => write_sizes("After offloading, a record", after, &mut text),
            }
        }
        text.push('\n');
        write_checks(explanation, &mut text);
        let _ = writeln!(text, "\n{}", explanation.verdict);
        write_remedy(explanation, &mut text);
    }
    for unseen in &explanation.unseen {
        let _ = writeln!(text, "\nincomplete: {}", unseen.what);
        if let Some(grant) = &unseen.grant {
            let _ = writeln!(text, "  grant: {grant}");
        }
    }
    text
}

fn write_limits(explanation: &Explanation, text: &mut String) {
    let mut rows = vec![row(["GATE", "LIMIT", "SOURCE", "CHOSEN FROM"])];
    for limit in &explanation.limits {
        let value = match limit.limit_bytes {
            Some(bytes) => grouped(bytes),
            None if limit.source.is_some() => "none".to_owned(),
            None => "-".to_owned(),
        };
        let source = match limit.gate {
            Gate::Frame => "config".to_owned(),
            _ => limit.source_text(),
        };
        let mut chain = limit
            .chain
            .iter()
            .map(|part| format!("{} = {}, {}", part.what, grouped(part.bytes), part.role));
        let first = chain.next().unwrap_or_else(|| "no known value".to_owned());
        rows.push(row([limit.gate.label(), &value, &source, &first]));
        rows.extend(chain.map(|part| row(["", "", "", &part])));
    }
    text.push_str(&table(&rows));
}

fn write_sizes(what: &str, record: &EstimatedRecord, text: &mut String) {
    let part = |bytes: Option<u64>| bytes.map_or_else(|| "null".to_owned(), grouped);
    let _ = write!(
        text,
        "{what} with value {}, key {}, headers {}: estimate {}, record {} bytes; ",
        part(record.value_bytes),
        part(record.key_bytes),
        grouped(record.headers_bytes),
        grouped(record.estimate_bytes),
        grouped(record.record_bytes)
    );
    let batch = if record.records == 1 {
        "its batch".to_owned()
    } else {
        format!("a batch of {}", grouped(record.records.into()))
    };
    let _ = if record.is_compressed {
        writeln!(
            text,
            "{batch} is {} bytes compressed, {} uncompressed",
            grouped(record.batch_bytes),
            grouped(record.uncompressed_bytes)
        )
    } else {
        writeln!(
            text,
            "{batch} is {} bytes, not compressed",
            grouped(record.batch_bytes)
        )
    };
}

fn write_checks(explanation: &Explanation, text: &mut String) {
    let mut rows = vec![row([
        "WHO",
        "COMPARES WITH",
        "SIZE",
        "LIMIT",
        "FROM",
        "OUTCOME",
        "",
    ])];
    rows.extend(explanation.checks.iter().map(|check| {
        row([
            check.by.label(),
            &check.what,
            &grouped(check.size_bytes),
            &check.limit_bytes.map_or_else(|| "-".to_owned(), grouped),
            &check.source,
            check.outcome.label(),
            &check.note,
        ])
    }));
    text.push_str(&table(&rows));
}

fn write_remedy(explanation: &Explanation, text: &mut String) {
    text.push_str("\nCheck these in order:\n");
    for (number, advice) in (1..).zip(&explanation.remedy) {
        let _ = writeln!(
            text,
            "{number}. {} [{}]: {}",
            advice.step.replace(MEMBERS_STEP, "family members"),
            advice.state,
            advice.text
        );
        if let Some(command) = &advice.command {
            for line in command.lines() {
                let _ = writeln!(text, "     {line}");
            }
        }
    }
}
