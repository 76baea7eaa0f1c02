//! Tests that sizegate loads configuration, key and certificate files in the various formats that
//! editors and tools produce.

pub mod configs;
pub mod keys;
mod rotation;
pub mod startable;

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use sizegate_test_support::command::CommandOutput;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::program;

pub const MINIMAL: &str = "cluster: {bootstrap_servers: ['127.0.0.1:1']}\n";

/// Returns a loopback address that is reserved for this process and on which nothing listens.
pub fn unused_address() -> String {
    format!("127.0.0.1:{}", sizegate_test_support::ports::free_ports(1))
}

/// A working directory with files, in which commands are run.
pub struct Folder(pub PathBuf);

impl Folder {
    pub fn new() -> Self {
        Self(new_dir("inputs"))
    }

    /// Writes a file and returns its absolute path.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        std::fs::write(self.0.join(name), content).unwrap();
        self.path(name)
    }

    pub fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    /// Runs sizegate with the configuration `yaml`, which is saved in a file named `F`.
    pub fn sizegate(
        &self,
        arguments: &[&str],
        yaml: impl AsRef<[u8]>,
        env: &[(&str, &str)],
    ) -> CommandOutput {
        self.write("F", yaml);
        let mut command = Command::new(program());
        command
            .args(arguments)
            .args(["--config", "F"])
            .envs(env.iter().copied());
        self.run(command)
    }

    /// Returns the JSON output of `check` for a configuration that it accepts.
    #[track_caller]
    pub fn accepted(&self, yaml: impl AsRef<[u8]>) -> Value {
        let ran = self.sizegate(&["check", "--output", "json"], yaml, &[]);
        assert_eq!(ran.code, 0, "{ran:?}");
        ran.json()
    }

    /// Returns the error output of `check` for a configuration that it rejects.
    #[track_caller]
    pub fn rejected(&self, yaml: impl AsRef<[u8]>) -> String {
        let ran = self.sizegate(&["check"], yaml, &[]);
        assert_eq!(ran.code, 64, "{ran:?}");
        ran.err
    }

    /// Runs shell commands, which must succeed.
    #[track_caller]
    pub fn shell(&self, script: &str) {
        let mut command = Command::new("bash");
        command.args(["-ec", script]);
        let ran = self.run(command);
        assert_eq!(ran.code, 0, "{script}: {ran:?}");
    }

    fn run(&self, mut command: Command) -> CommandOutput {
        let output = command.current_dir(&self.0).output().unwrap();
        CommandOutput {
            code: output.status.code().unwrap_or(-1),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

/// Extracts the commands that a message recommends. A passage in backticks counts as a command if
/// it writes a file.
#[track_caller]
pub fn advised_commands(message: &str) -> Vec<&str> {
    let quoted = message.split('`').skip(1).step_by(2);
    let writes = |text: &&str| {
        [" -out ", " > ", " -destkeystore "]
            .iter()
            .any(|it| text.contains(it))
    };
    let commands: Vec<&str> = quoted.filter(writes).collect();
    assert!(!commands.is_empty(), "no command in: {message}");
    commands
}

#[track_caller]
pub fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}
