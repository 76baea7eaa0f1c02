//! Finds keys that are valid individually but contradict each other.
//!
//! Invariant: a [`Config`] that passes these checks can be run as written.

mod claim;
mod families;
mod placeholders;
mod rule_index;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use sizegate_protocol::vocabulary::Codec;

use self::rule_index::{RuleIndex, clients_key};
use crate::mistakes::{Report, child_path};
use crate::patterns::TopicPattern;
use crate::types::own_addresses::OwnAddresses;
use crate::types::restrictions::Bounds;
use crate::types::sizes::size_text;
use crate::types::{
    Advertise, BatchLimit, Config, ConfiguredLimit, Decode, HostPort, Limits, Rule,
};

/// Reports every contradiction in `config`.
pub(crate) fn find(config: &Config, report: &mut Report) {
    ports(config, report);
    own_addresses(config, report);
    sizes(config, report);
    never_decoded(config, report);
    codecs(config, report);
    topic_configs(config, report);
    rules(config, report);
    placeholders::find(config, report);
    families::find(config, report);
    claim::find(config, report);
}

impl Config {
    /// Returns each rule without `topic_config` that takes topics from a later rule with one,
    /// together with that rule.
    pub(crate) fn rules_hiding_topic_config(&self) -> Vec<(&Rule, &Rule)> {
        let rules = || self.rules.iter().enumerate();
        let governing = RuleIndex::new(
            rules().filter(|(_, rule)| rule.clients.is_none() && rule.topic_config.is_some()),
        );
        let hidden = |at: usize, rule: &Rule| {
            let covering = rule
                .topics
                .iter()
                .filter_map(|pattern| governing.first_covering(pattern, self.rules.len()));
            self.rules.get(covering.filter(|later| *later > at).min()?)
        };
        let without = rules().filter(|(_, rule)| rule.topic_config.is_none());
        without
            .filter_map(|(at, rule)| Some((rule, hidden(at, rule)?)))
            .collect()
    }

    /// Returns the names of the rules that could never match if a rule for all clients and for
    /// `topics` came before them.
    pub fn rules_shadowed_by(&self, topics: &[TopicPattern]) -> Vec<&str> {
        let first = self.rules.first().map(|rule| Rule {
            topics: topics.to_vec(),
            clients: None,
            ..rule.clone()
        });
        let index = RuleIndex::for_all_clients(first.as_slice());
        let earlier = RuleIndex::for_all_clients(&self.rules);
        let is_shadowed = |(at, rule): &(usize, &Rule)| {
            rule.topics.iter().all(|pattern| {
                index
                    .first_covering(pattern, 1)
                    .or(earlier.first_covering(pattern, *at))
                    .is_some()
            })
        };
        self.rules
            .iter()
            .enumerate()
            .filter(is_shadowed)
            .map(|(_, rule)| rule.name.as_str())
            .collect()
    }
}

/// Reports ports that are used twice or are out of range.
fn ports(config: &Config, report: &mut Report) {
    const BIND: &str = "listener.bind";
    const FIRST: &str = "listener.node_ports.first";
    const ADMIN: &str = "admin.bind";
    let bind = config.listener.bind;
    let admin = config.admin_bind;
    if conflicts(bind, admin) {
        report.contradiction(
            &[ADMIN, BIND],
            format!("`{admin}` is already used by `listener.bind: {bind}`"),
        );
    }
    let Advertise::NodePorts {
        first,
        node_ids,
        is_derived,
        advertised_first,
        ..
    } = &config.listener.advertise
    else {
        return;
    };
    let first = usize::from(*first);
    let count = node_ids.len();
    if count == 0 {
        return;
    }
    let last = first.saturating_add(count).saturating_sub(1);
    let (ids_key, ids_name) = if *is_derived {
        ("listener.node_ports.count", "count")
    } else {
        ("listener.node_ports.node_ids", "node_ids")
    };
    let too_high = |first: usize| {
        let last = first.saturating_add(count).saturating_sub(1);
        (last > usize::from(u16::MAX)).then(|| {
            format!(
                "`{first}` is too high: {count} brokers ({ids_name}) would reach port {last}, but the highest port is 65535"
            )
        })
    };
    if let Some(text) = advertised_first.map(usize::from).and_then(too_high) {
        report.contradiction(&["listener.node_ports.advertised_first", ids_key], text);
    }
    if let Some(text) = too_high(first) {
        report.contradiction(&[FIRST, ids_key, BIND], text);
        return;
    }
    let nodes = first..=last;
    if nodes.contains(&usize::from(bind.port())) {
        let text =
            format!("`{bind}` overlaps the broker ports, {first} to {last} (listener.node_ports)");
        report.contradiction(&[BIND, FIRST, ids_key], text);
    }
    // The brokers' ports are bound on the address of `listener.bind`.
    let taken = nodes.contains(&usize::from(admin.port()));
    if taken && conflicts(SocketAddr::new(bind.ip(), admin.port()), admin) {
        let text =
            format!("`{admin}` overlaps the broker ports, {first} to {last} (listener.node_ports)");
        report.contradiction(&[ADMIN, FIRST, ids_key, BIND], text);
    }
}

/// Reports bootstrap servers that are the proxy itself: each connection would open another, without
/// end.
fn own_addresses(config: &Config, report: &mut Report) {
    const SERVERS: &str = "cluster.bootstrap_servers";
    let own = OwnAddresses::new(config);
    let key_of = |server: &HostPort| own.key_of(server.mapped_by(&config.cluster.broker_addresses));
    for server in &config.admin_listener.servers {
        if let Some(key) = key_of(server) {
            let text = format!(
                "`{server}` is sizegate's own address ({key}): list the Kafka brokers here"
            );
            report.contradiction(&["cluster.admin.bootstrap_servers", key], text);
        }
    }
    for server in &config.cluster.bootstrap_servers {
        if let Some(key) = key_of(server) {
            let text = format!(
                "`{server}` is sizegate's own address ({key}), so every client connection would loop back to it: list \
                 the Kafka brokers here, or change {key}"
            );
            report.contradiction(&[SERVERS, key], text);
        }
    }
}

/// Returns whether two listening addresses conflict.
fn conflicts(a: SocketAddr, b: SocketAddr) -> bool {
    let same_ip = a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified();
    a.port() == b.port() && same_ip
}

/// Reports sizes that another size makes unreachable.
fn sizes(config: &Config, report: &mut Report) {
    const FRAME: &str = "listener.frame_bytes";
    const BUDGET: &str = "memory.budget";
    let frame = u64::from(config.listener.frame_bytes);
    if config.has_explicit_budget() && frame > config.memory_budget_bytes {
        let budget = size_text(config.memory_budget_bytes);
        let text = format!(
            "`{}` exceeds the memory budget (memory.budget: {budget})",
            size_text(frame)
        );
        report.contradiction(&[FRAME, BUDGET], text);
    }
    for (path, limits) in all_limits(config) {
        if let Some(BatchLimit::Bytes(bytes)) = limits.batch_bytes
            && bytes > frame
        {
            let bytes = size_text(bytes);
            let frame = size_text(frame);
            let text = format!(
                "`{bytes}` is never reached: a whole request is at most {frame} (listener.frame_bytes)"
            );
            report.contradiction(&[&child_path(&path, "batch_bytes"), FRAME], text);
        }
    }
}

/// Reports limits that require decoding when `inspection.decode` is `never`.
fn never_decoded(config: &Config, report: &mut Report) {
    if config.decode != Decode::Never {
        return;
    }
    for (path, limits) in all_limits(config) {
        for (gate, limit) in limits.inside() {
            if limit.number().is_some() {
                report.contradiction(
                    &[&child_path(&path, gate.limit_key()), "inspection.decode"],
                    "needs compressed batches to be decoded, but `inspection.decode` is `never`: write `when_needed`, or \
                     remove this limit",
                );
            }
        }
    }
}

/// Checks each rule's `codecs` against the rest of the configuration.
fn codecs(config: &Config, report: &mut Report) {
    let frame = u64::from(config.listener.frame_bytes);
    for (i, rule) in config.rules.iter().enumerate() {
        let Some(codecs) = &rule.codecs else { continue };
        let path = format!("rules[{i}].codecs");
        if config.decode == Decode::Never {
            report.contradiction(
                &[&path, "inspection.decode"],
                "needs compressed batches to be decoded, but `inspection.decode` is `never`: write `when_needed`, or \
                 remove `codecs`",
            );
        }
        let effective = rule.limits.with_base(&config.limits);
        let uncompressed = effective
            .uncompressed_bytes
            .and_then(ConfiguredLimit::number);
        if let Some(limit) = uncompressed.filter(|limit| *limit <= codecs.above_bytes) {
            let text = format!(
                "`{}` is never reached: batches above {} uncompressed bytes are refused anyway (uncompressed_bytes)",
                size_text(codecs.above_bytes),
                size_text(limit)
            );
            report.contradiction(
                &[
                    &child_path(&path, "above"),
                    &format!("rules[{i}].limits.uncompressed_bytes"),
                    "limits.uncompressed_bytes",
                ],
                text,
            );
        }
        // An uncompressed batch cannot be larger than the request that carries it.
        if !codecs.allow.contains(&Codec::None)
            && codecs.allow.len() == 4
            && codecs.above_bytes > frame
        {
            let text = format!(
                "`{}` is never reached: a whole request is at most {} (listener.frame_bytes)",
                size_text(codecs.above_bytes),
                size_text(frame)
            );
            report.contradiction(&[&child_path(&path, "above"), "listener.frame_bytes"], text);
        }
    }
}

/// Checks each rule's `topic_config` for consistency with itself and with the rule's limits.
fn topic_configs(config: &Config, report: &mut Report) {
    for (i, rule) in config.rules.iter().enumerate() {
        let Some(governed) = &rule.topic_config else {
            continue;
        };
        let path = format!("rules[{i}].topic_config");
        let max = |bounds: Option<Bounds>| bounds.and_then(|bounds| bounds.max);
        let min = |bounds: Option<Bounds>| bounds.and_then(|bounds| bounds.min);
        // A batch must fit into a segment, so no topic could satisfy both bounds.
        if let (Some(min_bytes), Some(max_bytes)) =
            (min(governed.max_message_bytes), max(governed.segment_bytes))
            && max_bytes < min_bytes
        {
            let text = format!(
                "`{}` exceeds the largest allowed segment (segment_bytes.max: {}): a batch must fit in a segment",
                size_text(min_bytes),
                size_text(max_bytes)
            );
            report.contradiction(
                &[
                    &format!("{path}.max_message_bytes.min"),
                    &format!("{path}.segment_bytes.max"),
                ],
                text,
            );
        }
        // The rule's own limit would never be reached.
        if let (Some(BatchLimit::Bytes(limit)), Some(max_bytes)) =
            (rule.limits.batch_bytes, max(governed.max_message_bytes))
            && limit > max_bytes
        {
            let text = format!(
                "`{}` is never reached: this rule limits its topics to at most {} (topic_config.max_message_bytes.max)",
                size_text(limit),
                size_text(max_bytes)
            );
            report.contradiction(
                &[
                    &format!("rules[{i}].limits.batch_bytes"),
                    &format!("{path}.max_message_bytes.max"),
                ],
                text,
            );
        }
    }
}

/// Iterates over the top-level `limits` section and those of the rules, with their paths.
fn all_limits(config: &Config) -> impl Iterator<Item = (String, &Limits)> {
    let rules = config
        .rules
        .iter()
        .enumerate()
        .map(|(i, rule)| (format!("rules[{i}].limits"), &rule.limits));
    std::iter::once(("limits".to_owned(), &config.limits)).chain(rules)
}

/// Reports duplicate rule names and rules that can never match.
fn rules(config: &Config, report: &mut Report) {
    let mut names: BTreeMap<&str, usize> = BTreeMap::new();
    let for_all = RuleIndex::for_all_clients(&config.rules);
    let by_clients = RuleIndex::by_clients(&config.rules);
    for (i, rule) in config.rules.iter().enumerate() {
        if let Some(earlier) = names.insert(&rule.name, i) {
            let location = report.location_of(&format!("rules[{earlier}].name"));
            let text = format!(
                "`{}` is the name of an earlier rule ({location}): rule names must be unique",
                rule.name
            );
            report.contradiction(&[&format!("rules[{i}].name")], text);
        }
        // An earlier rule shadows this one only if it applies to all clients or to the same
        // clients.
        let shadow = |pattern: &TopicPattern| {
            let same_clients = by_clients.get(&clients_key(rule));
            let among_same = same_clients.and_then(|index| index.first_covering(pattern, i));
            let among_all = for_all.first_covering(pattern, i);
            among_all.into_iter().chain(among_same).min()
        };
        let shadows: Option<Vec<usize>> = rule.topics.iter().map(shadow).collect();
        if let Some(earlier) = shadows.and_then(|shadows| shadows.into_iter().max())
            && let Some(Rule { name, .. }) = config.rules.get(earlier)
        {
            let location = report.location_of(&format!("rules[{earlier}]"));
            let text = format!(
                "can never match: the first matching rule wins, and `{name}` ({location}) comes first"
            );
            report.contradiction(
                &[
                    &format!("rules[{i}].topics"),
                    &format!("rules[{earlier}].topics"),
                ],
                text,
            );
        }
    }
}
