//! Runs commands as a user would: `sizegate` itself, and the Kafka tool commands that it suggests.

use crate::LATEST_KAFKA;
use std::process::Command;

use super::process::new_dir;
use super::programs;

/// The exit code and output of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    pub code: i32,
    /// The standard output.
    pub out: String,
    /// The standard error, without the notice that sizegate prints whenever the cluster is slow to
    /// respond.
    pub err: String,
}

impl CommandOutput {
    /// Parses the standard output as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    fn run(mut command: Command) -> Self {
        let output = command.output().unwrap();
        let err = String::from_utf8_lossy(&output.stderr);
        let lines = err.split_inclusive('\n');
        Self {
            code: output.status.code().unwrap_or(-1),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_iter(
                lines.filter(|line| !line.starts_with("sizegate: waiting for ")),
            ),
        }
    }
}

/// Runs `sizegate` with these arguments and a config file that contains `yaml`.
pub fn sizegate(arguments: &[&str], yaml: &str) -> CommandOutput {
    run(Command::new(super::sizegate::program()), arguments, yaml)
}

/// Runs `sizegate` with only these arguments.
pub fn sizegate_without_config(arguments: &[&str]) -> CommandOutput {
    let mut command = Command::new(super::sizegate::program());
    command.args(arguments);
    CommandOutput::run(command)
}

/// Runs the command like [`sizegate`], but limits its private memory, including thread stacks, to
/// `data_kib` KiB.
pub fn sizegate_with_memory_limit(
    data_kib: usize,
    arguments: &[&str],
    yaml: &str,
) -> CommandOutput {
    let mut shell = Command::new("bash");
    shell.args(["-c", "ulimit -d \"$0\" && exec \"$@\""]);
    shell.args([&data_kib.to_string(), super::sizegate::program()]);
    run(shell, arguments, yaml)
}

fn run(mut command: Command, arguments: &[&str], yaml: &str) -> CommandOutput {
    let dir = new_dir("command");
    let file = dir.join("sizegate.yaml");
    std::fs::write(&file, yaml).unwrap();
    command.args(arguments).arg("--config").arg(&file);
    let ran = CommandOutput::run(command);
    let _ = std::fs::remove_dir_all(&dir);
    ran
}

/// Runs a shell command line that calls `kafka-configs.sh`, `kafka-acls.sh` or `kafka-topics.sh` of
/// the latest Kafka release. Bash only records the arguments of each call, and a single JVM then
/// runs all of the calls. Returns once the bootstrap servers have applied the changes.
pub fn kafka_tool(line: &str) -> CommandOutput {
    let dir = new_dir("tool");
    let script = format!(
        "set -e\n\
         note() {{ (IFS=$'\\x1f'; printf '%s\\n' \"$*\" >> commands); }}\n\
         kafka-configs.sh() {{ note org.apache.kafka.tools.ConfigCommand \"$@\"; }}\n\
         kafka-acls.sh() {{ note org.apache.kafka.tools.AclCommand \"$@\"; }}\n\
         kafka-topics.sh() {{ note org.apache.kafka.tools.TopicCommand \"$@\"; }}\n\
         {line}\n\
         exec {} Mains commands\n",
        programs::java_command_line(LATEST_KAFKA, "tools"),
    );
    let mut command = Command::new("bash");
    command.args(["-c", &script]).current_dir(&dir);
    let ran = CommandOutput::run(command);
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    let calls = std::fs::read_to_string(dir.join("commands")).unwrap();
    let words = Vec::from_iter(calls.split(['\x1f', '\n']));
    let option = words.iter().rposition(|word| *word == "--bootstrap-server");
    super::admin::wait_for_changes(words[option.unwrap() + 1]);
    let _ = std::fs::remove_dir_all(&dir);
    ran
}

/// Returns a command that runs `script` in Bash and stops at the first error. sizegate, the test
/// clients and Kafka's tools are on the script's `PATH`.
pub fn shell(script: &str) -> Command {
    let python = programs::script("install/python-env.sh", &[]);
    let kcat = programs::script("install/debian.sh", &["kcat"]);
    let kafka = programs::script("install/kafka-distribution.sh", &[crate::LATEST_KAFKA]);
    let [sizegate, kafka, python, kcat] = [
        super::sizegate::program().into(),
        kafka.join("bin/kafka-topics.sh"),
        python,
        kcat,
    ]
    .map(|program| program.parent().unwrap().display().to_string());
    let mut command = Command::new("bash");
    // kcat's folder comes last, because it can be /usr/bin, whose other programs must not hide
    // newer ones.
    command.args([
        "-ec",
        &format!("export PATH='{sizegate}:{kafka}:{python}':$PATH:'{kcat}'\n{script}"),
    ]);
    command
}

/// Asserts that `docs/explain.md` or `docs/reference/rules.md` quotes this command output exactly.
pub fn assert_docs_show(output: &str) {
    let guides = ["docs/explain.md", "docs/reference/rules.md"];
    let docs = guides.map(|path| std::fs::read_to_string(programs::repo().join(path)).unwrap());
    assert!(
        docs.iter().any(|text| text.contains(output.trim_end())),
        "none of {guides:?} shows:\n{output}"
    );
}
