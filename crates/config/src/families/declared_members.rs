//! Finds a topic's declared families by its name alone, without listing the cluster's topics.
//!
//! Only declarations with an exact main topic count. If the main topic is a pattern, any client
//! could name its topic like a member of a main topic that does not exist.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use regex::Regex;
use regex_syntax::hir::HirKind;
use wildmatch::WildMatch;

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
#[derive(Debug)]
struct MemberPattern {
    mains: Vec<DeclaredMain>,
    /// Text that every match contains.
    required_text: String,
    matcher: Matcher,
}

/// The test of a pattern. A file can have thousands of families, and a compiled regular expression
/// takes about 40 kB, so a glob has none.
#[derive(Debug)]
enum Matcher {
    Glob(WildMatch),
    Regex {
        source: String,
        /// Compiled on first use.
        compiled: OnceLock<Option<Regex>>,
    },
}

impl Matcher {
    fn is_match(&self, topic: &str) -> bool {
        match self {
            Self::Glob(glob) => glob.matches(topic),
            Self::Regex { source, compiled } => {
                // Validation compiled this pattern with a sample name in place of `{main}`.
                let regex = compiled.get_or_init(|| Regex::new(source).ok());
                regex.as_ref().is_some_and(|regex| regex.is_match(topic))
            }
        }
    }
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
        let (prefix, required_text, matcher) = match pattern {
            TopicPattern::Exact(name) => {
                let name = name.replace(MAIN, &main.topic);
                self.exact.entry(name).or_default().push(main);
                return;
            }
            TopicPattern::Glob(glob) => {
                let glob = glob.replace(MAIN, &main.topic);
                let first = glob.split(WILDCARDS).next().unwrap_or_default();
                let longest = glob.split(WILDCARDS).max_by_key(|text| text.len());
                let longest = longest.unwrap_or_default();
                let matcher = Matcher::Glob(WildMatch::new(&glob));
                (first.to_owned(), longest.to_owned(), matcher)
            }
            TopicPattern::Regex(source) => {
                let source = source.replace(MAIN, &regex::escape(&main.topic));
                let matcher = Matcher::Regex {
                    source: pattern.to_regex(Some(&main.topic)),
                    compiled: OnceLock::new(),
                };
                let longest = longest_literal(&source).unwrap_or_default();
                (literal_prefix(&source), longest, matcher)
            }
        };
        self.prefix_lengths.insert(prefix.len());
        let patterns = self.by_prefix.entry(prefix).or_default();
        let anchored = pattern.to_regex(Some(&main.topic));
        let known = patterns.entry(anchored).or_insert(MemberPattern {
            mains: Vec::new(),
            required_text,
            matcher,
        });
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
        for pattern in candidates.flat_map(HashMap::values) {
            if topic.contains(&pattern.required_text) && pattern.matcher.is_match(topic) {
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

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::sample::select;

    use super::*;

    /// Pairs of a glob fragment and a name fragment, for the main topic `a.b`. Most pairs match, so
    /// that many generated names match their glob.
    #[rustfmt::skip]
    const PARTS: [(&str, &str); 14] = [
        ("{main}", "a.b"), ("{main}", "a.b"), ("{main}", "axb"), ("*", ""), ("*", "a"), ("*", "a.b-retry"), ("**", "-"),
        ("?", "a"), ("?", "é"), ("?", ""), ("-retry", "-retry"), ("-retry", "-Retry"), (".", "."), (".", "b"),
    ];

    proptest::proptest! {
        #[test]
        fn a_glob_matches_the_names_that_its_regular_expression_does(
            parts in vec(select(&PARTS[..]), 1..6),
        ) {
            let (glob, name): (String, String) = parts.into_iter().unzip();
            let pattern = TopicPattern::Glob(glob.clone());
            let main = DeclaredMain { topic: "a.b".into(), is_enforced: true };
            let mut members = DeclaredMembers::default();
            members.add(&pattern, main);
            let regex = Regex::new(&pattern.to_regex(Some("a.b")))?;
            let expected = regex.is_match(&name) && name != "a.b";
            let is_found = !members.matching(&name).is_empty();
            proptest::prop_assert_eq!(is_found, expected, "{} {}", glob, name);
        }
    }
}
