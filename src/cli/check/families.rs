//! Reports the configured limits that a family keeps from taking effect, and those that can block a
//! dead letter.
//!
//! The limits come from the proxy's own policy. Without a cluster, a glob stands for the topics
//! that it matches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sizegate_config::families::{Family, TopicIndex};
use sizegate_config::{Config, ConfiguredLimit, FamilyConfig, MAIN, TopicPattern, size_text};
use sizegate_policy::{Limit, MemberLimit, Policy, TopicPolicy};
use sizegate_protocol::vocabulary::{Action, Gate, LIMITS};

/// The longest chain of families that is followed. The work grows with the cube of a chain's
/// length.
const MAX_HOPS: usize = 16;

/// Returns one sentence for each limit that a family lowers or cannot apply.
pub(super) fn advice(config: &Config) -> Vec<String> {
    let Ok(policy) = Policy::compile(config) else {
        return Vec::new();
    };
    let policy = policy
        .with_families_among(&named_topics(config))
        .unwrap_or(policy);
    if has_long_chain(&policy) {
        return vec![format!(
            "the families form a cycle or a chain of more than {MAX_HOPS} topics, so the limits in effect are not listed"
        )];
    }
    let families = policy.families().all().iter();
    families
        .flat_map(|family| {
            [
                lowered(&policy, &family.main),
                used_up(&policy, &family.main),
            ]
            .concat()
        })
        .chain(exemption_advice(config, &policy))
        .collect()
}

/// Returns advice on a family that exempts too many topics, and on rules that end the exemption.
pub(super) fn exemption_advice(config: &Config, policy: &Policy) -> Vec<String> {
    let is_for_every_topic = |family: &&FamilyConfig| {
        family.enforce && ["*", "/.*/", "/.+/"].contains(&&*family.main.text())
    };
    let wide = config.families.members.iter().find(is_for_every_topic).map(|family| {
        format!(
            "the family with `main: \"{}\"` exempts the retry and dead-letter topics of every topic from the size limits that \
             they inherit, so a producer can avoid a limit by choosing such a name; list the main topics instead",
            family.main.text()
        )
    });
    let mut by_rule = BTreeMap::new();
    for family in policy.families().all() {
        for member in &family.members {
            if let Some(rule) = policy.rule_for(&member.topic)
                && let Some(bytes) = rule.limits.record_bytes.and_then(ConfiguredLimit::number)
                && matches!(
                    rule.action,
                    Action::Reject | Action::Divert | Action::Redeem
                )
                && policy
                    .rule_for(&family.main)
                    .is_none_or(|main| main.name != rule.name)
                && policy
                    .member_policy(&member.topic)
                    .inside_limit(Gate::Record)
                    .is_some_and(|limit| !limit.is_room)
            {
                let declare = if family.enforces(member) {
                    ""
                } else {
                    " and declare the family in families.members"
                };
                by_rule.entry(&rule.name).or_insert_with(|| {
                    format!(
                        "rule `{}` gives the family member `{}` its own record_bytes of {}, which blocks the dead letter of any \
                         larger record that `{}` already holds; remove the member from that rule{declare}",
                        rule.name,
                        member.topic,
                        size_text(bytes),
                        family.main
                    )
                });
            }
        }
    }
    wide.into_iter().chain(by_rule.into_values()).collect()
}

/// Returns whether a record can pass through more than [`MAX_HOPS`] families.
fn has_long_chain(policy: &Policy) -> bool {
    let families = policy.families();
    let mut mains: BTreeSet<&str> = families.all().iter().map(|family| &*family.main).collect();
    for _ in 0..MAX_HOPS {
        let reached = mains.into_iter().filter_map(|main| families.of_main(main));
        let members = reached.flat_map(Family::enforced);
        mains = members.map(|member| &*member.topic).collect();
    }
    !mains.is_empty()
}

/// Returns the names and globs of the rules and the families, with `{main}` replaced.
pub(super) fn named_topics(config: &Config) -> Vec<Arc<str>> {
    let text = |pattern: &TopicPattern| {
        (!matches!(pattern, TopicPattern::Regex(_))).then(|| pattern.text())
    };
    let rules = config.rules.iter();
    let families = || config.families.members.iter();
    let patterns = rules
        .flat_map(|rule| &rule.topics)
        .chain(families().map(|family| &family.main));
    let mut names: BTreeSet<Arc<str>> = patterns.filter_map(text).map(Arc::from).collect();
    let mains = names.clone();
    let mains = TopicIndex::new(&mains);
    for family in families() {
        for main in mains.matching(&family.main, MAIN) {
            let members = family
                .retry
                .iter()
                .chain(&family.dead_letter)
                .filter_map(text);
            names.extend(members.map(|member| Arc::from(member.replace(MAIN, main))));
        }
    }
    names.into_iter().collect()
}

fn limits(policy: &TopicPolicy) -> impl Iterator<Item = &Limit> {
    policy.batch.iter().chain(policy.inside_limits())
}

fn setter(rule: Option<&str>) -> String {
    match rule {
        None | Some(LIMITS) => "`limits`".to_owned(),
        Some(rule) => format!("rule `{rule}`"),
    }
}

/// Describes the limits that a main topic takes from its members.
fn lowered(policy: &Policy, main: &str) -> Vec<String> {
    let own = policy.main_policy(main);
    let bounds =
        limits(&own).filter(|limit| !matches!(limit.gate, Gate::Key | Gate::Headers | Gate::Ratio));
    let record_bytes = bounds.map(|limit| limit.value).min();
    let describe = |limit: &Limit| {
        let source = match limit.member_limit.as_ref()? {
            MemberLimit::Rule(rule) => setter(Some(rule)),
            // Every family has a writer, which matters here only if the main topic's own limits
            // promise more.
            MemberLimit::Writer if record_bytes? > limit.value => {
                "writer_max_request_size".to_owned()
            }
            MemberLimit::Writer => return None,
        };
        let headroom = if limit.headroom_bytes > 0 {
            ", minus families.headroom"
        } else {
            ""
        };
        Some(format!(
            "the {} in effect for a record of `{main}` is {}: its family member `{}` gets {} from {source}{headroom}",
            limit.gate.limit_key(),
            size_text(limit.value),
            limit.name.as_deref()?,
            size_text(limit.value.saturating_add(limit.headroom_bytes)),
        ))
    };
    limits(&policy.without_room(main))
        .filter_map(describe)
        .collect()
}

/// Describes the members' limits that the headroom uses up.
fn used_up(policy: &Policy, main: &str) -> Vec<String> {
    let mut advice = Vec::new();
    for reached in policy.reachable_members(main, Family::enforces) {
        let own = policy.member_policy(&reached.member.topic);
        let growing = limits(&own).filter(|limit| limit.gate != Gate::Ratio && limit.gate.grows());
        advice.extend(growing.filter(|limit| limit.value <= reached.headroom_bytes).map(|limit| {
            format!(
                "{} gives `{}` {}: {}, which leaves nothing after families.headroom ({}), so failed records of `{main}` may \
                 not fit; raise that limit or lower the headroom",
                setter(limit.name.as_deref()),
                reached.member.topic,
                limit.gate.limit_key(),
                size_text(limit.value),
                size_text(reached.headroom_bytes),
            )
        }));
    }
    advice
}
