//! `sizegate explain TOPIC --set KEY=VALUE`: predicts the verdict on a request that sets these
//! topic configs.

use std::process::ExitCode;

use serde_json::json;
use sizegate_cluster::{Cluster, Validation};
use sizegate_config::Config;
use sizegate_policy::commands::Commands;
use sizegate_policy::config_gate::{Entry, RetentionKey, Review, governs_retention};
use sizegate_policy::facts::{ClusterFacts, UnreadFact};
use sizegate_policy::topic_config::ConfigOp;
use sizegate_policy::{ClientRules, ConfigChange, ConfigRequestKind, GovernedKey, Policy};
use sizegate_protocol::vocabulary::{
    MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES, RETENTION_MS, SEGMENT_BYTES, SEGMENT_MS,
};

use super::ExplainArgs;
use super::source::{self, Failure};
use crate::cli::check::Format;
use crate::cli::{FAILED, FINDINGS, FINE, USAGE, print, with_cluster};

/// The requested changes by config name.
type Ops = Vec<(String, ConfigOp)>;

/// Parses `KEY=VALUE` arguments. An empty value deletes the config.
fn ops(set: &[String]) -> Result<Ops, String> {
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
        Ok((key.to_owned(), op))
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
pub(super) fn run(args: &ExplainArgs) -> Result<ExitCode, Failure> {
    let ops = ops(&args.set).map_err(|error| Failure::Other(USAGE, error))?;
    let topic = &*args.topic;
    let output = args.output;
    let (config, facts) = &source::read(args, topic)?;
    let is_new = facts.absent.iter().any(|absent| absent == topic);
    let change = ConfigChange {
        name: topic.into(),
        is_broker: false,
        kind: if is_new {
            ConfigRequestKind::Create
        } else {
            ConfigRequestKind::Change
        },
        ops: ops
            .iter()
            .filter_map(|(key, op)| Some((GovernedKey::from_label(key)?, op.clone())))
            .collect(),
    };
    let retention_ops: Vec<_> = ops
        .iter()
        .filter_map(|(key, op)| Some((RetentionKey::from_label(key)?, op.clone())))
        .collect();
    let policy = compile(config, facts, &change).map_err(|error| Failure::Other(FAILED, error))?;
    let mut outcome = judge(
        &policy,
        facts,
        Entry {
            change,
            underneath: None,
            retention_ops,
        },
    );
    let by_broker = match ops.iter().find_map(|(key, op)| invalid_value(key, op)) {
        None if outcome.verdict != Outcome::Refused => ask_broker(args, config, &ops, is_new),
        known => Ok(known),
    };
    if let Ok(Some(text)) = by_broker.clone() {
        outcome = ConfigVerdict {
            verdict: Outcome::Refused,
            text: Some(text),
        };
    }
    let with_grant = |unseen: &UnreadFact| match &unseen.grant {
        Some(grant) => format!("{}. Grant: {grant}", unseen.what),
        None => unseen.what.clone(),
    };
    let unseen = Vec::from_iter(facts.unseen.iter().map(with_grant));
    let mut gaps: Vec<&str> = unseen
        .iter()
        .chain(&facts.omitted)
        .chain(by_broker.as_ref().err())
        .map(String::as_str)
        .collect();
    if source::lacks_rules(config, &policy) {
        gaps.push(
            "no configuration was loaded, so sizegate's rules were not checked; add --config FILE",
        );
    }
    let governs_retention = governs_retention(&policy, topic);
    let ungoverned: Vec<&str> = ops
        .iter()
        .map(|(key, _)| key.as_str())
        .filter(|key| GovernedKey::from_label(key).is_none())
        .filter(|key| !governs_retention || RetentionKey::from_label(key).is_none())
        .collect();
    match output {
        Format::Json => print(&format!(
            "{:#}\n",
            json!({
                "topic": topic,
                "creates": is_new,
                "verdict": outcome.verdict.label(),
                "text": outcome.text,
                "not_governed": ungoverned,
                "incomplete": gaps,
            })
        )),
        Format::Table => {
            let mut text = match &outcome.text {
                Some(text) => format!("{}: {text}\n", outcome.verdict.label()),
                None if gaps.is_empty() => {
                    "passes: the change violates no rule or family.\n".to_owned()
                }
                None => "passes: the change violates no known rule or family.\n".to_owned(),
            };
            text.extend(gaps.iter().map(|gap| format!("incomplete: {gap}\n")));
            if !ungoverned.is_empty() {
                text.push_str(&format!(
                    "not checked by sizegate for this topic: {}\n",
                    ungoverned.join(", ")
                ));
            }
            print(&text);
        }
    }
    Ok(ExitCode::from(if outcome.verdict == Outcome::Refused {
        FINDINGS
    } else {
        FINE
    }))
}

/// Has the broker validate the change without making it. Returns its objection, or fails with the
/// reason why it was not asked.
fn ask_broker(
    args: &ExplainArgs,
    config: &Config,
    ops: &Ops,
    is_new: bool,
) -> Result<Option<String>, String> {
    let unchecked =
        |reason: &str| format!("the broker has not checked the names and values ({reason})");
    if args.offline {
        return Err(unchecked("--offline"));
    }
    let configs = ops.iter().map(|(key, op)| match op {
        ConfigOp::Set(value) => (&**key, Some(&**value)),
        _ => (&**key, None),
    });
    let configs: Vec<_> = configs.collect();
    let answer = with_cluster(config, async |cluster: &Cluster, _: &Commands| {
        cluster
            .validate_topic_configs(&args.topic, &configs, is_new)
            .await
            .map_err(|error| error.to_string())
    });
    match answer.map_err(|error| unchecked(&error))? {
        Validation::Unknown(failure) if failure.is_forbidden => {
            let operation = if is_new { "Create" } else { "AlterConfigs" };
            Err(unchecked(&format!(
                "that needs the {operation} permission on topic {}",
                args.topic
            )))
        }
        Validation::Unknown(failure) => Err(unchecked(&failure.why)),
        Validation::Refused(failure) => {
            Ok(Some(format!("the broker would answer {}", failure.why)))
        }
        Validation::Accepted => Ok(None),
    }
}

/// Returns the reason why the broker would refuse the value of a size or retention config
/// (`LogConfig`).
fn invalid_value(key: &str, op: &ConfigOp) -> Option<String> {
    let ConfigOp::Set(value) = op else {
        return None;
    };
    let int = i64::from(i32::MAX);
    let range = match key {
        MAX_MESSAGE_BYTES => 0..=int,
        MAX_DECOMPRESSED_MESSAGE_BYTES | SEGMENT_BYTES => 1..=int,
        RETENTION_MS => -1..=i64::MAX,
        SEGMENT_MS => 1..=i64::MAX,
        _ => return None,
    };
    if value
        .trim()
        .parse()
        .is_ok_and(|number| range.contains(&number))
    {
        return None;
    }
    let plain = sizegate_config::parse_size(value)
        .ok()
        .filter(|bytes| key.ends_with(".bytes") && *bytes <= int.unsigned_abs());
    let hint = plain.map_or_default(|bytes| format!(" Write {key}={bytes}."));
    Some(format!(
        "the broker would answer INVALID_CONFIG (40): {key} must be a plain number from {} to {}.{hint}",
        range.start(),
        range.end()
    ))
}

/// Compiles the policy with the families that would exist after the change.
fn compile(config: &Config, facts: &ClusterFacts, change: &ConfigChange) -> Result<Policy, String> {
    let policy = Policy::compile(config)?;
    let topics = facts.topics.iter().map(|topic| &topic.name);
    Ok(policy
        .with_families_among(topics.chain([&change.name]))
        .unwrap_or(policy))
}

/// Returns the verdict of the `config` gate on a request with this one entry.
fn judge(policy: &Policy, facts: &ClusterFacts, entry: Entry) -> ConfigVerdict {
    let review = Review {
        policy,
        related: policy,
        client: &ClientRules::default(),
        cluster: Some(facts),
        entries: &[(0, entry)].into(),
        next_id: &String::new,
    };
    let objection = review.find().0.remove(&0);
    ConfigVerdict {
        verdict: match &objection {
            None => Outcome::Passes,
            Some(objection) if objection.rejects() => Outcome::Refused,
            Some(_) => Outcome::Observed,
        },
        // No real request was refused, so there is no refusal id.
        text: objection.map(|it| it.refusal.text.replace(" id=]", "]")),
    }
}
