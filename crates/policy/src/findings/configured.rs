//! Compares the configuration's rules with the topics that exist.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sizegate_config::families::Sorted;
use sizegate_config::{BatchLimit, Config, Limits, MAIN, Rule, TopicPattern};
use sizegate_protocol::count::Count as _;
use sizegate_protocol::vocabulary::{Action, BATCHING_BYTES, Gate, LIMITS};

use super::topics::small_batches_hurt;
use super::{Comparison, Finding, FindingRule, MAX_MESSAGE_BYTES, Severity, TopicFacts, Value};
use crate::{Framework, Limit, Policy, TopicPolicy};

pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    let config = comparison.config;
    small_limits("limits", &config.limits, found);
    for rule in &config.rules {
        small_limits(&format!("rule {}", rule.name), &rule.limits, found);
    }
    shared_certificate(config, found);
    reached(comparison, found);
    idle_patterns(comparison, found);
    internal(comparison, found);
}

/// Finds a client certificate that clients use without authenticating. The cluster was read through the listener that
/// clients use, so that listener requires SASL if, and only if, `cluster.admin.sasl` is set.
fn shared_certificate(config: &Config, found: &mut Vec<Finding>) {
    if !config.shares_client_certificate() || config.cluster.admin_sasl.is_some() {
        return;
    }
    found.push(Finding {
        severity: Severity::Error,
        rule: FindingRule::ClientCertificateShared,
        topics: Vec::new(),
        values: vec![Value::new("sizegate", "listener.bind", config.listener.bind.to_string(), "config")],
        why: "sizegate presents cluster.tls.cert_file on every client's connection, and neither it nor the broker asks \
              clients to authenticate: anyone who can connect has that certificate's permissions."
            .to_owned(),
        fix: "Require client certificates with listener.tls.client_ca_file, use a broker listener with SASL, or bind \
              listener.bind to a loopback address"
            .to_owned(),
        also: Some("If the brokers also accept connections without a certificate (ssl.client.auth=requested), you can \
                    move it to cluster.admin.tls. With ssl.client.auth=required, that locks out every client".to_owned()),
    });
}

/// Finds patterns that match no topic, in rules of which another pattern does. [`reached`] reports the other rules.
fn idle_patterns(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    let visible = comparison
        .facts
        .topics
        .iter()
        .map(|topic| Arc::clone(&topic.name));
    // A topic that is hidden from sizegate may match.
    let hidden = comparison
        .facts
        .hidden
        .iter()
        .map(|topic| Arc::from(&**topic));
    let names: Vec<Arc<str>> = visible.chain(hidden).collect();
    let names = Sorted::new(&names);
    for rule in comparison
        .config
        .rules
        .iter()
        .filter(|rule| rule.topics.len() > 1)
    {
        let is_idle = |pattern: &&TopicPattern| names.matching(pattern, MAIN).is_empty();
        let idle: Vec<String> = rule
            .topics
            .iter()
            .filter(is_idle)
            .map(TopicPattern::text)
            .collect();
        if idle.len() == rule.topics.len() {
            continue;
        }
        found.extend(idle.into_iter().map(|pattern| Finding {
            severity: Severity::Warning,
            rule: FindingRule::PatternMatchesNoTopic,
            topics: Vec::new(),
            why: "No topic matches this pattern, so topics that it was meant for do not have the rule's limits. A pattern \
                  is a glob unless it is written between slashes."
                .to_owned(),
            fix: format!("Correct or remove `{pattern}` in rule \"{}\", or create the topic", rule.name),
            values: vec![Value::new(format!("rule {}", rule.name), "topics", pattern, "config")],
            also: None,
        }));
    }
}

fn small_limits(of: &str, limits: &Limits, found: &mut Vec<Finding>) {
    let small = match limits.batch_bytes {
        Some(BatchLimit::Bytes(bytes)) if bytes < BATCHING_BYTES => bytes,
        _ => return,
    };
    found.push(Finding {
        severity: Severity::Warning,
        rule: FindingRule::SmallBatchLimit,
        topics: Vec::new(),
        values: vec![Value::new(of, "batch_bytes", small, "config")],
        why: small_batches_hurt(),
        fix: format!("record_bytes: {small} instead of batch_bytes in {of} of the configuration"),
        also: None,
    });
}

/// Finds rules that apply to no topic, because none matches or because earlier rules take all that do.
fn reached(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    let rules = &comparison.config.rules;
    if rules.is_empty() {
        return;
    }
    let mut governed: BTreeMap<&str, usize> = BTreeMap::new();
    for topic in &comparison.facts.topics {
        if let Some(rule) = comparison.policy.rule_for(&topic.name) {
            governed.entry(&rule.name).or_default().increment();
        }
    }
    let mut alone = Config {
        rules: Vec::new(),
        ..comparison.config.clone()
    };
    for rule in rules
        .iter()
        .filter(|rule| !governed.contains_key(&*rule.name))
    {
        alone.rules = vec![Rule {
            clients: None,
            ..rule.clone()
        }];
        let matching = matching(comparison, &alone);
        let patterns: Vec<String> = rule.topics.iter().map(TopicPattern::text).collect();
        let values = vec![Value::new(
            format!("rule {}", rule.name),
            "topics",
            patterns.join(" "),
            "config",
        )];
        // A topic that is hidden from sizegate may match.
        let hidden = comparison.facts.hidden.iter();
        if matching.is_empty() && hidden.clone().any(|topic| speaks_for(&alone, topic)) {
            continue;
        }
        if matching.is_empty() {
            found.push(Finding {
                severity: Severity::Warning,
                rule: FindingRule::RuleMatchesNoTopic,
                topics: Vec::new(),
                values,
                why: "No topic has such a name: the rule governs nothing. Names are compared whole and by case.".to_owned(),
                fix: format!(
                    "Correct the topics of rule \"{}\", create the topic, or remove the rule",
                    rule.name
                ),
                also: None,
            });
            continue;
        }
        // The rule applies to some clients of these topics, and this check cannot know which clients exist.
        if rule.clients.is_some() {
            continue;
        }
        let mut takers: Vec<&str> = matching
            .iter()
            .filter_map(|topic| Some(&*comparison.policy.rule_for(topic)?.name))
            .collect();
        takers.sort_unstable();
        takers.dedup();
        let taker = takers.join("\", \"");
        found.push(Finding {
            severity: Severity::Error,
            rule: FindingRule::RuleNeverReached,
            why: format!(
                "The first rule that matches wins, and \"{taker}\" stands before it and takes every topic it matches: its \
                 limits are in force nowhere."
            ),
            fix: format!("Move rule \"{}\" before \"{taker}\" in the configuration", rule.name),
            topics: matching,
            values,
            also: None,
        });
    }
}

fn speaks_for(alone: &Config, topic: &str) -> bool {
    Policy::compile(alone).is_ok_and(|policy| policy.rule_for(topic).is_some())
}

/// Returns the topics that match a configuration with a single rule.
fn matching(comparison: &Comparison<'_>, alone: &Config) -> Vec<String> {
    let Ok(policy) = Policy::compile(alone) else {
        return Vec::new();
    };
    let topics = comparison.facts.topics.iter();
    topics
        .filter(|topic| policy.rule_for(&topic.name).is_some())
        .map(|topic| topic.name.to_string())
        .collect()
}

/// A topic, and the limits in force that are below what its broker accepts.
type Over<'a> = (&'a TopicFacts, Vec<Limit>);

/// Finds internal topics for which a limit in force, from any source, is below what the broker accepts.
fn internal(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    let mut hit: BTreeMap<(String, Owner), Vec<Over<'_>>> = BTreeMap::new();
    for topic in &comparison.facts.topics {
        let Some(side) = side_kind(&topic.name, topic.is_internal) else {
            continue;
        };
        let policy = comparison.policy.for_topic(&topic.name);
        let over = refused(topic, &policy);
        if !over.is_empty() {
            let setter = comparison.policy.rule_for(&topic.name);
            let setter =
                setter.map_or_else(|| LIMITS.to_owned(), |rule| format!("rule {}", rule.name));
            hit.entry((setter, side)).or_default().push((topic, over));
        }
        for (rule, over) in for_some_clients(comparison.config, topic) {
            let setter = format!("rule {}", rule.name);
            hit.entry((setter, side)).or_default().push((topic, over));
        }
    }
    for ((setter, side), hit) in hit {
        let mut values = vec![Value::new(&setter, "topics", side.label(), "config")];
        for (topic, over) in &hit {
            values.extend(over.iter().map(|limit| Value::limit(&*topic.name, limit)));
            let taken = topic.max_message_bytes.as_ref();
            values
                .extend(taken.map(|taken| Value::setting(&*topic.name, MAX_MESSAGE_BYTES, taken)));
        }
        let gates: BTreeSet<Gate> = hit
            .iter()
            .flat_map(|(_, over)| over)
            .map(|limit| limit.gate)
            .collect();
        let topics: Vec<String> = hit
            .iter()
            .map(|(topic, _)| topic.name.to_string())
            .collect();
        found.push(Finding {
            severity: Severity::Warning,
            rule: FindingRule::InternalTopic,
            values,
            why: side.why().to_owned(),
            fix: lifted(comparison.config, &topics, &gates),
            topics,
            also: None,
        });
    }
}

/// Returns the limits in force that are below what the broker accepts. An unknown broker limit is assumed to be larger.
fn refused(topic: &TopicFacts, policy: &TopicPolicy) -> Vec<Limit> {
    if policy.action == Action::Observe {
        return Vec::new();
    }
    let taken = topic.batch_limit().map(|(bytes, _)| bytes);
    let is_below =
        |limit: &&Limit| limit.gate == Gate::Ratio || taken.is_none_or(|taken| limit.value < taken);
    let configured = policy.batch.iter().chain(policy.inside_limits());
    configured.filter(is_below).cloned().collect()
}

/// Like [`refused`], for rules that apply only to some clients. The topic's owner may be one of those clients.
fn for_some_clients<'a>(config: &'a Config, topic: &TopicFacts) -> Vec<(&'a Rule, Vec<Limit>)> {
    let matches = |rule: &&Rule| {
        rule.topics
            .iter()
            .any(|pattern| pattern.matches(&topic.name))
    };
    let matching = config.rules.iter().filter(matches);
    // The first rule for all clients shadows every later rule.
    let of_some = matching.take_while(|rule| rule.clients.is_some());
    let alone = of_some.filter_map(|rule| {
        let config = Config {
            rules: vec![Rule {
                clients: None,
                ..rule.clone()
            }],
            ..config.clone()
        };
        let policy = Policy::compile(&config).ok()?.for_topic(&topic.name);
        Some((rule, refused(topic, &policy)))
    });
    alone.filter(|(_, over)| !over.is_empty()).collect()
}

/// Proposes a first rule that exempts these topics. Its `none` values also override the defaults in `limits`.
fn lifted(config: &Config, topics: &[String], gates: &BTreeSet<Gate>) -> String {
    let by_default = config.limits.inside().map(|(gate, _)| gate);
    let gates: BTreeSet<Gate> = by_default.chain(gates.iter().copied()).collect();
    let inside = gates.iter().filter(|gate| **gate != Gate::Batch);
    let none: String = inside
        .map(|gate| format!(", {}: none", gate.limit_key()))
        .collect();
    let is_taken = |name: &String| config.rules.iter().any(|rule| rule.name == *name);
    let mut names =
        std::iter::once("internal".to_owned()).chain((2_u64..).map(|n| format!("internal-{n}")));
    let name = names.find(|name| !is_taken(name)).unwrap_or_default();
    format!(
        "As the first of the rules: {{name: {name}, topics: [{}], limits: {{batch_bytes: none{none}}}}}",
        topics.join(", ")
    )
}

/// The system that owns an internal topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// Kafka.
    Kafka,
    /// Kafka Streams.
    Streams,
    /// Kafka Connect.
    Connect,
    /// MirrorMaker 2.
    MirrorMaker,
    /// A schema registry.
    Registry,
    /// Debezium.
    Debezium,
}

impl Owner {
    /// Returns the owner's name in the possessive form.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Kafka => "Kafka's own",
            Self::Streams => "Kafka Streams'",
            Self::Connect => "Kafka Connect's",
            Self::MirrorMaker => "MirrorMaker's",
            Self::Registry => "a schema registry's",
            Self::Debezium => "Debezium's",
        }
    }

    const fn why(self) -> &'static str {
        match self {
            Self::Kafka => {
                "Brokers write these topics themselves; what passes sizegate to them is an exception, and refusing it \
                 breaks consumer groups or transactions."
            }
            Self::Streams => {
                "State stores write their changelogs here: a refusal stops the Streams application, which cannot leave \
                 the record out."
            }
            Self::Connect => {
                "Connect keeps its connectors, offsets and status here: a refusal stops the workers or loses a \
                 connector's place."
            }
            Self::MirrorMaker => "MirrorMaker keeps its place here: a refusal stops replication.",
            Self::Registry => "The registry keeps its schemas here: a refusal loses a schema.",
            Self::Debezium => {
                "Debezium records database schemas here: a refusal stops the connector, which cannot skip a schema \
                 change."
            }
        }
    }
}

/// Returns the system that owns a topic of this name; `None` if the name is not recognised.
pub fn side_kind(name: &str, is_internal: bool) -> Option<Owner> {
    const KAFKA: [&str; 5] = [
        "__consumer_offsets",
        "__transaction_state",
        "__share_group_state",
        "__remote_log_metadata",
        "__cluster_metadata",
    ];
    // Other names with two leading underscores, such as `__GROUP__retry`, belong to applications.
    if is_internal || KAFKA.contains(&name) {
        return Some(Owner::Kafka);
    }
    let joins = name.contains("-KTABLE-FK-JOIN-SUBSCRIPTION-") && name.ends_with("-topic");
    if name.ends_with("-changelog") || name.ends_with("-repartition") || joins {
        return Some(Owner::Streams);
    }
    let mirrors = name == "heartbeats"
        || name.ends_with(".heartbeats")
        || name.ends_with(".checkpoints.internal")
        || name.starts_with("mm2-") && name.ends_with(".internal");
    if mirrors {
        return Some(Owner::MirrorMaker);
    }
    if Framework::is_schema_history(name) {
        return Some(Owner::Debezium);
    }
    if name == "_schemas" || name.starts_with("_schemas_") || name.starts_with("_schemas-") {
        return Some(Owner::Registry);
    }
    is_connects(name).then_some(Owner::Connect)
}

/// Recognises names such as `connect-configs`, `my-connect-offsets`, `connect-cluster-status` and `connect_statuses`:
/// the last part names the content, and an earlier part is `connect`.
fn is_connects(name: &str) -> bool {
    let parts: Vec<&str> = name.split(['-', '_', '.']).collect();
    let Some((last, before)) = parts.split_last() else {
        return false;
    };
    let kept = [
        "configs", "config", "offsets", "offset", "status", "statuses",
    ];
    kept.contains(last) && before.contains(&"connect")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_that_others_keep_for_themselves_are_known_by_their_names() {
        for (name, internal, side) in [
            ("__consumer_offsets", true, Some(Owner::Kafka)),
            ("__consumer_offsets", false, Some(Owner::Kafka)),
            ("__billing__retry", false, None),
            (
                "app-KSTREAM-AGGREGATE-STATE-STORE-0000000003-changelog",
                false,
                Some(Owner::Streams),
            ),
            (
                "app-KSTREAM-KEY-SELECT-0000000002-repartition",
                false,
                Some(Owner::Streams),
            ),
            ("changelog", false, None),
            ("connect-configs", false, Some(Owner::Connect)),
            ("docker-connect-offsets", false, Some(Owner::Connect)),
            ("connect-cluster-status", false, Some(Owner::Connect)),
            ("my_connect_statuses", false, Some(Owner::Connect)),
            ("connected-status", false, None),
            ("connect", false, None),
            ("heartbeats", false, Some(Owner::MirrorMaker)),
            ("east.checkpoints.internal", false, Some(Owner::MirrorMaker)),
            (
                "mm2-offset-syncs.west.internal",
                false,
                Some(Owner::MirrorMaker),
            ),
            ("_schemas", false, Some(Owner::Registry)),
            ("_schemas_europe", false, Some(Owner::Registry)),
            (
                "app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000014-topic",
                false,
                Some(Owner::Streams),
            ),
            ("orders", false, None),
        ] {
            assert_eq!(side_kind(name, internal), side, "{name}");
        }
    }
}
