//! Wraps the private list of commands in the public enum that programs of earlier releases match exhaustively.
//!
//! Invariant: [`Command`] never grows. A new command is added only to [`AnyCommand`].

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{ArgMatches, Error, FromArgMatches, Subcommand};

use super::commands::AnyCommand;
use super::{Cli, align, check, claim, completions, explain, man_pages, probe, run, scan, suggest};

/// The commands whose arguments are public. [`main`](super::main) runs these and all others.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a process has one command")]
pub enum Command {
    /// Run the proxy
    Run(run::RunArgs),
    /// Validate the configuration; with --cluster, also check it against the live cluster
    Check(check::CheckArgs),
    /// Suggest limits from the sizes that a proxy has measured
    Suggest(suggest::SuggestArgs),
    /// Raise the limits of retry and dead-letter topics to fit their main topics
    Align(align::AlignArgs),
    /// Explain a size error, or predict who would refuse a record, and show what to change
    Explain(explain::ExplainArgs),
    /// Inspect and maintain the claim check's tickets and object store
    Claim(claim::ClaimArgs),
    /// Send test records around each limit and report which layer refuses them
    Probe(probe::ProbeArgs),
    /// Check the records already stored in topics against the configured limits
    Scan(scan::ScanArgs),
    /// Print a shell completion script
    Completions(completions::CompletionsArgs),
}

impl Command {
    /// Gives back a command that this enum lacks.
    fn of(command: AnyCommand) -> Result<Self, Box<AnyCommand>> {
        Ok(match command {
            AnyCommand::Run(args) => Self::Run(args),
            AnyCommand::Check(args) => Self::Check(args),
            AnyCommand::Suggest(args) => Self::Suggest(args),
            AnyCommand::Align(args) => Self::Align(args),
            AnyCommand::Explain(args) if !args.fail_on_divert => Self::Explain(args.released),
            AnyCommand::Claim(args) => Self::Claim(args),
            AnyCommand::Probe(args) => Self::Probe(args),
            AnyCommand::Scan(args) => Self::Scan(args),
            AnyCommand::Completions(args) => Self::Completions(args),
            other => return Err(Box::new(other)),
        })
    }
}

impl Cli {
    /// Parses the process's arguments.
    ///
    /// # Errors
    /// Returns the exit code after printing the help, the version or a usage error, or after running a command that
    /// [`Command`] lacks.
    pub fn from_command_line() -> Result<Self, ExitCode> {
        if let Some(exit) = man_pages::run_if_requested() {
            return Err(exit);
        }
        let command = Command::of(AnyCommand::parse()?).map_err(|other| other.run())?;
        Ok(Self { command })
    }
}

impl FromArgMatches for Command {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        Self::of(AnyCommand::from_arg_matches(matches)?).map_err(|_| {
            let message = "only `sizegate::cli::main` can run this command";
            Error::raw(ErrorKind::InvalidSubcommand, message)
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Subcommand for Command {
    fn augment_subcommands(command: clap::Command) -> clap::Command {
        AnyCommand::augment_subcommands(command)
    }

    fn augment_subcommands_for_update(command: clap::Command) -> clap::Command {
        // An update replaces the whole command, so it needs every required argument.
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        AnyCommand::has_subcommand(name)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn parsing_yields_a_public_command_or_an_error() {
        let parsed = Cli::try_parse_from(["sizegate", "scan", "orders"]).unwrap();
        assert!(matches!(parsed.command, Command::Scan(args) if args.topic == ["orders"]));
        let error = Cli::try_parse_from(["sizegate", "divert", "list", "logs"]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidSubcommand);
    }
}
