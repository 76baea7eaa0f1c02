//! Finds example topics and clients: one for each set that the rules treat alike.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};

use regex_automata::PatternID;
use regex_automata::hybrid::LazyStateID;
use sizegate_advice::review::Identity;
use sizegate_config::families::{is_named_like_member, member_words};
use sizegate_config::{Clients, Config, MAIN, NamePattern, TopicPattern};
use sizegate_protocol::vocabulary::MAX_TOPIC_NAME_BYTES;

use super::automaton::Automaton;

/// The words that Kafka does not accept as a topic's name.
const INVALID_NAMES: [&str; 3] = ["", ".", ".."];
/// The most combinations of a client id, a principal and software that are compared.
const MAX_CLIENTS: usize = 2_000;
/// The characters of a topic's name. Examples use the first one wherever any would match.
const LETTERS: &str = "xabcdefghijklmnopqrstuvwyz0123456789.-_ABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// A regular expression for names such as `shop.orders-dlq.v1`.
const INNER_WORD: &str = ".*[a-z0-9][-._]dlq[-._][a-z0-9].*";

/// Returns the regular expressions of the patterns that decide a topic's policy.
fn topic_patterns(configs: [&Config; 2]) -> BTreeSet<String> {
    // Kafka's internal topics and sizegate's own are exempt from offloading and diverting.
    let mut patterns = vec![TopicPattern::Glob("__*".to_owned())];
    for config in configs {
        let rules = config.rules.iter();
        let fallback = config.claim_check.iter().map(|it| &it.fallback.topic);
        let own = rules
            .clone()
            .flat_map(|rule| &rule.side_topic)
            .chain(fallback);
        patterns.extend(own.map(|template| TopicPattern::Glob(template.replace("{topic}", "*"))));
        let mains = config.families.members.iter().map(|family| &family.main);
        patterns.extend(
            rules
                .flat_map(|rule| &rule.topics)
                .chain(mains)
                .filter(|it| !it.is_exact())
                .cloned(),
        );
    }
    patterns.iter().map(|it| it.to_regex(None)).collect()
}

/// Returns a shortest name for each combination of matching patterns that a topic outside of
/// `listed` can have. Returns `None` if there are too many.
pub(super) fn topics(configs: [&Config; 2], listed: &[&str]) -> Option<Vec<String>> {
    let excluded = HashSet::from_iter(listed.iter().copied().chain(INVALID_NAMES));
    let mut names = search(&topic_patterns(configs), LETTERS, &excluded)?;
    names.retain(|name| name.len() <= MAX_TOPIC_NAME_BYTES);
    let mut members = Vec::new();
    for family in configs.iter().flat_map(|config| &config.families.members) {
        let main = family.main.compile();
        for member in family
            .retry
            .iter()
            .chain(&family.dead_letter)
            .filter(|it| it.is_exact())
        {
            members.extend(
                names
                    .iter()
                    .filter(|name| main.matches(name))
                    .map(|name| member.text().replace(MAIN, name)),
            );
        }
    }
    Some([names, members].concat())
}

/// Returns unlisted names like those of retry and dead-letter topics, or `None` if there are too
/// many.
///
/// Such a topic's limits depend on the patterns that match three names: its own, and its own
/// without its word or with an ordinary one. The result has a name with a conventional ending for
/// each combination of those patterns, a name with a prefix for each kind of ordinary topic, and a
/// name with a word in the middle for each combination of patterns that match such a name.
pub(super) fn like_members(configs: [&Config; 2], listed: &[&str]) -> Option<Vec<String>> {
    if !configs.iter().any(|config| config.families.detect) {
        return Some(Vec::new());
    }
    let excluded = HashSet::from_iter(listed.iter().copied().chain(INVALID_NAMES));
    let mut automaton = Automaton::new(&topic_patterns(configs))?;
    let mut endings_by_state = HashMap::new();
    let mut mains = HashSet::new();
    let mut combinations = HashSet::new();
    let mut with_ending = Vec::new();
    let mut with_prefix = Vec::new();
    for (state, word) in automaton.words(LETTERS, &excluded)? {
        if INVALID_NAMES.contains(&&*word) {
            continue;
        }
        // A listed name can have a rule of its own.
        let own_name = excluded.get(&*word).copied();
        let main = (own_name, automaton.matches(state, "")?);
        let is_new_main = mains.insert(main.clone());
        if is_new_main {
            with_prefix.push(format!("dlq.{word}"));
        }
        let groups = match endings_by_state.entry(state) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(member_endings(&mut automaton, state)?),
        };
        for (matches, endings) in groups.iter() {
            let mut names = endings.iter().map(|ending| format!("{word}{ending}"));
            let Some(name) = names.find(|name| !excluded.contains(&**name)) else {
                continue;
            };
            let is_new = combinations.insert((main.clone(), matches.clone()));
            if is_new {
                with_ending.push(name);
            }
        }
    }
    let mut names = [
        with_ending,
        with_prefix,
        with_inner_word(configs, &excluded)?,
    ]
    .concat();
    names.retain(|name| name.len() <= MAX_TOPIC_NAME_BYTES && !excluded.contains(&**name));
    Some(names)
}

/// Returns a shortest name with a member's word in the middle for each combination of patterns.
fn with_inner_word(configs: [&Config; 2], excluded: &HashSet<&str>) -> Option<Vec<String>> {
    let mut patterns = topic_patterns(configs);
    patterns.insert(TopicPattern::Regex(INNER_WORD.to_owned()).to_regex(None));
    let mut names = search(&patterns, LETTERS, excluded)?;
    names.retain(|name| is_named_like_member(name));
    Some(names)
}

/// The conventional endings of members' names, grouped by two sets of patterns: those that match
/// the name with the ending, and those that match it with an ordinary ending.
type Endings = Vec<([BTreeSet<PatternID>; 2], Vec<String>)>;

/// Groups the endings that can follow the word of this state, the most common first.
fn member_endings(automaton: &mut Automaton, state: LazyStateID) -> Option<Endings> {
    let mut groups = Endings::new();
    for separator in ['-', '.', '_'] {
        let of_ordinary = automaton.matches(state, &format!("{separator}x"))?;
        for word in member_words().chain(["DLT", "DLQ", "retry-0"]) {
            let ending = format!("{separator}{word}");
            let matches = [automaton.matches(state, &ending)?, of_ordinary.clone()];
            match groups.iter_mut().find(|(known, _)| *known == matches) {
                Some((_, endings)) => endings.push(ending),
                None => groups.push((matches, vec![ending])),
            }
        }
    }
    Some(groups)
}

/// Returns a client for each combination of matching `clients` patterns, or `None` if there are too
/// many.
pub(super) fn clients(configs: [&Config; 2]) -> Option<Vec<Identity>> {
    let names = |of: fn(&Clients) -> &Vec<NamePattern>| {
        let rules = configs.iter().flat_map(|config| &config.rules);
        let patterns = rules
            .flat_map(|rule| &rule.clients)
            .flat_map(of)
            .map(NamePattern::to_regex);
        // The prefix of a principal is optional.
        let patterns = BTreeSet::from_iter(patterns.flat_map(|it| [it.replace("User:", ""), it]));
        let others = BTreeSet::from_iter(
            patterns
                .iter()
                .flat_map(|it| it.chars())
                .chain(' '..='~')
                .chain(['é']),
        );
        let mut names = vec![None];
        if !patterns.is_empty() {
            let letters = String::from_iter(LETTERS.chars().chain(others));
            names.extend(
                search(&patterns, &letters, &HashSet::new())?
                    .into_iter()
                    .map(Some),
            );
        }
        Some(names)
    };
    let ids = names(|it| &it.client_ids)?;
    let principals = names(|it| &it.principals)?;
    let programs = names(|it| &it.software)?;
    let pairs = programs.iter().flat_map(|software| {
        principals
            .iter()
            .map(move |principal| (principal, software))
    });
    let all = pairs.flat_map(|(principal, software)| {
        ids.iter().map(|client_id| Identity {
            client_id: client_id.clone(),
            principal: principal.clone(),
            software: software.clone(),
        })
    });
    let all = Vec::from_iter(all.take(MAX_CLIENTS + 1));
    (all.len() <= MAX_CLIENTS).then_some(all)
}

/// Returns a shortest word for each set of patterns that some word outside `excluded` matches.
fn search(
    patterns: &BTreeSet<String>,
    letters: &str,
    excluded: &HashSet<&str>,
) -> Option<Vec<String>> {
    let mut automaton = Automaton::new(patterns)?;
    let mut matched = HashSet::new();
    let mut found = Vec::new();
    for (state, word) in automaton.words(letters, excluded)? {
        let matches = automaton.matches(state, "")?;
        if excluded.contains(&*word) {
            continue;
        }
        let is_new = matched.insert(matches);
        if is_new {
            found.push(word);
        }
    }
    Some(found)
}
