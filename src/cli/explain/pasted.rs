//! `sizegate explain --error`: diagnoses an error message and, with a cluster or a proxy, continues
//! to the complete answer.

use std::io::Read as _;

use serde::Deserialize;
use serde_json::{Value, json};
use sizegate_advice::explain::{
    By, Diagnosis, FailedWrite, NOT_RECOGNISED, Question, client_name, diagnose,
};
use sizegate_policy::Library;
use sizegate_protocol::text::paragraph;
use sizegate_protocol::vocabulary::{Action, is_topic_name};

use super::ExplainArgs;
use super::source::{self, Failure, Outcome, Reply};
use crate::cli::{FAILED, FINDINGS};

/// The most that `--error -` reads.
const MAX_INPUT_BYTES: u64 = 16 << 20;
const TRUNCATED: &str =
    "only the first 16 MiB of the input were read; select the error with grep or tail";

pub(super) fn run(args: &ExplainArgs, error: &str, given: &Question) -> Result<Reply, Failure> {
    let mut bytes = Vec::from(error);
    if error == "-" {
        bytes.clear();
        let read = std::io::stdin()
            .take(MAX_INPUT_BYTES + 1)
            .read_to_end(&mut bytes);
        read.map_err(|error| Failure::Other(FAILED, format!("standard input: {error}")))?;
    }
    let is_truncated = bytes.len() as u64 > MAX_INPUT_BYTES;
    let input = String::from_utf8_lossy(&bytes);
    let pasted = diagnose(&input, given);
    let latest = match &pasted {
        // The user who names no topic asks only about the text, unless that leaves the cause open.
        Some(known) if given.topic.is_empty() && !known.may_be_logged() => Ok(Latest::NotAsked),
        _ => latest_refusal(args, given, pasted.as_ref()),
    };
    let (latest, looked_up) = match latest {
        Err(failure) if pasted.is_none() => return Err(failure),
        Err(failure) => (Latest::NotAsked, Err(failure)),
        Ok(latest) => (latest, Ok(())),
    };
    let mut note = String::new();
    let mut is_looked_up = false;
    let mut diagnosis = match (pasted, latest) {
        (Some(known), Latest::Found(found)) if !known.may_be_logged() => {
            // The text names its own cause, which another refusal must not replace.
            if known.refused_by != found.refused_by {
                note = format!("\n{}", paragraph("Note: ", &found.verdict));
            }
            known
        }
        (_, Latest::Found(found)) => {
            is_looked_up = true;
            *found
        }
        (Some(mut known), Latest::Missing)
            if known.may_be_logged() && known.refused_by.is_none() =>
        {
            known.verdict = format!(
                "The message does not say who refused the record, and this proxy remembers no refusal of such a client for {}. \
                 The search included the replicas in its admin.peers that answered.",
                known.question.topic
            );
            known
        }
        (Some(mut known), Latest::NotAsked)
            if known.may_be_logged() && known.refused_by.is_none() =>
        {
            known.verdict += " To find the refusal, add the topic and --proxy, or explain the line from sizegate's log.";
            known
        }
        (Some(known), _) => known,
        (None, _) => {
            let reason = if is_truncated {
                TRUNCATED
            } else {
                NOT_RECOGNISED
            };
            return Err(Failure::Other(FAILED, reason.to_owned()));
        }
    };
    let looked_up = looked_up.and_then(|()| name_failed_write(args, &mut diagnosis));
    if is_truncated {
        eprintln!("sizegate: {TRUNCATED}");
    }
    let has_cluster = args.proxy.is_some()
        || args.config.config.is_some()
        || args.config.bootstrap_servers.is_some();
    let next_step = diagnosis.next_step(has_cluster);
    let reply = looked_up.and_then(|()| {
        if !has_cluster {
            return Ok(None);
        }
        let diagnose_with = |facts: &Question| {
            let own = diagnose(&input, facts);
            if is_looked_up && let Latest::Found(found) = latest_refusal(args, facts, own.as_ref())?
            {
                return Ok(Some(*found));
            }
            Ok(own)
        };
        diagnosis.follow_up(given, diagnose_with, |question| {
            let reply = source::ask(args, question)?;
            let passes = reply.outcome.passes;
            Ok((reply, passes))
        })
    });
    let (text, mut json, code) = match reply {
        Ok(None) => (diagnosis.text(), json!({}), FINDINGS),
        Ok(Some(reply)) => {
            // The answer knows the topic and its rule, so it decides whether to advise diverting.
            diagnosis.safest = None;
            // Otherwise, the settings have changed since, or the error depends on something that
            // the question lacks.
            let is_reproduced = reply.code == FINDINGS
                && diagnosis.refused_by.map(By::label) == reply.outcome.refused_by.as_deref();
            // The message may not show that its topic offloads, in which case its own advice would
            // be wrong.
            let is_superseded = diagnosis.question.producer.refused_batch_bytes.is_some()
                && reply.outcome.action.as_deref() == Some(Action::Offload.label());
            let start = if is_reproduced || is_superseded {
                diagnosis.headline() + "\nWith the current settings:\n"
            } else {
                if !args.offline {
                    diagnosis.withdraw_changes();
                }
                diagnosis.text()
                    + "\nKeep any limit that has been raised since. With the current settings:\n"
            };
            (start + &reply.text, reply.json, FINDINGS)
        }
        Err(Failure::Other(code, error)) => {
            eprintln!("sizegate: {error}");
            (diagnosis.text(), json!({ "error": error }), code)
        }
        Err(failure) => return Err(failure),
    };
    if let Value::Object(fields) = &mut json {
        fields.insert("diagnosis".to_owned(), json!(diagnosis));
    }
    let text = text + &note + &next_step;
    Ok(Reply {
        text,
        json,
        code,
        outcome: Outcome::default(),
    })
}

/// The parts of `/api/v1/status?peers=1` that list failed writes.
#[derive(Deserialize)]
struct Status {
    replicas: Vec<Replica>,
}

#[derive(Deserialize)]
struct Replica {
    /// `None` if the replica did not answer.
    failures: Option<Vec<FailedWrite>>,
}

/// Asks the proxy whether a failed write of any replica can have caused the error.
fn name_failed_write(args: &ExplainArgs, diagnosis: &mut Diagnosis) -> Result<(), Failure> {
    let Some(url) = &args.proxy else {
        return Ok(());
    };
    if !diagnosis.may_be_failed_write() {
        return Ok(());
    }
    let status = source::request(args, url, "/api/v1/status?peers=1", None)?;
    let status = Status::deserialize(status).map_err(|error| {
        Failure::Other(FAILED, format!("{url}: the status is malformed: {error}"))
    })?;
    let writes = status.replicas.into_iter().filter_map(|it| it.failures);
    diagnosis.name_failed_write(&Vec::from_iter(writes.flatten()));
    Ok(())
}

/// The result of asking the proxy for a topic's latest refusal.
enum Latest {
    NotAsked,
    Missing,
    Found(Box<Diagnosis>),
}

/// The answer of `/api/v1/refusals`.
#[derive(Deserialize)]
struct Remembered {
    refusals: Vec<RememberedRefusal>,
}

#[derive(Deserialize)]
struct RememberedRefusal {
    at: String,
    address: String,
    client_id: String,
    software: Option<String>,
    principal: Option<String>,
    /// The refusal's message. Its suffix has fields that the response does not list separately.
    text: String,
}

/// Diagnoses the latest refusal that any replica remembers for the topic and for the library that
/// wrote the pasted text.
fn latest_refusal(
    args: &ExplainArgs,
    given: &Question,
    pasted: Option<&Diagnosis>,
) -> Result<Latest, Failure> {
    let asked = pasted.map_or(given, |pasted| &pasted.question);
    let topic = &asked.topic;
    let Some(url) = &args.proxy else {
        return Ok(Latest::NotAsked);
    };
    if !is_topic_name(topic) {
        return Ok(Latest::NotAsked);
    }
    let list = source::request(
        args,
        url,
        &format!("/api/v1/refusals?topic={topic}&peers=1"),
        None,
    )?;
    let Remembered { refusals } = Remembered::deserialize(list).map_err(|error| {
        Failure::Other(
            FAILED,
            format!("{url}: the list of refusals is malformed: {error}"),
        )
    })?;
    let read = |refusal: &RememberedRefusal, is_same_library: Option<bool>| {
        let clean = |text: &String| text.replace(char::is_control, "");
        let client_id = Some(clean(&refusal.client_id))
            .filter(|id| given.client_id.as_ref().is_none_or(|given| given == id))?;
        let software = refusal
            .software
            .as_ref()
            .map(clean)
            .filter(|software| !software.is_empty());
        if pasted.and_then(|pasted| pasted.is_from(&client_id, software.as_deref()))
            != is_same_library
        {
            return None;
        }
        let recorded = client_name(&client_id, software.as_deref());
        // The text can name a program, such as a log shipper, that the proxy knows only by its
        // library.
        let is_program = recorded.is_some_and(|name| Library::from_label(name).is_none());
        let named = if given.client.is_some() || !is_program {
            asked.client.clone()
        } else {
            None
        };
        let question = Question {
            client: named.or(recorded.map(str::to_owned)),
            client_id: Some(client_id.clone()),
            ..Question::default()
        };
        let text = clean(&refusal.text);
        let mut found = diagnose(&text, &question).filter(|found| found.refused_by.is_some())?;
        // The user's sizes replace only a bound.
        if found.lacks_exact_size() && given.value_bytes.is_some() {
            let sized = Question {
                client: question.client,
                client_id: question.client_id,
                ..given.clone()
            };
            found = diagnose(&text, &sized)?;
        }
        let producer = &mut found.question.producer;
        producer.principal = refusal.principal.as_ref().map(clean);
        producer.software = software;
        found.verdict = format!(
            "The latest refusal for {topic} was at {} from {}, for client {client_id}; check that it is yours. {}",
            clean(&refusal.at),
            clean(&refusal.address),
            found.verdict
        );
        Some(Box::new(found))
    };
    // A client of an unknown library may have written any text.
    let latest = [Some(true), None]
        .into_iter()
        .find_map(|is_same| refusals.iter().find_map(|refusal| read(refusal, is_same)));
    Ok(latest.map_or(Latest::Missing, Latest::Found))
}
