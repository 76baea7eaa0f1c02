//! Reports each cause once, however many topics it affects.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use sizegate_config::Ignore;

use super::fix::Fix;
use super::{ComparedValue, Finding, FindingRule, Severity};

/// A [`Finding`] whose cause may affect other topics too.
///
/// Invariant: `why` and the wording of the advice name no topic, so they are equal for all topics
/// with this cause.
#[derive(Debug, Clone)]
pub(super) struct Occurrence {
    pub severity: Severity,
    pub rule: FindingRule,
    pub topics: Vec<String>,
    pub values: Vec<ComparedValue>,
    pub why: String,
    pub fix: Fix,
    pub also: Option<Fix>,
}

impl Occurrence {
    /// Returns the position of the `ignore` entry that accepts each topic, or `None` for a topic
    /// that no entry accepts.
    pub(super) fn accepted_by(&self, ignore: &[Ignore]) -> BTreeSet<Option<usize>> {
        let accepts = |entry: &Ignore, topic: &str| {
            let pattern = entry.topic.as_ref();
            entry.finding == self.rule && pattern.is_none_or(|pattern| pattern.matches(topic))
        };
        let position = |topic: &String| ignore.iter().position(|entry| accepts(entry, topic));
        self.topics.iter().map(position).collect()
    }

    /// Adds the topics, values and advice of an occurrence of the same check.
    pub(super) fn merge(&mut self, other: Self) {
        self.topics.extend(other.topics);
        self.values.extend(other.values);
        self.fix.merge(other.fix);
        if let Some(also) = other.also {
            self.also.get_or_insert_default().merge(also);
        }
    }

    fn into_finding(mut self) -> Finding {
        self.topics.sort();
        self.topics.dedup();
        let mut seen = BTreeSet::new();
        self.values.retain(|value| {
            let texts = [&value.of, &value.key, &value.source].map(String::clone);
            seen.insert((texts, value.value.to_string()))
        });
        Finding {
            severity: self.severity,
            rule: self.rule,
            topics: self.topics,
            values: self.values,
            why: self.why,
            fix: self.fix.to_string(),
            also: self.also.as_ref().map(Fix::to_string),
        }
    }
}

/// Returns one finding for each cause. The topics that an `ignore` entry accepts get a finding of
/// their own, so that the fix for the other topics does not change them.
pub(super) fn by_cause(
    occurrences: impl IntoIterator<Item = Occurrence>,
    ignore: &[Ignore],
) -> Vec<Finding> {
    let mut causes = BTreeMap::new();
    for found in occurrences {
        let advice = (found.fix.wording(), found.also.as_ref().map(Fix::wording));
        let cause = (found.severity, found.rule, found.why.clone(), advice);
        match causes.entry((cause, found.accepted_by(ignore))) {
            Entry::Vacant(entry) => _ = entry.insert(found),
            Entry::Occupied(entry) => entry.into_mut().merge(found),
        }
    }
    causes.into_values().map(Occurrence::into_finding).collect()
}
