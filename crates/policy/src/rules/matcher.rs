//! Matches a topic name against the topic patterns of all rules at once.

use std::collections::HashMap;

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};
use regex::RegexSet;
use sizegate_config::{Rule, TopicPattern};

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
        let (mut globs, mut glob_rules) = (GlobSetBuilder::new(), Vec::new());
        let (mut regexes, mut regex_rules) = (Vec::new(), Vec::new());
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
            globs: globs.build().map_err(|e| e.to_string())?,
            glob_rules,
            regexes: RegexSet::new(regexes).map_err(|e| e.to_string())?,
            regex_rules,
        })
    }

    /// Returns the indices of the rules that match a topic, regardless of the client, in no particular order.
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
