//! Groups topics into families: a main topic with its retry and dead-letter topics. Families are
//! declared in the configuration or detected from conventional names.
//!
//! Invariant: main topics and members exist, no topic is a member of its own family, and a detected
//! member never affects another topic's limit.

mod cycles;
mod declared_members;
mod names;
mod topic_index;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

pub use names::{
    COMMON_MEMBER_NAMES, DEAD_LETTER_ENDINGS, ImpliedFamily, MemberName, infer_family,
    is_named_like_member, member_words,
};
use sizegate_protocol::vocabulary::{DEFAULT_MAX_REQUEST_SIZE, labelled};

pub use self::declared_members::{DeclaredMain, DeclaredMembers};
pub use self::topic_index::TopicIndex;
use crate::patterns::{MAIN, TopicPattern};

labelled! {
    /// The purpose of a member.
    MemberKind {
        /// Holds records that wait to be retried.
        Retry = "retry",
        /// Holds records that failed permanently.
        DeadLetter = "dead_letter",
    }
}

labelled! {
    /// The reason why a topic is a member.
    Membership {
        /// Declared in the configuration.
        Configured = "configured",
        /// Detected from its name. Such a member does not constrain its main topic.
        Detected = "detected",
    }
}

labelled! {
    /// The response to a member that is too small for its main topic.
    Alignment {
        /// Lower the main topic's effective limits so that its records fit every configured member.
        Enforce = "enforce",
        /// Leave the limits unchanged and report the gap.
        Warn = "warn",
    }
}

/// A family as the configuration declares it, with patterns instead of topics.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeclaredFamily<'a> {
    pub(crate) main: &'a TopicPattern,
    pub(crate) retry: &'a [TopicPattern],
    pub(crate) dead_letter: &'a [TopicPattern],
    pub(crate) enforce: bool,
    /// See [`Family::writer_max_bytes`].
    pub(crate) writer_max_bytes: Option<u64>,
}

/// One main topic with its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Family {
    /// The main topic.
    pub main: Arc<str>,
    /// The members, sorted by name.
    pub members: Vec<Member>,
    /// The response to a member that is too small; always `warn` if all members are detected.
    pub alignment: Alignment,
    /// Members that the configuration names exactly and that do not exist.
    pub absent: Vec<String>,
    /// The largest record that the producer of the members accepts, by its own estimate. `None`
    /// means that it is known to be large enough.
    pub writer_max_bytes: Option<u64>,
}

/// One retry or dead-letter topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's purpose.
    pub kind: MemberKind,
    /// The reason why the topic is a member.
    pub membership: Membership,
}

/// All families of a cluster, for one snapshot of its topics.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Families {
    /// Sorted by main topic.
    families: Vec<Family>,
    by_main: HashMap<Arc<str>, usize>,
    /// The positions of each member's families, in ascending order.
    by_member: HashMap<Arc<str>, Vec<usize>>,
    headroom_bytes: u64,
}

impl Families {
    /// Groups `topics` into the declared families and, with `detect_by_name`, into detected ones.
    /// The caller must leave out internal topics, which could otherwise be detected by their names.
    /// A reserved topic joins a family only if a declaration names it without wildcards.
    pub(crate) fn among<'a, 'c>(
        declared: impl IntoIterator<Item = DeclaredFamily<'c>>,
        detect_by_name: bool,
        headroom_bytes: u64,
        topics: impl IntoIterator<Item = &'a Arc<str>>,
        is_reserved: &dyn Fn(&str) -> bool,
    ) -> Self {
        let topics = TopicIndex::new(topics);
        let mut found: BTreeMap<Arc<str>, Family> = BTreeMap::new();
        for entry in declared {
            for family in configured(&entry, &topics, is_reserved) {
                // As with rules, the first entry that matches a main topic wins.
                found.entry(Arc::clone(&family.main)).or_insert(family);
            }
        }
        if detect_by_name {
            detect(&topics, is_reserved, &mut found);
        }
        let mut families = Self {
            headroom_bytes,
            ..Self::default()
        };
        for (at, (main, mut family)) in found.into_iter().enumerate() {
            family.members.sort_by(|a, b| a.topic.cmp(&b.topic));
            for member in &family.members {
                let positions = families.by_member.entry(Arc::clone(&member.topic));
                positions.or_default().push(at);
            }
            families.by_main.insert(main, at);
            families.families.push(family);
        }
        families
    }

    /// Returns every family, sorted by main topic.
    pub fn all(&self) -> &[Family] {
        &self.families
    }

    /// Returns the family whose main topic is `topic`.
    pub fn of_main(&self, topic: &str) -> Option<&Family> {
        self.families.get(*self.by_main.get(topic)?)
    }

    /// Returns the families that have `topic` as a member. One dead-letter topic may serve many.
    pub fn of_member(&self, topic: &str) -> impl Iterator<Item = &Family> {
        let at = self.by_member.get(topic).into_iter().flatten();
        at.filter_map(|at| self.families.get(*at))
    }

    /// Returns whether `topic` is the main topic or a member of a family.
    pub fn contains(&self, topic: &str) -> bool {
        self.of_main(topic).is_some() || self.of_member(topic).next().is_some()
    }

    /// Returns whether an undeclared topic that is named like a member is really a main topic: its
    /// name ends in `error` or `errors`, and it has a detected member of its own.
    ///
    /// Detection still lists it as a member, so that a search for copied tickets covers it.
    pub fn is_main_by_its_members(&self, topic: &str) -> bool {
        if !names::ends_in_error(topic) {
            return false;
        }
        let families = self.of_main(topic).into_iter().chain(self.of_member(topic));
        let mut has_member = false;
        for member in families.flat_map(|family| &family.members) {
            match member.membership {
                Membership::Configured if &*member.topic == topic => return false,
                Membership::Configured => {}
                Membership::Detected => {
                    has_member |= MemberName::parse(&member.topic)
                        .is_some_and(|name| name.possible_mains().iter().any(|it| it == topic));
                }
            }
        }
        has_member
    }

    /// Returns the topics of every family that is connected to `topic`, directly or through shared
    /// topics.
    pub fn relatives(&self, topic: &str) -> Vec<Arc<str>> {
        let mut found = BTreeSet::new();
        let mut unvisited = vec![topic];
        while let Some(topic) = unvisited.pop() {
            for family in self.of_main(topic).into_iter().chain(self.of_member(topic)) {
                let members = family.members.iter().map(|member| &member.topic);
                for relative in members.chain([&family.main]) {
                    if found.insert(relative) {
                        unvisited.push(&**relative);
                    }
                }
            }
        }
        found.into_iter().cloned().collect()
    }

    /// Returns whether any member's limits apply to its main topic.
    pub fn enforce(&self) -> bool {
        self.families
            .iter()
            .any(|family| family.enforced().next().is_some())
    }

    /// Returns the bytes that a member needs in addition to its main topic's limits
    /// (`families.headroom`).
    pub const fn headroom_bytes(&self) -> u64 {
        self.headroom_bytes
    }
}

impl Family {
    /// Returns the members that constrain the main topic's limits.
    pub fn enforced(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| self.enforces(member))
    }

    /// Returns whether `member` constrains the main topic's limits.
    pub fn enforces(&self, member: &Member) -> bool {
        self.alignment == Alignment::Enforce && member.membership == Membership::Configured
    }
}

/// Lists the topics that declarations name exactly, with `{main}` replaced by each named main topic
/// of its own entry.
pub(crate) fn named_topics<'c>(
    declared: impl Iterator<Item = DeclaredFamily<'c>> + Clone,
) -> Vec<Arc<str>> {
    let exact = |pattern: &'c TopicPattern| match pattern {
        TopicPattern::Exact(name) => Some(name.as_str()),
        TopicPattern::Glob(_) | TopicPattern::Regex(_) => None,
    };
    let mains: Vec<Arc<str>> = declared
        .clone()
        .filter_map(|entry| exact(entry.main))
        .map(Arc::from)
        .collect();
    let sorted = TopicIndex::new(&mains);
    let mut names = mains.clone();
    for entry in declared {
        let own_mains = sorted.matching(entry.main, MAIN);
        for member in entry
            .retry
            .iter()
            .chain(entry.dead_letter)
            .filter_map(exact)
        {
            if member.contains(MAIN) {
                names.extend(
                    own_mains
                        .iter()
                        .map(|main| Arc::from(member.replace(MAIN, main))),
                );
            } else {
                names.push(Arc::from(member));
            }
        }
    }
    names
}

/// Returns the position of the first declaration whose main topic is one of `topics`.
pub(crate) fn first_declaring<'c>(
    mut declared: impl Iterator<Item = DeclaredFamily<'c>>,
    topics: &[Arc<str>],
) -> Option<usize> {
    let topics = TopicIndex::new(topics);
    declared.position(|entry| !topics.matching(entry.main, MAIN).is_empty())
}

/// The direct members of each main topic of one declaration.
type MembersByMain<'a> = BTreeMap<&'a Arc<str>, BTreeMap<&'a Arc<str>, MemberKind>>;

/// Resolves one declaration. A topic that matches the main pattern but is also a member under the
/// same declaration is not a main topic: its own members join the family that it belongs to.
fn configured(
    entry: &DeclaredFamily<'_>,
    topics: &TopicIndex<'_>,
    is_reserved: &dyn Fn(&str) -> bool,
) -> Vec<Family> {
    let matching = |pattern: &TopicPattern, main: &str| {
        let mut found = topics.matching(pattern, main);
        found.retain(|topic| matches!(pattern, TopicPattern::Exact(_)) || !is_reserved(topic));
        found
    };
    let mut members_by_main = MembersByMain::new();
    let mut absent: HashMap<&Arc<str>, Vec<String>> = HashMap::new();
    for main in matching(entry.main, MAIN) {
        let members = members_by_main.entry(main).or_default();
        for (kind, patterns) in [
            (MemberKind::DeadLetter, entry.dead_letter),
            (MemberKind::Retry, entry.retry),
        ] {
            for pattern in patterns {
                let matching = matching(pattern, main);
                if matching.is_empty()
                    && let TopicPattern::Exact(name) = pattern
                {
                    absent
                        .entry(main)
                        .or_default()
                        .push(name.replace(MAIN, main));
                }
                for member in matching {
                    if member != main {
                        members.entry(member).or_insert(kind);
                    }
                }
            }
        }
    }
    let named: HashSet<&Arc<str>> = members_by_main
        .values()
        .flat_map(BTreeMap::keys)
        .copied()
        .collect();
    let roots = members_by_main.keys().filter(|main| !named.contains(*main));
    let family = |main: &&Arc<str>| Family {
        main: Arc::clone(main),
        members: descendants(main, &members_by_main)
            .into_iter()
            .map(|(topic, kind)| Member {
                topic: Arc::clone(topic),
                kind,
                membership: Membership::Configured,
            })
            .collect(),
        alignment: if entry.enforce {
            Alignment::Enforce
        } else {
            Alignment::Warn
        },
        absent: absent.get(*main).cloned().unwrap_or_default(),
        writer_max_bytes: entry.writer_max_bytes,
    };
    let families = roots.map(family);
    families
        .filter(|family| !family.members.is_empty() || !family.absent.is_empty())
        .collect()
}

/// Returns the direct and indirect members of a main topic.
fn descendants<'a>(
    main: &'a Arc<str>,
    members_by_main: &MembersByMain<'a>,
) -> BTreeMap<&'a Arc<str>, MemberKind> {
    let mut found = BTreeMap::new();
    let mut pending = vec![main];
    while let Some(topic) = pending.pop() {
        for (&member, &kind) in members_by_main.get(topic).into_iter().flatten() {
            if member == main {
                continue;
            }
            match found.entry(member) {
                Entry::Vacant(entry) => {
                    entry.insert(kind);
                    pending.push(member);
                }
                // `retry: ["{main}-retry-*"]` also matches the dead-letter topics of retry topics.
                Entry::Occupied(mut entry) if kind == MemberKind::DeadLetter => {
                    entry.insert(kind);
                }
                Entry::Occupied(_) => {}
            }
        }
    }
    found
}

/// Adds the topics whose names mark them as members, except those that the configuration already
/// covers.
fn detect(
    topics: &TopicIndex<'_>,
    is_reserved: &dyn Fn(&str) -> bool,
    found: &mut BTreeMap<Arc<str>, Family>,
) {
    let mut configured: HashMap<Arc<str>, Vec<Arc<str>>> = HashMap::new();
    for family in found.values() {
        for member in &family.members {
            let mains = configured.entry(Arc::clone(&member.topic)).or_default();
            mains.push(Arc::clone(&family.main));
        }
    }
    let exists = |name: &str| topics.get(name).is_some();
    for topic in topics.iter() {
        if configured.contains_key(topic)
            || found.contains_key(topic) && is_configured(found, topic)
        {
            continue;
        }
        let Some(ImpliedFamily { main, kind }) = infer_family(topic, &exists) else {
            continue;
        };
        let Some(main) = topics.get(&main) else {
            continue;
        };
        if is_reserved(topic) {
            continue;
        }
        // A detected member of a configured member joins that member's families.
        let mains = match configured.get(main) {
            Some(mains) => mains.clone(),
            None => vec![Arc::clone(main)],
        };
        for main in mains.into_iter().filter(|main| main != topic) {
            let family = found.entry(Arc::clone(&main)).or_insert_with(|| Family {
                main,
                members: Vec::new(),
                alignment: Alignment::Warn,
                absent: Vec::new(),
                writer_max_bytes: Some(DEFAULT_MAX_REQUEST_SIZE),
            });
            family.members.push(Member {
                topic: Arc::clone(topic),
                kind,
                membership: Membership::Detected,
            });
        }
    }
}

/// Returns whether the configuration declares `main` as a main topic.
fn is_configured(found: &BTreeMap<Arc<str>, Family>, main: &str) -> bool {
    found.get(main).is_some_and(|family| {
        !family.absent.is_empty()
            || family
                .members
                .iter()
                .any(|member| member.membership == Membership::Configured)
    })
}
