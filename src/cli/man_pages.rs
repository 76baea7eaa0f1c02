//! `sizegate man-pages DIRECTORY`: writes the man pages that `make dist` packages.
//!
//! The command is only for packaging, so it is not part of [`Cli`] and appears in neither the help
//! nor the completions.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs, io};

use super::{Cli, FAILED, FINE, USAGE, fail};

/// Runs the command and returns its exit code, or returns `None` if the process was started with
/// another command.
pub(super) fn run_if_requested() -> Option<ExitCode> {
    let mut arguments = env::args_os().skip(1);
    if arguments.next()? != "man-pages" {
        return None;
    }
    let directory = arguments.next().map(PathBuf::from);
    let is_path = |directory: &PathBuf| !directory.to_string_lossy().starts_with('-');
    let (Some(directory), None) = (directory.filter(is_path), arguments.next()) else {
        return Some(fail(false, USAGE, "usage: sizegate man-pages DIRECTORY"));
    };
    Some(match write(&directory) {
        Ok(()) => ExitCode::from(FINE),
        Err(error) => {
            let message = format!("cannot write to {}: {error}", directory.display());
            fail(false, FAILED, &message)
        }
    })
}

/// Writes one page for `sizegate` and one for each subcommand.
fn write(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    clap_mangen::generate_to(Cli::definition(), directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_commands_have_their_own_page() {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path()).unwrap();
        for name in ["sizegate", "sizegate-run", "sizegate-claim-gc"] {
            let page = fs::read_to_string(directory.path().join(format!("{name}.1"))).unwrap();
            assert!(page.contains(&format!(".TH {name} 1")), "{page}");
        }
    }
}
