//! Finds a topic's declared families by its name alone, without listing the cluster's topics.
//!
//! Only declarations with an exact main topic count. If the main topic is a pattern, any client
//! could name its topic like a member of a main topic that does not exist.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use regex::Regex;
use regex_syntax::hir::HirKind;

use super::topic_index::literal_prefix;
use super::{DeclaredFamily, TopicIndex};
use crate::patterns::{MAIN, TopicPattern, WILDCARDS};

/// The main topic of a declaration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeclaredMain {
    /// The topic's name.
    pub topic: Arc<str>,
    /// Whether the declaration has `alignment: enforce`.
    pub is_enforced: bool,
}

/// The members of the declarations that name their main topic exactly.
#[derive(Debug, Default)]
pub struct DeclaredMembers {
    exact: HashMap<String, Vec<DeclaredMain>>,
    /// The patterns, indexed by the literal prefix of their matches, and then by their regular
    /// expression.
    by_prefix: HashMap<String, HashMap<String, MemberPattern>>,
    prefix_lengths: BTreeSet<usize>,
}

/// A glob or regular expression, with its main topic in place of `{main}`.
#[derive(Debug, Default)]
struct MemberPattern {
    mains: Vec<DeclaredMain>,
    /// Text that every match contains.
    required_text: String,
    /// Compiled on first use, because a file can have thousands of families.
    regex: OnceLock<Option<Regex>>,
}

impl DeclaredMembers {
    pub(crate) fn new<'c>(declared: impl Iterator<Item = DeclaredFamily<'c>> + Clone) -> Self {
        let exact_mains = declared.clone().filter(|entry| entry.main.is_exact());
        let names = Vec::from_iter(exact_mains.map(|entry| Arc::from(entry.main.text())));
        let names = TopicIndex::new(&names);
        let mut members = Self::default();
        let mut matched = HashSet::new();
        for entry in declared {
            for topic in names.matching(entry.main, MAIN) {
                // As with rules, the first entry that matches a main topic wins.
                let is_first = matched.insert(topic);
                if !is_first || !entry.main.is_exact() {
                    continue;
                }
                let main = DeclaredMain {
                    topic: Arc::clone(topic),
                    is_enforced: entry.enforce,
                };
                for pattern in entry.retry.iter().chain(entry.dead_letter) {
                    members.add(pattern, main.clone());
                }
            }
        }
        members
    }

    fn add(&mut self, pattern: &TopicPattern, main: DeclaredMain) {
        let (prefix, required_text) = match pattern {
            TopicPattern::Exact(name) => {
                let name = name.replace(MAIN, &main.topic);
                self.exact.entry(name).or_default().push(main);
                return;
            }
            TopicPattern::Glob(glob) => {
                let glob = glob.replace(MAIN, &main.topic);
                let first = glob.split(WILDCARDS).next().unwrap_or_default();
                let longest = glob.split(WILDCARDS).max_by_key(|text| text.len());
                (first.to_owned(), longest.unwrap_or_default().to_owned())
            }
            TopicPattern::Regex(source) => {
                let source = source.replace(MAIN, &regex::escape(&main.topic));
                (
                    literal_prefix(&source),
                    longest_literal(&source).unwrap_or_default(),
                )
            }
        };
        self.prefix_lengths.insert(prefix.len());
        let patterns = self.by_prefix.entry(prefix).or_default();
        let known = patterns
            .entry(pattern.to_regex(Some(&main.topic)))
            .or_default();
        known.required_text = required_text;
        known.mains.push(main);
    }

    /// Returns the main topics whose declarations name `topic` without wildcards.
    pub fn naming(&self, topic: &str) -> impl Iterator<Item = &DeclaredMain> {
        let mains = self.exact.get(topic).into_iter().flatten();
        mains.filter(move |main| &*main.topic != topic)
    }

    /// Returns the main topics whose declarations have a glob or a regular expression that matches
    /// `topic`, in no particular order.
    pub fn matching(&self, topic: &str) -> Vec<&DeclaredMain> {
        let lengths = self.prefix_lengths.range(..=topic.len());
        let candidates = lengths.filter_map(|length| self.by_prefix.get(topic.get(..*length)?));
        let mut mains = Vec::new();
        for (source, pattern) in candidates.flatten() {
            if !topic.contains(&pattern.required_text) {
                continue;
            }
            // Validation compiled this pattern with a sample name in place of `{main}`.
            let regex = pattern.regex.get_or_init(|| Regex::new(source).ok());
            if regex.as_ref().is_some_and(|regex| regex.is_match(topic)) {
                mains.extend(pattern.mains.iter().filter(|main| &*main.topic != topic));
            }
        }
        mains
    }
}

/// Returns the longest literal in a regular expression that is a sequence of parts.
fn longest_literal(source: &str) -> Option<String> {
    let HirKind::Concat(parts) = regex_syntax::parse(source).ok()?.into_kind() else {
        return None;
    };
    let literals = parts.into_iter().filter_map(|part| match part.into_kind() {
        HirKind::Literal(literal) => String::from_utf8(literal.0.into_vec()).ok(),
        _ => None,
    });
    literals.max_by_key(String::len)
}
