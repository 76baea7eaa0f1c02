//! Groups the changes into the steps of the `remedy` field. A step without a change says why it
//! needs none.
//!
//! Invariant: every setting and command in a step comes from a [`Change`].

use serde::Serialize;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Gate, labelled};

use self::AdviceState::{Fine, Look};
use super::case::Case;
use super::changes::{Change, Cure, Step};
use super::checks::{CheckOutcome, Party, Prediction, Row};
use super::symptom;
use sizegate_policy::libraries::internal_topics::internal_topic_owner;

labelled! {
    /// The action that a step calls for.
    AdviceState {
        /// A change is required.
        Change = "change",
        /// No change is required.
        Fine = "fine",
        /// The result depends on details that the user should check.
        Look = "look",
    }
}

/// One step in finding the cause of a refusal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Advice {
    /// The name of the step.
    pub step: &'static str,
    /// The action that the step calls for.
    pub state: AdviceState,
    /// The advice, or the reason why no change is required.
    pub text: String,
    /// The command or setting that applies the advice, if there is one.
    pub command: Option<String>,
}

/// Returns five steps, and a sixth if consumers need a setting. `caveats` are about the producer of
/// the dead letters.
pub(super) fn steps(
    case: &Case<'_>,
    prediction: &Prediction,
    changes: &[Change],
    caveats: &[String],
) -> Vec<Advice> {
    let symptom = symptom::describe(case, prediction);
    let advice = |step: &Step| {
        let own = || changes.iter().filter(|change| change.step == *step);
        let mut texts: Vec<&str> = own().map(|change| &*change.text).collect();
        let pastes: Vec<&str> = own()
            .map(|change| &*change.paste)
            .filter(|paste| !paste.is_empty())
            .collect();
        let (state, text) = match step {
            Step::Client if !texts.is_empty() => (
                AdviceState::Change,
                format!("{symptom} {}", texts.join(" ")),
            ),
            _ if !texts.is_empty() => {
                if *step == Step::Members {
                    texts.extend(caveats.iter().map(String::as_str));
                }
                (AdviceState::Change, texts.join(" "))
            }
            Step::Client => (
                if prediction.refusal().is_some() {
                    Fine
                } else {
                    Look
                },
                symptom.clone(),
            ),
            Step::Topic if prediction.has(CheckOutcome::Observes) => (
                Look,
                "The record exceeds a limit that is only observed.".to_owned(),
            ),
            Step::Topic if case.own.is_none() => (
                Look,
                "The topic's limits at the broker are unknown.".to_owned(),
            ),
            Step::Topic => (Fine, "The topic's own limits need no change.".to_owned()),
            Step::Broker => broker(case),
            Step::Compression => compression(prediction),
            Step::Members => members(case, caveats),
            Step::Consumers => return None,
        };
        let command = (!pastes.is_empty()).then(|| pastes.join("\n"));
        Some(Advice {
            step: step.label(),
            state,
            text,
            command,
        })
    };
    Step::ALL.iter().filter_map(advice).collect()
}

fn broker(case: &Case<'_>) -> (AdviceState, String) {
    let Some(setting) = case
        .topic
        .as_ref()
        .and_then(|topic| topic.max_message_bytes())
    else {
        return (Look, "The broker's default is unknown.".to_owned());
    };
    if setting.is_override() {
        return (
            Fine,
            "message.max.bytes does not apply: the topic's max.message.bytes overrides it."
                .to_owned(),
        );
    }
    let bytes = grouped(setting.value());
    let source = setting.source().text();
    (
        Fine,
        format!(
            "The topic inherits {bytes} ({source}). This default applies to every topic, so leave it unchanged."
        ),
    )
}

fn compression(prediction: &Prediction) -> (AdviceState, String) {
    let record = &prediction.record;
    let refusals = || prediction.with(CheckOutcome::Refuses);
    let is_on_wire = |row: &Row| matches!(row.gate, Some(Gate::Batch | Gate::Frame));
    let text = match (
        refusals().find(|row| !is_on_wire(row)),
        refusals().filter_map(|row| row.check.limit_bytes).min(),
    ) {
        (
            Some(Row {
                cure: Some(Cure::Codec(_)),
                ..
            }),
            _,
        ) => return (Look, "The rule requires another codec.".to_owned()),
        (Some(row), _) if row.check.by == Party::Client => format!(
            "Compression does not help: {} is checked before compression.",
            row.check.what
        ),
        (Some(_), _) => {
            "Compression does not help with a limit that applies to the uncompressed size."
                .to_owned()
        }
        (None, None) => "The record needs no change of compression.".to_owned(),
        _ if record.is_compressed || prediction.offloaded.is_some() => {
            "The batch is too large even after compression or offloading.".to_owned()
        }
        (None, Some(limit_bytes)) => {
            let ratio =
                (10.0 * record.uncompressed_bytes as f64 / limit_bytes.max(1) as f64).ceil() / 10.0;
            let text = format!(
                "The batch is not compressed. It would fit at a ratio of {ratio:.1}:1 or better; text and JSON typically \
                 reach 3:1. If you expected compression, either the setting does not reach this producer or the data did \
                 not shrink, in which case librdkafka, kafka-python and franz-go send it uncompressed."
            );
            return (Look, text);
        }
    };
    (Fine, text)
}

fn members(case: &Case<'_>, caveats: &[String]) -> (AdviceState, String) {
    let families = case.facts.policy.families();
    let topic = &case.question.topic;
    let text = if !caveats.is_empty() {
        caveats.join(" ")
    } else if families.of_main(topic).is_some() {
        return (
            Fine,
            "No known limit of the retry and dead-letter topics needs a change.".to_owned(),
        );
    } else if let Some(main) = case.facts.policy.mains_of(topic).first() {
        format!(
            "{topic} is a retry or dead-letter topic of {main}. It receives the original records with additional \
             headers, from a separate producer that has its own max.request.size and compression settings."
        )
    } else if let Some(owner) = internal_topic_owner(topic, false) {
        format!(
            "{topic} is one of {} topics, and its producer cannot skip a record.",
            owner.label()
        )
    } else {
        format!(
            "No retry or dead-letter topic of {topic} is known. One would have to accept this record and more headers."
        )
    };
    (Look, text)
}
