//! Matches a topic name against the topic patterns of all rules at once.

use std::collections::HashMap;

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};
use regex::RegexSet;
use sizegate_config::{Rule, TopicPattern};
use sizegate_protocol::text::counted;

use crate::rules::scratch::policy_name;

/// The compiled topic patterns of all rules.
#[derive(Debug, Clone)]
pub(super) struct TopicMatcher {
    /// The indices of the rules that name a topic exactly, in ascending order.
    exact: HashMap<String, Vec<usize>>,
    globs: GlobSet,
    /// The rule index of each glob.
    glob_rules: Vec<usize>,
    regexes: RegexSet,
    /// The rule index of each regex.
    regex_rules: Vec<usize>,
}

impl TopicMatcher {
    pub(super) fn compile(rules: &[Rule]) -> Result<Self, String> {
        let mut exact: HashMap<String, Vec<usize>> = HashMap::new();
        let mut globs = GlobSetBuilder::new();
        let mut glob_rules = Vec::new();
        let mut regexes = Vec::new();
        let mut regex_rules = Vec::new();
        for (index, rule) in rules.iter().enumerate() {
            for pattern in &rule.topics {
                match pattern {
                    TopicPattern::Exact(name) => {
                        exact.entry(name.clone()).or_default().push(index);
                    }
                    TopicPattern::Glob(glob) => {
                        globs.add(GlobBuilder::new(glob).build().map_err(|e| e.to_string())?);
                        glob_rules.push(index);
                    }
                    TopicPattern::Regex(regex) => {
                        regexes.push(format!("^(?:{regex})$"));
                        regex_rules.push(index);
                    }
                }
            }
        }
        Ok(Self {
            exact,
            globs: globs
                .build()
                .map_err(|_| too_large(glob_rules.len(), "glob"))?,
            glob_rules,
            regexes: RegexSet::new(regexes)
                .map_err(|_| too_large(regex_rules.len(), "regular expression"))?,
            regex_rules,
        })
    }

    /// Returns the indices of the rules that match a topic, regardless of the client, in no
    /// particular order.
    pub(super) fn matching(&self, topic: &str) -> Vec<usize> {
        let topic = policy_name(topic);
        let exact = self.exact.get(topic).into_iter().flatten().copied();
        let globs = self.globs.matches(topic);
        let glob = globs
            .iter()
            .filter_map(|index| self.glob_rules.get(*index).copied());
        let regexes = self.regexes.matches(topic);
        let regex = regexes
            .iter()
            .filter_map(|index| self.regex_rules.get(index).copied());
        exact.chain(glob).chain(regex).collect()
    }
}

/// Describes patterns that are valid, but too large together. `globset` and `regex` have the same
/// limit.
fn too_large(count: usize, kind: &str) -> String {
    format!(
        "rules: the {} in `topics` exceed the limit of 10 MiB when compiled. Use fewer patterns, or exact names",
        counted(count as u64, kind)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_patterns_are_refused_with_their_limit_and_exact_names_are_not() {
        let mut rules =
            crate::testing::config("rules: [{name: all, topics: [a], action: observe}]").rules;
        let names = (0..50_000).map(|number| format!("team-{number}-orders"));
        rules[0].topics = names
            .clone()
            .map(|name| TopicPattern::Glob(name + "-*-v?"))
            .collect();
        let error = TopicMatcher::compile(&rules).unwrap_err();
        assert!(
            error.contains("50,000 globs") && error.contains("limit of 10 MiB"),
            "{error}"
        );
        rules[0].topics = names.map(TopicPattern::Exact).collect();
        assert_eq!(
            TopicMatcher::compile(&rules)
                .unwrap()
                .matching("team-7-orders"),
            [0]
        );
    }
}
