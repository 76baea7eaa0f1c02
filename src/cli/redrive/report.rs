//! Reports the outcomes of a redrive as text and as JSON.

use serde_json::{Value, json};
use sizegate_protocol::text::{counted, grouped, row, shell_command, table};

use super::withheld::{Omitted, Withheld};
use crate::cli::output::{CommandOutput, ToJson, WithRecords, exit_code};

/// The maximum number of lines in one list of the text output. The JSON output is complete.
const MAX_SHOWN: usize = 20;

/// The outcome for one record.
pub(in crate::cli) enum RedriveOutcome {
    /// The record had already been redriven.
    AlreadyRedriven,
    /// `--apply` would redrive the record.
    Ready,
    /// This run redrove the record.
    Redriven,
    /// The record's value was erased.
    Erased,
    /// The record's transaction was aborted.
    Aborted,
    /// The record is sent only on request.
    Withheld(Withheld),
    /// The record cannot be redriven, for this reason.
    Impossible(String),
}

impl RedriveOutcome {
    const fn label(&self) -> &'static str {
        match self {
            Self::AlreadyRedriven => "back_before",
            Self::Ready => "ready",
            Self::Redriven => "back",
            Self::Erased => "erased",
            Self::Aborted => "aborted",
            Self::Withheld(_) => "withheld",
            Self::Impossible(_) => "not",
        }
    }

    const fn withheld(&self) -> Option<Withheld> {
        match self {
            Self::Withheld(reason) => Some(*reason),
            _ => None,
        }
    }
}

/// A record that waits in another topic to be redriven.
pub(in crate::cli) trait Redrivable: ToJson {
    /// The command that has `redrive` as a subcommand.
    const COMMAND: &str;
    /// The heading for the records that cannot be redriven.
    const IMPOSSIBLE: &str;

    /// Describes why the record cannot be redriven, with a final line break.
    fn describe_obstacle(&self, why: &str) -> String;
}

impl<R: ToJson> ToJson for (R, RedriveOutcome) {
    fn to_json(&self) -> Value {
        let mut record = self.0.to_json();
        let outcome = &self.1;
        if let Value::Object(fields) = &mut record {
            fields.insert("fate".to_owned(), json!(outcome.label()));
            let reason = outcome.withheld().map(Withheld::label);
            fields.insert("withheld".to_owned(), json!(reason));
            if let RedriveOutcome::Impossible(why) = outcome {
                fields.insert("why".to_owned(), json!(why));
            }
        }
        record
    }
}

/// Joins the first entries of a list, and counts the others.
pub(in crate::cli) fn abridged(mut entries: impl Iterator<Item = String>) -> String {
    let shown: String = entries.by_ref().take(MAX_SHOWN).collect();
    match entries.count() as u64 {
        0 => shown,
        more => format!(
            "{shown}and {} more; --output json lists all\n",
            grouped(more)
        ),
    }
}

/// Reports the outcomes of a run. `arguments` are its flags other than `--apply`, each after a
/// space.
pub(in crate::cli) fn report<R: Redrivable>(
    topic: &str,
    is_applied: bool,
    outcomes: Vec<(R, RedriveOutcome)>,
    unselected: usize,
    arguments: &str,
) -> CommandOutput<WithRecords<(R, RedriveOutcome)>> {
    let count = |label| {
        outcomes
            .iter()
            .filter(|(_, outcome)| outcome.label() == label)
            .count() as u64
    };
    let [before, ready, back, not, erased] =
        ["back_before", "ready", "back", "not", "erased"].map(count);
    let withheld = outcomes
        .iter()
        .filter_map(|(_, outcome)| outcome.withheld());
    let omitted = Omitted::new(withheld, unselected);
    let mut text = table(&[
        row([
            "RECORDS",
            "ALREADY REDRIVEN",
            "READY",
            "REDRIVEN",
            "WITHHELD",
            R::IMPOSSIBLE,
        ]),
        [
            outcomes.len() as u64,
            before,
            ready,
            back,
            omitted.withheld(),
            not,
        ]
        .map(grouped)
        .to_vec(),
    ]);
    text += &abridged(
        outcomes
            .iter()
            .filter_map(|(record, outcome)| match outcome {
                RedriveOutcome::Impossible(why) => Some(record.describe_obstacle(why)),
                _ => None,
            }),
    );
    text += &omitted.text();
    if erased > 0 {
        text += &format!(
            "Skipped {} with an erased value.\n",
            counted(erased, "record")
        );
    }
    if let aborted @ 1.. = count("aborted") {
        text += &format!(
            "Skipped {} of aborted transactions.\n",
            counted(aborted, "record")
        );
    }
    if ready > 0 {
        let command = R::COMMAND;
        text += "\nDry run: nothing was changed. To redrive the records, run:\n";
        text += &shell_command(
            "  ",
            &format!("sizegate {command} redrive {topic} --apply{arguments}"),
        );
    }
    CommandOutput {
        text,
        json: WithRecords {
            summary: omitted.add_to(json!({
                "topic": topic,
                "applied": is_applied,
                "back_before": before,
                "ready": ready,
                "back": back,
                "not": not,
                "erased": erased,
            })),
            records: outcomes,
        },
        exit: exit_code(not > 0 || ready > 0 || omitted.needs_decision(), false),
    }
}
