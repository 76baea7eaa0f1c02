//! Proposes one rule for each glob or regular expression.
//!
//! Invariant: no such rule refuses what one of its topics has been seen to need. It takes the
//! largest of the topics' own suggestions, because a merged histogram would let a busy topic hide
//! the others. A topic whose needs are unknown is only observed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde_json::Value;
use sizegate_advice::findings::internal_topic_owner;
use sizegate_config::TopicPattern;
use sizegate_config::families::DEAD_LETTER_ENDINGS;
use sizegate_protocol::text::first_chars;
use sizegate_protocol::vocabulary::free_rule_names;

use super::KnownCluster;
use super::exposition::MeasuredTopic;
use super::families::{Declared, Memberships, has_room};
use super::floors::CurrentLimits;
use super::limits::{Needs, Target};
use super::pattern_rule::{LimitedTopic, PatternRule};
use super::render::one_line;

/// The length of a rule's name that leaves room for a number.
const MAX_STEM_CHARS: usize = 90;

/// The endings of the topics that Kafka Streams creates, and renumbers when a topology changes.
const STREAMS_ENDINGS: [&str; 2] = ["-changelog", "-repartition"];

/// The topics among which the patterns are matched.
pub(super) struct Surveyed<'a> {
    pub measured: &'a BTreeMap<String, MeasuredTopic>,
    pub cluster: &'a KnownCluster<'a>,
    pub families: &'a Memberships,
    /// The topics that have a rule of their own, which is named after them.
    pub with_own_rule: BTreeSet<String>,
}

/// The reason why a topic gets no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Exemption {
    Internal,
    Streams,
    Member,
    Offloaded,
    Unbounded,
    Unlisted,
}

impl Exemption {
    const fn comment(self) -> &'static str {
        match self {
            Self::Internal => "Internal topics, whose producers cannot skip a refused record",
            Self::Streams => "The internal topics that Kafka Streams may create later",
            Self::Member => {
                "Retry and dead-letter topics that share no rule with a main topic, or cannot hold its records (docs/families.md)"
            }
            Self::Offloaded => {
                "Topics whose values are offloaded, so tickets were measured instead of what producers send"
            }
            Self::Unlisted => {
                "Dead-letter topics that the metrics omit, because they have had no traffic"
            }
            Self::Unbounded => {
                "Topics with sizes that were not measured, or that are too large for a useful limit"
            }
        }
    }
}

/// Returns the entries of `rules` for these patterns and then the `families` of their topics, as
/// YAML. A topic affects only the first rule that matches it.
pub(super) fn rules(
    patterns: &[&TopicPattern],
    surveyed: &Surveyed<'_>,
    target: &Target,
) -> String {
    let Surveyed {
        measured,
        cluster,
        families,
        with_own_rule,
    } = surveyed;
    let mut names = BTreeSet::from_iter(
        measured
            .keys()
            .chain(families.members())
            .chain(cluster.topics.unwrap_or_default()),
    );
    names.retain(|name| !with_own_rule.contains(*name));
    let needs = |name: &str, measured: &MeasuredTopic| {
        if internal_topic_owner(name, false).is_some() {
            Err(Exemption::Internal)
        } else if families.is_member(name) {
            Err(Exemption::Member)
        } else if measured.unmeasured.is_offloaded {
            Err(Exemption::Offloaded)
        } else {
            Needs::of(measured, target).ok_or(Exemption::Unbounded)
        }
    };
    let idle = MeasuredTopic::default();
    let mut exempt = BTreeMap::<_, BTreeSet<_>>::new();
    let mut limiting = String::new();
    let mut taken = with_own_rule.clone();
    let mut declared = Declared::default();
    for (pattern, matches) in narrower_first(patterns, &names) {
        let mut limited = Vec::new();
        for name in matches.into_iter().filter(|name| names.contains(name)) {
            let measured = measured.get(name).unwrap_or(&idle);
            match needs(name, measured) {
                Ok(needs) => limited.push(LimitedTopic {
                    name,
                    measured,
                    needs,
                    current: (cluster.current_limits)(name)
                        .unwrap_or_else(|| CurrentLimits::of_metrics(&measured.excluded)),
                }),
                Err(reason) => {
                    exempt.entry(reason).or_default().insert(name.clone());
                }
            }
        }
        if let Some(rule) = PatternRule::new(pattern, &limited) {
            limiting += &rule.yaml(&free_name(&pattern.text(), &mut taken));
            exempt_unseen(pattern, surveyed, &mut exempt);
            let record_bytes = rule.record_bytes();
            let matcher = pattern.compile();
            let limited = BTreeSet::from_iter(limited.iter().map(|topic| topic.name));
            // A declared member that shares its main topic's rule is exempt from that rule's
            // limits, so it need not be in the observing rule.
            let observed = exempt.entry(Exemption::Member).or_default();
            for member in &observed.clone() {
                let mains = Vec::from_iter(families.mains_of(member));
                let [main] = *mains else { continue };
                let shares_rule =
                    names.contains(member) && matcher.matches(member) && limited.contains(&**main);
                if !shares_rule {
                    continue;
                }
                if families.enforced.contains(member) {
                    observed.remove(member);
                } else if has_room(main, member, record_bytes, cluster.limit_of) {
                    declared.add(main, member, record_bytes, cluster.limit_of);
                    observed.remove(member);
                }
            }
            names.retain(|name| !matcher.matches(name));
        } else {
            let _ = writeln!(
                limiting,
                "  # {}: no suggestion: no record was measured in its remaining topics",
                one_line(&pattern.text())
            );
        }
    }
    if !families.enforced.is_empty() && !limiting.is_empty() {
        limiting += "  # Keep your families, which exempt their members from these limits.\n";
    }
    exempt.retain(|_, topics| !topics.is_empty());
    observing_rule(&exempt, &mut taken) + &limiting + &declared.yaml()
}

/// Returns the patterns with their matches. A pattern comes before every wider one.
fn narrower_first<'a>(
    patterns: &[&'a TopicPattern],
    names: &BTreeSet<&'a String>,
) -> Vec<(&'a TopicPattern, BTreeSet<&'a String>)> {
    let mut ordered: Vec<(&TopicPattern, BTreeSet<&String>)> = Vec::new();
    for pattern in patterns {
        let matcher = pattern.compile();
        let text = pattern.text();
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

/// Adds globs for the topics of a pattern that do not exist yet, or that the metrics omit.
fn exempt_unseen(
    pattern: &TopicPattern,
    surveyed: &Surveyed<'_>,
    exempt: &mut BTreeMap<Exemption, BTreeSet<String>>,
) {
    let TopicPattern::Glob(glob) = pattern else {
        return;
    };
    if !glob.ends_with('*') {
        return;
    }
    let mut add = |reason, endings: &[&str]| {
        let globs = endings.iter().map(|ending| format!("{glob}{ending}"));
        exempt.entry(reason).or_default().extend(globs);
    };
    add(Exemption::Streams, &STREAMS_ENDINGS);
    if surveyed.cluster.topics.is_none() {
        add(Exemption::Unlisted, &DEAD_LETTER_ENDINGS);
    }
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
