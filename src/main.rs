//! Runs the `sizegate` command.

use std::process::ExitCode;

fn main() -> ExitCode {
    sizegate::cli::main()
}
