//! Generates configuration files, and derives each topic's limits as the manual describes.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sizegate_test_support::Random;

/// A topic that receives failed records.
pub(super) struct Name {
    pub topic: &'static str,
    /// Similar names that do not suggest dead letters. The list is empty unless the topic is named
    /// like a member.
    ordinary_names: &'static [&'static str],
}

const fn name(topic: &'static str, ordinary_names: &'static [&'static str]) -> Name {
    Name {
        topic,
        ordinary_names,
    }
}

pub(super) const NAMES: [Name; 16] = [
    name("orders-dlq", &["orders", "orders-x"]),
    name("orders.DLT", &["orders", "orders.x"]),
    name("ordersDeadLetter", &["orders", "ordersx"]),
    name("dlq.orders", &["orders", "x.orders"]),
    name(
        "orders-retry-0-dlt",
        &["orders", "orders-0", "orders-x-0-x"],
    ),
    name("shop.cart-errors", &["shop.cart", "shop.cart-x"]),
    name("shop.cart-dlq.v1", &["shop.cart.v1", "shop.cart-x.v1"]),
    // These are named after their application, or after nothing.
    name("dead-letter-topic-archive", &["archive", "x-archive"]),
    name(
        "dlq-warehouse-sink",
        &["warehouse-sink", "x-warehouse-sink"],
    ),
    name("shop.sink-dlq", &["shop.sink", "shop.sink-x"]),
    name("my-connector-errors", &["my-connector", "my-connector-x"]),
    name("dlq", &["x"]),
    // These are not named like members.
    name("orders.failed", &[]),
    name("dlthub", &[]),
    name("orders", &[]),
    name("shop.cart", &[]),
];

/// The manual's smallest room for dead letters.
pub(super) const MIB: u64 = 1_048_576;
/// The generated limits, on both sides of that room.
pub(super) const LIMIT_BYTES: [u64; 4] = [4_000, 9_000, 20_000, 1_100_000];

const PATTERNS: [&[&str]; 11] = [
    &["*"],
    &["orders"],
    &["orders*"],
    &["orders-*"],
    &["*.orders"],
    &["orders", "orders-dlq"],
    &["orders-dlq"],
    &["*-dlt", "*-dlq"],
    &["*-retry-*"],
    &["shop.*"],
    &["shop.cart"],
];
const KEYS: [&str; 7] = [
    "batch_bytes",
    "uncompressed_bytes",
    "record_bytes",
    "estimate_bytes",
    "key_bytes",
    "value_bytes",
    "headers_bytes",
];
const ACTIONS: [&str; 7] = [
    "reject", "reject", "reject", "redeem", "observe", "divert", "offload",
];
/// The members of a declared family. Its main topic is `orders`.
const MEMBERS: [&str; 2] = ["orders-*", "orders.failed"];
/// The id of the client for which some rules are written.
pub(super) const JOB: &str = "job";

pub(super) type Limits = BTreeMap<&'static str, u64>;

pub(super) struct Rule {
    topics: &'static [&'static str],
    is_for_job: bool,
    pub action: &'static str,
    /// A limit of `None` lifts the top-level one.
    limits: BTreeMap<&'static str, Option<u64>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Declaration {
    Absent,
    Exact,
    Pattern,
    Warning,
}

/// A configuration, and the topics that its replica has listed.
pub(super) struct File {
    limits: Limits,
    rules: Vec<Rule>,
    declaration: Declaration,
    pub headroom_bytes: u64,
    pub listed: Vec<&'static str>,
}

fn matches(glob: &str, topic: &str) -> bool {
    match glob.split_once('*') {
        None => glob == topic,
        Some((prefix, rest)) => topic
            .strip_prefix(prefix)
            .is_some_and(|topic| (0..=topic.len()).any(|skipped| matches(rest, &topic[skipped..]))),
    }
}

fn limits(random: &mut Random) -> Limits {
    let mut limits = Limits::new();
    for _ in 0..random.between(1, 2) {
        let key = if random.one_in(2) {
            "record_bytes"
        } else {
            random.choose(&KEYS)
        };
        limits.insert(key, random.choose(&LIMIT_BYTES));
    }
    limits
}

impl Rule {
    fn random(random: &mut Random) -> Self {
        let set = limits(random).into_iter();
        Self {
            topics: random.choose(&PATTERNS),
            is_for_job: random.one_in(5),
            action: random.choose(&ACTIONS),
            limits: set
                .map(|(key, bytes)| (key, (!random.one_in(10)).then_some(bytes)))
                .collect(),
        }
    }

    pub(super) fn matches(&self, topic: &str) -> bool {
        self.topics.iter().any(|glob| matches(glob, topic))
    }

    fn to_json(&self, position: usize) -> Value {
        let mut rule =
            json!({"name": format!("r{position}"), "topics": self.topics, "action": self.action});
        for (key, bytes) in &self.limits {
            rule["limits"][key] = bytes.map_or(json!("none"), Value::from);
        }
        if self.is_for_job {
            rule["clients"] = json!({"client_ids": [JOB]});
        }
        if self.action == "offload" {
            rule["offload"] = json!({"above": 2_048});
        }
        rule
    }
}

impl File {
    pub(super) fn random(random: &mut Random) -> Self {
        let mut listed = Vec::from_iter(NAMES.iter().map(|name| name.topic));
        match random.below(3) {
            0 => listed.clear(),
            1 => listed.retain(|_| random.one_in(2)),
            _ => {}
        }
        Self {
            limits: if random.one_in(4) {
                Limits::new()
            } else {
                limits(random)
            },
            rules: (0..random.below(4)).map(|_| Rule::random(random)).collect(),
            declaration: random.choose(&[
                Declaration::Absent,
                Declaration::Absent,
                Declaration::Exact,
                Declaration::Pattern,
                Declaration::Warning,
            ]),
            headroom_bytes: random.choose(&[1_000, 3_000]),
            listed,
        }
    }

    pub(super) fn yaml(&self, detect: bool) -> String {
        let rules = self.rules.iter().enumerate();
        let rules = Value::from_iter(rules.map(|(position, rule)| rule.to_json(position)));
        let family = |main: &str, alignment: &str| json!([{"main": main, "dead_letter": MEMBERS, "alignment": alignment}]);
        let members = match self.declaration {
            Declaration::Absent => json!([]),
            Declaration::Exact => family("orders", "enforce"),
            Declaration::Pattern => family("order?", "enforce"),
            Declaration::Warning => family("orders", "warn"),
        };
        let families =
            json!({"detect": detect, "headroom": self.headroom_bytes, "members": members});
        format!(
            "limits: {}\nrules: {rules}\nfamilies: {families}\n",
            json!(self.limits)
        )
    }

    pub(super) fn rule(&self, topic: &str, client: Option<&str>) -> Option<&Rule> {
        let mut rules = self.rules.iter();
        rules.find(|rule| rule.matches(topic) && (!rule.is_for_job || client == Some(JOB)))
    }

    pub(super) fn action(&self, topic: &str, client: Option<&str>) -> &str {
        self.rule(topic, client)
            .map_or("reject", |rule| rule.action)
    }

    /// Returns the limits of a topic's rule, with the top-level limit for each key that the rule
    /// omits.
    pub(super) fn configured_limits(&self, topic: &str, client: Option<&str>) -> Limits {
        let mut limits = self.limits.clone();
        for (key, bytes) in self.rule(topic, client).iter().flat_map(|it| &it.limits) {
            match bytes {
                Some(bytes) => limits.insert(key, *bytes),
                None => limits.remove(key),
            };
        }
        limits
    }

    /// Returns every number that the file sets, with its key.
    pub(super) fn numbers(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let of_rules = self.rules.iter().flat_map(|rule| &rule.limits);
        let of_rules = of_rules.filter_map(|(key, bytes)| Some((*key, (*bytes)?)));
        of_rules.chain(self.limits.clone())
    }

    /// Returns whether a topic is a member of the enforcing family.
    pub(super) fn is_declared(&self, topic: &str) -> bool {
        let is_covered = MEMBERS.iter().any(|glob| matches(glob, topic));
        let are_listed = self.listed.contains(&"orders") && self.listed.contains(&topic);
        match self.declaration {
            Declaration::Exact => is_covered,
            Declaration::Pattern => is_covered && are_listed,
            Declaration::Absent | Declaration::Warning => false,
        }
    }

    /// Returns whether the limit of this key was written for dead letters.
    pub(super) fn is_for_dead_letters(&self, name: &Name, client: Option<&str>, key: &str) -> bool {
        self.rule(name.topic, client).is_some_and(|rule| {
            rule.limits.contains_key(key) && !name.ordinary_names.iter().any(|it| rule.matches(it))
        })
    }

    /// Returns whether a topic is named like a member, has an action that keeps its records in
    /// place, and is in no enforcing family.
    pub(super) fn has_room(&self, name: &Name, client: Option<&str>) -> bool {
        let rewrites = matches!(self.action(name.topic, client), "divert" | "offload");
        !name.ordinary_names.is_empty() && !rewrites && !self.is_declared(name.topic)
    }

    /// Returns the limits of a topic that has room for dead letters.
    pub(super) fn raised_limits(&self, name: &Name, client: Option<&str>) -> Limits {
        let mut limits = self.configured_limits(name.topic, client);
        for (key, bytes) in &mut limits {
            if self.is_for_dead_letters(name, client, key) {
                continue;
            }
            let numbers = self.numbers().filter(|(other, _)| other == key);
            *bytes = numbers.map(|(_, bytes)| bytes).fold(MIB, u64::max);
            if !matches!(*key, "key_bytes" | "value_bytes") {
                *bytes += self.headroom_bytes;
            }
        }
        limits
    }
}
