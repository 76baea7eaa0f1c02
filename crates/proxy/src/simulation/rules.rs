//! The reloadable part of a scenario's configuration, and its YAML.
//!
//! To add a gate, give [`Limits`] a field, print it, and make [`Limits::allow`] reject every batch that might violate it.

use std::fmt;

use sizegate_protocol::vocabulary::Codec;

use super::scenario::{BatchPlan, Topic};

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
    pub action: &'static str,
}

/// The one codec that batches above a size may use.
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
    /// Returns whether the batch is certainly within every limit that names its topic. This does not predict a verdict: it
    /// ignores the mode, the actions and the precedence of rules.
    pub(super) fn allow(&self, batch: &BatchPlan) -> bool {
        let mut rules = self.rules.iter().filter(|rule| rule.topic == batch.topic);
        let allows =
            |codecs: Codecs| codecs.allow == batch.codec || batch.max_bytes() <= codecs.above_bytes;
        self.limits.allow(batch)
            && rules.all(|rule| rule.limits.allow(batch) && rule.codecs.is_none_or(allows))
    }
}

impl Limits {
    fn allow(self, batch: &BatchPlan) -> bool {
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
