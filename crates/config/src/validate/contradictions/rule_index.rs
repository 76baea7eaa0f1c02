//! Finds the first rule that covers a topic pattern.

use std::collections::HashMap;

use globset::{GlobSet, GlobSetBuilder};
use regex::RegexSet;

use crate::patterns::{TopicPattern, parse_glob};
use crate::types::Rule;

/// An index of the rules' topic patterns. It avoids a pairwise comparison, which is too slow for
/// ten thousand rules.
pub(super) struct RuleIndex<'a> {
    /// The first rule that matches every topic.
    all: Option<usize>,
    /// The first rule with each pattern, by the pattern's kind and text.
    same: HashMap<(u8, &'a str), usize>,
    globs: GlobSet,
    glob_rules: Vec<usize>,
    regexes: RegexSet,
    regex_rules: Vec<usize>,
}

impl<'a> RuleIndex<'a> {
    /// Indexes the rules that apply to every client.
    pub(super) fn for_all_clients(rules: &'a [Rule]) -> Self {
        let all = rules.iter().enumerate();
        Self::new(all.filter(|(_, rule)| rule.clients.is_none()))
    }

    /// Indexes the rules that have a `clients` section, grouped by [`clients_key`].
    pub(super) fn by_clients(rules: &'a [Rule]) -> HashMap<String, Self> {
        let mut groups: HashMap<String, Vec<(usize, &Rule)>> = HashMap::new();
        for (i, rule) in rules.iter().enumerate() {
            if rule.clients.is_some() {
                groups.entry(clients_key(rule)).or_default().push((i, rule));
            }
        }
        let groups = groups.into_iter();
        groups.map(|(key, rules)| (key, Self::new(rules))).collect()
    }

    /// Indexes the given rules, each with its position among all rules.
    pub(super) fn new(rules: impl IntoIterator<Item = (usize, &'a Rule)>) -> Self {
        let mut index = Self {
            all: None,
            same: HashMap::new(),
            globs: GlobSet::empty(),
            glob_rules: Vec::new(),
            regexes: RegexSet::empty(),
            regex_rules: Vec::new(),
        };
        let mut globs = GlobSetBuilder::new();
        let mut regexes = Vec::new();
        for (i, rule) in rules {
            for pattern in &rule.topics {
                index.same.entry(kind_and_text(pattern)).or_insert(i);
                match pattern {
                    TopicPattern::Exact(_) => {}
                    TopicPattern::Glob(glob) => {
                        if glob.chars().all(|c| c == '*') {
                            index.all.get_or_insert(i);
                        }
                        // A pattern that does not compile was rejected during parsing.
                        if let Ok(glob) = parse_glob(glob) {
                            globs.add(glob);
                            index.glob_rules.push(i);
                        }
                    }
                    TopicPattern::Regex(_) => {
                        regexes.push(pattern.to_regex(None));
                        index.regex_rules.push(i);
                    }
                }
            }
        }
        // Sets that are too large to compile are rejected, with the reason, when the policy is
        // built.
        index.globs = globs.build().unwrap_or_else(|_| GlobSet::empty());
        index.regexes = RegexSet::new(regexes).unwrap_or_else(|_| RegexSet::empty());
        index
    }

    /// Returns the first rule before position `before` that is certain to match everything that
    /// `narrow` matches.
    pub(super) fn first_covering(&self, narrow: &TopicPattern, before: usize) -> Option<usize> {
        let same = self.same.get(&kind_and_text(narrow)).copied();
        let mut first = same.into_iter().chain(self.all).min();
        if let TopicPattern::Exact(topic) = narrow {
            let globs = self.globs.matches(topic);
            let globs = globs
                .into_iter()
                .filter_map(|at| self.glob_rules.get(at).copied());
            let regexes = self.regexes.matches(topic);
            let regexes = regexes
                .into_iter()
                .filter_map(|at| self.regex_rules.get(at).copied());
            first = first.into_iter().chain(globs).chain(regexes).min();
        }
        first.filter(|rule| *rule < before)
    }
}

/// Returns a string that is equal for rules with equal `clients` sections.
pub(super) fn clients_key(rule: &Rule) -> String {
    format!("{:?}", rule.clients)
}

pub(super) fn kind_and_text(pattern: &TopicPattern) -> (u8, &str) {
    match pattern {
        TopicPattern::Exact(text) => (0, text),
        TopicPattern::Glob(text) => (1, text),
        TopicPattern::Regex(text) => (2, text),
    }
}
