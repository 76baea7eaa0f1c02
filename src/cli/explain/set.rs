//! `sizegate explain TOPIC --set KEY=VALUE`: predicts the verdict on a request that sets these topic configs.

use std::process::ExitCode;

use serde_json::json;
use sizegate_config::Config;
use sizegate_policy::families::opening;
use sizegate_policy::families::opening::TopicChange;
use sizegate_policy::findings::ClusterFacts;
use sizegate_policy::topic_config::ConfigOp;
use sizegate_policy::{
    ConfigChange, ConfigRequestKind, Enforcement, GovernedKey, Policy, Refusal, findings,
    topic_config,
};
use sizegate_protocol::vocabulary::Action;

use crate::cli::check::Format;
use crate::cli::{FAILED, FINDINGS, FINE, print};

/// The requested changes by config name. A config that is not governed has no operation.
pub(super) type Ops = Vec<(String, Option<(GovernedKey, ConfigOp)>)>;

/// Parses `KEY=VALUE` arguments. An empty value deletes the config.
pub(super) fn ops(set: &[String]) -> Result<Ops, String> {
    let one = |text: &String| {
        let (key, value) = text
            .split_once('=')
            .filter(|(key, _)| !key.is_empty())
            .ok_or_else(|| {
                format!("--set {text} is not KEY=VALUE, such as max.message.bytes=2000000")
            })?;
        let op = match value {
            "" => ConfigOp::Delete,
            value => ConfigOp::Set(value.to_owned()),
        };
        let governed = GovernedKey::from_label(key).map(|key| (key, op));
        Ok((key.to_owned(), governed))
    };
    set.iter().map(one).collect()
}

/// The predicted verdict.
struct ConfigVerdict {
    verdict: Outcome,
    /// The refusal's text, unless the change passes.
    text: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Passes,
    Refused,
    Observed,
}

impl Outcome {
    const fn label(self) -> &'static str {
        match self {
            Self::Passes => "passes",
            Self::Refused => "refused",
            Self::Observed => "observed",
        }
    }
}

/// Evaluates the change and prints the verdict.
pub(super) fn run(
    config: &Config,
    facts: &ClusterFacts,
    topic: &str,
    ops: Ops,
    output: Format,
) -> ExitCode {
    let is_new = facts.absent.iter().any(|absent| absent == topic);
    let ungoverned: Vec<&str> = ops
        .iter()
        .filter(|(_, governed)| governed.is_none())
        .map(|(key, _)| key.as_str())
        .collect();
    let change = ConfigChange {
        name: topic.into(),
        is_broker: false,
        manner: if is_new {
            ConfigRequestKind::Create
        } else {
            ConfigRequestKind::Change
        },
        ops: ops
            .iter()
            .filter_map(|(_, governed)| governed.clone())
            .collect(),
    };
    let outcome = match judge(config, facts, &change) {
        Ok(outcome) => outcome,
        Err(error) => {
            eprintln!("sizegate: {error}");
            return ExitCode::from(FAILED);
        }
    };
    match output {
        Format::Json => print(&format!(
            "{:#}\n",
            json!({
                "topic": topic,
                "creates": is_new,
                "verdict": outcome.verdict.label(),
                "text": outcome.text,
                "not_governed": ungoverned,
            })
        )),
        Format::Table => {
            let mut text = match &outcome.text {
                Some(text) => format!("{}: {text}\n", outcome.verdict.label()),
                None => "passes: no rule and no family is against it.\n".to_owned(),
            };
            if !ungoverned.is_empty() {
                text.push_str(&format!(
                    "not governed by anything: {}\n",
                    ungoverned.join(", ")
                ));
            }
            print(&text);
        }
    }
    ExitCode::from(if outcome.verdict == Outcome::Refused {
        FINDINGS
    } else {
        FINE
    })
}

fn judge(
    config: &Config,
    facts: &ClusterFacts,
    change: &ConfigChange,
) -> Result<ConfigVerdict, String> {
    let policy = Policy::compile(config)?;
    let topics = facts.topics.iter().map(|topic| &topic.name);
    let policy = policy
        .with_families_among(topics.chain([&change.name]))
        .unwrap_or(policy);
    let rule = policy.rule_for(&change.name);
    let observes = policy.observes() || rule.is_some_and(|rule| rule.action == Action::Observe);
    let enforcement = if observes {
        Enforcement::Observed
    } else {
        Enforcement::Refused
    };
    let known = findings::governed::configs_before_change(change, facts);
    let refusal = rule.and_then(|rule| {
        let breaches = topic_config::breaches(change, rule.topic_config.as_ref()?, Some(&known));
        topic_config::refusal(String::new(), enforcement, change, &breaches, rule)
    });
    if let Some(refusal) = refusal {
        return Ok(outcome(observes, &refusal));
    }
    let steps: Vec<TopicChange> = findings::governed::topic_change(change, facts)
        .filter(|_| policy.names_families())
        .into_iter()
        .collect();
    let in_force = |topic: &str| facts.topic(topic).map(findings::governed::in_force);
    let verdict = opening::judge(&policy, &steps, &in_force);
    let headroom = policy.families().headroom_bytes();
    for (found, is_warning) in [(&verdict.refused, false), (&verdict.warned, true)] {
        for (at, opened) in found {
            let Some(step) = steps.get(*at) else { continue };
            let is_observed = observes || is_warning;
            let enforcement = if is_observed {
                Enforcement::Observed
            } else {
                Enforcement::Refused
            };
            let refusal =
                opening::refusal(String::new(), enforcement, change, step, opened, headroom);
            if let Some(refusal) = refusal {
                return Ok(outcome(is_observed, &refusal));
            }
        }
    }
    Ok(ConfigVerdict {
        verdict: Outcome::Passes,
        text: None,
    })
}

fn outcome(is_observed: bool, refusal: &Refusal) -> ConfigVerdict {
    // No real request was refused, so there is no refusal id.
    let text = refusal.text.replace(" id=]", "]");
    ConfigVerdict {
        verdict: if is_observed {
            Outcome::Observed
        } else {
            Outcome::Refused
        },
        text: Some(text),
    }
}
