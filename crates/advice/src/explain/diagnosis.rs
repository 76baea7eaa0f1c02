//! Diagnoses a pasted error message without a cluster: who refused the record, why, and what to
//! change.
//!
//! `reader` looks the message up in `table`, `question` and `sizes` derive the record, and `causes`
//! lists what can produce it. `follow_up` then checks its sizes against all limits.
//!
//! Invariant: a party is named only if no other party produces the same message.

mod causes;
mod failed_write;
mod follow_up;
mod other_records;
mod question;
mod reader;
mod sizes;
mod table;

use serde::{Serialize, Serializer};
use sizegate_protocol::text::grouped;
use sizegate_protocol::text::{paragraph, pasted_block};
use sizegate_protocol::vocabulary::{Field, Gate, Note, labelled};

pub use self::failed_write::FailedWrite;
use self::reader::{Fact, Found};
use self::table::{Suspect, TOO_FEW_REPLICAS};
use super::{Change, Question, clients, divert};
use sizegate_policy::Library;
use sizegate_policy::refusal::is_diverting_advisable;

labelled! {
    /// The party that causes an error.
    By {
        /// The producer, before it sends anything.
        Client = "client",
        /// sizegate.
        Sizegate = "sizegate",
        /// The broker.
        Broker = "broker",
        /// A consumer.
        Consumer = "consumer",
        /// A peer that speaks another protocol.
        Protocol = "protocol",
        /// Something that has nothing to do with size.
        Other = "other",
    }
}

labelled! {
    /// A part of a complete question that an error message does not give.
    Missing {
        /// The topic.
        Topic = "topic",
        /// Any size.
        Size = "size",
        /// More than a lower bound on the size.
        ExactSize = "exact size",
        /// The client library.
        Client = "client",
    }
}

/// The message for a text that [`diagnose`] does not recognise.
pub const NOT_RECOGNISED: &str =
    "the text has no known size error; include the \"Caused by\" lines of a stack trace";

/// The meaning of an error message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Diagnosis {
    /// A sentence or two on who refused the record. For an ambiguous message, it says how to tell
    /// the causes apart.
    pub verdict: String,
    /// The change to the producer that stops it from losing valid records too, if the refusal
    /// recommends one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub producer_remedy: Option<String>,
    /// The party; `None` if the message is ambiguous or reports no refusal.
    pub refused_by: Option<By>,
    /// The advice to divert instead of making the changes, if that is safer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub safest: Option<String>,
    /// The cause, or all possible causes.
    pub causes: Vec<Cause>,
    /// The topic, client and sizes, as far as they are known.
    #[serde(flatten, serialize_with = "question_and_producer")]
    pub question: Question,
    /// The parts of a complete question that are unknown.
    pub missing: Vec<Missing>,
    /// The user's fields that contradict the message or the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mistakes: Vec<Mistake>,
    /// Whether `question` describes a record that [`answer`](super::answer) can check against all
    /// limits.
    pub is_answerable: bool,
    /// The message is sizegate's own, but ends before the last of its fields.
    #[serde(skip)]
    is_cut: bool,
    /// The libraries that can have written the message; empty if any can.
    #[serde(skip)]
    libraries: Vec<Library>,
    /// The steps can only be planned with the configuration and the cluster's settings.
    #[serde(skip)]
    needs_plan: bool,
}

/// Writes the two parts in which `POST /api/v1/explain` takes a question.
fn question_and_producer<S: Serializer>(
    question: &Question,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serde_json::json!({"question": question, "producer": question.producer}).serialize(serializer)
}

/// A field of a question that contradicts the message or the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Mistake {
    /// The field's name.
    pub field: &'static str,
    /// A description of the contradiction.
    pub text: String,
}

/// One possible cause of an error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Cause {
    /// The party.
    pub by: By,
    /// The responsible setting, if there is one.
    pub setting: Option<String>,
    /// A description of the cause.
    pub text: String,
    /// The change that removes the cause, if the message has the sizes for it.
    pub change: Option<Change>,
}

/// Diagnoses an error message, stack trace or log excerpt. The fields of `given` override those in
/// the text. Returns `None` if the text has no known size error.
pub fn diagnose(text: &str, given: &Question) -> Option<Diagnosis> {
    let found = reader::find(text, &given.topic)?;
    let question = question::derive(&found, given);
    let causes = causes::list(&found, &question);
    let party =
        Some(causes.first()?.by).filter(|party| causes.iter().all(|cause| cause.by == *party));
    let is_about_record = !matches!(party, Some(By::Protocol | By::Consumer))
        && found.suspects != TOO_FEW_REPLICAS
        && !matches!(
            found.suspects,
            [Suspect::Fixed(..) | Suspect::Sasl | Suspect::Requests]
        );
    let is_inexact = found.is_inexact() && question.has_sizes() && !given.has_sizes();
    let parts = [
        question.topic.is_empty().then_some(Missing::Topic),
        (!question.has_sizes()).then_some(Missing::Size),
        is_inexact.then_some(Missing::ExactSize),
        question.client.is_none().then_some(Missing::Client),
    ];
    let missing = if is_about_record {
        parts.into_iter().flatten().collect()
    } else {
        Vec::new()
    };
    let is_refused = ![
        Fact::Observed,
        Fact::Diverted,
        Fact::Delivered,
        Fact::Misspelt,
    ]
    .into_iter()
    .any(|fact| found.says(fact));
    let given_library = given.client.as_deref().and_then(reader::library_behind);
    // A record that the producer refuses never reaches sizegate.
    let safest = if party == Some(By::Client) {
        None
    } else {
        safest(&found, &question)
    };
    Some(Diagnosis {
        safest,
        libraries: given_library.map_or_else(|| found.libraries.clone(), |library| vec![library]),
        verdict: verdict(&found, party),
        producer_remedy: other_records::remedy(&found, &question),
        refused_by: if is_refused { party } else { None },
        needs_plan: found.needs_plan() && causes.iter().all(|cause| cause.change.is_none()),
        causes,
        missing,
        mistakes: question::contradictions(&found, given, &question),
        is_answerable: is_about_record && question.has_sizes() && question.check().is_ok(),
        question,
        is_cut: found.is_cut,
    })
}

/// Returns the advice to divert, if sizegate's own message gives it or a log shipper's batch may
/// have been refused.
fn safest(found: &Found, question: &Question) -> Option<String> {
    const RULE: &str = "the topic's rule";
    if found.notes(Note::Divertible) {
        return Some(divert::advice(RULE, divert::Doubts::default()));
    }
    let is_shipper = !question.profile().place.is_empty();
    let is_advisable = is_diverting_advisable(&question.topic, false, question.framework());
    let doubts = divert::Doubts {
        may_be_idempotent: true,
        may_be_compacted: true,
    };
    (is_shipper && is_advisable && found.suspects.contains(&Suspect::Batch))
        .then(|| divert::advice(RULE, doubts))
}

fn verdict(found: &Found, party: Option<By>) -> String {
    let subject = match (found.suspects, found.gate()) {
        ([Suspect::Fixed(..) | Suspect::Socket | Suspect::Sasl, ..], _)
        | (_, Some(Gate::Frame)) => "the request",
        (_, Some(gate))
            if gate.is_per_record()
                || found.is_alone()
                || found.number(Field::Records) == Some(1) =>
        {
            "the record"
        }
        _ => "the batch",
    };
    let action = if found.says(Fact::Offloaded) {
        "offload"
    } else if found.says(Fact::Diverted) {
        "divert"
    } else {
        "refuse"
    };
    let start = match party {
        _ if found.says(Fact::Misspelt) => {
            "Nothing was refused: the client does not know one of its settings".to_owned()
        }
        _ if found.says(Fact::Delivered) => {
            "Nothing was refused: sizegate sent the request in parts".to_owned()
        }
        _ if found.says(Fact::Observed) => {
            format!("sizegate is only observing, but would {action} {subject}")
        }
        _ if found.says(Fact::Diverted) => format!(
            "sizegate diverted {subject} to a side topic, which the producer does not notice"
        ),
        Some(By::Sizegate) if found.notes(Note::SideFailed) => {
            format!("The side topic could not take the record, so sizegate refused {subject}")
        }
        Some(By::Sizegate) => format!("sizegate refused {subject}"),
        Some(By::Broker) => format!("The broker refused {subject}"),
        Some(By::Client) => "The producer refused the record before it sent anything".to_owned(),
        Some(By::Consumer) => "The consumer cannot read what it asked for".to_owned(),
        Some(By::Protocol) => {
            return "No record is too large: the peer does not speak the expected protocol."
                .to_owned();
        }
        _ if found.suspects == TOO_FEW_REPLICAS => {
            return "No record is too large: the batch could not be stored at the moment."
                .to_owned();
        }
        _ if found.suspects.contains(&Suspect::Socket) => {
            return "The connection was closed or timed out, which may have nothing to do with size. To find out, search the \
                    broker's log for \"Invalid receive\", and explain that line.".to_owned();
        }
        _ => {
            return "The message does not say who refused the record. sizegate remembers its own refusals and the broker's."
                .to_owned();
        }
    };
    let at_least = if found.has(Field::AtLeastBytes) {
        "at least "
    } else {
        ""
    };
    match (
        found.stated_bytes().map(grouped),
        found.number(Field::LimitBytes).map(grouped),
    ) {
        _ if found.gate() == Some(Gate::Codec) => format!("{start} because of its codec."),
        (_, Some(limit))
            if found.has(Field::AtLeastBytes) && found.size() == found.bound_from_limit() =>
        {
            format!("{start}: it exceeds the limit of {limit} bytes.")
        }
        (Some(size), Some(limit)) => {
            format!("{start}: it is {at_least}{size} bytes, and the limit is {limit}.")
        }
        (Some(size), None) => format!("{start}: it is {size} bytes."),
        (None, Some(limit)) => format!("{start}: the limit is {limit} bytes."),
        (None, None) => format!("{start}."),
    }
}

impl Diagnosis {
    /// Returns whether the message is ambiguous or cut off, and sizegate's list of refusals may
    /// have the cause.
    pub fn may_be_logged(&self) -> bool {
        let is_ours = |cause: &Cause| cause.by == By::Sizegate && !cause.is_failed_write();
        self.is_cut || self.causes.iter().any(is_ours) && !self.causes.iter().all(is_ours)
    }

    /// Returns whether a client with this id and software uses the library that wrote the message;
    /// `None` if either library is unknown.
    pub fn is_from(&self, client_id: &str, software: Option<&str>) -> Option<bool> {
        if self.libraries.is_empty() {
            return None;
        }
        let library = clients::library_of(client_id, software)?;
        // The Collector is recognised only by its default client id.
        let base = |library| {
            if library == Library::OtelCollector {
                Library::FranzGo
            } else {
                library
            }
        };
        Some(
            self.libraries
                .iter()
                .any(|known| base(*known) == base(library)),
        )
    }

    /// Renders the verdict and the producer's remedy, which a complete answer does not repeat.
    pub fn headline(&self) -> String {
        let mut text = paragraph("", &self.verdict);
        if let Some(remedy) = &self.producer_remedy {
            text.push('\n');
            text.push_str(&paragraph("", remedy));
        }
        text
    }

    /// Renders the verdict, the causes and their changes within 80 columns.
    pub fn text(&self) -> String {
        let mut text = self.headline();
        text.extend(
            self.safest
                .iter()
                .map(|safest| format!("\n{}", paragraph("", safest))),
        );
        if self.causes.len() > 1 {
            text.push_str("\nPossible causes:\n");
        }
        for cause in &self.causes {
            let label = if self.causes.len() > 1 { "- " } else { "" };
            let instruction = cause.change.as_ref().map_or("", |change| &change.text);
            text.push('\n');
            text.push_str(&paragraph(label, &format!("{} {instruction}", cause.text)));
            text.extend(
                cause
                    .change
                    .iter()
                    .map(|change| pasted_block(&change.paste)),
            );
        }
        text
    }

    /// Renders a note on the arguments that a complete answer needs; empty if it needs none.
    pub fn next_step(&self, has_cluster: bool) -> String {
        let flags = self.missing.iter().map(|part| match part {
            Missing::Topic => "the topic",
            Missing::Size | Missing::ExactSize => "--value-bytes SIZE",
            Missing::Client => "--client NAME",
        });
        let needs_cluster = !has_cluster && (self.is_answerable || !self.missing.is_empty());
        let cluster = needs_cluster.then_some("--proxy http://HOST:9644 (or --config FILE)");
        let arguments: Vec<&str> = flags.chain(cluster).collect();
        if arguments.is_empty() {
            return String::new();
        }
        let missing = if self.missing.is_empty() {
            String::new()
        } else {
            format!(
                "The message does not give the {}. ",
                Vec::from_iter(self.missing.iter().map(|part| part.label())).join(" or the ")
            )
        };
        let purpose = if self.needs_plan && needs_cluster {
            "To list the steps"
        } else {
            "Other limits may refuse the record too. To check all of them"
        };
        let note = format!("{missing}{purpose}, add {}.", arguments.join(", "));
        format!("\n{}", paragraph("Note: ", &note))
    }
}
