//! Holds a finding's advice apart from the topics that it applies to, so that the advice for many
//! topics is written once.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::Comparison;
use sizegate_policy::commands::quoted;

/// The number of topics up to which a command is repeated. A shell loop runs it for more.
const MAX_REPEATED_COMMANDS: usize = 5;

/// The topic for which the body of a loop is built. No other word of a command can be a NUL.
const LOOP_TOPIC: &str = "\0";

/// Advice in one or more sentences.
#[derive(Debug, Clone, Default)]
pub(super) struct Fix(Vec<Sentence>);

#[derive(Debug, Clone, Default)]
struct Sentence {
    wording: Wording,
    names: BTreeSet<String>,
    /// Text for the first topic, which stands for that of the others.
    example: String,
    /// The command for each topic, grouped by the loop body that would replace them.
    commands: BTreeMap<String, BTreeMap<String, String>>,
}

/// The words of a sentence that surround its names, example or commands.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Wording {
    before: String,
    after: String,
}

impl Wording {
    fn new(before: &str, after: &str) -> Self {
        Self {
            before: before.to_owned(),
            after: after.to_owned(),
        }
    }
}

impl Fix {
    /// Creates advice that lists names between two texts.
    pub(super) fn naming(before: &str, names: &[impl AsRef<str>], after: &str) -> Self {
        Self(vec![Sentence {
            wording: Wording::new(before, after),
            names: names.iter().map(|name| name.as_ref().to_owned()).collect(),
            ..Sentence::default()
        }])
    }

    /// Creates advice that shows an example between two texts. Merging keeps the first example.
    pub(super) fn showing(before: &str, example: String, after: &str) -> Self {
        Self(vec![Sentence {
            wording: Wording::new(before, after),
            example,
            ..Sentence::default()
        }])
    }

    /// Creates the advice to run a command for a topic. `build` returns that command for any topic.
    pub(super) fn command(topic: &str, build: impl Fn(&str) -> String) -> Self {
        let body = build(LOOP_TOPIC).replace(&quoted(LOOP_TOPIC), "\"$topic\"");
        Self(vec![Sentence {
            commands: [(body, [(topic.to_owned(), build(topic))].into())].into(),
            ..Sentence::default()
        }])
    }

    /// Puts `words` at the start of the advice.
    pub(super) fn introduced_by(mut self, words: &str) -> Self {
        if let Some(first) = self.0.first_mut() {
            first.wording.before.insert_str(0, words);
        }
        self
    }

    /// Returns the advice without its names, examples and commands.
    pub(super) fn wording(&self) -> Vec<Wording> {
        let sentences = self.0.iter();
        sentences.map(|sentence| sentence.wording.clone()).collect()
    }

    /// Adds other advice. Sentences with the same wording become one.
    pub(super) fn merge(&mut self, other: Self) {
        for sentence in other.0 {
            let mut all = self.0.iter_mut();
            let Some(same) = all.find(|known| known.wording == sentence.wording) else {
                self.0.push(sentence);
                continue;
            };
            same.names.extend(sentence.names);
            for (body, commands) in sentence.commands {
                same.commands.entry(body).or_default().extend(commands);
            }
        }
    }
}

impl From<String> for Fix {
    fn from(text: String) -> Self {
        Self::from(text.as_str())
    }
}

impl From<&str> for Fix {
    fn from(text: &str) -> Self {
        Self::showing(text, String::new(), "")
    }
}

impl fmt::Display for Fix {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&Vec::from_iter(self.0.iter().map(Sentence::text)).join(". "))
    }
}

impl Sentence {
    fn text(&self) -> String {
        let run = |(body, commands): (&String, &BTreeMap<String, String>)| {
            if commands.len() <= MAX_REPEATED_COMMANDS {
                return Vec::from_iter(commands.values().cloned()).join(" && ");
            }
            let topics = Vec::from_iter(commands.keys().map(|topic| quoted(topic)));
            format!("for topic in {}; do {body}; done", topics.join(" "))
        };
        let Wording { before, after } = &self.wording;
        let names = Vec::from_iter(self.names.iter().cloned()).join(", ");
        let commands = Vec::from_iter(self.commands.iter().map(run)).join(" && ");
        format!("{before}{names}{}{commands}{after}", self.example)
    }
}

/// The fixes that several checks share.
impl Comparison<'_> {
    pub(super) fn set_topic(&self, topic: &str, configs: &[(&str, u64)]) -> Fix {
        Fix::command(topic, |topic| self.commands.set_topic(topic, configs))
    }

    pub(super) fn set_compression(&self, topic: &str, value: &str) -> Fix {
        Fix::command(topic, |topic| self.commands.set_compression(topic, value))
    }

    pub(super) fn stop_compacting(&self, topic: &str) -> Fix {
        Fix::command(topic, |topic| self.commands.set_cleanup(topic, "delete"))
    }
}
