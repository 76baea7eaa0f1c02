//! `sizegate completions`: prints completion scripts for shells.

use std::process::ExitCode;

use clap::Args;
use clap_complete::Shell;

use super::{Cli, FINE, print};

/// Arguments of `completions`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  sizegate completions bash > /etc/bash_completion.d/sizegate

To install the script for one user, write it to ~/.local/share/bash-completion/completions/sizegate.")]
pub(crate) struct CompletionsArgs {
    /// Shell to generate the script for
    pub shell: Shell,
}

/// Prints the script.
pub(crate) fn run(args: CompletionsArgs) -> ExitCode {
    print(&script(args.shell));
    ExitCode::from(FINE)
}

/// Returns the completion script for `shell`.
pub fn script(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::definition(), "sizegate", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}
