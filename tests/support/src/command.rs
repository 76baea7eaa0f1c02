//! Commands as a user types them: `sizegate …`, and those of Kafka's own tools that sizegate says to paste.

use crate::LATEST_KAFKA;
use std::process::Command;

use super::process::new_dir;
use super::programs;

/// A command that ended.
#[derive(Debug)]
pub struct Ran {
    /// Exit code.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl Ran {
    /// Standard output as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    fn of(mut command: Command) -> Self {
        let output = command.output().unwrap();
        Self {
            code: output.status.code().unwrap_or(-1),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

/// Runs `sizegate` with these arguments and a config file of this text.
pub fn sizegate(arguments: &[&str], yaml: &str) -> Ran {
    run(Command::new(super::sizegate::program()), arguments, yaml)
}

/// As [`sizegate`], and it ends where it asks for more memory of its own than so many KiB, its threads' stacks included.
pub fn sizegate_within(data_kib: usize, arguments: &[&str], yaml: &str) -> Ran {
    let mut shell = Command::new("bash");
    shell.args(["-c", "ulimit -d \"$0\" && exec \"$@\""]);
    shell.args([&data_kib.to_string(), super::sizegate::program()]);
    run(shell, arguments, yaml)
}

fn run(mut command: Command, arguments: &[&str], yaml: &str) -> Ran {
    let dir = new_dir("command");
    let file = dir.join("sizegate.yaml");
    std::fs::write(&file, yaml).unwrap();
    command.args(arguments).arg("--config").arg(&file);
    let ran = Ran::of(command);
    let _ = std::fs::remove_dir_all(&dir);
    ran
}

/// Runs a line with `kafka-configs.sh`, `kafka-acls.sh` or `kafka-topics.sh` as a shell does, with the tools of the latest Kafka. The shell parts
/// its words; then one JVM runs all of its commands.
pub fn kafka_tool(line: &str) -> Ran {
    let dir = new_dir("tool");
    let script = format!(
        "set -e\n\
         note() {{ (IFS=$'\\x1f'; printf '%s\\n' \"$*\" >> commands); }}\n\
         kafka-configs.sh() {{ note org.apache.kafka.tools.ConfigCommand \"$@\"; }}\n\
         kafka-acls.sh() {{ note org.apache.kafka.tools.AclCommand \"$@\"; }}\n\
         kafka-topics.sh() {{ note org.apache.kafka.tools.TopicCommand \"$@\"; }}\n\
         {line}\n\
         exec {} Mains commands\n",
        programs::java_line(LATEST_KAFKA, "tools"),
    );
    let mut command = Command::new("bash");
    command.args(["-c", &script]).current_dir(&dir);
    let ran = Ran::of(command);
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    let _ = std::fs::remove_dir_all(&dir);
    ran
}

/// Returns a shell that stops at the first error, and has sizegate, the test clients and the tools of Kafka's distribution.
pub fn shell(script: &str) -> Command {
    let python = programs::script("install/python-env.sh", &[]);
    let kcat = programs::script("install/debian.sh", &["kcat"]);
    let kafka = programs::script("install/kafka-distribution.sh", &[crate::LATEST_KAFKA]);
    let folders = [
        super::sizegate::program().into(),
        kafka.join("bin/kafka-topics.sh"),
        python,
        kcat,
    ]
    .map(|program| program.parent().unwrap().display().to_string());
    let mut command = Command::new("bash");
    command.args([
        "-ec",
        &format!("export PATH='{}':$PATH\n{script}", folders.join(":")),
    ]);
    command
}

/// Asserts that the guide to explaining errors or the reference on families quotes this output of a command exactly.
pub fn docs_show(output: &str) {
    let guides = ["docs/explain.md", "docs/reference/rules.md"];
    let docs = guides.map(|path| std::fs::read_to_string(programs::repo().join(path)).unwrap());
    assert!(
        docs.iter().any(|text| text.contains(output.trim_end())),
        "none of {guides:?} shows:\n{output}"
    );
}
