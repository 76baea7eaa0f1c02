//! Finds topic names and clients that stand for all others, because the rules treat every other one like one of them.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};

use regex_automata::PatternID;
use regex_automata::hybrid::LazyStateID;
use serde::Serialize;
use sizegate_config::families::member_words;
use sizegate_config::{Clients, Config, MAIN, NamePattern, TopicPattern};
use sizegate_protocol::vocabulary::MAX_TOPIC_NAME_BYTES;

use super::automaton::Automaton;

/// The words that Kafka does not accept as a topic's name.
const NO_NAMES: [&str; 3] = ["", ".", ".."];
/// The most combinations of a client id, a principal and software that are compared.
const MAX_CLIENTS: usize = 2_000;
/// The characters of a topic's name. An example has the first one wherever any will do.
const LETTERS: &str = "xabcdefghijklmnopqrstuvwyz0123456789.-_ABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// The identity of an example client.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Identity {
    pub client_id: Option<String>,
    pub principal: Option<String>,
    pub software: Option<String>,
}

/// Returns the regular expressions of the patterns that decide a topic's policy.
fn topic_patterns(configs: [&Config; 2]) -> BTreeSet<String> {
    // Offloading and diverting spare Kafka's topics and sizegate's own.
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

/// Returns a shortest name for each combination of matching patterns that a topic can have unless it is `listed`. Returns `None`
/// if there are too many.
pub(super) fn topics(configs: [&Config; 2], listed: &[&str]) -> Option<Vec<String>> {
    let excluded = HashSet::from_iter(listed.iter().copied().chain(NO_NAMES));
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

/// Returns unlisted names like those of retry and dead-letter topics, whose limits depend on the
/// patterns of three names: their own, their main topic's and the ordinary one. There is one with a
/// conventional ending for each such combination, and one with a prefix for each main topic.
/// Returns `None` if there are too many combinations.
pub(super) fn like_members(configs: [&Config; 2], listed: &[&str]) -> Option<Vec<String>> {
    if !configs.iter().any(|config| config.families.detect) {
        return Some(Vec::new());
    }
    let excluded = HashSet::from_iter(listed.iter().copied().chain(NO_NAMES));
    let mut automaton = Automaton::new(&topic_patterns(configs))?;
    let mut endings_by_state = HashMap::new();
    let mut mains = HashSet::new();
    let mut combinations = HashSet::new();
    let mut with_ending = Vec::new();
    let mut with_prefix = Vec::new();
    for (state, word) in automaton.words(LETTERS, &excluded)? {
        if NO_NAMES.contains(&&*word) {
            continue;
        }
        // A listed name can have a rule of its own.
        let own_name = excluded.get(&*word).copied();
        let main = (own_name, automaton.matches(state, "")?);
        if mains.insert(main.clone()) {
            with_prefix.push(format!("dlq.{word}"));
        }
        let groups = match endings_by_state.entry(state) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(member_endings(&mut automaton, state)?),
        };
        for (matches, endings) in groups.iter() {
            let mut names = endings.iter().map(|ending| format!("{word}{ending}"));
            if let Some(name) = names.find(|name| !excluded.contains(&**name))
                && combinations.insert((main.clone(), matches.clone()))
            {
                with_ending.push(name);
            }
        }
    }
    let mut names = [with_ending, with_prefix].concat();
    names.retain(|name| name.len() <= MAX_TOPIC_NAME_BYTES && !excluded.contains(&**name));
    Some(names)
}

/// The conventional endings of members' names, by the patterns that match the resulting name and its
/// ordinary name.
type Endings = Vec<([BTreeSet<PatternID>; 2], Vec<String>)>;

/// Groups the endings that the word of this state can get, the most common first.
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

/// Returns a client for each combination of matching `clients` patterns, or `None` if there are too many.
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
    Some(Vec::from_iter(all.take(MAX_CLIENTS + 1))).filter(|all| all.len() <= MAX_CLIENTS)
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
        if !excluded.contains(&*word) && matched.insert(matches) {
            found.push(word);
        }
    }
    Some(found)
}
