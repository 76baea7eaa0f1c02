//! Gets the answer to a question, from a configuration and its cluster or from a running proxy.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use sizegate_cluster::{Cluster, TopicSelection};
use sizegate_config::{AdminToken, Config, ConfigErrors};
use sizegate_net::http::{Get, Scheme, Server};
use sizegate_policy::Policy;
use sizegate_policy::explain::{ExplainInputs, Question, answer};
use sizegate_policy::findings::{ClusterFacts, Commands, Comparison};
use sizegate_protocol::text::printable;

use super::ExplainArgs;
use crate::cli::{FAILED, FINDINGS, FINE, USAGE, with_cluster};

/// The timeout of a request to a proxy.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of a proxy's answer.
const MAX_ANSWER_BYTES: usize = 16 << 20;

/// An answer in both output formats, with its exit code.
pub(super) struct Reply {
    pub text: String,
    pub json: Value,
    pub code: u8,
}

/// The reason why there is no answer.
pub(super) enum Failure {
    Config(ConfigErrors),
    /// An exit code and a message.
    Other(u8, String),
}

/// Answers a question from the source that the arguments name.
pub(super) fn ask(args: &ExplainArgs, question: &Question) -> Result<Reply, Failure> {
    match &args.proxy {
        Some(url) => ask_proxy(args, url, question),
        None => ask_cluster(args, question),
    }
}

fn ask_cluster(args: &ExplainArgs, question: &Question) -> Result<Reply, Failure> {
    let (config, facts) = read(args, &question.topic)?;
    if facts.absent.contains(&question.topic) {
        return Err(Failure::Other(
            FAILED,
            format!("the cluster has no topic {}", question.topic),
        ));
    }
    let comparison =
        Comparison::new(&config, &facts).map_err(|error| Failure::Other(USAGE, error))?;
    let batch_limit_of = |topic: &str| Some(comparison.topic(topic)?.batch_limit()?.0);
    let known = ExplainInputs {
        config: &config,
        policy: &comparison.policy,
        topic: facts.topic(&question.topic),
        brokers: &facts.brokers,
        batch_limit_of: &batch_limit_of,
        unseen: facts.unseen.clone(),
    };
    let found = answer(question, &known, &|topic| facts.topic(topic).cloned());
    let mut found = found.map_err(|error| Failure::Other(USAGE, error.to_string()))?;
    found.notes.extend(
        facts
            .omitted
            .iter()
            .map(|what| format!("Not checked: {what}.")),
    );
    if lacks_rules(&config, &comparison.policy) {
        found = found.without_rules();
    }
    let is_unread = batch_limit_of(&question.topic).is_none()
        && (facts.omitted.is_empty() || !facts.unseen.is_empty());
    Ok(Reply {
        text: if args.details {
            found.details()
        } else {
            found.summary()
        },
        code: exit_code(found.explanation.passes, is_unread),
        json: json!(found),
    })
}

/// Returns whether the command has neither a configuration file nor limits from the environment.
pub(super) fn lacks_rules(config: &Config, policy: &Policy) -> bool {
    config.origin.file.is_none() && !policy.is_governed()
}

const fn exit_code(passes: Option<bool>, is_unread: bool) -> u8 {
    match passes {
        Some(false) => FINDINGS,
        _ if is_unread => FAILED,
        _ => FINE,
    }
}

/// Loads the configuration, and reads the settings of a topic, its relatives and the brokers.
pub(super) fn read(args: &ExplainArgs, topic: &str) -> Result<(Config, ClusterFacts), Failure> {
    let config = args.config.load().map_err(Failure::Config)?;
    let facts = with_cluster(&config, async |cluster: &Cluster, commands: &Commands| {
        let mut topics = cluster
            .list_topics()
            .await
            .map_err(|error| error.to_string())?;
        if !args.set.is_empty() {
            // With `--set`, the topic may not exist yet.
            topics.push(topic.into());
        }
        let relatives = relatives(&config, &topics, topic);
        let survey = cluster
            .survey(TopicSelection::Named(&relatives), commands)
            .await;
        survey.map_err(|error| error.to_string())
    });
    let facts = facts.map_err(|error| {
        Failure::Other(FAILED, format!("the cluster could not be read: {error}"))
    })?;
    Ok((config, facts))
}

/// Returns the topic, its side topics, the main topics of its families, and all their direct and indirect members.
fn relatives(config: &Config, topics: &[Arc<str>], topic: &str) -> Vec<String> {
    let families = config.families.among(topics);
    let mut names = BTreeSet::from([topic.to_owned()]);
    let mains = families.of_member(topic);
    names.extend(mains.map(|family| family.main.to_string()));
    let mut open: Vec<String> = names.iter().cloned().collect();
    while let Some(main) = open.pop() {
        for member in families
            .of_main(&main)
            .iter()
            .flat_map(|family| &family.members)
        {
            if names.insert(member.topic.to_string()) {
                open.push(member.topic.to_string());
            }
        }
    }
    // A configuration that has been loaded always compiles.
    names.extend(
        Policy::compile(config)
            .iter()
            .flat_map(|policy| policy.side_topics(topic)),
    );
    names.into_iter().collect()
}

fn ask_proxy(args: &ExplainArgs, url: &str, question: &Question) -> Result<Reply, Failure> {
    let usage = |text: String| Failure::Other(USAGE, text);
    if url.contains('@') {
        return Err(usage(
            "--proxy: the address must not contain a user or password; use --token-file FILE"
                .to_owned(),
        ));
    }
    let (scheme, rest) = match url.split_once("://") {
        Some(("https", rest)) => (Scheme::Https, rest),
        Some(("http", rest)) => (Scheme::Http, rest),
        Some(_) => {
            return Err(usage(
                "--proxy: only http:// and https:// URLs are supported".to_owned(),
            ));
        }
        None => (Scheme::Http, url),
    };
    let token = args.token_file.as_deref().map(AdminToken::read).transpose();
    let token = token.map_err(|error| usage(format!("--token-file: {error}")))?;
    let request = Get {
        server: Server::Host(scheme, rest.split(['/', '#']).next().unwrap_or(rest)),
        path: if args.details {
            "/api/v1/explain?text=details"
        } else {
            "/api/v1/explain?text=summary"
        },
        token: token.as_ref().map(|token| &token.secret),
        idle_timeout: TIMEOUT,
        total_timeout: TIMEOUT,
        max_body_bytes: MAX_ANSWER_BYTES,
    };
    let failed =
        |text: &str| Failure::Other(FAILED, format!("{url}: {}", printable(text.as_bytes())));
    let response = request.post_blocking(json!(question).to_string());
    let response = response.map_err(|error| {
        failed(&format!(
            "{error}; --proxy needs the admin port, 9644 by default"
        ))
    })?;
    let mut json: Value = serde_json::from_str(&response.body).unwrap_or_default();
    let text = json
        .as_object_mut()
        .and_then(|fields| fields.shift_remove("text"));
    let text = match (
        response.status,
        &text,
        json.get("error").and_then(Value::as_str),
    ) {
        (200, Some(Value::String(text)), _) => text,
        (200, ..) => return Err(failed("this is not a sizegate of version 0.3.0 or later")),
        (401, ..) => {
            return Err(failed(
                "401 Unauthorized: pass the proxy's admin token with --token-file FILE",
            ));
        }
        (_, _, error) => return Err(failed(error.unwrap_or(&response.status_line))),
    };
    let is_unread = json
        .get("unseen")
        .and_then(Value::as_array)
        .is_some_and(|unseen| !unseen.is_empty());
    Ok(Reply {
        text: text
            .chars()
            .filter(|c| *c == '\n' || !c.is_control())
            .collect(),
        code: exit_code(json.get("passes").and_then(Value::as_bool), is_unread),
        json,
    })
}
