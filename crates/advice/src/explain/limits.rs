//! Lists sizegate's limits for a topic, each with the candidates that it was chosen from.

use serde::Serialize;
use sizegate_config::ConfiguredLimit;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    Gate, LIMITS, LOG_SEGMENT_BYTES, Limit, LimitSource, MAX_MESSAGE_BYTES, MESSAGE_MAX_BYTES,
    MemberLimit, SEGMENT_BYTES, SOCKET_REQUEST_MAX_BYTES, labelled,
};

use super::case::Case;
use sizegate_policy::settings::{Setting, SettingSource};

labelled! {
    /// The role of a candidate in choosing a limit.
    CandidateRole {
        /// The smallest candidate, which is in force.
        InForce = "in force",
        /// A candidate that applies but is not the smallest.
        Larger = "larger",
        /// A value that another setting overrides.
        Overridden = "overridden",
        /// A value that only the broker enforces, because of `batch_bytes: none`.
        BrokerOnly = "broker only",
        /// A value from `limits` that the rule lifts with `none`.
        Lifted = "lifted",
    }
}

/// A gate and its limit in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GateLimit {
    /// The gate.
    pub gate: Gate,
    /// The limit in bytes, or the ratio for the `ratio` gate; `None` if there is no limit or it is
    /// unknown.
    pub limit_bytes: Option<u64>,
    /// The source of the limit.
    pub source: Option<LimitSource>,
    /// The name of the rule or family member.
    pub name: Option<String>,
    /// The candidates that the limit was chosen from.
    pub chain: Vec<Candidate>,
}

impl GateLimit {
    /// Describes a limit that has a single candidate.
    pub(super) fn of(limit: &Limit) -> Self {
        Self {
            gate: limit.gate,
            limit_bytes: Some(limit.value),
            source: Some(limit.source),
            name: limit.name.as_deref().map(str::to_owned),
            chain: vec![Candidate {
                what: setting_name(limit),
                bytes: limit.value,
                role: CandidateRole::InForce,
            }],
        }
    }

    /// Returns a short description of the limit's source.
    pub(crate) fn source_text(&self) -> String {
        match (&self.source, &self.name) {
            (Some(LimitSource::Broker), _) if self.gate == Gate::Frame => {
                SOCKET_REQUEST_MAX_BYTES.to_owned()
            }
            _ if self.gate == Gate::Frame => "listener.frame_bytes".to_owned(),
            (Some(LimitSource::Rule), Some(name)) if name == LIMITS => LIMITS.to_owned(),
            (Some(source), Some(name)) => format!("{source} {name}"),
            (Some(source), None) => source.label().to_owned(),
            (None, _) => "not known".to_owned(),
        }
    }
}

/// A value that a limit was chosen from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Candidate {
    /// The setting that provides the value.
    pub what: String,
    /// The value.
    pub bytes: u64,
    /// The value's role in the choice.
    pub role: CandidateRole,
}

/// Returns the limits in force. The batch and frame gates are always listed, the others only if
/// they are configured.
pub(super) fn in_force(case: &Case<'_>, is_offloaded: bool) -> Vec<GateLimit> {
    // The brokers' limit applies to the request after offloading.
    let socket_bytes = if is_offloaded {
        None
    } else {
        case.socket().map(Setting::value)
    };
    let mut limits = vec![
        batch_limit(case),
        frame_limit(case.facts.policy.frame_bytes, socket_bytes),
    ];
    limits.extend(case.policy.inside_limits().iter().map(GateLimit::of));
    if let Some(rule) = &case.policy.codecs {
        let mut limit = GateLimit::of(&rule.limit());
        let name = limit.name.as_deref().unwrap_or_default();
        let what = format!(
            "size above which rule \"{name}\" requires its codecs ({})",
            rule.allowed_list()
        );
        limit.chain = vec![candidate(what, rule.above_bytes, CandidateRole::InForce)];
        limits.push(limit);
    }
    limits.extend(config_limit(case));
    limits.extend(lifted_limits(case));
    limits
}

fn candidate(what: impl Into<String>, bytes: u64, role: CandidateRole) -> Candidate {
    let what = what.into();
    Candidate { what, bytes, role }
}

/// Describes the frame gate: the smaller of `listener.frame_bytes` and the brokers' socket limit.
fn frame_limit(own_bytes: u64, socket_bytes: Option<u64>) -> GateLimit {
    let socket_bytes = socket_bytes.filter(|bytes| *bytes < own_bytes);
    let (role, source) = match socket_bytes {
        Some(_) => (CandidateRole::Larger, LimitSource::Broker),
        None => (CandidateRole::InForce, LimitSource::Rule),
    };
    let mut chain = vec![candidate("listener.frame_bytes", own_bytes, role)];
    chain.extend(
        socket_bytes
            .map(|bytes| candidate(SOCKET_REQUEST_MAX_BYTES, bytes, CandidateRole::InForce)),
    );
    GateLimit {
        gate: Gate::Frame,
        limit_bytes: socket_bytes.or(Some(own_bytes)),
        source: Some(source),
        name: None,
        chain,
    }
}

/// Describes the `config` gate: the bounds on the topic's own size settings.
fn config_limit(case: &Case<'_>) -> Option<GateLimit> {
    // Family members do not inherit `topic_config`.
    let rule = case
        .facts
        .policy
        .rule_for_client(&case.question.topic, &case.client)?;
    let governed = rule.topic_config.as_ref()?;
    let mut chain = Vec::new();
    for (key, bounds) in [
        ("max_message_bytes", governed.max_message_bytes),
        ("segment_bytes", governed.segment_bytes),
    ] {
        let bounds = bounds.into_iter();
        let both = bounds.flat_map(|bounds| [("min", bounds.min), ("max", bounds.max)]);
        chain.extend(both.filter_map(|(bound_name, bound)| {
            Some(Candidate {
                what: format!("topic_config.{key}.{bound_name} of rule \"{}\"", rule.name),
                bytes: bound?,
                role: CandidateRole::InForce,
            })
        }));
    }
    Some(GateLimit {
        gate: Gate::Config,
        limit_bytes: None,
        source: Some(LimitSource::Rule),
        name: Some(rule.name.clone()),
        chain,
    })
}

/// Lists the gates whose value in `limits` the topic's rule overrides with `none`.
fn lifted_limits(case: &Case<'_>) -> Vec<GateLimit> {
    let Some(rule) = case.rule else {
        return Vec::new();
    };
    let lifts = |gate| {
        rule.limits
            .inside()
            .any(|set| set == (gate, ConfiguredLimit::None))
    };
    let defaults = case.facts.config.limits.inside();
    let lifted =
        defaults.filter(|(gate, _)| lifts(*gate) && case.policy.inside_limit(*gate).is_none());
    lifted
        .filter_map(|(gate, set)| {
            Some(GateLimit {
                gate,
                limit_bytes: None,
                source: Some(LimitSource::Rule),
                name: Some(rule.name.clone()),
                chain: vec![Candidate {
                    what: format!("{} in limits", gate.limit_key()),
                    bytes: set.number()?,
                    role: CandidateRole::Lifted,
                }],
            })
        })
        .collect()
}

pub(super) fn setting_name(limit: &Limit) -> String {
    let name = limit.name.as_deref().unwrap_or_default();
    let key = match limit.gate {
        Gate::Ratio => {
            "ratio (a multiple of the size on the wire; 1,048,576 bytes are always allowed)"
        }
        gate => gate.limit_key(),
    };
    match limit.source {
        LimitSource::Family => match &limit.member_limit {
            Some(MemberLimit::Rule(rule)) if **rule == *LIMITS => {
                format!("{key} in limits for family member {name}, minus headroom")
            }
            Some(MemberLimit::Rule(rule)) => {
                format!("{key} of rule \"{rule}\" for family member {name}, minus headroom")
            }
            Some(MemberLimit::Writer) => {
                format!(
                    "max.request.size of the producer that writes to family member {name}, minus headroom"
                )
            }
            None => format!("the limit of family member {name}, minus headroom"),
        },
        _ if limit.is_room => format!("the room for dead letters: {}", limit.room_origin()),
        _ => {
            let setting = if name == LIMITS {
                format!("{key} in limits")
            } else {
                format!("{key} of rule \"{name}\"")
            };
            match limit.headroom_bytes {
                0 => setting,
                bytes => format!("{setting}, plus {} of headroom", grouped(bytes)),
            }
        }
    }
}

/// Describes the batch gate: the smallest of the configured limit, the topic's own limit and the
/// limits derived from its family.
fn batch_limit(case: &Case<'_>) -> GateLimit {
    let question = case.question;
    let facts = case.facts;
    let policy = &case.policy;
    let limit = policy.batch_limit(case.tightest);
    let limit = limit.as_ref();
    let in_force = limit.map(|limit| limit.value);
    let mut chain = Vec::new();
    let role_of = |bytes: u64| match in_force {
        Some(limit) if bytes <= limit => CandidateRole::InForce,
        _ => CandidateRole::Larger,
    };
    if let Some(set) = &policy.batch {
        chain.push(Candidate {
            what: setting_name(set),
            bytes: set.value,
            role: role_of(set.value),
        });
    }
    if let Some(topic) = &case.topic {
        let role = |bytes| {
            if policy.inherits {
                role_of(bytes)
            } else {
                CandidateRole::BrokerOnly
            }
        };
        for (key, broker_key, setting) in [
            (
                MAX_MESSAGE_BYTES,
                MESSAGE_MAX_BYTES,
                topic.max_message_bytes(),
            ),
            (SEGMENT_BYTES, LOG_SEGMENT_BYTES, topic.segment_bytes()),
        ] {
            let synonyms = setting.into_iter().flat_map(Setting::synonyms).enumerate();
            chain.extend(synonyms.map(|(index, synonym)| {
                let key = match synonym.source {
                    SettingSource::Topic => key,
                    _ => broker_key,
                };
                Candidate {
                    what: format!("{key} ({})", synonym.source.text()),
                    bytes: synonym.value,
                    role: if index == 0 {
                        role(synonym.value)
                    } else {
                        CandidateRole::Overridden
                    },
                }
            }));
        }
    }
    chain.extend(policy.members.iter().filter_map(|member| {
        let own = facts.batch_limit_of(&member.topic)?;
        let bytes = own.saturating_sub(member.headroom_bytes);
        Some(Candidate {
            what: format!(
                "for each record, {}, a member of the family of {}: {} minus {} of headroom",
                member.topic,
                question.topic,
                grouped(own),
                grouped(member.headroom_bytes)
            ),
            bytes,
            role: role_of(bytes),
        })
    }));
    let (source, name) = match limit {
        Some(limit) => (Some(limit.source), limit.name.as_deref()),
        None if policy.inherits => (None, None),
        // `batch_bytes: none`.
        None => {
            let rule = case.rule.filter(|rule| rule.limits.batch_bytes.is_some());
            let name = rule.map_or(LIMITS, |rule| &rule.name);
            (Some(LimitSource::Rule), Some(name))
        }
    };
    GateLimit {
        gate: Gate::Batch,
        limit_bytes: in_force,
        source,
        name: name.map(str::to_owned),
        chain,
    }
}
