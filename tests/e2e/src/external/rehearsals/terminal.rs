//! Runs a guide's commands in one directory, and compares their results with those that the guide
//! prints.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use sizegate_test_support::command::shell;
use sizegate_test_support::guide::{Step, is_abridged};
use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::{HANG_TIMEOUT, eventually, http};

/// The prefixes of output lines to ignore. kcat prints the name of its configuration file, and
/// sizegate prints a "waiting for" notice if the cluster is slow to respond.
const NOTICES: [&str; 2] = [
    "% Reading configuration from file kcat.conf",
    "sizegate: waiting for ",
];

pub struct Terminal {
    pub dir: PathBuf,
    /// The manual's addresses, paths and names, each with its replacement in this run.
    pub replacements: Vec<(&'static str, String)>,
    pub env: Vec<(&'static str, String)>,
}

impl Terminal {
    /// Applies `replacements` to text from the manual.
    pub fn local(&self, text: &str) -> String {
        self.replacements
            .iter()
            .fold(text.to_owned(), |text, (shown, real)| {
                text.replace(shown, real)
            })
    }

    fn command(&self, script: &str) -> Command {
        let mut command = shell(&format!("exec 2>&1\n{}", self.local(script)));
        command.envs(self.env.clone()).current_dir(&self.dir);
        command
    }

    /// Runs a script that stops at its first failing command. Asserts that it exits with `code`,
    /// and returns its output.
    #[track_caller]
    pub fn run(&self, script: &str, code: i32) -> String {
        let output = self.command(script).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert_eq!(output.status.code(), Some(code), "{script}\n{text}");
        let is_shown = |line: &&str| !NOTICES.iter().any(|notice| line.starts_with(notice));
        text.split_inclusive('\n').filter(is_shown).collect()
    }

    /// Runs the step's next `sh` block. If the guide shows the block's output, compares the real
    /// output with it. If `code` is not 0, the step's text must mention that exit code.
    #[track_caller]
    pub fn follow(&self, step: &mut Step, code: i32) -> String {
        if code != 0 {
            step.expect(&format!("exits with {code}"));
        }
        let output = self.run(&step.take("sh"), code);
        self.compare(step, &output);
        output
    }

    /// Compares `output` with the step's next block, if that is a `text` block.
    #[track_caller]
    pub fn compare(&self, step: &mut Step, output: &str) {
        if let Some(shown) = step.take_if("text") {
            let shown = self.local(&shown);
            assert!(
                is_abridged(&shown, output),
                "{:?} shows:\n{shown}\nThe real output is:\n{output}",
                step.title
            );
        }
    }

    /// Starts a command that keeps running.
    pub fn start(&self, command: &str) -> Supervised {
        Supervised::spawn(
            &self.command(&format!("exec {command}")),
            &new_dir("server"),
        )
    }

    /// Runs a `sizegate run` command, and waits until the admin server at `admin` reports
    /// readiness.
    pub fn start_sizegate(&self, command: &str, admin: SocketAddr) -> Supervised {
        let process = self.start(command);
        eventually(HANG_TIMEOUT, "sizegate is ready", || {
            assert!(process.is_running(), "{}", process.output_tail());
            matches!(http::get(admin, "/readyz"), Ok((200, _))).then_some(())
        });
        process
    }
}

/// Stops sizegate as Ctrl-C does.
pub fn stop(mut sizegate: Supervised) {
    sizegate.signal("INT");
    assert_eq!(sizegate.wait(HANG_TIMEOUT), Some(0));
}
