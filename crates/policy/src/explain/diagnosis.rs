//! Diagnoses a pasted error message without a cluster: who refused the record, why, and what to change.
//!
//! `table` recognises the message, `question` derives the record's sizes from it, and `causes` lists what can produce it.
//!
//! Invariant: a party is named only if no other party produces the same message.

mod causes;
mod question;
mod table;

use serde::Serialize;

use super::{Change, Question, wrap};

/// The message for a text that [`diagnose`] does not recognise.
pub const NOT_RECOGNISED: &str =
    "the text has no known size error; include the \"Caused by\" lines of a stack trace";

/// The meaning of an error message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Diagnosis {
    /// A sentence or two on who refused the record. For an ambiguous message, it says how to tell the causes apart.
    pub verdict: String,
    /// `client`, `sizegate`, `broker`, `consumer` or `protocol`; `None` if the message is ambiguous.
    pub refused_by: Option<&'static str>,
    /// The cause, or all possible causes.
    pub causes: Vec<Cause>,
    /// The topic, client and sizes, as far as they are known.
    pub question: Question,
    /// The parts of a complete question that are unknown: `topic`, `size`, `exact size` and `client`.
    pub missing: Vec<&'static str>,
    /// Whether `question` describes a record that [`answer`](super::answer) can check against all limits.
    pub is_answerable: bool,
}

/// One possible cause of an error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Cause {
    /// The party, as in [`Diagnosis::refused_by`], or `other` for a cause that has nothing to do with size.
    pub by: &'static str,
    /// The responsible setting, if there is one.
    pub setting: Option<String>,
    /// A description of the cause.
    pub text: String,
    /// The change that removes the cause, if the message has the sizes for it.
    pub change: Option<Change>,
}

/// Diagnoses an error message, stack trace or log excerpt. The fields of `given` override those in the text. Returns `None`
/// if the text has no known size error.
pub fn diagnose(text: &str, given: &Question) -> Option<Diagnosis> {
    let found = table::find(text)?;
    let question = question::derive(&found, given);
    let (verdict, causes) = causes::list(&found, &question);
    let refused_by = match causes.as_slice() {
        [first, others @ ..] if others.iter().all(|other| other.by == first.by) => Some(first.by),
        _ => None,
    };
    let is_about_record = !matches!(refused_by, Some("protocol" | "consumer"))
        && found.text("gate") != Some("config");
    let is_compressed = found.text("codec").is_some_and(|codec| codec != "none");
    let is_lower_bound = found.text("at_least").is_some()
        || is_compressed
            && found.text("uncompressed").is_none()
            && matches!(found.text("gate"), None | Some("batch"));
    let missing = [
        ("topic", question.topic.is_empty()),
        ("size", !question.has_sizes()),
        (
            "exact size",
            is_lower_bound && question.has_sizes() && !given.has_sizes(),
        ),
        ("client", question.client.is_none()),
    ];
    let missing = missing
        .into_iter()
        .filter(|(_, is_missing)| *is_missing && is_about_record);
    Some(Diagnosis {
        verdict,
        refused_by,
        causes,
        missing: missing.map(|(part, _)| part).collect(),
        is_answerable: is_about_record && question.has_sizes() && question.check().is_ok(),
        question,
    })
}

impl Diagnosis {
    /// Renders only the verdict, to precede a complete answer.
    pub fn headline(&self) -> String {
        wrap::paragraph("", &self.verdict)
    }

    /// Renders the verdict, the causes and their changes within 80 columns.
    pub fn text(&self) -> String {
        let mut text = self.headline();
        for cause in &self.causes {
            let label = if self.causes.len() > 1 { "- " } else { "" };
            let instruction = cause.change.as_ref().map_or("", |change| &change.text);
            text.push('\n');
            text.push_str(&wrap::paragraph(
                label,
                &format!("{} {instruction}", cause.text),
            ));
            text.extend(cause.change.iter().map(|change| wrap::block(&change.paste)));
        }
        text
    }

    /// Renders a note on the arguments that a complete answer needs; empty if it needs none.
    pub fn next_step(&self, has_cluster: bool) -> String {
        let flags = self.missing.iter().map(|part| match *part {
            "topic" => "the topic",
            "client" => "--client NAME",
            _ => "--value-bytes SIZE",
        });
        let needs_cluster = !has_cluster && (self.is_answerable || !self.missing.is_empty());
        let cluster = needs_cluster.then_some("--proxy http://HOST:9644 (or --config FILE)");
        let arguments: Vec<&str> = flags.chain(cluster).collect();
        if arguments.is_empty() {
            return String::new();
        }
        let missing = match self.missing.is_empty() {
            true => String::new(),
            false => format!(
                "The message does not give the {}. ",
                self.missing.join(" or the ")
            ),
        };
        let note = format!(
            "{missing}Other limits may refuse the record too. To check all of them, add {}.",
            arguments.join(", ")
        );
        format!("\n{}", wrap::paragraph("Note: ", &note))
    }
}
