//! Defines the reloadable part of a scenario's configuration, and formats it as YAML.
//!
//! To add a gate:
//!
//! 1. Add a field to [`Limits`], and include it in the YAML output.
//! 2. Make [`Limits::allow`] reject every batch that might exceed the new limit.
//! 3. Check the stored batches against the new limit in `checks/enforcement.rs`.

use std::fmt;

use sizegate_protocol::vocabulary::Codec;

use super::scenario::claims::OFFLOADED_TOPICS;
use super::scenario::{BatchPlan, Topic};

/// The action `divert` with an empty placeholder.
pub(super) const WITH_PLACEHOLDER: &str = "divert, divert: {placeholder: ''}";

#[derive(Debug, Clone, Default)]
pub(super) struct Rules {
    pub is_observing: bool,
    pub limits: Limits,
    pub rules: Vec<Rule>,
}

#[derive(Debug, Clone)]
pub(super) struct Rule {
    pub topic: Topic,
    pub limits: Limits,
    pub codecs: Option<Codecs>,
    /// An action, optionally with its settings, such as [`WITH_PLACEHOLDER`].
    pub action: &'static str,
}

/// A codec rule: batches above `above_bytes` must use the codec `allow`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Codecs {
    pub allow: Codec,
    pub above_bytes: usize,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Limits {
    pub record_bytes: Option<usize>,
    pub batch_bytes: Option<usize>,
    pub uncompressed_bytes: Option<usize>,
}

impl Rules {
    /// Returns rules that apply `action` to the offloaded topics.
    pub(super) fn offloading(action: &'static str) -> Self {
        let rules = OFFLOADED_TOPICS.map(|topic| Rule {
            topic,
            limits: Limits::default(),
            codecs: None,
            action,
        });
        Self {
            rules: rules.into(),
            ..Self::default()
        }
    }

    /// Returns whether the batch is certainly within every limit that could apply to its topic.
    /// This does not predict a verdict, because it ignores the mode, the actions and the precedence
    /// of rules.
    pub(super) fn allow(&self, batch: &BatchPlan) -> bool {
        let mut rules = self.rules.iter().filter(|rule| rule.topic == batch.topic);
        self.limits.allow(batch)
            && rules.all(|rule| rule.limits.allow(batch))
            && !self.may_refuse_codec(batch)
    }

    fn rule(&self, topic: Topic) -> Option<&Rule> {
        self.rules.iter().find(|rule| rule.topic == topic)
    }

    /// Returns the action for a topic's oversized records.
    pub(super) fn action(&self, topic: Topic) -> &'static str {
        match self.rule(topic) {
            _ if self.is_observing => "observe",
            Some(rule) => rule.action,
            None => "reject",
        }
    }

    /// Returns the limits that a topic's stored batches must satisfy.
    pub(super) fn enforced(&self, topic: Topic) -> Limits {
        if self.action(topic) == "observe" {
            return Limits::default();
        }
        let own = self.rule(topic).map(|rule| rule.limits);
        let defaults = self.limits;
        let own = own.unwrap_or_default();
        Limits {
            record_bytes: own.record_bytes.or(defaults.record_bytes),
            batch_bytes: own.batch_bytes.or(defaults.batch_bytes),
            uncompressed_bytes: own.uncompressed_bytes.or(defaults.uncompressed_bytes),
        }
    }

    /// Returns whether a codec rule may refuse the batch.
    pub(super) fn may_refuse_codec(&self, batch: &BatchPlan) -> bool {
        let codecs = self.rule(batch.topic).and_then(|rule| rule.codecs);
        codecs.is_some_and(|codecs| {
            codecs.allow != batch.codec && batch.max_bytes() > codecs.above_bytes
        })
    }
}

impl Limits {
    pub(super) fn allow(self, batch: &BatchPlan) -> bool {
        let record_bytes =
            batch.values.iter().max().unwrap_or(&0) + BatchPlan::RECORD_OVERHEAD_BYTES;
        self.record_bytes.is_none_or(|limit| record_bytes <= limit)
            && self
                .batch_bytes
                .is_none_or(|limit| batch.max_bytes() <= limit)
            && self
                .uncompressed_bytes
                .is_none_or(|limit| batch.max_bytes() <= limit)
    }
}

impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = if self.is_observing {
            "observe"
        } else {
            "enforce"
        };
        writeln!(f, "mode: {mode}\nlimits: {}", self.limits)?;
        if !self.rules.is_empty() {
            writeln!(f, "rules:")?;
        }
        for Rule {
            topic,
            limits,
            codecs,
            action,
        } in &self.rules
        {
            let name = topic.name;
            let codecs = codecs.map_or(String::new(), |Codecs { allow, above_bytes }| {
                format!(", codecs: {{allow: [{allow}], above: {above_bytes}}}")
            });
            writeln!(
                f,
                "  - {{name: {name}, topics: [{name}], limits: {limits}{codecs}, action: {action}}}"
            )?;
        }
        Ok(())
    }
}

impl fmt::Display for Limits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = [
            ("record_bytes", self.record_bytes),
            ("batch_bytes", self.batch_bytes),
            ("uncompressed_bytes", self.uncompressed_bytes),
        ];
        let set = keys.map(|(key, bytes)| Some(format!("{key}: {}", bytes?)));
        write!(
            f,
            "{{{}}}",
            set.into_iter().flatten().collect::<Vec<_>>().join(", ")
        )
    }
}
