//! Renders an answer as human-readable text.

use std::fmt::Write;

use sizegate_protocol::text::{counted, grouped, row, table};

use super::case::Case;
use super::changes::{Cure, Step};
use super::checks::{Check, CheckOutcome, Party, Prediction, Row, predict};
use super::divert::NO_TRANSACTIONS;
use super::full_batch::FullBatch;
use super::{AdviceState, Answer, EstimatedRecord, Outage, SizeBasis, preferred};
use sizegate_policy::libraries::large_values::NOT_SHRINKABLE;

/// Summarises the result in a few sentences, with the reservation that the origin of the sizes
/// calls for.
pub(super) fn verdict(case: &Case<'_>, prediction: &Prediction, outages: &[&Outage]) -> String {
    let passes = prediction.refusal().is_none();
    let verdict = if passes && case.facts.lacks_rules {
        "No known limit of Kafka or the client is exceeded, but sizegate may still refuse the record.".to_owned()
    } else {
        outcome(case, prediction, outages)
    };
    let reservation = match (case.question.basis, passes) {
        (Some(SizeBasis::LowerBound), true) if is_plain_acceptance(case, prediction) => {
            return "sizegate cannot tell without the exact size whether the record fits. The message gives only a lower bound, \
                    which no known limit refuses.".to_owned();
        }
        (Some(SizeBasis::LowerBound), true) => {
            "The message gives only a lower bound on the size, and this verdict holds only for that bound."
        }
        (Some(SizeBasis::RefusedBatch), false) => {
            "The given size alone passes, so this answer is for the refused batch."
        }
        (Some(SizeBasis::Alone), true) => {
            "A record also fails with a refused batch, and this verdict holds only for the given size alone."
        }
        _ => return verdict,
    };
    format!("{reservation} {verdict}")
}

/// Returns whether all limits are known, none is exceeded, and the batch is forwarded unchanged.
fn is_plain_acceptance(case: &Case<'_>, prediction: &Prediction) -> bool {
    let is_met = |row: &Row| row.is(CheckOutcome::Passes) || row.is(CheckOutcome::Memory);
    prediction.rows.iter().all(is_met)
        && prediction.forwarded == Some(prediction.record)
        && case.facts.unseen.is_empty()
        && !case.facts.lacks_rules
}

fn outcome(case: &Case<'_>, prediction: &Prediction, outages: &[&Outage]) -> String {
    let record = &prediction.record;
    let topic = &case.question.topic;
    let what = match record.records {
        _ if prediction.is_of_small_records => "a full batch of small records".to_owned(),
        1 => "the record".to_owned(),
        records => format!("the batch of {}", counted(records.into(), "record")),
    };
    // A refusal and a diversion state the measured size. Any other verdict must show how the given
    // sizes were read.
    let sized = format!("{what}{}", given_sizes(prediction));
    let mut text = if let Some(first) = prediction.refusal() {
        refusal(case, prediction, first, &what, outages)
    } else if let Some(row) = prediction.with(CheckOutcome::Diverts).next() {
        format!(
            "sizegate diverts {what}: it {}, so it is written to {} instead of {topic}, {NO_TRANSACTIONS}. The \
             producer is told that it was delivered.",
            excess(&row.check),
            case.policy.side_topic.as_deref().unwrap_or_default()
        )
    } else if prediction
        .with(CheckOutcome::MayRefuse)
        .any(|row| row.check.by != Party::Consumer)
    {
        format!("The sizes alone do not decide whether {topic} accepts {sized}.")
    } else if !case.facts.unseen.is_empty() || prediction.has(CheckOutcome::Unknown) {
        format!("No known limit refuses {sized}, but some limits of {topic} were not read.")
    } else if prediction.has(CheckOutcome::MayRefuse) {
        format!("{topic} accepts {sized}, but not every consumer can read it.")
    } else if prediction.has(CheckOutcome::Observes) || prediction.forwarded != Some(*record) {
        format!("{topic} accepts {sized}.")
    } else {
        format!("No limit is exceeded: {topic} accepts {sized}.")
    };
    let is_refused = prediction.refusal().is_some();
    if prediction.offloaded.is_some() && !is_refused {
        text.push_str(
            " sizegate moves the value to the object store and replaces it with a ticket.",
        );
    }
    text.extend(prediction.remark.iter().flat_map(|remark| [" ", remark]));
    if is_refused && is_diverted_without_idempotence(case) {
        text.push_str(
            " If the producer is not idempotent, sizegate diverts the record instead: give its client library or \
             its idempotence.",
        );
    }
    let open = prediction
        .rows
        .iter()
        .filter(|row| !is_refused || row.is(CheckOutcome::MayRefuse));
    text.extend(open.filter_map(|row| remark(&row.check, record)));
    let question = case.question;
    let is_assumed = question.known_profile().is_none() && !question.producer.skips_own_limits;
    if is_assumed && question.client_id.is_some() {
        text.push_str(" This client's library is unknown, so the answer assumes Java.");
    }
    if prediction.is_guessed {
        text.push_str(" This answer rests on a guessed compressed size.");
    }
    text
}

/// Returns whether only the assumption that the producer is idempotent prevents a diversion.
fn is_diverted_without_idempotence(case: &Case<'_>) -> bool {
    let is_assumed = case.question.producer.idempotent.is_none() && case.is_idempotent();
    if !is_assumed || case.policy.side_topic.is_none() {
        return false;
    }
    let mut question = case.question.clone();
    question.producer.idempotent = Some(false);
    let prediction = predict(&Case::new(&question, case.facts));
    prediction.refusal().is_none() && prediction.has(CheckOutcome::Diverts)
}

/// Lists the sizes of a record's parts in parentheses.
fn given_sizes(prediction: &Prediction) -> String {
    if prediction.is_of_small_records {
        return String::new();
    }
    let record = &prediction.record;
    let parts = [
        ("value", record.value_bytes),
        ("key", record.key_bytes),
        (
            "headers",
            Some(record.headers_bytes).filter(|bytes| *bytes > 0),
        ),
    ];
    let parts = parts
        .into_iter()
        .filter_map(|(part, bytes)| Some(format!("{part} {}", counted(bytes?, "byte"))));
    let each = if record.records > 1 { "each with " } else { "" };
    parts
        .reduce(|parts, part| format!("{parts}, {part}"))
        .map_or_default(|parts| format!(" ({each}{parts})"))
}

fn excess(check: &Check) -> String {
    let size = grouped(check.size_bytes);
    let limit = grouped(check.limit_bytes.unwrap_or(0));
    format!(
        "counts as {size} bytes for {}, which allows {limit} ({})",
        check.what, check.source
    )
}

fn refusal(
    case: &Case<'_>,
    prediction: &Prediction,
    first: &Row,
    what: &str,
    outages: &[&Outage],
) -> String {
    let record = &prediction.record;
    let party = party_name(first.check.by);
    let ticket = if first.has_ticket
        && let Some(bytes) = record.value_bytes
    {
        format!(
            ", with a ticket in place of its {}-byte value,",
            grouped(bytes)
        )
    } else {
        String::new()
    };
    let mut text = format!(
        "{party} refuses it first: {what}{ticket} {}.",
        excess(&first.check)
    );
    let _ = match first.cure {
        Some(Cure::Codec(_)) => write!(text, " The size is allowed, but {}.", first.check.note),
        _ if prediction.is_of_small_records => write!(text, " {NOT_SHRINKABLE}"),
        Some(Cure::Batches(..))
            if !first.has_ticket
                && let Some(bytes) = case.question.producer.refused_largest_bytes =>
        {
            write!(
                text,
                " No single record is too large (the largest has {} bytes), but their batch is.",
                grouped(bytes)
            )
        }
        // An error about a whole batch may give only a bound, and does not show that its records
        // are alike.
        Some(Cure::Batches(..)) if !first.has_ticket && case.question.producer.skips_own_limits => {
            write!(
                text,
                " This assumes {} bytes for each record, but the real ones may be much larger.",
                grouped(record.record_bytes)
            )
        }
        Some(Cure::Batches(..)) if !first.has_ticket => write!(
            text,
            " No single record is too large ({} bytes each), but their batch is.",
            grouped(record.record_bytes)
        ),
        _ if first.check.by == Party::Client => {
            write!(text, " Nothing reaches sizegate or the broker.")
        }
        _ => Ok(()),
    };
    let full_batch = FullBatch::with_record(case, prediction);
    if let Some(later) = check_names(prediction.with(CheckOutcome::Refuses).skip(1)) {
        let _ = write!(text, " These later checks would also refuse it: {later}.");
    } else if !prediction.has(CheckOutcome::Unknown)
        && !prediction.has(CheckOutcome::MayRefuse)
        && !outages.iter().any(|outage| outage.stops(prediction))
        && full_batch.as_ref().is_none_or(FullBatch::passes)
    {
        text.push_str(" No later check would refuse it.");
    }
    // If the question is about such a batch, the sentences above have described it.
    if !first.is_total()
        && let Some(sentence) = full_batch.and_then(|batch| batch.describe(case))
    {
        let _ = write!(text, " {sentence}");
    }
    for sentence in preferred::for_prediction(case, prediction) {
        let _ = write!(text, " {sentence}");
    }
    text
}

/// Lists checks with their parties. Returns `None` if there are none.
pub(super) fn check_names<'a>(rows: impl Iterator<Item = &'a Row>) -> Option<String> {
    rows.map(|row| format!("{} ({})", row.check.by, row.check.what))
        .reduce(|names, name| format!("{names}, {name}"))
}

const fn party_name(party: Party) -> &'static str {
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
            " Consumers need memory for {} bytes at once. Their fetch size is {}.",
            grouped(record.uncompressed_bytes.max(record.batch_bytes)),
            check.note
        ),
        CheckOutcome::Unknown => format!(
            " {} may still refuse it, because the limit for {} is unknown.",
            party_name(check.by),
            check.what
        ),
        _ => return None,
    })
}

/// Renders the tables, which follow the verdict and the changes.
pub(super) fn render(answer: &Answer) -> String {
    let mut text = String::new();
    let rule = match &answer.rule {
        Some(rule) => format!("rule \"{rule}\""),
        None => "no rule (the top-level limits apply)".to_owned(),
    };
    let _ = writeln!(text, "{}: {rule}, action {}\n", answer.topic, answer.action);
    write_limits(answer, &mut text);
    if let Some(record) = &answer.record {
        text.push('\n');
        write_sizes("A record", record, &mut text);
        if let Some(after) = &answer.after_offload {
            match answer.offloaded_records {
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
        write_checks(answer, &mut text);
        write_remedy(answer, &mut text);
    }
    for unseen in &answer.unseen {
        let _ = writeln!(text, "\nincomplete: {}", unseen.what);
        if let Some(grant) = &unseen.grant {
            let _ = writeln!(text, "  grant: {grant}");
        }
    }
    text
}

fn write_limits(answer: &Answer, text: &mut String) {
    let mut rows = vec![row(["GATE", "LIMIT", "SOURCE", "CHOSEN FROM"])];
    for limit in &answer.limits {
        let value = match limit.limit_bytes {
            Some(bytes) => grouped(bytes),
            None if limit.source.is_some() => "none".to_owned(),
            None => "-".to_owned(),
        };
        let source = limit.source_text();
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

fn write_checks(answer: &Answer, text: &mut String) {
    let mut rows = vec![row([
        "WHO",
        "COMPARES WITH",
        "SIZE",
        "LIMIT",
        "FROM",
        "OUTCOME",
        "",
    ])];
    rows.extend(answer.checks.iter().map(|check| {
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

fn write_remedy(answer: &Answer, text: &mut String) {
    text.push_str("\nCheck these in order:\n");
    for (number, advice) in (1..).zip(&answer.remedy) {
        let step = advice.step.replace(Step::Members.label(), "family members");
        let is_shown = advice.state != AdviceState::Change;
        let words = if is_shown {
            &advice.text
        } else {
            "see the changes above."
        };
        let _ = writeln!(text, "{number}. {step} [{}]: {words}", advice.state);
        if is_shown && let Some(command) = &advice.command {
            for line in command.lines() {
                let _ = writeln!(text, "     {line}");
            }
        }
    }
}
