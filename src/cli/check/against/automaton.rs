//! Enumerates the words that a set of regular expressions can tell apart.

use std::collections::{BTreeSet, HashSet, VecDeque};

use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::util::start;
use regex_automata::{Anchored, MatchKind, PatternID};

/// The memory for one automaton. Each pattern of the form `*x*` doubles the number of states.
const MAX_AUTOMATON_BYTES: usize = 8 << 20;

/// An automaton that matches all patterns at once. Its methods return `None` if it outgrows its
/// memory.
pub(super) struct Automaton {
    dfa: DFA,
    cache: Cache,
}

impl Automaton {
    pub(super) fn new(patterns: &BTreeSet<String>) -> Option<Self> {
        let config = DFA::config()
            .match_kind(MatchKind::All)
            .unicode_word_boundary(true)
            .cache_capacity(MAX_AUTOMATON_BYTES)
            .minimum_cache_clear_count(Some(0));
        let dfa = DFA::builder()
            .configure(config)
            .build_many(&Vec::from_iter(patterns))
            .ok()?;
        let cache = dfa.create_cache();
        Some(Self { dfa, cache })
    }

    /// Returns a shortest word for each state, shortest first. It also returns the `listed` words
    /// and their prefixes, which cannot stand for the other words of their states.
    pub(super) fn words(
        &mut self,
        letters: &str,
        listed: &HashSet<&str>,
    ) -> Option<Vec<(LazyStateID, String)>> {
        let anchored = start::Config::new().anchored(Anchored::Yes);
        let first = self.dfa.start_state(&mut self.cache, &anchored).ok()?;
        let prefixes: HashSet<&str> = listed
            .iter()
            .flat_map(|word| (0..=word.len()).filter_map(|end| word.get(..end)))
            .collect();
        let mut visited = HashSet::new();
        let mut words = Vec::new();
        let mut queue = VecDeque::from([(first, String::new())]);
        while let Some((state, mut word)) = queue.pop_front() {
            let is_prefix = prefixes.contains(&*word);
            for letter in letters.chars() {
                let next = self.after(state, letter.encode_utf8(&mut [0; 4]))?;
                word.push(letter);
                let leads_to_listed = is_prefix && prefixes.contains(&*word);
                if leads_to_listed || visited.insert(next) {
                    queue.push_back((next, word.clone()));
                }
                word.pop();
            }
            words.push((state, word));
        }
        Some(words)
    }

    /// Returns the patterns that match the word of this state, followed by `ending`.
    pub(super) fn matches(
        &mut self,
        state: LazyStateID,
        ending: &str,
    ) -> Option<BTreeSet<PatternID>> {
        let state = self.after(state, ending)?;
        if state.is_quit() {
            return None;
        }
        let end = self.dfa.next_eoi_state(&mut self.cache, state).ok()?;
        if !end.is_match() {
            return Some(BTreeSet::new());
        }
        let count = self.dfa.match_len(&self.cache, end);
        let pattern = |index| self.dfa.match_pattern(&self.cache, end, index);
        Some((0..count).map(pattern).collect())
    }

    fn after(&mut self, mut state: LazyStateID, text: &str) -> Option<LazyStateID> {
        for byte in text.bytes() {
            state = self.dfa.next_state(&mut self.cache, state, byte).ok()?;
        }
        Some(state)
    }
}
