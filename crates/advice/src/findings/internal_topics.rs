//! Finds limits that would refuse the records of an internal topic of Kafka or its ecosystem.

use std::collections::{BTreeMap, BTreeSet};

use sizegate_config::{Config, Lifetime, Mode, Rule};
use sizegate_protocol::vocabulary::{Action, Gate, LIMITS, Limit, free_rule_names};
use sizegate_ticket::StoreKind;

use super::{
    ComparedValue, Comparison, Finding, FindingRule, MAX_MESSAGE_BYTES, Severity, TopicFacts,
    prerequisites,
};
use sizegate_policy::Policy;
use sizegate_policy::libraries::internal_topics::{InternalTopicOwner, internal_topic_owner};
use sizegate_policy::lifetime::Placement;

/// A topic, and the limits in force that are below what its broker accepts.
type LimitedTopic<'a> = (&'a TopicFacts, Vec<Limit>);

/// The alternative to exempting the topics of Kafka Streams.
const OFFLOAD_STREAMS: &str = "To keep large values out of Kafka instead, give these topics a rule with `action: offload` and \
     `offload: {lifetime: reference}`";

/// Returns the findings about internal topics that only `mode: observe` hides.
///
/// # Errors
/// The rules cannot be compiled.
pub fn internal_topics_once_enforced(comparison: &Comparison<'_>) -> Result<Vec<Finding>, String> {
    let mut found = Vec::new();
    if comparison.policy.observes() {
        let enforcing = Config {
            mode: Mode::Enforce,
            ..comparison.config.clone()
        };
        find(&Comparison::new(&enforcing, comparison.facts)?, &mut found);
    }
    Ok(found)
}

/// Finds internal topics for which a limit in force, from any source, is below what the broker
/// accepts.
pub(super) fn find(comparison: &Comparison<'_>, found: &mut Vec<Finding>) {
    let mut limited = BTreeMap::<_, Vec<LimitedTopic<'_>>>::new();
    for topic in &comparison.facts.topics {
        let Some(owner) = internal_topic_owner(&topic.name, topic.is_internal) else {
            continue;
        };
        let over = limits_below_broker(topic, &comparison.policy);
        if !over.is_empty() {
            let rule = comparison
                .policy
                .rule_for(&topic.name)
                .map(|rule| &rule.name);
            limited
                .entry((rule, owner))
                .or_default()
                .push((topic, over));
        }
        for (rule, over) in client_limits_below_broker(comparison.config, topic) {
            limited
                .entry((Some(&rule.name), owner))
                .or_default()
                .push((topic, over));
        }
    }
    let mut free_names = free_rule_names("internal", |name| {
        comparison.config.rules.iter().any(|rule| rule.name == name)
    });
    for ((rule_name, owner), limited) in limited {
        let origin = rule_name.map_or_else(|| LIMITS.to_owned(), |name| format!("rule {name}"));
        let mut values = vec![ComparedValue::new(
            &origin,
            "topics",
            owner.label(),
            "config",
        )];
        for (topic, over) in &limited {
            values.extend(
                over.iter()
                    .map(|limit| ComparedValue::limit(&*topic.name, limit)),
            );
            let broker_limit = topic.max_message_bytes();
            values.extend(broker_limit.map(|broker_limit| {
                ComparedValue::setting(&*topic.name, MAX_MESSAGE_BYTES, broker_limit)
            }));
        }
        let gates: BTreeSet<Gate> = limited
            .iter()
            .flat_map(|(_, over)| over)
            .map(|limit| limit.gate)
            .collect();
        let topics: Vec<String> = limited
            .iter()
            .map(|(topic, _)| topic.name.to_string())
            .collect();
        // An exemption would also stop the offloading that these topics depend on.
        let offloading_rule = comparison
            .config
            .rules
            .iter()
            .find(|rule| rule_name == Some(&rule.name) && offloads_by_reference(rule));
        let fix = match offloading_rule {
            Some(rule) if owner != InternalTopicOwner::Kafka => format!(
                "Set {} in the limits of rule {}",
                lifted(&gates).join(", "),
                rule.name
            ),
            _ => exemption_rule(
                comparison.config,
                &free_names.next().unwrap_or_default(),
                &topics,
                &gates,
            ),
        };
        let suggests_offloading = owner == InternalTopicOwner::Streams && offloading_rule.is_none();
        let claim = if suggests_offloading {
            comparison.config.claim_check.as_ref()
        } else {
            None
        };
        found.push(Finding {
            severity: Severity::Warning,
            rule: FindingRule::InternalTopic,
            values,
            why: why(owner).to_owned(),
            fix,
            topics,
            also: claim.map(|claim| {
                let store = prerequisites::reference_store(claim);
                [
                    OFFLOAD_STREAMS,
                    store,
                    prerequisites::decoding(comparison.config),
                ]
                .concat()
            }),
        });
    }
}

fn offloads_by_reference(rule: &Rule) -> bool {
    rule.offloading()
        .is_some_and(|offload| offload.lifetime == Lifetime::Reference)
}

/// Returns the limits in force that are below what the broker accepts. An unknown broker limit is
/// assumed to be larger. A limit does not count if larger values are offloaded with a lifetime that
/// suits internal topics.
fn limits_below_broker(topic: &TopicFacts, rules: &Policy) -> Vec<Limit> {
    let policy = rules.for_topic(&topic.name);
    if policy.action == Action::Observe {
        return Vec::new();
    }
    let broker_limit = topic.batch_limit().map(|(bytes, _)| bytes);
    let is_below = |limit: &&Limit| {
        limit.gate == Gate::Ratio
            || broker_limit.is_none_or(|broker_limit| limit.value < broker_limit)
    };
    let configured = policy.batch.iter().chain(policy.inside_limits());
    let offload = policy.offload.as_ref();
    let placement =
        offload.map(|it| rules.placement_under(it, &topic.name, true, |_| topic.settings.clone()));
    let offloads = placement == Some(Placement::Store(StoreKind::Reference));
    let refusing = configured.filter(|limit| !(offloads && limit.gate.is_reduced_by_offloading()));
    refusing.filter(is_below).cloned().collect()
}

/// Like [`limits_below_broker`], for rules that apply only to some clients. The topic's owner may
/// be one of those clients.
fn client_limits_below_broker<'a>(
    config: &'a Config,
    topic: &TopicFacts,
) -> Vec<(&'a Rule, Vec<Limit>)> {
    let matches = |rule: &&Rule| {
        rule.topics
            .iter()
            .any(|pattern| pattern.matches(&topic.name))
    };
    let matching = config.rules.iter().filter(matches);
    // The first rule for all clients shadows every later rule.
    let client_rules = matching.take_while(|rule| rule.clients.is_some());
    let single_rule = client_rules.filter_map(|rule| {
        let config = Config {
            rules: vec![Rule {
                clients: None,
                ..rule.clone()
            }],
            ..config.clone()
        };
        Some((
            rule,
            limits_below_broker(topic, &Policy::compile(&config).ok()?),
        ))
    });
    single_rule.filter(|(_, over)| !over.is_empty()).collect()
}

/// Returns the settings that remove the limits of these gates, except for the batch gate.
fn lifted(gates: &BTreeSet<Gate>) -> Vec<String> {
    let inside = gates.iter().filter(|gate| **gate != Gate::Batch);
    inside
        .map(|gate| format!("{}: none", gate.limit_key()))
        .collect()
}

/// Proposes a first rule that exempts these topics. Its `none` values also override the defaults in
/// `limits`.
fn exemption_rule(
    config: &Config,
    name: &str,
    topics: &[String],
    gates: &BTreeSet<Gate>,
) -> String {
    let by_default = config.limits.inside().map(|(gate, _)| gate);
    let gates: BTreeSet<Gate> = by_default.chain(gates.iter().copied()).collect();
    let none: String = lifted(&gates)
        .iter()
        .map(|none| format!(", {none}"))
        .collect();
    format!(
        "Add this as the first rule: {{name: {name}, topics: [{}], limits: {{batch_bytes: none{none}}}}}{}",
        topics.join(", "),
        prerequisites::first_rule(config, topics)
    )
}

const fn why(owner: InternalTopicOwner) -> &'static str {
    match owner {
        InternalTopicOwner::Kafka => {
            "Brokers normally write to these topics themselves. Refusing one of the rare writes that go through \
                 sizegate breaks consumer groups or transactions."
        }
        InternalTopicOwner::Streams => {
            "State stores, repartitioning and joins write to these topics. A refusal stops the Streams application, \
                 which cannot skip the record."
        }
        InternalTopicOwner::Connect => {
            "Connect stores connector configurations, offsets and status in these topics. A refusal stops the \
                 workers or loses a connector's position."
        }
        InternalTopicOwner::MirrorMaker => {
            "MirrorMaker stores its position in these topics. A refusal stops replication."
        }
        InternalTopicOwner::Registry => {
            "The registry stores its schemas in these topics. A refusal loses a schema."
        }
        InternalTopicOwner::Debezium => {
            "Debezium stores database schemas in these topics. A refusal stops the connector, which cannot skip a \
                 schema change."
        }
    }
}
