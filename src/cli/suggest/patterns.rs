//! Proposes one rule for each glob or regular expression.
//!
//! Invariant: no such rule refuses what one of its topics has been seen to need. It takes the largest of the topics' own
//! suggestions, because a merged histogram would let a busy topic hide the others. A topic whose needs are unknown is only
//! observed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde_json::Value;
use sizegate_advice::findings::internal_topic_owner;
use sizegate_config::{TopicPattern, size_text};
use sizegate_protocol::text::{counted, first_chars};
use sizegate_protocol::vocabulary::free_rule_names;

use super::exposition::MeasuredTopic;
use super::families::Memberships;
use super::limits::{Needs, Target};
use super::render::one_line;

/// The length of a rule's name that leaves room for a number.
const MAX_STEM_CHARS: usize = 90;

/// The reason why a topic gets no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Exemption {
    Internal,
    Member,
    Offloaded,
    Unbounded,
}

impl Exemption {
    const fn comment(self) -> &'static str {
        match self {
            Self::Internal => "Internal topics, whose producers cannot skip a refused record",
            Self::Member => {
                "Retry and dead-letter topics, where a limit could block a consumer (docs/families.md)"
            }
            Self::Offloaded => {
                "Topics whose values are offloaded, so tickets were measured instead of what producers send"
            }
            Self::Unbounded => {
                "Topics with sizes that were not measured, or that are too large for a useful limit"
            }
        }
    }
}

/// Returns the entries of `rules` for these patterns, as YAML. `taken` has the names of the earlier rules.
pub(super) fn rules(
    patterns: &[&TopicPattern],
    topics: &BTreeMap<String, MeasuredTopic>,
    families: &Memberships,
    target: &Target,
    mut taken: BTreeSet<String>,
) -> String {
    let names = BTreeSet::from_iter(topics.keys().chain(families.members()));
    let needs = |name: &str| match topics.get(name) {
        _ if internal_topic_owner(name, false).is_some() => Err(Exemption::Internal),
        _ if families.mains_of(name).next().is_some() => Err(Exemption::Member),
        Some(measured) if measured.unmeasured.is_offloaded => Err(Exemption::Offloaded),
        measured => measured
            .and_then(|it| Needs::of(it, target))
            .ok_or(Exemption::Unbounded),
    };
    let (mut exempt, mut limiting) = (BTreeMap::<_, BTreeSet<_>>::new(), String::new());
    for pattern in patterns {
        let (matcher, mut limited) = (pattern.compile(), Vec::new());
        for name in names.iter().filter(|name| matcher.matches(name)) {
            match needs(name) {
                Ok(needs) => limited.push((name.as_str(), needs)),
                Err(reason) => _ = exempt.entry(reason).or_default().insert(name.as_str()),
            }
        }
        limiting += &limiting_rule(pattern, &limited, &mut taken);
    }
    observing_rule(&exempt, &mut taken) + &limiting
}

fn observing_rule(
    exempt: &BTreeMap<Exemption, BTreeSet<&str>>,
    taken: &mut BTreeSet<String>,
) -> String {
    if exempt.is_empty() {
        return String::new();
    }
    let mut out = format!(
        "  - name: {}\n    action: observe\n    topics:\n",
        free_name("exempt", taken)
    );
    for (reason, topics) in exempt {
        let _ = writeln!(out, "      # {}", reason.comment());
        out.extend(
            topics
                .iter()
                .map(|topic| format!("      - {}\n", Value::from(*topic))),
        );
    }
    out
}

fn limiting_rule(
    pattern: &TopicPattern,
    topics: &[(&str, Needs)],
    taken: &mut BTreeSet<String>,
) -> String {
    let text = pattern.text();
    let entry = |key: &str, need: fn(&Needs) -> u64| {
        // The first of several equal topics is named.
        let (topic, needs) = topics.iter().rev().max_by_key(|(_, needs)| need(needs))?;
        let bytes = Some(need(needs)).filter(|bytes| *bytes > 0)?;
        Some(format!(
            "      {key}: {}   # as for {}\n",
            size_text(bytes),
            one_line(topic)
        ))
    };
    let Some(record) = entry("record_bytes", |needs| needs.record) else {
        return format!(
            "  # {}: no suggestion: none of its topics that may have a limit has a measured record\n",
            one_line(&text)
        );
    };
    format!(
        "  - name: {}\n    topics: [{}]   # {}\n    limits:\n{record}{}{}",
        free_name(&text, taken),
        Value::from(text.as_str()),
        counted(topics.len() as u64, "topic"),
        entry("uncompressed_bytes", |needs| needs.uncompressed).unwrap_or_default(),
        entry("batch_bytes", |needs| needs.batch)
            .unwrap_or_else(|| "      batch_bytes: inherit\n".to_owned()),
    )
}

/// Derives a valid and unused rule name from the words of a text, and returns it in quotes.
fn free_name(text: &str, taken: &mut BTreeSet<String>) -> Value {
    let words = text
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    let stem = Vec::from_iter(words).join("-");
    let stem = if stem.is_empty() {
        "all"
    } else {
        first_chars(&stem, MAX_STEM_CHARS)
    };
    let name = free_rule_names(stem, |name| taken.contains(name))
        .next()
        .unwrap_or_default();
    taken.insert(name.clone());
    name.into()
}
