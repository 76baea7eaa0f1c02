//! Finds the topics that a pattern matches without trying every topic.

use std::cell::OnceCell;
use std::sync::Arc;

use regex::Regex;
use wildmatch::WildMatch;

use crate::patterns::{MAIN, TopicPattern, WILDCARDS};

/// A set of topic names, indexed by prefix and by suffix.
pub struct TopicIndex<'a> {
    ascending: Vec<&'a Arc<str>>,
    /// Ordered by their reversed bytes. Built lazily, because few patterns need it.
    by_suffix: OnceCell<Vec<&'a Arc<str>>>,
}

impl<'a> TopicIndex<'a> {
    /// Indexes `topics`, dropping duplicates.
    pub fn new(topics: impl IntoIterator<Item = &'a Arc<str>>) -> Self {
        let mut ascending: Vec<_> = topics.into_iter().collect();
        ascending.sort_unstable();
        ascending.dedup();
        Self {
            ascending,
            by_suffix: OnceCell::new(),
        }
    }

    /// Iterates in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &'a Arc<str>> {
        self.ascending.iter().copied()
    }

    pub(super) fn get(&self, name: &str) -> Option<&'a Arc<str>> {
        let found = self
            .ascending
            .binary_search_by(|topic| (***topic).cmp(name));
        self.ascending.get(found.ok()?).copied()
    }

    /// Returns the topics that a pattern matches, with `main` for `{main}`, in no particular order.
    pub fn matching(&self, pattern: &TopicPattern, main: &str) -> Vec<&'a Arc<str>> {
        match pattern {
            TopicPattern::Exact(name) => self.get(&name.replace(MAIN, main)).into_iter().collect(),
            TopicPattern::Glob(glob) => self.matching_glob(&glob.replace(MAIN, main)),
            TopicPattern::Regex(source) => {
                let prefix = literal_prefix(&source.replace(MAIN, &regex::escape(main)));
                let candidates = self.candidates(&prefix, "");
                if candidates.is_empty() {
                    return Vec::new();
                }
                // Validation compiled this pattern with a sample name in place of `{main}`.
                let Ok(regex) = Regex::new(&pattern.to_regex(Some(main))) else {
                    return Vec::new();
                };
                let candidates = candidates.iter().copied();
                candidates.filter(|topic| regex.is_match(topic)).collect()
            }
        }
    }

    fn matching_glob(&self, glob: &str) -> Vec<&'a Arc<str>> {
        let prefix = glob.split(WILDCARDS).next().unwrap_or_default();
        let suffix = glob.rsplit(WILDCARDS).next().unwrap_or_default();
        let matcher = WildMatch::new(glob);
        let candidates = self.candidates(prefix, suffix).iter().copied();
        candidates.filter(|topic| matcher.matches(topic)).collect()
    }

    /// Returns the topics with `prefix` or those with `suffix`, whichever are fewer.
    fn candidates(&self, prefix: &str, suffix: &str) -> &[&'a Arc<str>] {
        let with_prefix = sorted_range(
            &self.ascending,
            |topic| topic < prefix,
            |topic| topic.starts_with(prefix),
        );
        if suffix.is_empty() {
            return with_prefix;
        }
        let by_suffix = self.by_suffix.get_or_init(|| {
            let mut topics = self.ascending.clone();
            topics.sort_unstable_by(|a, b| a.bytes().rev().cmp(b.bytes().rev()));
            topics
        });
        let with_suffix = sorted_range(
            by_suffix,
            |topic| topic.bytes().rev().lt(suffix.bytes().rev()),
            |topic| topic.ends_with(suffix),
        );
        std::cmp::min_by_key(with_prefix, with_suffix, |topics| topics.len())
    }
}

/// Returns the topics that are `inside`, which directly follow those that are `before`.
fn sorted_range<'s, 'a>(
    topics: &'s [&'a Arc<str>],
    before: impl Fn(&str) -> bool,
    inside: impl Fn(&str) -> bool,
) -> &'s [&'a Arc<str>] {
    let rest = topics
        .get(topics.partition_point(|topic| before(topic))..)
        .unwrap_or_default();
    rest.get(..rest.partition_point(|topic| inside(topic)))
        .unwrap_or_default()
}

/// Returns text that every match of a regular expression begins with; it may be empty.
pub(super) fn literal_prefix(source: &str) -> String {
    let hir = regex_syntax::parse(source).ok();
    let prefixes = hir.map(|hir| regex_syntax::hir::literal::Extractor::new().extract(&hir));
    let common = prefixes
        .as_ref()
        .and_then(|all| all.longest_common_prefix());
    // A prefix may end inside a character.
    let valid = common.and_then(|bytes| bytes.utf8_chunks().next());
    valid.map_or_default(|chunk| chunk.valid().to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::sample::select;

    use super::*;

    #[test]
    fn a_literal_prefix_or_suffix_narrows_the_candidate_topics() {
        let topics: Vec<Arc<str>> = (0..1_000).map(|n| format!("t{n}-dlt.{n}").into()).collect();
        let sorted = TopicIndex::new(&topics);
        assert_eq!(sorted.candidates("t77-", "").len(), 1);
        assert_eq!(sorted.candidates("t", ".77").len(), 1);
        assert_eq!(literal_prefix(r"t77\.eu-(retry|dlt)-\d+"), "t77.eu-");
    }

    proptest::proptest! {
        #[test]
        fn indexed_matching_agrees_with_a_linear_scan(
            topics in vec("[ab.]{1,4}", 0..30),
            parts in vec(select(vec!["a", "b", ".", "*", "?", "|", "(?i)A", "(a|b)", "{main}"]), 1..5),
        ) {
            let topics: Vec<Arc<str>> = topics.into_iter().map(Arc::from).collect();
            let sorted = TopicIndex::new(&topics);
            for text in [parts.concat(), format!("/{}/", parts.concat())] {
                let Ok(pattern) = TopicPattern::parse(&text, Some("main")) else { continue };
                let regex = Regex::new(&pattern.to_regex(Some("a.")))?;
                let expected: Vec<_> = sorted.iter().filter(|topic| regex.is_match(topic)).collect();
                let mut found = sorted.matching(&pattern, "a.");
                found.sort();
                proptest::prop_assert_eq!(found, expected, "{}", text);
            }
        }
    }
}
