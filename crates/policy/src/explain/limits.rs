//! Lists sizegate's limits for a topic, each with the candidates that it was chosen from.

use serde::Serialize;
use sizegate_config::ConfiguredLimit;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    Gate, LIMITS, LimitSource, MAX_MESSAGE_BYTES, MESSAGE_MAX_BYTES, SEGMENT_BYTES,
    SOCKET_REQUEST_MAX_BYTES, labelled,
};

use super::{ExplainInputs, Question};
use crate::findings::{Setting, SettingSource, TopicFacts};
use crate::{CodecRule, LearnedBatchLimit, Limit, MemberLimit, TopicPolicy};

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
    /// The limit in bytes, or the ratio for the `ratio` gate; `None` if there is no limit or it is unknown.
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
    pub fn source_text(&self) -> String {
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

/// Returns the limits in force. The batch and frame gates are always listed, the others only if they are configured.
pub(super) fn in_force(
    question: &Question,
    facts: &ExplainInputs<'_>,
    policy: &TopicPolicy,
) -> Vec<GateLimit> {
    let limit = batch_in_force(facts, policy);
    let mut limits = vec![
        batch_limit(question, facts, policy, limit.as_ref()),
        frame_limit(facts, socket_limit(facts)),
    ];
    limits.extend(policy.inside_limits().iter().map(GateLimit::of));
    limits.extend(policy.codecs.iter().map(|rule| codec_limit(rule)));
    limits.extend(config_limit(question, facts));
    let lifted = lifted_limits(question, facts);
    let is_unset = |limit: &GateLimit| {
        policy
            .inside_limits()
            .iter()
            .all(|set| set.gate != limit.gate)
    };
    limits.extend(lifted.into_iter().filter(is_unset));
    limits
}

/// Returns the batch gate's limit in force.
pub(super) fn batch_in_force(facts: &ExplainInputs<'_>, policy: &TopicPolicy) -> Option<Limit> {
    let learned = facts
        .topic
        .and_then(TopicFacts::batch_limit)
        .map(LearnedBatchLimit::own);
    let member_limit = |index: usize| (facts.batch_limit_of)(&policy.members.get(index)?.topic);
    policy.batch_limit(policy.tightest(learned, member_limit))
}

/// Removes the brokers' socket limit from the frame gate if the request fits it after offloading. The request that
/// the client sent is then compared with `listener.frame_bytes` only.
pub(super) fn lift_socket_limit(
    limits: &mut [GateLimit],
    facts: &ExplainInputs<'_>,
    offloaded_request_bytes: u64,
) {
    let fits = socket_limit(facts).is_some_and(|socket| offloaded_request_bytes <= socket);
    if fits && let Some(limit) = limits.iter_mut().find(|limit| limit.gate == Gate::Frame) {
        *limit = frame_limit(facts, None);
    }
}

/// Returns the smallest `socket.request.max.bytes` of the brokers.
fn socket_limit(facts: &ExplainInputs<'_>) -> Option<u64> {
    let sockets = facts.brokers.iter();
    sockets
        .filter_map(|broker| broker.socket_request_max_bytes.as_ref())
        .map(Setting::value)
        .min()
}

/// Describes the frame gate: the smaller of `listener.frame_bytes` and the brokers' socket limit.
fn frame_limit(facts: &ExplainInputs<'_>, socket: Option<u64>) -> GateLimit {
    let own = u64::from(facts.config.listener.frame_bytes);
    let broker_limit = socket.filter(|bytes| *bytes < own);
    let role = |is_smallest| {
        if is_smallest {
            CandidateRole::InForce
        } else {
            CandidateRole::Larger
        }
    };
    let candidate = |what: &str, bytes, is_smallest| Candidate {
        what: what.to_owned(),
        bytes,
        role: role(is_smallest),
    };
    let mut chain = vec![candidate(
        "listener.frame_bytes",
        own,
        broker_limit.is_none(),
    )];
    chain.extend(broker_limit.map(|bytes| candidate(SOCKET_REQUEST_MAX_BYTES, bytes, true)));
    GateLimit {
        gate: Gate::Frame,
        limit_bytes: Some(broker_limit.unwrap_or(own)),
        source: Some(match broker_limit {
            Some(_) => LimitSource::Broker,
            None => LimitSource::Rule,
        }),
        name: None,
        chain,
    }
}

/// Describes the `codec` gate.
fn codec_limit(rule: &CodecRule) -> GateLimit {
    let limit = rule.limit();
    let name = limit.name.as_deref().unwrap_or_default();
    GateLimit {
        gate: Gate::Codec,
        limit_bytes: Some(limit.value),
        source: Some(limit.source),
        name: Some(name.to_owned()),
        chain: vec![Candidate {
            what: format!(
                "size above which rule \"{name}\" requires its codecs ({})",
                rule.allowed_list()
            ),
            bytes: limit.value,
            role: CandidateRole::InForce,
        }],
    }
}

/// Describes the `config` gate: the bounds on the topic's own size settings.
fn config_limit(question: &Question, facts: &ExplainInputs<'_>) -> Option<GateLimit> {
    let rule = facts.policy.rule_for(&question.topic)?;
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

/// Lists the gates for which `limits` sets a value and the topic's rule says `none`.
fn lifted_limits(question: &Question, facts: &ExplainInputs<'_>) -> Vec<GateLimit> {
    let Some(rule) = facts.policy.rule_for(&question.topic) else {
        return Vec::new();
    };
    let lifts = |gate| {
        rule.limits
            .inside()
            .any(|set| set == (gate, ConfiguredLimit::None))
    };
    let defaults = facts.config.limits.inside();
    let lifted = defaults.filter(|(gate, _)| lifts(*gate));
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

fn setting_name(limit: &Limit) -> String {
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
        _ if name == LIMITS => format!("{key} in limits"),
        _ => format!("{key} of rule \"{name}\""),
    }
}

/// Describes the batch gate: the smallest of the configured limit, the topic's own limit and the limits derived from
/// its family.
fn batch_limit(
    question: &Question,
    facts: &ExplainInputs<'_>,
    policy: &TopicPolicy,
    limit: Option<&Limit>,
) -> GateLimit {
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
    if let Some(topic) = facts.topic {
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
                &topic.max_message_bytes,
            ),
            (SEGMENT_BYTES, "log.segment.bytes", &topic.segment_bytes),
        ] {
            let synonyms = setting.iter().flat_map(Setting::synonyms).enumerate();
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
        let own = (facts.batch_limit_of)(&member.topic)?;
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
            let rule = facts.policy.rule_for(&question.topic);
            let rule = rule.filter(|rule| rule.limits.batch_bytes.is_some());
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
