//! Predicts sizegate's verdict by passing the record's sizes to the functions with which the proxy
//! decides.
//!
//! The steps follow the proxy's phases: the frame, the gates, diverting or offloading, and the
//! broker's request limit.

use sizegate_protocol::inspect::{SizeViolation, ratio_bytes, safe_alone_bytes};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::trailer::MAX_TRAILER_BYTES;
use sizegate_protocol::vocabulary::{
    Action, Codec, ErrorCode, Gate, Limit, LimitSource, OFFLOAD_MAX_BYTES, Size,
};

use super::case::Case;
use super::changes::{Cure, Target, TopicKey};
use super::checks::CheckOutcome::{
    Diverts, MayRefuse, Observes, Offloads, Passes, Refuses, Unknown,
};
use super::checks::{Party, Prediction, Row, compare, compare_request};
use super::memory::Ceiling;
use super::record::BATCH_HEADER_BYTES;
use super::{EstimatedRecord, GateLimit, offloaded};
use sizegate_policy::TopicPolicy;
use sizegate_policy::Violation;
use sizegate_policy::error_code;
use sizegate_policy::facts::TopicFacts;

/// The least and the most that sizegate's headers add to a diverted record.
const TRAILER_BYTES: std::ops::RangeInclusive<u64> = 128..=MAX_TRAILER_BYTES;

/// Adds sizegate's checks to a prediction.
pub(super) fn predict(case: &Case<'_>, prediction: &mut Prediction) {
    let Some(inherited) = &case.policy.inherited else {
        return predict_under(case, prediction);
    };
    let record = prediction.record;
    let first_row = prediction.rows.len();
    let mut inheriting = case.with_policy(TopicPolicy::clone(inherited));
    let mut observed = limit_rows(&inheriting, &record);
    let mut unchanged = case.with_policy(case.policy.clone());
    if case.policy.offload.is_some() && case.policy.action != Action::Observe {
        // The inherited limits decide what is offloaded. If that cannot meet them, the batch stays
        // unchanged if it may.
        inheriting.policy.action = case.policy.action;
        inheriting.policy.offload = case.policy.offload.clone();
        predict_under(&inheriting, prediction);
        if !prediction
            .rows
            .iter()
            .skip(first_row)
            .any(|row| row.is(Refuses))
        {
            return;
        }
        prediction.rows.truncate(first_row);
        prediction.offloaded = None;
        prediction.forwarded = Some(record);
        prediction.remark = None;
        if !limit_rows(case, &record).iter().any(|row| row.is(Refuses)) {
            unchanged.policy.offload = None;
        }
    }
    predict_under(&unchanged, prediction);
    let enforced = prediction.rows.get(first_row..).unwrap_or_default();
    if prediction.forwarded != Some(record) || enforced.iter().any(|row| row.is(Refuses)) {
        return;
    }
    let is_enforced = |row: &Row| {
        enforced
            .iter()
            .any(|other| (other.gate, other.check.limit_bytes) == (row.gate, row.check.limit_bytes))
    };
    observed.retain(|row| !is_enforced(row) && !row.is(Unknown));
    for row in &mut observed {
        row.resolve(Observes);
    }
    if observed.iter().any(|row| row.is(Observes)) {
        prediction.remark = Some(sizegate_policy::refusal::EXEMPT_MEMBER.to_owned());
    }
    prediction.rows.extend(observed);
}

/// Adds the checks of the case's policy, without the limits that it only inherits.
fn predict_under(case: &Case<'_>, prediction: &mut Prediction) {
    let record = prediction.record;
    let policy = &case.policy;
    let mut frame = frame_row(
        case,
        &record,
        case.facts.policy.frame_bytes,
        LimitSource::Rule,
    );
    if case.facts.policy.observes() {
        frame.resolve(Observes);
    }
    let found = violations(case, &record, policy.inside_before_offload().value_bytes);
    let mut rows = rows(case, &record, &found);
    let alone_bytes = policy.batch_limit_bytes(case.tightest).unwrap_or(u64::MAX);
    prediction.is_guessed |= record.is_compressed
        && record.records > 1
        && record.batch_bytes > alone_bytes
        && record.record_bytes > safe_alone_bytes(alone_bytes, Codec::Snappy);
    if policy.action != Action::Observe
        && let Some(first) = found.first()
    {
        if policy.offloads(first) {
            rows = offload(case, prediction, rows);
        } else if policy.diverts(first) {
            divert(case, prediction, &mut rows);
        } else {
            rows = limit_rows(case, &record);
        }
    }
    rows.splice(0..0, offload_maximum_row(case, &record));
    let socket = case.socket().map(|socket| socket.value());
    let socket = socket.filter(|bytes| *bytes < case.facts.policy.frame_bytes);
    if let Some((bytes, forwarded)) = socket.zip(prediction.forwarded) {
        rows.push(frame_row(case, &forwarded, bytes, LimitSource::Broker));
    }
    if policy.action == Action::Observe {
        for row in &mut rows {
            row.resolve(Observes);
        }
    }
    prediction.rows.push(frame);
    let is_rewritten = prediction.forwarded != Some(record);
    prediction
        .rows
        .extend(super::memory::request_row(case, &record, is_rewritten));
    prediction.rows.extend(rows);
}

/// Returns a batch's violations, in the order in which the proxy looks for them. `value_bytes` is
/// the value limit or the offload threshold.
fn violations(
    case: &Case<'_>,
    record: &EstimatedRecord,
    value_bytes: Option<u64>,
) -> Vec<Violation> {
    let policy = &case.policy;
    let facts = record.facts();
    let value = value_bytes.and_then(|limit_bytes| {
        let over = SizeViolation {
            gate: Gate::Value,
            size: Size::AtLeast(limit_bytes),
            limit_bytes,
            record: None,
        };
        Some(
            policy
                .violation(&over)
                .or_else(|| policy.above_threshold(&over))?
                .limit,
        )
    });
    let total = policy.total(Gate::Uncompressed);
    let others = policy
        .inside_limits()
        .iter()
        .filter(|limit| limit.gate != Gate::Value && Some(*limit) != total);
    let mut limits: Vec<&Limit> = total.into_iter().chain(others).chain(&value).collect();
    limits.sort_by_key(|limit| limit.gate);
    let codec = if record.codec.is_some() {
        policy.codecs.as_ref().map(|rule| rule.limit())
    } else {
        None
    };
    let mut found = Vec::from_iter(policy.judge_wire(&facts, case.own, case.tightest));
    found.extend(policy.violations(
        limits.into_iter().chain(&codec),
        &facts,
        (0, &record.sizes()),
    ));
    let is_batch = |violation: &Violation| violation.limit.gate == Gate::Batch;
    if !found.iter().any(is_batch) {
        found.extend(alone(case, record).filter(is_batch));
    }
    found
}

/// Returns the first limit that one record exceeds in a batch of its own.
fn alone(case: &Case<'_>, record: &EstimatedRecord) -> Option<Violation> {
    let size = |_, _| Size::Exact(record.alone_at(Gate::Batch));
    case.policy
        .judge_sized_record(0, &record.sizes(), size, &record.facts(), case.tightest)
}

/// Returns the rows of a batch for which the offload threshold is not a limit.
fn limit_rows(case: &Case<'_>, record: &EstimatedRecord) -> Vec<Row> {
    rows(
        case,
        record,
        &violations(case, record, case.policy.inside.value_bytes),
    )
}

/// Returns a row for each violation, followed by one for each other gate that has a limit.
fn rows(case: &Case<'_>, record: &EstimatedRecord, found: &[Violation]) -> Vec<Row> {
    let policy = &case.policy;
    let violated = |violation: &Violation| {
        let limit = &violation.limit;
        let size_bytes = violation.size.bytes();
        let mut row = gate_row(case, record, limit, size_bytes);
        row.check.outcome = compare(size_bytes, limit.value, record.spread_at(limit.gate));
        if violation.record.is_none() && matches!(limit.gate, Gate::Batch | Gate::Uncompressed) {
            row = row.of_total(record, limit.gate);
        }
        row
    };
    let mut rows: Vec<Row> = found.iter().map(violated).collect();
    let batch = match record.records {
        1 => policy.batch_limit(case.tightest),
        _ => policy.total_limit(case.own),
    };
    if batch.is_none() && policy.inherits {
        let mut row = Row::new(
            Party::Sizegate,
            "gate batch",
            record.batch_bytes,
            None,
            "not known",
        );
        row.check.outcome = Unknown;
        rows.push(row);
    }
    let codec = policy.codecs.as_ref().map(|rule| rule.limit());
    for limit in batch.iter().chain(policy.inside_limits()).chain(&codec) {
        let mut limit = limit.clone();
        let mut size_bytes = record.size_at(limit.gate);
        match limit.gate {
            gate if found.iter().any(|violation| violation.limit.gate == gate) => continue,
            Gate::Ratio => {
                limit.value = policy
                    .inside
                    .ratio
                    .map_or(0, |ratio| ratio_bytes(ratio, record.batch_bytes))
            }
            // A limit from a family applies to each record.
            Gate::Uncompressed if policy.total(limit.gate) != Some(&limit) => {
                size_bytes = record.single_batch_bytes
            }
            _ => {}
        }
        rows.push(gate_row(case, record, &limit, size_bytes));
    }
    if let Some((row, rule)) = rows
        .iter_mut()
        .find(|row| row.gate == Some(Gate::Codec))
        .zip(policy.codecs.as_ref())
    {
        let allowed = rule.allowed_list();
        row.check.note = format!("above this size, the codec must be one of: {allowed}");
        row.cure = record.codec.map(|_| Cure::Codec(rule.proposed()));
        // Only the record's content shows whether it is incompressible, unless it has already been
        // compressed well.
        let may_be_exempt =
            rule.unless_incompressible && record.batch_bytes > record.uncompressed_bytes / 4;
        if row.is(Refuses) && may_be_exempt && rule.fastest().is_some() {
            row.check.outcome = MayRefuse;
            row.check
                .note
                .push_str(", unless the data is incompressible");
        } else if record.codec.is_none() && record.uncompressed_bytes > rule.above_bytes {
            row.check.outcome = MayRefuse;
        }
    }
    rows
}

fn gate_row(case: &Case<'_>, record: &EstimatedRecord, limit: &Limit, size_bytes: u64) -> Row {
    let gate = limit.gate;
    let source = if limit.is_room {
        "room for dead letters".to_owned()
    } else {
        GateLimit::of(limit).source_text()
    };
    let mut row = Row::new(
        Party::Sizegate,
        &format!("gate {gate}"),
        size_bytes,
        Some(limit.value),
        &source,
    );
    row.gate = Some(gate);
    row.check.outcome = Passes;
    // `listener.frame_bytes` refuses a request before any rule is consulted.
    let has_rule = gate != Gate::Frame || limit.source == LimitSource::Broker;
    let wanted = if has_rule {
        case.policy.error_code
    } else {
        ErrorCode::Auto
    };
    row.error_code = Some(error_code(wanted, gate, false, false));
    row.cured_by(Cure::of_limit(
        limit,
        &case.question.topic,
        size_bytes,
        record.batch_bytes,
    ))
    .noting(gate.measures())
}

/// Compares a value with the rule's `offload.max_bytes`.
fn offload_maximum_row(case: &Case<'_>, record: &EstimatedRecord) -> Option<Row> {
    let limit = case.policy.offload_maximum.as_ref()?;
    let size_bytes = record.value_bytes?;
    let mut row = gate_row(case, record, limit, size_bytes);
    row.check.outcome = compare(size_bytes, limit.value, record.spread_at(limit.gate));
    row.check.source = format!("{OFFLOAD_MAX_BYTES} of {}", row.check.source);
    Some(row.cured_by(Cure::of_offload_maximum(limit, size_bytes)))
}

fn frame_row(case: &Case<'_>, record: &EstimatedRecord, value: u64, source: LimitSource) -> Row {
    let limit = Limit {
        gate: Gate::Frame,
        value,
        source,
        name: None,
        headroom_bytes: 0,
        is_room: false,
        member_limit: None,
    };
    let mut row = gate_row(case, record, &limit, record.request_bytes);
    row.check.outcome = compare_request(case.question, record, value);
    row.of_total(record, Gate::Frame)
}

/// Returns the limit that a compressed batch exceeds when sizegate opens it, and the cure.
fn too_large_to_open(case: &Case<'_>, record: &EstimatedRecord) -> Option<(u64, Cure)> {
    let bytes = record.uncompressed_bytes.saturating_sub(BATCH_HEADER_BYTES);
    let max_bytes = Ceiling::Rewriting.bytes(case.facts.config);
    (record.is_compressed && bytes > max_bytes)
        .then_some((max_bytes, Cure::Memory(Ceiling::Rewriting, bytes)))
}

/// Offloads values and checks the result, or checks the unchanged batch if nothing can be
/// offloaded.
fn offload(case: &Case<'_>, prediction: &mut Prediction, mut rows: Vec<Row>) -> Vec<Row> {
    let record = prediction.record;
    if let Some((max_bytes, cure)) = too_large_to_open(case, &record) {
        prediction.remark = Some(sizegate_policy::refusal::too_large_to_offload(max_bytes));
        let rows = limit_rows(case, &record).into_iter();
        let is_cured = |row: &Row| row.gate.is_some_and(Gate::is_reduced_by_offloading);
        return rows
            .map(|row| {
                if is_cured(&row) {
                    row.cured_by(cure.clone())
                } else {
                    row
                }
            })
            .collect();
    }
    let Some((count, after)) = offloaded::estimate(case, &record) else {
        return limit_rows(case, &record);
    };
    prediction.offloaded = Some(count);
    prediction.forwarded = Some(after);
    let mut remaining = limit_rows(case, &after);
    remaining.retain(|row| !row.is(Passes) && !row.is(Unknown));
    let is_wire = |row: &Row| row.gate == Some(Gate::Batch);
    prediction.is_guessed |=
        record.is_compressed && (count < record.records || remaining.iter().any(is_wire));
    let is_over = |gate| {
        rows.iter()
            .any(|row| row.gate == Some(gate) && row.is(Refuses))
    };
    // Decoding stops at whichever limit the codec reveals first, and a batch above the ratio is not
    // offloaded.
    let may_stop = is_over(Gate::Ratio) && !is_over(Gate::Batch);
    rows.retain(|row| remaining.iter().all(|other| other.gate != row.gate));
    for row in &mut rows {
        row.resolve(if may_stop && row.gate == Some(Gate::Ratio) {
            MayRefuse
        } else {
            Offloads
        });
    }
    rows.extend(remaining.into_iter().map(|row| Row {
        has_ticket: true,
        ..row
    }));
    rows
}

/// Diverts the records or splits their batch, or states why neither is possible.
fn divert(case: &Case<'_>, prediction: &mut Prediction, rows: &mut Vec<Row>) {
    let record = prediction.record;
    let side = case.policy.side_topic.as_deref().unwrap_or_default();
    // A topic that stores batches uncompressed has no room for a record that fits only when it is
    // compressed.
    let is_stored_plain =
        case.topic.as_ref().and_then(TopicFacts::stored_codec) == Some(Codec::None);
    let own = case.own.and_then(|own| case.policy.learned_limit(own));
    let is_oversized = alone(case, &record).is_some()
        || (is_stored_plain && own.is_some_and(|limit| record.single_batch_bytes > limit.value));
    let side_bytes = case.facts.batch_limit_of(side);
    let copy_bytes = record
        .alone_at(Gate::Batch)
        .saturating_add(*TRAILER_BYTES.end());
    let raise_side = Cure::Raise(
        Target::Topic(side.to_owned(), TopicKey::Message),
        copy_bytes,
    );
    let spread_bytes = TRAILER_BYTES.end().saturating_sub(*TRAILER_BYTES.start());
    let fit = side_bytes.map_or(Unknown, |bytes| compare(copy_bytes, bytes, spread_bytes));
    // sizegate compresses the copy itself.
    prediction.is_guessed |= is_oversized
        && record.is_compressed
        && side_bytes.is_some_and(|bytes| {
            record.record_bytes.saturating_add(*TRAILER_BYTES.end())
                > safe_alone_bytes(bytes, Codec::Snappy)
        });
    let placeholder = case.placeholder();
    let (reason, cure) = if is_oversized && case.is_compacted() == Some(true) {
        (
            "the topic is compacted, so the key would keep its old value".to_owned(),
            None,
        )
    } else if is_oversized && case.is_side_compacted {
        (
            format!("the side topic {side} is compacted, and would lose records"),
            None,
        )
    } else if case.is_idempotent() && (placeholder.is_none() || !is_oversized) {
        (sequenced_reason(case), None)
    } else if let Some((max_bytes, cure)) = too_large_to_open(case, &record) {
        (
            format!(
                "sizegate's memory.limit lets it open only {} bytes",
                grouped(max_bytes)
            ),
            Some(cure),
        )
    } else if !is_oversized {
        return split(case, prediction, rows);
    } else if fit == Unknown && case.own.is_some() && case.facts.unseen.is_empty() {
        let create = Cure::Raise(Target::NewTopic(side.to_owned()), copy_bytes);
        (
            format!("the side topic {side} does not exist"),
            Some(create),
        )
    } else if fit == Refuses {
        (
            format!(
                "the side topic {side} accepts only {} bytes",
                grouped(side_bytes.unwrap_or(0))
            ),
            Some(raise_side),
        )
    } else {
        for row in rows.iter_mut() {
            row.resolve(Diverts);
        }
        let mut row = Row::new(Party::Sizegate, "side topic", copy_bytes, side_bytes, side);
        row.check.outcome = fit;
        rows.push(
            row.cured_by(raise_side)
                .noting("the copy, with the most that sizegate's headers add"),
        );
        prediction.forwarded = None;
        prediction.remark = placeholder.map(|text| {
            format!(
                "Consumers of the topic see the placeholder {text:?} in its position. A value with a schema registry's \
                 framing gets none, so an idempotent producer's batch is then refused."
            )
        });
        return;
    };
    prediction.remark = Some(format!("It is not diverted, because {reason}."));
    if cure.is_some() {
        for row in rows.iter_mut() {
            row.cure.clone_from(&cure);
        }
    }
}

/// Returns the reason why the rule does not divert from an idempotent producer's batch.
fn sequenced_reason(case: &Case<'_>) -> String {
    let producer = match case.question.producer.idempotent {
        Some(_) => "the producer is idempotent".to_owned(),
        None => format!(
            "the producer is assumed to be idempotent, as {} is by default",
            case.question.library()
        ),
    };
    let why = match (&case.policy.placeholder, case.is_compacted()) {
        (None, _) => &format!(
            "the rule has no divert.placeholder, which is safe {}",
            sizegate_policy::refusal::PLACEHOLDER_CONDITION
        ),
        (_, Some(_)) => "its batch cannot be divided",
        (_, None) => "a topic whose cleanup.policy cannot be read gets no placeholder",
    };
    format!("{producer}, and {why}")
}

/// Sends the records in several batches. Those fit if a batch with one record does.
fn split(case: &Case<'_>, prediction: &mut Prediction, rows: &mut Vec<Row>) {
    let mut part = EstimatedRecord::of(&prediction.record.with_records(case.question, 1));
    part.codec = prediction.record.codec;
    let is_codec = |row: &Row| row.gate == Some(Gate::Codec);
    let had_wrong_codec = rows.iter().any(|row| is_codec(row) && !row.is(Passes));
    *rows = limit_rows(case, &part);
    // A part with several records may still be large enough for the codec rule.
    for row in rows
        .iter_mut()
        .filter(|row| had_wrong_codec && is_codec(row) && row.is(Passes))
    {
        row.check.outcome = MayRefuse;
    }
    prediction.forwarded = Some(part);
    prediction.remark = Some(
        "The records are too large only together, so sizegate sends them in several batches."
            .to_owned(),
    );
}
