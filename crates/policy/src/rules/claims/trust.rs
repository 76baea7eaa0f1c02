//! Decides in which topics the tickets of another cluster or topic are valid.
//!
//! Family trust follows the declared patterns, not the topics that exist. A member's tickets
//! therefore stay valid after its main topic is deleted, and are recognised before the control
//! plane has seen a new topic.

use std::collections::{HashMap, HashSet};

use parking_lot::Mutex;
use regex::{Regex, RegexSet};
use sizegate_config::{FamilyConfig, MAIN, TopicPattern, TrustedOrigin};
use sizegate_ticket::{Origin, OriginTrust};

use crate::rules::template::TopicTemplate;

/// The maximum number of member patterns that are kept compiled for a particular main topic.
const MAX_CACHED_PATTERNS: usize = 1_024;

/// A stand-in for `{main}` that no topic name contains and that needs no escaping.
const ANY_MAIN: &str = "\u{1}";

/// The configured trust in tickets of other clusters and topics.
#[derive(Debug)]
pub(super) struct Trust {
    pub(super) origins: Vec<TrustedOrigin>,
    /// `None` unless a family has `trust_tickets: true`.
    families: Option<FamilyTrust>,
    fallback: TopicTemplate,
}

impl Trust {
    pub(super) fn compile(
        origins: &[TrustedOrigin],
        families: &[FamilyConfig],
        fallback: TopicTemplate,
    ) -> Result<Self, String> {
        let is_used = families.iter().any(|family| family.trusts_tickets);
        let families = is_used.then(|| FamilyTrust::compile(families)).transpose();
        Ok(Self {
            origins: origins.to_vec(),
            families: families.map_err(|error| format!("families.members: {error}"))?,
            fallback,
        })
    }

    /// Returns whether the tickets of any other cluster or topic may be valid in `topic`.
    pub(super) fn accepts_copies(&self, topic: &str) -> bool {
        let is_named = self.origins.iter().any(|entry| entry.applies_to(topic))
            || self
                .families
                .as_ref()
                .is_some_and(|families| families.may_be_member(topic));
        is_named && !self.fallback.is_exempt(topic)
    }

    /// Returns whether a family with `trust_tickets` makes the tickets of `main` valid in `topic`.
    pub(super) fn family_allows(&self, topic: &str, main: &str) -> bool {
        let families = self.families.as_ref();
        self.accepts_copies(topic) && families.is_some_and(|families| families.allows(topic, main))
    }
}

impl OriginTrust for Trust {
    fn allows(&self, cluster: &str, topic: &str, origin: &Origin) -> bool {
        let allows =
            |entry: &TrustedOrigin| entry.allows(cluster, topic, &origin.cluster, &origin.topic);
        let family_allows = |families: &FamilyTrust| {
            origin.cluster == cluster && families.allows(topic, &origin.topic)
        };
        self.accepts_copies(topic)
            && (self.origins.iter().any(allows)
                || self.families.as_ref().is_some_and(family_allows))
    }
}

/// The declared families, indexed by their main topics and by the members that trust them.
#[derive(Debug)]
struct FamilyTrust {
    declared: Vec<FamilyConfig>,
    /// The first declaration of each main topic that is named exactly.
    exact_mains: HashMap<String, usize>,
    main_patterns: RegexSet,
    /// The declaration of each of `main_patterns`.
    pattern_declarations: Vec<usize>,
    exact_members: HashSet<String>,
    member_patterns: RegexSet,
    compiled: Mutex<HashMap<String, Option<Regex>>>,
}

impl FamilyTrust {
    fn compile(declared: &[FamilyConfig]) -> Result<Self, regex::Error> {
        let mut exact_mains = HashMap::new();
        let mut main_patterns = Vec::new();
        let mut pattern_declarations = Vec::new();
        let mut exact_members = HashSet::new();
        let mut member_patterns = Vec::new();
        for (at, family) in declared.iter().enumerate() {
            if let TopicPattern::Exact(main) = &family.main {
                exact_mains.entry(main.clone()).or_insert(at);
            } else {
                main_patterns.push(family.main.to_regex(None));
                pattern_declarations.push(at);
            }
            for member in trusting_members(family) {
                match (&family.main, member) {
                    (TopicPattern::Exact(main), TopicPattern::Exact(name)) => {
                        exact_members.insert(name.replace(MAIN, main));
                    }
                    (main, _) => member_patterns.push(for_any_main(member, main)),
                }
            }
        }
        Ok(Self {
            declared: declared.to_vec(),
            exact_mains,
            main_patterns: RegexSet::new(main_patterns)?,
            pattern_declarations,
            exact_members,
            member_patterns: RegexSet::new(member_patterns)?,
            compiled: Mutex::default(),
        })
    }

    /// Returns whether `topic` may be a member that trusts its main topic. It is never `false` for
    /// one that does.
    fn may_be_member(&self, topic: &str) -> bool {
        self.exact_members.contains(topic) || self.member_patterns.is_match(topic)
    }

    /// Returns whether the first declaration that matches `main` trusts its tickets in `topic`.
    fn allows(&self, topic: &str, main: &str) -> bool {
        let by_pattern = self.main_patterns.matches(main).into_iter().next();
        let by_pattern = by_pattern.and_then(|at| self.pattern_declarations.get(at));
        let first = self
            .exact_mains
            .get(main)
            .into_iter()
            .chain(by_pattern)
            .min();
        let family = first.and_then(|at| self.declared.get(*at));
        let mut members = family.into_iter().flat_map(trusting_members);
        members.any(|member| self.is_match(member, main, topic))
    }

    fn is_match(&self, member: &TopicPattern, main: &str, topic: &str) -> bool {
        match member {
            TopicPattern::Exact(name) => name.replace(MAIN, main) == topic,
            // A producer chooses `main`, and must not be able to have a pattern compiled for every
            // record.
            TopicPattern::Glob(text) | TopicPattern::Regex(text)
                if text.contains(MAIN) && !topic.contains(main) =>
            {
                false
            }
            TopicPattern::Glob(_) | TopicPattern::Regex(_) => {
                let mut compiled = self.compiled.lock();
                if compiled.len() >= MAX_CACHED_PATTERNS {
                    compiled.clear();
                }
                let regex = compiled.entry(member.to_regex(Some(main)));
                let regex = regex.or_insert_with_key(|source| Regex::new(source).ok());
                regex.as_ref().is_some_and(|regex| regex.is_match(topic))
            }
        }
    }
}

fn trusting_members(family: &FamilyConfig) -> impl Iterator<Item = &TopicPattern> {
    let members = family.retry.iter().chain(&family.dead_letter);
    members.filter(|_| family.trusts_tickets)
}

/// Returns a regular expression for the topics that `member` matches for any topic that `main`
/// matches.
fn for_any_main(member: &TopicPattern, main: &TopicPattern) -> String {
    let main = main.to_regex(None);
    let unanchored = main
        .strip_prefix('^')
        .and_then(|main| main.strip_suffix('$'));
    // Assertions and named groups change their meaning inside another expression.
    let can_be_embedded = |main: &&str| {
        let main = main.replace("[^", "[");
        let special = [
            "^", "$", "\\A", "\\z", "\\b", "\\B", "\\<", "\\>", "(?P<", "(?<",
        ];
        !special.iter().any(|special| main.contains(special))
    };
    let main = unanchored.filter(can_be_embedded).unwrap_or(".+");
    member
        .to_regex(Some(ANY_MAIN))
        .replace(ANY_MAIN, &format!("(?:{main})"))
}

#[cfg(test)]
mod tests {
    use sizegate_config::ConfiguredLimit;

    use super::*;

    fn family(main: &str, member: TopicPattern, trusts_tickets: bool) -> FamilyConfig {
        let main = match main.strip_prefix('/') {
            Some(source) => TopicPattern::Regex(source.to_owned()),
            None if main.contains('*') => TopicPattern::Glob(main.to_owned()),
            None => TopicPattern::Exact(main.to_owned()),
        };
        FamilyConfig {
            main,
            retry: Vec::new(),
            dead_letter: vec![member],
            enforce: false,
            writer_max_request_size: ConfiguredLimit::None,
            trusts_tickets,
        }
    }

    fn trust(families: &[FamilyConfig]) -> Trust {
        Trust::compile(&[], families, TopicTemplate::new("{topic}.claim.missing")).unwrap()
    }

    fn allows(trust: &Trust, topic: &str, cluster: &str, origin: &str) -> bool {
        let origin = Origin {
            cluster: cluster.to_owned(),
            topic: origin.to_owned(),
        };
        trust.allows("own", topic, &origin)
    }

    #[test]
    fn a_member_trusts_only_its_own_main_topic_in_this_cluster() {
        let members = [
            TopicPattern::Exact("{main}.dlq".into()),
            TopicPattern::Glob("{main}.d*q".into()),
            TopicPattern::Regex(r"{main}\.(dlq|dead)".into()),
        ];
        for main in ["scans", "sca*", "/sca[^.]+", "/^scans$"] {
            for member in &members {
                let trust = trust(&[family(main, member.clone(), true)]);
                assert!(
                    allows(&trust, "scans.dlq", "own", "scans"),
                    "{main} {member:?}"
                );
                assert!(!allows(&trust, "scans.dlq", "other", "scans"));
                assert!(!allows(&trust, "scans.dlq", "own", "scan"));
                assert!(!allows(&trust, "scans", "own", "scans.dlq"));
                assert!(!allows(&trust, "orders.dlq", "own", "orders"));
                assert!(!trust.accepts_copies("scans"));
                assert_eq!(trust.accepts_copies("orders.dlq"), main == "/^scans$");
            }
        }
    }

    #[test]
    fn trust_is_not_transitive_and_the_first_declaration_decides() {
        let exact = |name: &str| TopicPattern::Exact(name.to_owned());
        let trust = trust(&[
            family("a", exact("b"), true),
            family("b", exact("c"), true),
            family("private*", exact("{main}.dlq"), false),
            family("*", TopicPattern::Glob("{main}.*".into()), true),
        ]);
        assert!(allows(&trust, "b", "own", "a") && allows(&trust, "c", "own", "b"));
        assert!(!allows(&trust, "c", "own", "a"));
        assert!(allows(&trust, "public.dlq", "own", "public"));
        assert!(!allows(&trust, "private.dlq", "own", "private"));
        assert!(!trust.accepts_copies("public.claim.missing"));
    }
}
