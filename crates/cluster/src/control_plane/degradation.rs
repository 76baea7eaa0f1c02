//! Describes which features are off while the control plane cannot log in, and how to turn them on.

use std::fmt;

use serde::Serialize;
use sizegate_config::Config;

/// The state of a proxy that serves clients, but whose control plane cannot read the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Degradation {
    /// The reason why the control plane cannot read the cluster.
    pub cause: DegradationCause,
    /// The features that are off.
    pub features_off: Vec<DisabledFeature>,
    /// The change that turns them on.
    pub remedy: &'static str,
}

/// The reason why the control plane cannot read a cluster that clients can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DegradationCause {
    /// The listener requires a login, and none is configured.
    NoLogin,
    /// The configured login failed.
    LoginFailed,
    /// No broker answers with the servers and TLS settings of `cluster.admin`.
    AdminUnreachable,
}

/// A feature that needs the control plane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct DisabledFeature {
    /// The feature's stable name.
    pub name: &'static str,
    /// The effect of its absence.
    pub effect: &'static str,
}

const LEARNED_LIMITS: DisabledFeature = DisabledFeature {
    name: "learned_limits",
    effect: "the limits of topics and brokers are not read, so only the brokers enforce them",
};
const FAMILIES: DisabledFeature = DisabledFeature {
    name: "families",
    effect: "retry and dead-letter topics are not compared with their main topics, and do not limit them",
};
const CONFIG_LOOKUPS: DisabledFeature = DisabledFeature {
    name: "config_lookups",
    effect: "the config gate cannot read defaults, so it refuses requests that leave a restricted config unset",
};
const FALLBACK_TOPICS: DisabledFeature = DisabledFeature {
    name: "fallback_topics",
    effect: "tickets cannot be written to fallback topics, so a lost object blocks its partition",
};
const RETENTION_CHECKS: DisabledFeature = DisabledFeature {
    name: "retention_checks",
    effect: "the retention of topics is not compared with that of stored objects, so a topic whose settings were never read \
             offloads to the reference store; without one, its large records wait for a configured login to work",
};
const REFUSAL_TOPIC: DisabledFeature = DisabledFeature {
    name: "refusal_topic",
    effect: "refusals are not written to refusals.topic",
};

/// Describes the lack of diverting. `is_final` tells whether retrying cannot help.
pub(crate) const fn diverting(is_final: bool) -> DisabledFeature {
    DisabledFeature {
        name: "diverting",
        effect: if is_final {
            "records cannot be written to side topics, so a batch with an oversized record fails"
        } else {
            "records cannot be written to side topics, so a batch with an oversized record is retried, and its partition waits"
        },
    }
}

/// Lists the features of this configuration that need the control plane, except [`diverting`],
/// which a reload can change.
pub(crate) fn dependent_features(config: &Config) -> Vec<DisabledFeature> {
    let mut features = vec![LEARNED_LIMITS, FAMILIES, CONFIG_LOOKUPS];
    if config.claim_check.is_some() {
        features.extend([FALLBACK_TOPICS, RETENTION_CHECKS]);
    }
    if config.refusals.topic.is_some() {
        features.push(REFUSAL_TOPIC);
    }
    features
}

impl Degradation {
    pub(crate) fn new(cause: DegradationCause, features: &[DisabledFeature]) -> Self {
        Self {
            cause,
            features_off: features.to_vec(),
            remedy: match cause {
                DegradationCause::NoLogin => "set cluster.admin.sasl and restart",
                DegradationCause::LoginFailed => "fix the failed login of cluster.admin.sasl",
                DegradationCause::AdminUnreachable => {
                    "check cluster.admin.bootstrap_servers, cluster.admin.tls and the listener that they refer to"
                }
            },
        }
    }
}

impl fmt::Display for Degradation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("these features are off without a control-plane login: ")?;
        for (index, DisabledFeature { name, effect }) in self.features_off.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{name} ({effect})")?;
        }
        write!(
            f,
            ". Rules and redeeming still work. To turn the features on, {}",
            self.remedy
        )
    }
}
