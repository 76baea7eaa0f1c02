//! `sizegate claim …`: inspects and maintains the claim check's store and tickets, and estimates its cost. Each
//! subcommand has its own module.
//!
//! Invariant: only `redrive --apply` and `gc --apply` change topics or stored values. `doctor` writes trial objects and
//! deletes them again.

mod audit;
mod capacity;
mod doctor;
mod doubt;
mod fallback;
mod gc;
mod orphans;
mod progress;
mod redrive;
mod references;
mod retention;
mod samples;
mod sources;
mod tickets;
mod verify;

use std::process::ExitCode;

pub(super) use audit::audit;
use clap::{Args, Subcommand};
use serde_json::Value;
use sizegate_cluster::{Cluster, ReadError, TopicReader};
use sizegate_config::{ClaimCheck, Config};
use sizegate_policy::findings::Commands;
use sizegate_store::Store;
use sizegate_ticket::{Keys, Namespace};

use super::check::Format;
use super::{ConfigArgs, FAILED, FINDINGS, FINE, USAGE, open_store, print};

/// Arguments of `claim`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "\
Example:
  sizegate claim doctor -c sizegate.yaml

To generate a secret for claim_check.keys, run `openssl rand -base64 32`.

Exit codes:
  0   Success
  1   Problems were found
  2   The command could not be completed
  64  Invalid configuration or usage"
)]
pub struct ClaimArgs {
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: ClaimCommand,
}

/// The subcommands of `claim`.
#[derive(Debug, Subcommand)]
pub enum ClaimCommand {
    /// Test the object store, and check topics, keys and retention
    Doctor(doctor::DoctorArgs),
    /// Show a record's ticket, its signing key and the state of its object
    Inspect(tickets::InspectArgs),
    /// Write a record's original value to standard output or a file
    Redeem(tickets::RedeemArgs),
    /// Verify the existence, size and checksum of every ticket's object
    Verify(verify::VerifyArgs),
    /// List objects that no ticket references
    Orphans(orphans::OrphansArgs),
    /// Move unreferenced objects to the trash, and delete expired trash
    Gc(gc::GcArgs),
    /// List the records in fallback topics and why they are there
    Fallback(fallback::FallbackArgs),
    /// Republish records from a fallback topic after their objects are restored
    Redrive(redrive::RedriveArgs),
    /// Check that objects are retained longer than their tickets
    RetentionCheck(retention::RetentionArgs),
    /// Estimate storage and cost with and without the claim check
    Capacity(capacity::CapacityArgs),
}

/// The arguments shared by the subcommands that access the store or the cluster.
#[derive(Debug, Args)]
pub struct Common {
    /// The configuration arguments.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Output format
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = Format::Table)]
    pub output: Format,
}

/// Runs a `claim` subcommand.
pub fn run(args: ClaimArgs) -> ExitCode {
    match args.command {
        ClaimCommand::Doctor(args) => doctor::run(&args),
        ClaimCommand::Inspect(args) => tickets::inspect(&args),
        ClaimCommand::Redeem(args) => tickets::redeem(&args),
        ClaimCommand::Verify(args) => verify::run(&args),
        ClaimCommand::Orphans(args) => orphans::run(&args),
        ClaimCommand::Gc(args) => gc::run(&args),
        ClaimCommand::Fallback(args) => fallback::run(&args),
        ClaimCommand::Redrive(args) => redrive::run(&args),
        ClaimCommand::RetentionCheck(args) => retention::run(&args),
        ClaimCommand::Capacity(args) => capacity::run(&args),
    }
}

/// A command's output in both formats, and its exit code.
struct CommandOutput {
    text: String,
    json: Value,
    exit: u8,
}

/// The configured claim check, with its store opened and its keys loaded.
struct ClaimContext<'a> {
    config: &'a Config,
    claim: &'a ClaimCheck,
    store: Store,
    keys: Keys,
}

impl ClaimContext<'_> {
    /// Returns the store namespace of the cluster that `reader` is connected to.
    fn namespace(&self, reader: &TopicReader) -> Result<Namespace, String> {
        let cluster = reader.cluster_id();
        let cluster = cluster
            .ok_or("the cluster does not report its id, which is needed to build object keys")?;
        Ok(Namespace::new(&self.claim.store.to_string(), cluster))
    }
}

/// Asks the cluster for its id and returns its namespace in a store.
async fn cluster_namespace(store: &str, cluster: &Cluster) -> Result<Namespace, String> {
    let id = cluster.read_cluster_id().await;
    let id = id.map_err(|error| format!("the cluster could not be read: {error}"))?;
    let id =
        id.ok_or("the cluster does not report its id, which is needed to build object keys")?;
    Ok(Namespace::new(store, &id))
}

/// Loads the configuration, opens the store, runs `query` and prints its output.
fn with_context(
    common: &Common,
    query: impl AsyncFnOnce(&ClaimContext<'_>, &Cluster, &Commands) -> Result<CommandOutput, String>,
) -> ExitCode {
    let is_json = common.output == Format::Json;
    let config = match common.config.load() {
        Ok(config) => config,
        Err(errors) => return super::fail_on_config_errors(is_json, &errors),
    };
    let Some(claim) = &config.claim_check else {
        let error = "the configuration has no claim_check section; add one with the object store and the signing keys";
        return super::fail(is_json, USAGE, error);
    };
    let keys = match claim.signing_keys() {
        Ok(keys) => keys,
        Err(error) => return super::fail(is_json, USAGE, &format!("claim_check.keys: {error}")),
    };
    let store = match open_store(claim) {
        Ok(store) => store,
        Err(error) => return super::fail(is_json, FAILED, &format!("claim_check.store: {error}")),
    };
    let context = ClaimContext {
        config: &config,
        claim,
        store,
        keys,
    };
    let found = super::with_cluster(&config, async |cluster: &Cluster, commands: &Commands| {
        query(&context, cluster, commands).await
    });
    match found {
        Ok(outcome) => show(common.output, &outcome),
        Err(error) => super::fail(is_json, FAILED, &error),
    }
}

fn show(output: Format, outcome: &CommandOutput) -> ExitCode {
    match output {
        Format::Table => print(&outcome.text),
        Format::Json => print(&format!("{:#}\n", outcome.json)),
    }
    ExitCode::from(outcome.exit)
}

/// Describes a read error, including the missing ACL if there is one.
fn read_error(error: &ReadError, commands: &Commands) -> String {
    match error {
        ReadError::Forbidden(topic) => {
            let topic = sizegate_policy::findings::AclResource::Topic(topic);
            format!(
                "{error}. Grant: {}",
                commands.allow(&["Describe", "Read"], topic)
            )
        }
        error => error.to_string(),
    }
}

/// Returns the exit code for a result. An incomplete result takes precedence over findings.
const fn exit_code(has_findings: bool, is_incomplete: bool) -> u8 {
    match (has_findings, is_incomplete) {
        (_, true) => FAILED,
        (true, false) => FINDINGS,
        (false, false) => FINE,
    }
}
