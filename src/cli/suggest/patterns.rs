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
use super::families::{Declared, Memberships};
use super::limits::{Needs, Target};
use super::render::one_line;

/// The length of a rule's name that leaves room for a number.
const MAX_STEM_CHARS: usize = 90;

/// The endings of the topics that Kafka Streams and error handlers create, and may not have written to yet.
const IDLE_ENDINGS: [&str; 6] = ["-changelog", "-repartition", "-dlt", "-dlq", ".DLT", ".dlq"];

/// The topics among which the patterns are matched.
pub(super) struct Surveyed<'a> {
    pub measured: &'a BTreeMap<String, MeasuredTopic>,
    /// The names of all topics of the cluster, if they are known.
    pub listed: Option<&'a [String]>,
    /// Returns the batch limit that the broker applies to a topic, if it is known.
    pub limit_of: &'a dyn Fn(&str) -> Option<u64>,
    pub families: &'a Memberships,
    /// The topics that have a rule of their own, which is named after them.
    pub with_own_rule: BTreeSet<String>,
}

/// The reason why a topic gets no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Exemption {
    Internal,
    Member,
    Offloaded,
    Unbounded,
    Unlisted,
}

impl Exemption {
    const fn comment(self) -> &'static str {
        match self {
            Self::Internal => "Internal topics, whose producers cannot skip a refused record",
            Self::Member => {
                "Retry and dead-letter topics without a main topic in their rule, or too small for its records (docs/families.md)"
            }
            Self::Offloaded => {
                "Topics whose values are offloaded, so tickets were measured instead of what producers send"
            }
            Self::Unlisted => {
                "Internal and dead-letter topics that the metrics omit, because they have had no traffic"
            }
            Self::Unbounded => {
                "Topics with sizes that were not measured, or that are too large for a useful limit"
            }
        }
    }
}

/// Returns the entries of `rules` for these patterns and then the `families` of their topics, as YAML.
/// A topic counts only for its first rule.
pub(super) fn rules(
    patterns: &[&TopicPattern],
    surveyed: &Surveyed<'_>,
    target: &Target,
) -> String {
    let Surveyed {
        measured,
        listed,
        limit_of,
        families,
        with_own_rule,
    } = surveyed;
    let mut names = BTreeSet::from_iter(
        measured
            .keys()
            .chain(families.members())
            .chain(listed.unwrap_or_default()),
    );
    names.retain(|name| !with_own_rule.contains(*name));
    let needs = |name: &str| match measured.get(name) {
        _ if internal_topic_owner(name, false).is_some() => Err(Exemption::Internal),
        _ if families.is_member(name) => Err(Exemption::Member),
        Some(measured) if measured.unmeasured.is_offloaded => Err(Exemption::Offloaded),
        Some(measured) => Needs::of(measured, target).ok_or(Exemption::Unbounded),
        None => Ok(Needs::default()),
    };
    let (mut exempt, mut limiting) = (BTreeMap::<_, BTreeSet<_>>::new(), String::new());
    let (mut taken, mut declared) = (with_own_rule.clone(), Declared::default());
    for (pattern, matches) in narrower_first(patterns, &names) {
        let mut limited = Vec::new();
        for name in matches.into_iter().filter(|name| names.contains(name)) {
            match needs(name) {
                Ok(needs) => limited.push((name.as_str(), needs)),
                Err(reason) => _ = exempt.entry(reason).or_default().insert(name.clone()),
            }
        }
        if let Some(rule) = limiting_rule(pattern, &limited, &mut taken) {
            limiting += &rule;
            let record_bytes = limited
                .iter()
                .map(|(_, needs)| needs.record)
                .max()
                .unwrap_or(0);
            let (matcher, limited) = (
                pattern.compile(),
                BTreeSet::from_iter(limited.iter().map(|(name, _)| *name)),
            );
            // A member inherits the rule that it shares with its main topic, and is then exempt from the limits.
            exempt
                .entry(Exemption::Member)
                .or_default()
                .retain(|member| {
                    let mains = Vec::from_iter(families.mains_of(member));
                    let is_shared = names.contains(member) && matcher.matches(member);
                    let [main] = *mains else { return true };
                    !(is_shared
                        && limited.contains(&**main)
                        && (families.enforced.contains(member)
                            || declared.add(main, member, record_bytes, limit_of)))
                });
            names.retain(|name| !matcher.matches(name));
        } else {
            let why = "none of its topics that may have a limit, and that no earlier rule has, has a measured record";
            let _ = writeln!(
                limiting,
                "  # {}: no suggestion: {why}",
                one_line(&pattern.text())
            );
        }
        if let (TopicPattern::Glob(glob), None) = (pattern, listed)
            && glob.ends_with('*')
        {
            let globs = IDLE_ENDINGS.map(|ending| format!("{glob}{ending}"));
            exempt.entry(Exemption::Unlisted).or_default().extend(globs);
        }
    }
    if !families.enforced.is_empty() && !limiting.is_empty() {
        limiting += "  # Keep your families, which exempt their members from these limits.\n";
    }
    exempt.retain(|_, topics| !topics.is_empty());
    observing_rule(&exempt, &mut taken) + &limiting + &declared.yaml()
}

/// Returns the patterns with their matches. Each precedes the first that matches more, and all of its topics.
fn narrower_first<'a>(
    patterns: &[&'a TopicPattern],
    names: &BTreeSet<&'a String>,
) -> Vec<(&'a TopicPattern, BTreeSet<&'a String>)> {
    let mut ordered: Vec<(&TopicPattern, BTreeSet<&String>)> = Vec::new();
    for pattern in patterns {
        let (matcher, text) = (pattern.compile(), pattern.text());
        let matches =
            BTreeSet::from_iter(names.iter().copied().filter(|name| matcher.matches(name)));
        // If two patterns have the same topics today, `*` still covers `ml.*`.
        let wider = ordered.iter().position(|(other, theirs)| {
            matches.is_subset(theirs) && (matches.len() < theirs.len() || other.matches(&text))
        });
        ordered.insert(wider.unwrap_or(ordered.len()), (pattern, matches));
    }
    ordered
}

fn observing_rule(
    exempt: &BTreeMap<Exemption, BTreeSet<String>>,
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
                .map(|topic| format!("      - {}\n", Value::from(topic.as_str()))),
        );
    }
    out
}

fn limiting_rule(
    pattern: &TopicPattern,
    topics: &[(&str, Needs)],
    taken: &mut BTreeSet<String>,
) -> Option<String> {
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
    let record = entry("record_bytes", |needs| needs.record)?;
    // A limit on the wire would apply to all of the team's topics, each of which has one at the broker.
    Some(format!(
        "  - name: {}\n    topics: [{}]   # {}, {} measured\n    limits:\n{record}{}      batch_bytes: inherit\n",
        free_name(&text, taken),
        Value::from(text.as_str()),
        counted(topics.len() as u64, "topic"),
        topics.iter().filter(|(_, needs)| needs.record > 0).count(),
        entry("uncompressed_bytes", |needs| needs.uncompressed).unwrap_or_default(),
    ))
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
