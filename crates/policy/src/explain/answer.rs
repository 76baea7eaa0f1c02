//! Combines an explanation with the changes that let the record pass, and summarises both for a terminal.

use serde::Serialize;

use super::changes::{self, Change};
use super::{BadQuestion, ExplainInputs, Explanation, Question, explain, wrap};
use crate::findings::TopicFacts;

/// An [`Explanation`] and everything that must change.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Answer {
    /// The limits, the checks and the verdict.
    #[serde(flatten)]
    pub explanation: Explanation,
    /// The changes, in the order in which to make them.
    pub changes: Vec<Change>,
    /// The things that the verdict and the changes do not cover, in a sentence or two each.
    pub notes: Vec<String>,
}

/// Answers a question. `topic_facts` looks up the settings of any topic.
///
/// # Errors
/// The question is invalid; see [`Question::check`].
pub fn answer(
    question: &Question,
    facts: &ExplainInputs<'_>,
    topic_facts: &dyn Fn(&str) -> Option<TopicFacts>,
) -> Result<Answer, BadQuestion> {
    let explanation = explain(question, facts)?;
    let (changes, mut notes) = changes::find(question, facts, topic_facts);
    if !explanation.rules_for_some_clients.is_empty() {
        notes.push(format!(
            "These rules apply only to some clients and were not checked: \"{}\".",
            explanation.rules_for_some_clients.join("\", \"")
        ));
    }
    Ok(Answer {
        explanation,
        changes,
        notes,
    })
}

impl From<Explanation> for Answer {
    fn from(explanation: Explanation) -> Self {
        Self {
            explanation,
            changes: Vec::new(),
            notes: Vec::new(),
        }
    }
}

impl Answer {
    /// Qualifies an answer that was computed without sizegate's configuration.
    #[must_use]
    pub fn without_rules(mut self) -> Self {
        if self.explanation.passes == Some(true) {
            self.explanation.verdict =
                "No known limit of Kafka or the client is exceeded, but sizegate may still \
                                        refuse the record."
                    .to_owned();
        }
        self.notes.push(
            "No configuration was loaded, so sizegate's rules were not checked. Add --config FILE, or ask the running \
             proxy with --proxy http://HOST:9644."
                .to_owned(),
        );
        self
    }

    /// Renders the verdict and the changes within 80 columns. A question without sizes has neither, so its summary is the
    /// table of limits.
    pub fn summary(&self) -> String {
        if self.explanation.record.is_none() {
            return self.details();
        }
        let mut text = self.verdict_and_changes();
        for unseen in &self.explanation.unseen {
            text.push('\n');
            text.push_str(&wrap::paragraph("incomplete: ", &unseen.what));
            text.extend(unseen.grant.as_deref().map(wrap::block));
        }
        text
    }

    /// Renders the summary, followed by the tables of limits and checks.
    pub fn details(&self) -> String {
        match self.explanation.record {
            Some(_) => format!(
                "{}\n{}",
                self.verdict_and_changes(),
                self.explanation.text()
            ),
            None => self.explanation.text() + &self.notes_text(),
        }
    }

    fn verdict_and_changes(&self) -> String {
        let mut text = wrap::paragraph("", &self.explanation.verdict);
        for (number, change) in (1_u32..).zip(&self.changes) {
            text.push('\n');
            text.push_str(&wrap::paragraph(&format!("{number}. "), &change.text));
            text.push_str(&wrap::block(&change.paste));
        }
        text + &self.notes_text()
    }

    fn notes_text(&self) -> String {
        let notes = self.notes.iter();
        notes
            .flat_map(|note| ["\n".to_owned(), wrap::paragraph("Note: ", note)])
            .collect()
    }
}
