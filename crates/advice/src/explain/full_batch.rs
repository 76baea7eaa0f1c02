//! Checks the largest batch of small records that a producer builds.

use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::Gate;

use super::case::Case;
use super::changes::{Cure, Target};
use super::checks::{CheckOutcome, Party, Prediction, Row, predict};
use super::record::smallest;
use super::{EstimatedRecord, Question, text};
use sizegate_policy::libraries::margin::with_margin;

/// A batch of small records that is as large as the producer's limit.
pub(super) struct FullBatch {
    bytes: u64,
    /// The checks that refuse the batch, or may.
    obstacles: Vec<Row>,
}

impl FullBatch {
    /// Checks the full batch of a producer with this limit. Returns `None` if the limit does not
    /// size its batches.
    pub(super) fn of(case: &Case<'_>, bytes: u64) -> Option<Self> {
        case.needs().rule?;
        let prediction = predict_small_records(case, bytes);
        // The codec is not a limit that could be raised.
        let obstacles = prediction
            .obstacles()
            .filter(|row| row.check.by != Party::Client && row.gate != Some(Gate::Codec));
        Some(Self {
            bytes,
            obstacles: obstacles.cloned().collect(),
        })
    }

    /// Checks the full batch of the producer once its own limit allows the predicted record.
    pub(super) fn with_record(case: &Case<'_>, prediction: &Prediction) -> Option<Self> {
        let question = case.question;
        let raised_bytes = prediction.obstacles().find_map(|row| match row.cure {
            Some(Cure::Raise(Target::Producer, bytes)) => Some(with_margin(bytes)),
            _ => None,
        });
        let bytes = raised_bytes.or(case.needs().full_batch_bytes);
        Self::of(case, bytes.unwrap_or(question.profile().default_bytes))
    }

    pub(super) const fn passes(&self) -> bool {
        self.obstacles.is_empty()
    }

    /// Returns the ways to raise the limits that the batch exceeds.
    pub(super) fn cures(&self) -> impl Iterator<Item = Cure> {
        self.obstacles.iter().filter_map(|row| match &row.cure {
            Some(Cure::Batches(..)) => row.raise.clone(),
            cure => cure.clone(),
        })
    }

    /// Returns whether `batch_bytes` or `uncompressed_bytes` must rise for the batch.
    pub(super) fn needs_rule(&self, case: &Case<'_>) -> bool {
        let is_size = |row: &Row| matches!(row.gate, Some(Gate::Batch | Gate::Uncompressed));
        let mut limits = [Gate::Batch, Gate::Uncompressed]
            .into_iter()
            .filter_map(|gate| case.policy.total(gate));
        self.obstacles
            .iter()
            .any(|row| row.check.by == Party::Sizegate && is_size(row))
            && limits.any(|limit| limit.value < self.bytes)
    }

    /// Names the checks that refuse the batch, if the producer's limit is above its default.
    pub(super) fn describe(&self, case: &Case<'_>) -> Option<String> {
        let refusals = self
            .obstacles
            .iter()
            .filter(|row| row.is(CheckOutcome::Refuses));
        let checks = text::check_names(refusals)?;
        (self.bytes > case.question.profile().default_bytes).then(|| {
            format!(
                "With a limit of {} bytes, the producer builds batches of small records that these \
                 checks would refuse: {checks}.",
                grouped(self.bytes)
            )
        })
    }
}

/// Predicts the outcome for a batch of small records with this size.
fn predict_small_records(case: &Case<'_>, bytes: u64) -> Prediction {
    let with_records = |records: u64| Question {
        topic: case.question.topic.clone(),
        value_bytes: Some(1),
        records: Some(u32::try_from(records).unwrap_or(u32::MAX).max(1)),
        max_request_size: Some(bytes),
        client: case.question.client.clone(),
        client_id: case.question.client_id.clone(),
        ..Question::default()
    };
    let question = with_records(smallest(bytes, |records| {
        let one_more = with_records(records.saturating_add(1));
        EstimatedRecord::of(&one_more).uncompressed_bytes > bytes
    }));
    // A ticket is larger than a small value, so offloading cannot shrink this batch.
    let mut policy = case.policy.clone();
    policy.offload = None;
    predict(&Case {
        question: &question,
        ..case.with_policy(policy)
    })
}

/// Predicts the outcome for a producer whose batch was too large in total although its topic
/// offloads. Returns `None` in any other case.
///
/// An error does not give the size of each record. It does prove that offloading could not save the
/// batch, so the prediction is for small records: a full batch if the producer's limit sizes it,
/// and otherwise one of the refused size.
pub(super) fn predict_refused_batch(case: &Case<'_>) -> Option<Prediction> {
    case.policy.offload.as_ref()?;
    let producer = &case.question.producer;
    let needs = case.needs();
    let refused_bytes = producer.refused_batch_bytes?;
    let default_bytes = needs.rule.map(|_| case.question.profile().default_bytes);
    let bytes = needs
        .full_batch_bytes
        .or(default_bytes)
        .unwrap_or(0)
        .max(refused_bytes);
    let mut prediction = predict_small_records(case, bytes);
    let average_bytes = refused_bytes.div_ceil(producer.refused_batch_records.unwrap_or(1).max(1));
    for row in &mut prediction.rows {
        if let (Some(Cure::Batches(..)), Some(limit_bytes)) = (&row.cure, row.check.limit_bytes) {
            row.cure = Some(Cure::of_total(
                limit_bytes,
                average_bytes.min(limit_bytes / 2),
            ));
        }
    }
    let record = EstimatedRecord::of(case.question);
    Some(Prediction {
        record,
        forwarded: Some(record),
        is_of_small_records: true,
        ..prediction
    })
}
