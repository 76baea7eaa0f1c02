//! Proposes rules for the topics of globs and regular expressions.
//!
//! Invariant: no such rule refuses what one of its topics has been seen to need. Each topic's needs
//! count separately, because a merged histogram would let a busy topic hide the others. A topic
//! whose needs are unknown is only observed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde_json::Value;
use sizegate_advice::findings::internal_topic_owner;
use sizegate_config::TopicPattern;
use sizegate_config::families::{DEAD_LETTER_ENDINGS, is_named_like_member};
use sizegate_protocol::text::first_chars;
use sizegate_protocol::vocabulary::free_rule_names;

use super::KnownCluster;
use super::exposition::MeasuredTopic;
use super::families::{Declared, Memberships, has_room};
use super::floors::CurrentLimits;
use super::limits::{Needs, Target};
use super::pattern_rule::{LimitedTopic, Rule, rules_for};
use super::render::one_line;
use super::room::{LargestLimits, only_shares};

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
    /// The largest limits of those rules.
    pub largest_own_limits: LargestLimits,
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
                "Retry and dead-letter topics that these rules may leave too little room (docs/families.md)"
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
        largest_own_limits,
    } = surveyed;
    let mut names = BTreeSet::from_iter(
        measured
            .keys()
            .chain(families.members())
            .chain(cluster.topics.unwrap_or_default()),
    );
    names.retain(|name| !with_own_rule.contains(*name));
    let idle = MeasuredTopic::default();
    let sizes_of = |name: &str| measured.get(name).unwrap_or(&idle);
    let mut exempt = BTreeMap::<_, BTreeSet<_>>::new();
    let mut limiting = String::new();
    let mut taken = with_own_rule.clone();
    let mut declared = Declared::default();
    let mut largest_limits = *largest_own_limits;
    // The members whose exemption is needless if the room holds their records.
    let mut with_room = Vec::new();
    for (pattern, matches) in narrower_first(patterns, &names) {
        let mut limited = Vec::new();
        let mut members = Vec::new();
        let mut are_all_bounded = true;
        for name in matches.into_iter().filter(|name| names.contains(name)) {
            match limited_topic(name, sizes_of(name), surveyed, target) {
                Ok(topic) => limited.push(topic),
                Err(reason) => {
                    exempt.entry(reason).or_default().insert(name.clone());
                    members.extend((reason == Exemption::Member).then_some(name));
                    are_all_bounded &=
                        !matches!(reason, Exemption::Offloaded | Exemption::Unbounded);
                }
            }
        }
        let rules = rules_for(pattern, &limited);
        if rules.is_empty() {
            let _ = writeln!(
                limiting,
                "  # {}: no suggestion: no record was measured in its remaining topics",
                one_line(&pattern.text())
            );
            continue;
        }
        for rule in &rules {
            limiting += &rule.yaml(&free_name(&rule.title(), &mut taken));
            let (record_bytes, uncompressed_bytes) = rule.limits();
            largest_limits.add(record_bytes, uncompressed_bytes);
        }
        exempt_unseen(pattern, surveyed, &mut exempt);
        let record_limits = record_limits(&rules);
        for member in members {
            if join_family(member, &record_limits, surveyed, &mut declared) {
                exempt.entry(Exemption::Member).or_default().remove(member);
            } else if are_all_bounded
                && !families.declared.contains(member)
                && only_shares(member, pattern)
            {
                with_room.push(member);
            }
        }
        let matcher = pattern.compile();
        names.retain(|name| !matcher.matches(name));
    }
    for member in with_room {
        if largest_limits.room_holds(sizes_of(member), cluster.detection) {
            exempt.entry(Exemption::Member).or_default().remove(member);
        }
    }
    if !families.enforced.is_empty() && !limiting.is_empty() {
        limiting += "  # Keep your families, which exempt their members from these limits.\n";
    }
    exempt.retain(|_, topics| !topics.is_empty());
    observing_rule(&exempt, &mut taken) + &limiting + &declared.yaml()
}

/// Returns a topic with its needs, or the reason why its sizes must not decide its limits.
fn limited_topic<'a>(
    name: &'a str,
    measured: &'a MeasuredTopic,
    surveyed: &Surveyed<'_>,
    target: &Target,
) -> Result<LimitedTopic<'a>, Exemption> {
    if internal_topic_owner(name, false).is_some() {
        return Err(Exemption::Internal);
    }
    if surveyed.families.is_member(name) {
        return Err(Exemption::Member);
    }
    if measured.unmeasured.is_offloaded {
        return Err(Exemption::Offloaded);
    }
    let mut current = (surveyed.cluster.current_limits)(name)
        .unwrap_or_else(|| CurrentLimits::of_metrics(&measured.excluded));
    // A running proxy reports such a topic's limits with their room for dead letters.
    current.is_named |= is_named_like_member(name);
    Ok(LimitedTopic {
        name,
        measured,
        needs: Needs::of(measured, target).ok_or(Exemption::Unbounded)?,
        current,
    })
}

/// Returns the `record_bytes` that these rules give each of their topics.
fn record_limits<'a>(rules: &[Rule<'a>]) -> BTreeMap<&'a str, u64> {
    let mut limits = BTreeMap::new();
    for rule in rules {
        let (record_bytes, _) = rule.limits();
        limits.extend(rule.topics.iter().map(|topic| (topic.name, record_bytes)));
    }
    limits
}

/// Declares a member whose main topic has one of these limits, unless that would lower the limit.
/// Returns whether the member is then in an enforcing family, which exempts it from the rule that
/// it shares with its main topic.
fn join_family(
    member: &str,
    record_limits: &BTreeMap<&str, u64>,
    surveyed: &Surveyed<'_>,
    declared: &mut Declared,
) -> bool {
    let limit_of = surveyed.cluster.limit_of;
    let mains = Vec::from_iter(surveyed.families.mains_of(member));
    let [main] = *mains else {
        return false;
    };
    let Some(&record_bytes) = record_limits.get(main.as_str()) else {
        return false;
    };
    if surveyed.families.enforced.contains(member) {
        return true;
    }
    let fits = has_room(main, member, record_bytes, limit_of);
    if fits {
        declared.add(main, member, record_bytes, limit_of);
    }
    fits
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
