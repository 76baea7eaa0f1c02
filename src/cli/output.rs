//! The output and exit codes of the `claim` and `divert` commands.

use std::process::ExitCode;

use serde::{Serialize, Serializer};
use serde_json::Value;
use sizegate_cluster::ReadError;
use sizegate_policy::commands::Commands;

use super::check::Format;
use super::{FAILED, FINDINGS, FINE, print, print_with};

/// A command's output in both formats, and its exit code.
pub(super) struct CommandOutput<J = Value> {
    pub text: String,
    pub json: J,
    pub exit: u8,
}

/// A record that a command lists.
pub(super) trait ToJson {
    /// Describes the record, without its key or value.
    fn to_json(&self) -> Value;
}

/// A JSON object with a list of records. Each is converted only while it is printed, because its
/// JSON takes ten times its memory.
#[derive(Serialize)]
#[serde(bound = "R: ToJson")]
pub(super) struct WithRecords<R> {
    #[serde(flatten)]
    pub summary: Value,
    #[serde(serialize_with = "each_as_json")]
    pub records: Vec<R>,
}

fn each_as_json<R: ToJson, S: Serializer>(records: &[R], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(records.iter().map(R::to_json))
}

/// Prints the output and returns its exit code.
pub(super) fn show(output: Format, outcome: &CommandOutput<impl Serialize>) -> ExitCode {
    match output {
        Format::Table => print(&outcome.text),
        Format::Json => print_with(|out| {
            serde_json::to_writer_pretty(&mut *out, &outcome.json)?;
            writeln!(out)
        }),
    }
    ExitCode::from(outcome.exit)
}

/// Describes a read error, including the missing ACL if there is one.
pub(super) fn read_error(error: &ReadError, commands: &Commands) -> String {
    match error {
        ReadError::Forbidden(topic) => {
            let topic = sizegate_policy::commands::AclResource::Topic(topic);
            format!(
                "{error}. Grant: {}",
                commands.allow(&["Describe", "Read"], topic)
            )
        }
        error => error.to_string(),
    }
}

/// Returns the exit code for a result. An incomplete result takes precedence over findings.
pub(super) const fn exit_code(has_findings: bool, is_incomplete: bool) -> u8 {
    match (has_findings, is_incomplete) {
        (_, true) => FAILED,
        (true, false) => FINDINGS,
        (false, false) => FINE,
    }
}
