//! `sizegate divert …`: lists the records that `action: divert` moved to a side topic, and sends
//! them back.
//!
//! Invariant: only `redrive --apply` writes, and only to the topic that the operator names.

mod copy;
mod hidden_origins;
mod history;
mod limits;
mod list;
mod plan;
mod redrive;
mod selection;
mod side_topics;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde::Serialize;
use sizegate_advice::findings::Comparison;
use sizegate_cluster::{Cluster, TopicSelection};
use sizegate_policy::commands::Commands;

use self::selection::Selection;
use super::batches::Source;
use super::check::Format;
use super::claim::Common;
use super::output::{CommandOutput, show};
use super::{FAILED, USAGE, fail, fail_on_config_errors, with_cluster};

/// Arguments of `divert`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "\
Example:
  sizegate divert list logs -c sizegate.yaml

The side topics are those of the rules that divert the topic. If no rule does, the side topic is TOPIC.oversized.

Exit codes:
  0   No record is waiting
  1   Records are waiting, or are withheld and are not repeats
  2   The command could not be completed
  64  Invalid configuration or usage"
)]
pub(super) struct DivertArgs {
    #[command(subcommand)]
    command: DivertCommand,
}

#[derive(Debug, Subcommand)]
enum DivertCommand {
    /// Show the waiting records, their senders, their largest size and when they expire
    List(list::ListArgs),
    /// Send the diverted records that the current limits accept back to their topic
    Redrive(redrive::RedriveArgs),
}

pub(super) fn run(args: DivertArgs) -> ExitCode {
    match args.command {
        DivertCommand::List(args) => {
            // Without these thresholds, the memory of freed Fetch responses stays resident in
            // addition to the records.
            super::allocator::set_thresholds(&args.common.config);
            list::run(&args)
        }
        DivertCommand::Redrive(args) => redrive::run(&args),
    }
}

/// Loads the configuration, reads the cluster's settings, runs `query` and prints its output.
fn with_comparison<J: Serialize>(
    common: &Common,
    topics: &[String],
    selection: &Selection,
    query: impl AsyncFnOnce(&Comparison<'_>, &Source<'_>) -> Result<CommandOutput<J>, String>,
) -> ExitCode {
    let is_json = common.output == Format::Json;
    if let Err(error) = selection.scope.validate() {
        return fail(is_json, USAGE, &error);
    }
    let config = match common.config.load() {
        Ok(config) => config,
        Err(errors) => return fail_on_config_errors(is_json, &errors),
    };
    let output = with_cluster(&config, async |cluster: &Cluster, commands: &Commands| {
        let facts = cluster.survey(TopicSelection::All(topics), commands).await;
        let facts = facts.map_err(|error| format!("the cluster could not be read: {error}"))?;
        if let Some(topic) = facts.absent.first() {
            return Err(format!("there is no topic {topic}"));
        }
        let source = Source::new(cluster, commands, selection.scope.max_rate);
        query(&Comparison::new(&config, &facts)?, &source).await
    });
    match output {
        Ok(output) => show(common.output, &output),
        Err(error) => fail(is_json, FAILED, &error),
    }
}
