//! Summarises a valid configuration as tables that fit a terminal.

use sizegate_config::{
    Advertise, BatchLimit, Bounds, ClaimCheck, Clients, Codecs, Config, FamilyConfig, Mode,
    NamePattern, Redeem, Rule, TopicConfig, TopicPattern, duration_text, size_text,
};
use sizegate_protocol::text::{fitted_table, paragraph, row, table_or_list};
use sizegate_protocol::vocabulary::{Action, ErrorCode, Gate, MAX_MESSAGE_BYTES, SEGMENT_BYTES};

use crate::run::describe_broker_ports;

pub(super) fn text(config: &Config) -> String {
    let mut text = fitted_table(&addresses(config)) + "\n";
    let mut rules = vec![row(["RULE", "SETTING", "VALUE"])];
    rules.extend(config.rules.iter().flat_map(|rule| rule_rows(rule, config)));
    rules.extend([
        row(["(limits)", "topics", "every other topic"]),
        row(["", "action", "reject"]),
        row(["", "limits", &config.limits.text()]),
    ]);
    text.push_str(&fitted_table(&rules));
    if let Some(room) = room_text(config) {
        text.push('\n');
        text.push_str(&room);
    }
    if !config.families.members.is_empty() {
        let headroom = size_text(config.families.headroom_bytes);
        let mut families = vec![row([
            "FAMILY",
            "RETRY",
            "DEAD LETTER",
            "ALIGNMENT",
            "HEADROOM",
        ])];
        families.extend(
            config
                .families
                .members
                .iter()
                .map(|family| family_row(family, &headroom)),
        );
        text.push('\n');
        text.push_str(&table_or_list(&families));
    }
    if let Some(claim_check) = &config.claim_check {
        text.push('\n');
        text.push_str(&fitted_table(&claim_check_rows(claim_check)));
    }
    let offloads: Vec<_> = config
        .rules
        .iter()
        .enumerate()
        .filter_map(|(index, rule)| offload_row(rule, config.rule_overriding_redeem(index)))
        .collect();
    if !offloads.is_empty() {
        let header = row(["RULE", "OFFLOAD ABOVE", "ON STORE FAILURE", "REDEEM FOR"]);
        text.push('\n');
        text.push_str(&table_or_list(&[vec![header], offloads].concat()));
    }
    text
}

/// Returns a paragraph for each piece of advice, each after an empty line.
pub(super) fn advice_text(advice: &[String]) -> String {
    let paragraphs = advice.iter().map(|advice| paragraph("advice: ", advice));
    paragraphs.map(|text| format!("\n{text}")).collect()
}

/// Describes the room for dead letters, if it applies to any limit.
fn room_text(config: &Config) -> Option<String> {
    let rules = config.rules.iter();
    let rules = rules.filter(|rule| !matches!(rule.action, Action::Divert | Action::Offload));
    let mut sections = rules.map(|rule| &rule.limits).chain([&config.limits]);
    let has_size_limit = sections.any(|limits| {
        let mut inside = limits.inside();
        matches!(limits.batch_bytes, Some(BatchLimit::Bytes(_)))
            || inside.any(|(gate, limit)| gate != Gate::Ratio && limit.number().is_some())
    });
    if !config.families.detect || !has_size_limit {
        return None;
    }
    let text = format!(
        "A topic with a name like dlq or orders-retry-0 that shares a rejecting limit gets the configuration's largest \
         limit, and at least 1MiB, plus {} (families.headroom).",
        size_text(config.families.headroom_bytes)
    );
    Some(paragraph("", &text))
}

fn addresses(config: &Config) -> Vec<Vec<String>> {
    let brokers: Vec<String> = config
        .cluster
        .bootstrap_servers
        .iter()
        .map(ToString::to_string)
        .collect();
    let advertised = match &config.listener.advertise {
        Advertise::NodePorts { host, .. } => {
            let ports = describe_broker_ports(&config.listener).unwrap_or_default();
            format!("{host}, ports {ports}")
        }
        Advertise::Sni {
            bootstrap,
            node,
            advertised_port,
        } => {
            format!("{bootstrap}:{advertised_port}, brokers {node}:{advertised_port}")
        }
    };
    let proxy_protocol = config
        .listener
        .proxy_protocol
        .as_ref()
        .map_or("", |_| ", PROXY protocol from trusted networks");
    let tls = |present: bool| if present { " (TLS)" } else { "" };
    let memory = config.memory_plan();
    let mut ceilings = memory.pools.ceilings(
        config.listener.frame_bytes.into(),
        config.rewriting_actions(),
    );
    let (about, depending) = match memory.socket_buffer_bytes {
        Some(_) => ("", ""),
        None => ("about ", " (depends on the kernel)"),
    };
    ceilings.extend(memory.max_consumers().map(|count| {
        let is_guarded = count >= config.listener.max_connections as u64;
        let beyond = if is_guarded {
            ""
        } else {
            "; more can get it killed"
        };
        format!("holds the sockets of {about}{count} consumers{depending}{beyond}")
    }));
    ceilings.extend(
        memory
            .wide_slots
            .filter(|slots| *slots > 0)
            .and_then(|slots| {
                let count = memory.max_consumers_with(slots)?;
                Some(format!(
                    "if brokers are 0.25 ms or more away, widens up to {slots} of those sockets, and then holds {count} consumers"
                ))
            }),
    );
    let ceilings = ceilings.iter().map(|ceiling| row(["", ceiling]));
    [
        row([
            "brokers",
            &format!("{}{}", brokers.join(","), tls(config.cluster.tls.is_some())),
        ]),
        row([
            "clients",
            &format!(
                "{}{}{proxy_protocol}",
                config.listener.bind,
                tls(config.listener.tls.is_some())
            ),
        ]),
        row(["advertised", &advertised]),
        row(["admin", &format!("http://{}", config.admin_bind)]),
        row(["mode", config.mode.label()]),
        row([
            "frame_bytes",
            &size_text(u64::from(config.listener.frame_bytes)),
        ]),
        row(["memory", &config.memory_plan().summary()]),
    ]
    .into_iter()
    .chain(ceilings)
    .collect()
}

/// Lists the `claim_check` settings. Store options and keys appear by name only, because their
/// values may be secrets.
fn claim_check_rows(claim: &ClaimCheck) -> Vec<Vec<String>> {
    let options: Vec<&str> = claim
        .store_options
        .iter()
        .map(|option| option.key.as_str())
        .collect();
    let options = if options.is_empty() {
        "-".to_owned()
    } else {
        format!("{} (values hidden)", options.join(", "))
    };
    let mut keys: Vec<String> = claim.keys.iter().map(|key| key.id.clone()).collect();
    if let Some(signing) = keys.first_mut() {
        signing.push_str(" (signs new tickets)");
    }
    let fallback = format!(
        "topic={} on_missing={} on_corrupt={}",
        claim.fallback.topic,
        claim.fallback.on_missing.label(),
        claim.fallback.on_corrupt.label()
    );
    let mut rows = vec![
        row(["claim_check.store", &claim.store.to_string()]),
        row(["claim_check.store_options", &options]),
        row(["claim_check.keys", &keys.join(", ")]),
        row(["claim_check.layout", claim.layout.label()]),
        row(["claim_check.retention", &duration_text(claim.retention)]),
        row(["claim_check.grace", &duration_text(claim.grace)]),
        row(["claim_check.fallback", &fallback]),
    ];
    rows.extend(location_rows(claim));
    rows
}

/// Lists the optional stores, origins and mirrors that are configured, one per row.
fn location_rows(claim: &ClaimCheck) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    let mut add =
        |key: &str, value: String| rows.push(row([&format!("claim_check.{key}"), &value]));
    for uri in &claim.earlier_stores {
        add("earlier_stores", uri.to_string());
    }
    if let Some(store) = &claim.reference_store {
        add("reference_store", store.uri.to_string());
        for uri in &store.earlier {
            add("earlier_reference_stores", uri.to_string());
        }
    }
    for origin in &claim.trusted_origins {
        let topics: Vec<String> = origin.topics().iter().map(TopicPattern::text).collect();
        let cluster = origin.cluster_id().unwrap_or("this cluster");
        add(
            "trusted_origins",
            format!(
                "{} of {cluster}, copied to {}",
                topics.join(", "),
                origin.copied_to()
            ),
        );
    }
    for mirror in &claim.mirrors {
        add("mirrors", mirror.cluster_id.clone());
    }
    rows
}

/// Returns the claim-check settings of a rule that offloads or redeems.
fn offload_row(rule: &Rule, overriding: Option<&Rule>) -> Option<Vec<String>> {
    let mut redeem = match &overriding.unwrap_or(rule).offload.as_ref()?.redeem {
        Redeem::All => "all consumers".to_owned(),
        Redeem::Nobody => "no consumers".to_owned(),
        Redeem::Clients(matching) => clients(matching),
        Redeem::Except(matching) => format!("all except {}", clients(matching)),
    };
    redeem.extend(overriding.map(|first| format!(", where rule {} also matches", first.name)));
    let (above, on_failure) = rule.offloading().map_or(("-".to_owned(), "-"), |offload| {
        (
            size_text(offload.above_bytes),
            offload.on_store_failure.label(),
        )
    });
    Some(row([&rule.name, &above, on_failure, &redeem]))
}

/// Lists a rule's settings, one per row. The limits include those that it inherits.
fn rule_rows(rule: &Rule, config: &Config) -> Vec<Vec<String>> {
    let action = match rule.action {
        Action::Offload | Action::Divert if config.mode == Mode::Observe => {
            format!("{} (only observes, because of the mode)", rule.action)
        }
        action => action.to_string(),
    };
    let settings = [
        ("clients", rule.clients.as_ref().map(clients)),
        ("action", Some(action)),
        ("side topic", rule.side_topic.clone()),
        (
            "placeholder",
            rule.placeholder.as_ref().map(|text| format!("{text:?}")),
        ),
        (
            "error_code",
            (rule.error_code != ErrorCode::Auto).then(|| rule.error_code.to_string()),
        ),
        ("limits", Some(rule.limits.with_base(&config.limits).text())),
        (
            "offload.max_bytes",
            rule.offloading().and_then(|it| it.max_bytes).map(size_text),
        ),
        ("codecs", rule.codecs.as_ref().map(codecs)),
        ("topic_config", rule.topic_config.as_ref().map(topic_config)),
    ];
    let mut rows = vec![row([&rule.name, "topics", &patterns(&rule.topics)])];
    rows.extend(
        settings
            .into_iter()
            .filter_map(|(key, value)| Some(row(["", key, &value?]))),
    );
    rows
}

fn codecs(codecs: &Codecs) -> String {
    let allowed: Vec<_> = codecs.allow.iter().map(ToString::to_string).collect();
    let exemption = if codecs.unless_incompressible {
        ", unless incompressible"
    } else {
        ""
    };
    format!(
        "{} above {}{exemption}",
        allowed.join("|"),
        size_text(codecs.above_bytes)
    )
}

fn topic_config(config: &TopicConfig) -> String {
    let mut parts = Vec::new();
    for (key, bounds) in [
        (MAX_MESSAGE_BYTES, config.max_message_bytes),
        (SEGMENT_BYTES, config.segment_bytes),
    ] {
        if let Some(Bounds { min, max }) = bounds {
            parts.extend(min.map(|bytes| format!("{key}>={}", size_text(bytes))));
            parts.extend(max.map(|bytes| format!("{key}<={}", size_text(bytes))));
        }
    }
    if !config.compression_type.is_empty() {
        let allowed: Vec<_> = config
            .compression_type
            .iter()
            .map(ToString::to_string)
            .collect();
        parts.push(format!("compression.type={}", allowed.join("|")));
    }
    parts.extend(config.brokers.then(|| "(also for brokers)".to_owned()));
    parts.join(" ")
}

fn clients(clients: &Clients) -> String {
    let kinds = [
        ("client_id", &clients.client_ids),
        ("principal", &clients.principals),
        ("software", &clients.software),
    ];
    let texts: Vec<String> = kinds
        .into_iter()
        .filter(|(_, names)| !names.is_empty())
        .map(|(kind, names)| {
            let names: Vec<String> = names.iter().map(NamePattern::text).collect();
            format!("{kind}={}", names.join("|"))
        })
        .collect();
    texts.join(" ")
}

fn family_row(family: &FamilyConfig, headroom: &str) -> Vec<String> {
    row([
        &family.main.text(),
        &patterns(&family.retry),
        &patterns(&family.dead_letter),
        if family.enforce { "enforce" } else { "warn" },
        headroom,
    ])
}

fn patterns(patterns: &[TopicPattern]) -> String {
    let texts: Vec<String> = patterns.iter().map(TopicPattern::text).collect();
    if texts.is_empty() {
        "-".to_owned()
    } else {
        texts.join(" ")
    }
}
