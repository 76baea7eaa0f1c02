//! Finds topic names and clients that stand for all others, because the rules treat every other one like one of them.

use std::collections::{BTreeSet, HashSet, VecDeque};

use regex_automata::hybrid::dfa::DFA;
use regex_automata::util::start;
use regex_automata::{Anchored, MatchKind};
use serde::Serialize;
use sizegate_config::{Clients, Config, MAIN, NamePattern, TopicPattern};
use sizegate_protocol::vocabulary::MAX_TOPIC_NAME_BYTES;

/// The memory for one search. Each pattern of the form `*x*` doubles the number of states.
const MAX_AUTOMATON_BYTES: usize = 8 << 20;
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

/// Returns a shortest name for each combination of matching patterns that a topic can have unless it is `listed`. Returns `None`
/// if there are too many.
pub(super) fn topics(configs: [&Config; 2], listed: &[&str]) -> Option<Vec<String>> {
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
    let excluded = HashSet::from_iter(listed.iter().copied().chain(["", ".", ".."]));
    let mut names = search(
        &BTreeSet::from_iter(patterns.iter().map(|it| it.to_regex(None))),
        LETTERS,
        &excluded,
    )?;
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
    let (ids, principals, programs) = (
        names(|it| &it.client_ids)?,
        names(|it| &it.principals)?,
        names(|it| &it.software)?,
    );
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

/// Returns a shortest word for each set of patterns that some word outside `excluded` matches. It visits each state of the
/// patterns' automaton once, breadth first.
fn search(
    patterns: &BTreeSet<String>,
    letters: &str,
    excluded: &HashSet<&str>,
) -> Option<Vec<String>> {
    let config = DFA::config()
        .match_kind(MatchKind::All)
        .unicode_word_boundary(true)
        .cache_capacity(MAX_AUTOMATON_BYTES)
        .minimum_cache_clear_count(Some(0));
    let dfa = DFA::builder()
        .configure(config)
        .build_many(&Vec::from_iter(patterns))
        .ok()?;
    let cache = &mut dfa.create_cache();
    let first = dfa
        .start_state(cache, &start::Config::new().anchored(Anchored::Yes))
        .ok()?;
    // A word that leads to an excluded one cannot stand for the other words of its state.
    let prefixes: HashSet<&str> = excluded
        .iter()
        .flat_map(|word| (0..=word.len()).filter_map(|end| word.get(..end)))
        .collect();
    let (mut visited, mut matched, mut found) = (HashSet::new(), HashSet::new(), Vec::new());
    let mut queue = VecDeque::from([(first, String::new())]);
    while let Some((state, mut word)) = queue.pop_front() {
        let end = dfa
            .next_eoi_state(cache, state)
            .ok()
            .filter(|_| !state.is_quit())?;
        let count = if end.is_match() {
            dfa.match_len(cache, end)
        } else {
            0
        };
        let matches =
            BTreeSet::from_iter((0..count).map(|index| dfa.match_pattern(cache, end, index)));
        if !excluded.contains(&*word) && matched.insert(matches) {
            found.push(word.clone());
        }
        let is_prefix = prefixes.contains(&*word);
        for letter in letters.chars() {
            let mut next = state;
            for byte in letter.encode_utf8(&mut [0; 4]).bytes() {
                next = dfa.next_state(cache, next, byte).ok()?;
            }
            word.push(letter);
            if is_prefix && prefixes.contains(&*word) || visited.insert(next) {
                queue.push_back((next, word.clone()));
            }
            word.pop();
        }
    }
    Some(found)
}
