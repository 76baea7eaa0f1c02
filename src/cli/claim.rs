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
  sizegate claim doctor --config sizegate.yaml

Exit codes: 0 fine, 1 findings, 2 could not do it, 64 bad config or usage."
)]
pub struct ClaimArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: ClaimCommand,
}

/// What can be asked of the claim check.
#[derive(Debug, Subcommand)]
pub enum ClaimCommand {
    /// Try the store, and say whether topics, keys and retention go together with it
    Doctor(doctor::DoctorArgs),
    /// Show one record's ticket, who signed it, and whether its object is there
    Inspect(tickets::InspectArgs),
    /// Write one record's original value to standard output or a file
    Redeem(tickets::RedeemArgs),
    /// Look at every ticket's object: is it there, as long as it should be, with the right checksum
    Verify(verify::VerifyArgs),
    /// Find objects that no ticket names
    Orphans(orphans::OrphansArgs),
    /// Put objects that no ticket names into the trash, and remove those that have lain there
    Gc(gc::GcArgs),
    /// Show what lies in fallback topics, and why
    Fallback(fallback::FallbackArgs),
    /// Bring back records from the fallback topic whose objects are there again
    Redrive(redrive::RedriveArgs),
    /// Compare how long objects are kept with how long topics keep their tickets
    RetentionCheck(retention::RetentionArgs),
    /// Compute what values cost in Kafka, and what with tickets in their place
    Capacity(capacity::CapacityArgs),
}

/// What every command that looks at a store or a cluster takes.
#[derive(Debug, Args)]
pub struct Common {
    /// Where the configuration comes from.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// For people or for programs
    #[arg(long, value_name = "FORM", value_enum, default_value_t = Format::Table)]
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
        let cluster =
            cluster.ok_or("the cluster does not tell its id, which objects' keys begin with")?;
        Ok(Namespace::new(&self.claim.store.to_string(), cluster))
    }
}

/// Asks the cluster for its id and returns its namespace in a store.
async fn cluster_namespace(store: &str, cluster: &Cluster) -> Result<Namespace, String> {
    let id = cluster.read_cluster_id().await;
    let id = id.map_err(|error| format!("the cluster could not be read: {error}"))?;
    let id = id.ok_or("the cluster does not tell its id, which objects' keys begin with")?;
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
        let error =
            "the configuration has no claim_check: where values go, and what signs their tickets";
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
