//! Derives a main topic from the name of a retry or dead-letter topic.
//!
//! The naming conventions are those of Spring Kafka, Spring Cloud Stream, SmallRye, Kafka's share
//! groups and common practice. A name only yields candidates. Detection needs one of them to exist,
//! whereas a [`MemberName`] depends on the name alone.

use std::collections::VecDeque;

use sizegate_protocol::vocabulary::MAX_TOPIC_NAME_BYTES;

use super::MemberKind;

/// Words that end a member's name, after a separator.
const SUFFIXES: [(&str, MemberKind); 14] = [
    ("dlt", MemberKind::DeadLetter),
    ("dlq", MemberKind::DeadLetter),
    ("deadletter", MemberKind::DeadLetter),
    ("deadletters", MemberKind::DeadLetter),
    ("dead-letter", MemberKind::DeadLetter),
    ("dead-letters", MemberKind::DeadLetter),
    ("deadletterqueue", MemberKind::DeadLetter),
    ("dead-letter-queue", MemberKind::DeadLetter),
    ("dead-letter-topic", MemberKind::DeadLetter),
    ("error", MemberKind::DeadLetter),
    ("errors", MemberKind::DeadLetter),
    ("parkinglot", MemberKind::DeadLetter),
    ("parking-lot", MemberKind::DeadLetter),
    ("retry", MemberKind::Retry),
];

/// Words that start a member's name, before a separator.
const PREFIXES: [(&str, MemberKind); 3] = [
    ("dlq", MemberKind::DeadLetter),
    ("dlt", MemberKind::DeadLetter),
    ("retry", MemberKind::Retry),
];

/// Words that mark a dead-letter topic if they are its whole name or start it. Detection ignores
/// these names, because they often contain no main topic.
const LEADING_WORDS: [&str; 11] = [
    "dlq",
    "dlt",
    "deadletter",
    "deadletters",
    "deadletterqueue",
    "deadletter-queue",
    "dead-letter",
    "dead-letters",
    "dead-letterqueue",
    "dead-letter-queue",
    "dead-letter-topic",
];

/// The commonest endings of dead-letter topics. `suggest` exempts them if it cannot list the
/// topics, because an error handler may not have written to its topic yet.
pub const DEAD_LETTER_ENDINGS: [&str; 4] = ["-dlt", "-dlq", ".DLT", ".dlq"];

/// Common names of retry and dead-letter topics. The `claim` commands ask the broker for them,
/// because if one is hidden, the list of topics may lack other members too.
pub const COMMON_MEMBER_NAMES: [&str; 6] = [
    "{main}-dlt",
    "{main}.DLT",
    "{main}-dlq",
    "{main}-retry",
    "{main}-retry-0",
    "dlq.{main}",
];

/// The characters that separate the parts of a name.
const SEPARATORS: [char; 3] = ['.', '-', '_'];

/// The maximum number of names tried for one topic. The dead-letter topic of a retry topic needs
/// two, but a crafted name can need any number.
const MAX_ATTEMPTS: usize = 64;

/// The family membership that a topic's name implies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImpliedFamily {
    /// The main topic.
    pub main: String,
    /// The topic's purpose.
    pub kind: MemberKind,
}

/// A name that follows a convention for retry or dead-letter topics, whether or not its main topic
/// exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberName<'a> {
    name: &'a str,
    mains: Vec<String>,
}

impl<'a> MemberName<'a> {
    /// Returns `None` unless [`is_named_like_member`].
    pub fn parse(name: &'a str) -> Option<Self> {
        let mut pending = VecDeque::from(parents(name)?);
        let mut mains = Vec::new();
        while mains.len() < MAX_ATTEMPTS
            && let Some(main) = pending.pop_front()
        {
            if !mains.contains(&main) {
                pending.extend(parents(&main).unwrap_or_default());
                mains.push(main);
            }
        }
        Some(Self { name, mains })
    }

    /// Returns every name that the main topic could have, including the steps of a chain: `orders`
    /// and `orders-retry-0` for `orders-retry-0-dlt`. A name such as `dlq` has none.
    pub fn possible_mains(&self) -> &[String] {
        &self.mains
    }

    /// Returns the names that the topic would have as an ordinary topic: with its retry and
    /// dead-letter words removed, and with each replaced by `x`. A pattern that matches none of
    /// these names was written for dead letters.
    pub fn ordinary_names(&self) -> Vec<String> {
        let mut names = self.mains.clone();
        names.retain(|main| !is_named_like_member(main));
        // In `error-log-dlq`, the word `error` belongs to the main topic's name.
        let keeps_errors = names.iter().any(|main| dashed(main).contains("error"));
        names.push(with_words_replaced(self.name, keeps_errors));
        names
    }
}

/// Returns whether a topic is named like a retry or dead-letter topic.
pub fn is_named_like_member(topic: &str) -> bool {
    parents(topic).is_some()
}

/// Returns the words that mark a member at the end of a name, after a separator.
pub fn member_words() -> impl Iterator<Item = &'static str> {
    SUFFIXES.into_iter().map(|(word, _)| word)
}

/// Returns whether a name ends in `error` or `errors`, as the names of ordinary topics also can.
pub(super) fn ends_in_error(topic: &str) -> bool {
    let lower = topic.to_ascii_lowercase();
    lower.ends_with("error") || lower.ends_with("errors")
}

/// Returns the names that result from removing one retry or dead-letter word, or `None` if there is
/// no such word.
fn parents(name: &str) -> Option<Vec<String>> {
    // A client can send a name of any length.
    if name.len() > MAX_TOPIC_NAME_BYTES {
        return None;
    }
    let detected = all_candidates(name).map(|(candidates, _)| candidates);
    let Some(rest) = without_leading_word(name) else {
        return detected;
    };
    let mut parents = detected.unwrap_or_default();
    if !rest.is_empty() {
        parents.push(rest.to_owned());
    }
    Some(parents)
}

/// Removes the longest of the [`LEADING_WORDS`] and the separators after it.
fn without_leading_word(name: &str) -> Option<&str> {
    let dashed = dashed(name);
    let words = LEADING_WORDS
        .into_iter()
        .filter(|word| dashed.starts_with(word) && is_word_boundary(name, word.len()));
    let length = words.map(str::len).max()?;
    Some(name.get(length..)?.trim_start_matches(SEPARATORS))
}

/// Replaces each retry or dead-letter word with `x`.
fn with_words_replaced(name: &str, keeps_errors: bool) -> String {
    let dashed = dashed(name);
    let mut words = Vec::from_iter(member_words().chain(LEADING_WORDS));
    words.retain(|word| !(keeps_errors && word.starts_with("error")));
    let mut replaced = String::new();
    let mut word_end = 0;
    for (at, letter) in name.char_indices() {
        if at < word_end {
            continue;
        }
        let rest = dashed.get(at..).unwrap_or_default();
        let ends = words
            .iter()
            .filter(|word| rest.starts_with(**word))
            .map(|word| at.saturating_add(word.len()));
        match ends.filter(|end| is_word_boundary(name, *end)).max() {
            Some(end) if is_word_boundary(name, at) => {
                replaced.push('x');
                word_end = end;
            }
            _ => replaced.push(letter),
        }
    }
    replaced
}

/// Returns whether a word can start or end at this position: next to anything but a letter, or at
/// a capital that starts a word, as in `ordersDLQ` and `DLQOrders`.
fn is_word_boundary(name: &str, at: usize) -> bool {
    let Some((before, after)) = name.split_at_checked(at) else {
        return false;
    };
    if !before.ends_with(char::is_alphabetic) || !after.starts_with(char::is_alphabetic) {
        return true;
    }
    let is_capitalised = after.chars().nth(1).is_some_and(char::is_lowercase);
    after.starts_with(char::is_uppercase)
        && (before.ends_with(char::is_lowercase) || is_capitalised)
}

/// Returns a name in lowercase with dashes as its separators, which preserves every position.
fn dashed(name: &str) -> String {
    name.to_ascii_lowercase().replace(SEPARATORS, "-")
}

/// Returns the main topic and the purpose that the name of a retry or dead-letter topic implies.
/// The main topic is the root of the chain (`orders` for `orders-retry-0-dlt`), exists, and differs
/// from `topic`.
pub fn infer_family(topic: &str, exists: &dyn Fn(&str) -> bool) -> Option<ImpliedFamily> {
    let (_, kind) = all_candidates(topic)?;
    let mut attempts_left = MAX_ATTEMPTS;
    let main = find_main(topic, exists, &mut attempts_left)?;
    Some(ImpliedFamily { main, kind })
}

fn find_main(
    name: &str,
    exists: &dyn Fn(&str) -> bool,
    attempts_left: &mut usize,
) -> Option<String> {
    *attempts_left = attempts_left.checked_sub(1)?;
    let (candidates, _) = all_candidates(name)?;
    candidates.into_iter().find_map(|candidate| {
        let root = find_main(&candidate, exists, attempts_left);
        root.or_else(|| exists(&candidate).then_some(candidate))
    })
}

/// Returns the possible parent names by every convention, most likely first.
fn all_candidates(name: &str) -> Option<(Vec<String>, MemberKind)> {
    let (inner, inner_kind) = without_inner_word(name).unzip();
    let (outer, outer_kind) = parent_candidates(name).unzip();
    let kind = outer_kind.or(inner_kind)?;
    Some((
        outer
            .into_iter()
            .flatten()
            .map(str::to_owned)
            .chain(inner)
            .collect(),
        kind,
    ))
}

/// Removes a word from the middle of a name (`payment-deadletter.v1.events`), or one that a capital
/// letter sets off (`TopUpEventsDeadLetter`). `error` does not count here, because ordinary names
/// contain it.
fn without_inner_word(name: &str) -> Option<(String, MemberKind)> {
    let dashed = dashed(name);
    let words = SUFFIXES
        .into_iter()
        .filter(|(word, _)| !word.starts_with("error"));
    let occurrences = words.flat_map(|(word, kind)| {
        dashed
            .match_indices(word)
            .map(move |(at, _)| (at, word.len(), kind))
    });
    let removed = occurrences.filter_map(|(at, length, kind)| {
        let (before, rest) = name.split_at_checked(at)?;
        let (word, after) = rest.split_at_checked(length)?;
        let stem = before.trim_end_matches(SEPARATORS);
        let is_capitalised =
            word.starts_with(char::is_uppercase) && !before.ends_with(char::is_uppercase);
        let is_word = (stem != before || is_capitalised)
            && (after.is_empty() || after.starts_with(SEPARATORS));
        (is_word && !stem.is_empty()).then(|| (format!("{stem}{after}"), kind))
    });
    removed.min_by_key(|(parent, _)| parent.len())
}

/// Removes one prefix or suffix from `name` and returns the possible parent names, most likely
/// first. Returns `None` if the name follows no convention.
fn parent_candidates(name: &str) -> Option<(Vec<&str>, MemberKind)> {
    let lower = name.to_ascii_lowercase();
    if let Some(channel) = strip_prefix_ignoring_case(name, &lower, "dead-letter-topic-") {
        return Some((vec![channel], MemberKind::DeadLetter));
    }
    if let Some(rest) = strip_prefix_ignoring_case(name, &lower, "error.") {
        // `error.<destination>.<group>`, where both parts may contain dots.
        let dots = rest.match_indices('.').map(|(at, _)| at);
        let mut candidates: Vec<&str> = dots.filter_map(|at| rest.get(..at)).collect();
        candidates.reverse();
        candidates.push(rest);
        candidates.retain(|candidate| !candidate.is_empty());
        return Some((candidates, MemberKind::DeadLetter));
    }
    for (word, kind) in PREFIXES {
        for separator in SEPARATORS {
            if let Some(rest) =
                strip_prefix_ignoring_case(name, &lower, &format!("{word}{separator}"))
            {
                return Some((vec![rest], kind));
            }
        }
    }
    let (stem, kind) = stem(&lower)?;
    let stem = name.get(..stem)?;
    // `<topic>__<group>__retry`
    let groups = stem.rmatch_indices("__").map(|(at, _)| at);
    let topics = groups.filter_map(|at| stem.get(..at));
    let candidates = std::iter::once(stem).chain(topics.filter(|topic| !topic.is_empty()));
    Some((candidates.collect(), kind))
}

/// Strips `prefix` case-insensitively and returns the rest in its original case, unless the rest is
/// empty.
fn strip_prefix_ignoring_case<'a>(name: &'a str, lower: &str, prefix: &str) -> Option<&'a str> {
    lower.strip_prefix(prefix)?;
    name.get(prefix.len()..).filter(|rest| !rest.is_empty())
}

/// Returns the length of the name without its suffix (separators, word and counters), and the
/// purpose that the word implies.
fn stem(lower: &str) -> Option<(usize, MemberKind)> {
    // Normalises `dead_letter_queue` and `dead.letter.queue` to dashes, which preserves the length.
    let dashed = lower.replace(SEPARATORS, "-");
    for ending in [Some(lower), without_count(lower), without_two_counts(lower)] {
        let Some(ending) = ending.and_then(|ending| dashed.get(..ending.len())) else {
            continue;
        };
        for (word, kind) in SUFFIXES {
            let Some(rest) = ending.strip_suffix(word) else {
                continue;
            };
            let stem = rest.trim_end_matches(SEPARATORS);
            if !stem.is_empty() && stem.len() < rest.len() {
                return Some((stem.len(), kind));
            }
        }
    }
    None
}

/// Strips a trailing counter, delay or version: `retry-3`, `retry_5000`, `retry_5m`, `retry-500ms`,
/// `dlq-v2`.
fn without_count(name: &str) -> Option<&str> {
    const UNITS: [&str; 5] = ["ms", "s", "m", "h", "d"];
    let timed = UNITS.iter().find_map(|unit| name.strip_suffix(unit));
    let is_digit = |c: char| c.is_ascii_digit();
    let counted = timed
        .filter(|rest| rest.ends_with(is_digit))
        .unwrap_or(name);
    let rest = counted.trim_end_matches(is_digit);
    if rest.len() == counted.len() {
        return None;
    }
    let rest = rest
        .strip_suffix('v')
        .filter(|rest| rest.ends_with(SEPARATORS))
        .unwrap_or(rest);
    rest.strip_suffix(SEPARATORS)
}

/// Strips two trailing counters, as in `retry-5000-1`.
fn without_two_counts(name: &str) -> Option<&str> {
    let once = without_count(name)?;
    if !name.get(once.len()..)?.starts_with('-') {
        return None;
    }
    without_count(once)
}

#[cfg(test)]
mod tests {
    use regex::Regex;

    use super::*;

    /// The naming conventions of Spring, SmallRye, Uber and others as one regular expression.
    const PATTERN: &str = concat!(
        r"(?i)^((dlq|dlt|retry)[.\-_].*|error\..*|dead-letter-topic-.*|.*[.\-_]+(dlt|dlq|dead[-_.]?letters?|",
        r"dead[-_.]?letter[-_.]?queue|dead[-_.]letter[-_.]topic|errors?|parking[-_.]?lot|retry)([-_.]v?\d+(ms|s|",
        r"m|h|d)?(-\d+(ms|s|m|h|d)?)?)?)$",
    );

    /// Conventional names of retry and dead-letter topics, each with its main topic and kind.
    const NAMES: [(&str, &str, MemberKind); 34] = [
        ("orders-dlt", "orders", MemberKind::DeadLetter),
        ("orders.DLT", "orders", MemberKind::DeadLetter),
        ("orders-retry", "orders", MemberKind::Retry),
        ("orders-retry-0", "orders", MemberKind::Retry),
        ("orders-retry-1000", "orders", MemberKind::Retry),
        ("orders-retry-1000-1", "orders", MemberKind::Retry),
        ("error.orders.billing", "orders", MemberKind::DeadLetter),
        ("dead-letter-topic-orders", "orders", MemberKind::DeadLetter),
        ("orders_retry_5000", "orders", MemberKind::Retry),
        ("orders__billing__retry", "orders", MemberKind::Retry),
        ("orders__billing__2__retry", "orders", MemberKind::Retry),
        ("orders__dlq", "orders", MemberKind::DeadLetter),
        ("dlq.orders", "orders", MemberKind::DeadLetter),
        ("dlq-orders", "orders", MemberKind::DeadLetter),
        ("orders-dlq", "orders", MemberKind::DeadLetter),
        ("orders.dead-letter", "orders", MemberKind::DeadLetter),
        ("ORDERS_DEADLETTER_3", "ORDERS", MemberKind::DeadLetter),
        // Names from public reports.
        ("orders-dead-letter-queue", "orders", MemberKind::DeadLetter),
        ("orders_dead_letter_queue", "orders", MemberKind::DeadLetter),
        ("orders.dead.letter.queue", "orders", MemberKind::DeadLetter),
        ("orders-deadletterqueue", "orders", MemberKind::DeadLetter),
        ("orders_dead_letters", "orders", MemberKind::DeadLetter),
        ("orders_retry_5m", "orders", MemberKind::Retry),
        ("orders-retry-500ms", "orders", MemberKind::Retry),
        ("orders-errors", "orders", MemberKind::DeadLetter),
        ("orders-dlq-v2", "orders", MemberKind::DeadLetter),
        ("retry.orders", "orders", MemberKind::Retry),
        ("dlt_orders", "orders", MemberKind::DeadLetter),
        ("orders-parking-lot", "orders", MemberKind::DeadLetter),
        ("orders_parking_lot", "orders", MemberKind::DeadLetter),
        (
            "payment-deadletter.v1.events",
            "payment.v1.events",
            MemberKind::DeadLetter,
        ),
        ("eu.retry.orders", "eu.orders", MemberKind::Retry),
        (
            "TopUpEventsDeadLetter",
            "TopUpEvents",
            MemberKind::DeadLetter,
        ),
        ("ordersDLQ", "orders", MemberKind::DeadLetter),
    ];

    #[test]
    fn the_main_topic_is_inferred_from_every_conventional_member_name() {
        for (name, main, kind) in NAMES {
            let expected = ImpliedFamily {
                main: main.to_owned(),
                kind,
            };
            assert_eq!(
                infer_family(name, &|topic| topic == main),
                Some(expected),
                "{name}"
            );
            assert_eq!(
                infer_family(name, &|_| false),
                None,
                "{name}: no topic exists"
            );
        }
    }

    #[test]
    fn a_name_alone_gives_the_possible_main_topics_and_the_ordinary_names() {
        for (name, main, _) in NAMES {
            let parsed = MemberName::parse(name).unwrap();
            assert!(parsed.ordinary_names().contains(&main.to_owned()), "{name}");
        }
        for (name, mains, ordinary) in [
            ("dlq", "", "x"),
            ("DeadLetterQueue", "", "x"),
            ("dead_letter.queue", "", "x"),
            ("dead-letter-orders", "orders", "orders x-orders"),
            ("dead_letter_topic_a", "a", "a x_a"),
            ("DLQOrders", "Orders", "Orders xOrders"),
            ("shop.dlq", "shop", "shop shop.x"),
            ("a-retry-0-dlt", "a-retry-0 a-0-dlt a a-0", "a a-0 a-x-0-x"),
            ("a-errors-dlq", "a-errors a", "a a-x-x"),
            ("error-log-dlq", "error-log", "error-log error-log-x"),
        ] {
            let parsed = MemberName::parse(name).unwrap();
            assert_eq!(parsed.possible_mains().join(" "), mains, "{name}");
            assert_eq!(parsed.ordinary_names().join(" "), ordinary, "{name}");
        }
    }

    #[test]
    fn names_without_a_retry_or_dead_letter_word_are_not_member_names() {
        let too_long = "a".repeat(MAX_TOPIC_NAME_BYTES) + "-dlq";
        let names =
            "orders dlthub DLTHUB deadletterbox retry errors error-log orders.failed dead é";
        for name in names.split(' ').chain([&*too_long]) {
            assert!(!is_named_like_member(name), "{name}");
        }
    }

    #[test]
    fn a_crafted_name_has_a_bounded_number_of_possible_main_topics() {
        for name in [
            format!("error.{}b", "a.".repeat(120)),
            format!("a{}", "__b-dlq".repeat(35)),
        ] {
            let parsed = MemberName::parse(&name).unwrap();
            assert_eq!(parsed.possible_mains().len(), MAX_ATTEMPTS, "{name}");
        }
    }

    #[test]
    fn chained_suffixes_resolve_to_the_root_main_topic() {
        let exists =
            |topic: &str| matches!(topic, "orders" | "orders-retry-0" | "a.retry" | "b-error");
        for (name, main) in [
            ("orders-retry-0-dlt", Some("orders")),
            // The intermediate topics need not exist.
            ("orders-retry-7-dlt", Some("orders")),
            ("orders-dlt.DLT", Some("orders")),
            // `a.retry` and `b-error` are named like members. They are main topics here, because
            // `a` and `b` do not exist.
            ("a.retry.dlq", Some("a.retry")),
            ("b-error-retry-1", Some("b-error")),
            ("orders", None),
            ("orders-retries", None),
            ("ordersretry", None),
            ("ordersRetrying", None),
            ("ordersError", None),
            ("payments-dlt", None),
        ] {
            let found = infer_family(name, &exists).map(|relative| relative.main);
            assert_eq!(found.as_deref(), main, "{name}");
        }
        for layer in ["-dlt", "__dlq"] {
            let deep = format!("none{}", layer.repeat(48));
            assert_eq!(
                infer_family(&deep, &exists),
                None,
                "a long chain of suffixes should not resolve"
            );
        }
    }

    #[test]
    fn the_longest_existing_main_topic_wins_when_a_name_is_ambiguous() {
        let exists = |topic: &str| matches!(topic, "eu.orders" | "eu" | "a__b" | "a");
        for (name, main) in [
            ("error.eu.orders.billing", "eu.orders"),
            ("error.eu.orders", "eu"),
            ("error.a", "a"),
            ("a__b__retry", "a__b"),
            ("a__b__group__dlq", "a__b"),
            ("a__c__dlq", "a"),
        ] {
            let found = infer_family(name, &exists).map(|relative| relative.main);
            assert_eq!(found.as_deref(), Some(main), "{name}");
        }
    }

    proptest::proptest! {
        #[test]
        fn parent_candidates_agrees_with_the_member_name_regex(
            parts in proptest::collection::vec(
                proptest::sample::select(vec![
                    "orders", "DLT", "dlq", "dead", "letter", "dead-letter-topic-", "error", "retry", "0", "42", "x",
                    "-", "_", ".", "queue", "parking", "lot", "errors", "v2", "5m", "ms",
                ]),
                1..7,
            )
        ) {
            let name = parts.concat();
            let pattern = Regex::new(PATTERN)?;
            // The pattern also matches a bare prefix or suffix, such as `-dlt`. Such a name
            // contains no main topic, so it has no candidates.
            if parent_candidates(&name).is_some() {
                proptest::prop_assert!(pattern.is_match(&name), "{name}");
            } else if pattern.is_match(&name) {
                let bare = Regex::new(
                    concat!(
                            r"(?i)^((dlq|dlt|retry)[.\-_]|error\.|dead-letter-topic-|[.\-_]*(dlt|dlq|",
                            r"dead[-_.]?letters?|dead[-_.]?letter[-_.]?queue|dead[-_.]letter[-_.]topic|errors?|",
                            r"parking[-_.]?lot|retry)([-_.]v?\d+(ms|s|m|h|d)?(-\d+(ms|s|m|h|d)?)?)?)$",
                        ),
                )?;
                proptest::prop_assert!(bare.is_match(&name), "{name}");
            }
        }
    }
}
