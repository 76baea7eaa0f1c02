//! Compares the effect of a config change with a rule's `topic_config` bounds.

use sizegate_config::{Bounds, Compression, TopicConfig};

use super::change::{
    ConfigChange, ConfigValue, GovernedKey, KnownConfigs, ValueAfterChange, value_after_change,
};

/// Returns whether the cluster's configs must be read before `change` can be checked against
/// `governed`.
pub fn needs_cluster_configs(change: &ConfigChange, governed: &TopicConfig) -> bool {
    let is_bound = |key: &&GovernedKey| bound_of(governed, **key).is_some();
    let mut bound = GovernedKey::ALL.iter().filter(is_bound);
    bound.any(|key| {
        matches!(
            value_after_change(change, *key, None),
            ValueAfterChange::Inherited(_)
        )
    })
}

/// A rule's constraint on one config.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bound<'a> {
    Size(Bounds),
    Words(&'a [Compression]),
}

fn bound_of(governed: &TopicConfig, key: GovernedKey) -> Option<Bound<'_>> {
    match key {
        GovernedKey::MaxMessageBytes => governed.max_message_bytes.map(Bound::Size),
        GovernedKey::SegmentBytes => governed.segment_bytes.map(Bound::Size),
        GovernedKey::CompressionType => (!governed.compression_type.is_empty())
            .then_some(Bound::Words(&governed.compression_type)),
    }
}

/// The way in which a value violates its rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BreachKind {
    /// The value is below this minimum.
    Below(u64),
    /// The value is above this maximum.
    Above(u64),
    /// The value is not in this comma-separated list.
    NotAmong(String),
    /// The inherited value could not be read.
    Unread,
    /// The value may be a number that only the broker can parse.
    Illegible,
}

/// A config that a change would set to a forbidden value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Breach {
    /// The config.
    pub key: GovernedKey,
    /// The value that would be in force; `None` if it could not be read.
    pub value: Option<ConfigValue>,
    /// Whether the value would be inherited.
    pub is_inherited: bool,
    /// The way in which the value violates the rule.
    pub fault: BreachKind,
}

/// Returns every config for which `change` violates `governed`.
pub fn breaches(
    change: &ConfigChange,
    governed: &TopicConfig,
    known: Option<&KnownConfigs>,
) -> Vec<Breach> {
    let judge = |&key: &GovernedKey| {
        let bound = bound_of(governed, key)?;
        let (values, is_inherited) = match value_after_change(change, key, known) {
            ValueAfterChange::Kept => return None,
            // Tools such as Terraform send every override again with each change.
            ValueAfterChange::Set(value)
                if known.is_some_and(|known| known.has_override(key, &value)) =>
            {
                return None;
            }
            ValueAfterChange::Set(value) => (vec![value], false),
            ValueAfterChange::Inherited(values) => (values, true),
        };
        if values.is_empty() {
            return Some(Breach {
                key,
                value: None,
                is_inherited,
                fault: BreachKind::Unread,
            });
        }
        values.into_iter().find_map(|value| {
            let fault = fault(bound, &value)?;
            Some(Breach {
                key,
                value: Some(value),
                is_inherited,
                fault,
            })
        })
    };
    GovernedKey::ALL.iter().filter_map(judge).collect()
}

fn fault(bound: Bound<'_>, value: &ConfigValue) -> Option<BreachKind> {
    match (bound, value) {
        (Bound::Size(Bounds { min: Some(min), .. }), ConfigValue::Bytes(bytes)) if *bytes < min => {
            Some(BreachKind::Below(min))
        }
        (Bound::Size(Bounds { max: Some(max), .. }), ConfigValue::Bytes(bytes)) if *bytes > max => {
            Some(BreachKind::Above(max))
        }
        // Java parses the digits of every script, and a config provider substitutes `${…}`. Any
        // other non-numeric value is left for the broker to refuse.
        (Bound::Size(_), ConfigValue::Word(word)) => {
            let is_non_ascii_digit = |c: char| !c.is_ascii() && c.is_numeric();
            (word.chars().any(is_non_ascii_digit) || word.contains("${"))
                .then_some(BreachKind::Illegible)
        }
        (Bound::Words(words), ConfigValue::Word(word))
            if !words.iter().any(|allowed| allowed.label() == word) =>
        {
            let words: Vec<&str> = words.iter().map(|word| word.label()).collect();
            Some(BreachKind::NotAmong(words.join(", ")))
        }
        _ => None,
    }
}
