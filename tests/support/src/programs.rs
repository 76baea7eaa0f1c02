//! Runs real clients as programs (`tests/clients/`), and the scripts that install their
//! dependencies (`scripts/`).
//!
//! Every program takes `key=value` arguments, prints one JSON object per line, and exits with 0 on
//! success. A refused record does not count as a failure.

mod java;
mod resident;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

pub use java::{java_command_line, parse_with_kafka};
use serde_json::Value;

use super::process::{Supervised, new_dir};
use super::toolchain;

/// Returns the repository's root directory.
pub fn repo() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).unwrap()
}

/// Runs `scripts/NAME` and returns the path that it prints. The result is cached for each list of
/// arguments.
pub fn script(name: &str, args: &[&str]) -> PathBuf {
    static DONE: Mutex<Option<HashMap<String, PathBuf>>> = Mutex::new(None);
    toolchain::require_script(name, args);
    let mut done = super::lock(&DONE);
    let done = done.get_or_insert_default();
    let key = format!("{name} {}", args.join(" "));
    if let Some(path) = done.get(&key) {
        return path.clone();
    }
    let output = Command::new(repo().join("scripts").join(name))
        .args(args)
        // Tests never change the system. A missing toolchain is reported instead of installed.
        .env("NO_SYSTEM_PACKAGES", "1")
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout).trim().to_string();
    assert!(
        output.status.success(),
        "scripts/{key} could not prepare this test:\n{}{}",
        String::from_utf8_lossy(&output.stderr),
        toolchain::ALTERNATIVES
    );
    let path = PathBuf::from(said);
    done.insert(key, path.clone());
    path
}

/// Writes `NAME.properties` into a folder.
pub fn properties(dir: &Path, name: &str, lines: &[String]) -> PathBuf {
    let path = dir.join(format!("{name}.properties"));
    std::fs::write(&path, lines.join("\n") + "\n").unwrap();
    path
}

/// Writes the properties file for a [`Program::connect_worker`], with `converter` for both keys and
/// values. The worker's REST API listens on `port`, or on any free port if `port` is 0.
pub fn worker_properties(dir: &Path, bootstrap: &str, converter: &str, port: u16) -> PathBuf {
    let lines = [
        format!("bootstrap.servers={bootstrap}"),
        format!("key.converter={converter}"),
        format!("value.converter={converter}"),
        format!(
            "offset.storage.file.filename={}",
            dir.join("offsets").display()
        ),
        "offset.flush.interval.ms=1000".into(),
        format!("listeners=http://127.0.0.1:{port}"),
        "plugin.discovery=service_load".into(),
    ];
    properties(dir, "worker", &lines)
}

/// A builder for a program that a test runs.
pub struct Program {
    name: String,
    command: Command,
    dir: PathBuf,
    limit: Duration,
    /// Whether [`Self::run`] may reuse a JVM in which other programs have run.
    shares_jvm: bool,
}

/// The output of a finished program.
#[derive(Debug)]
pub struct Output {
    /// The program's standard output, with one JSON value on each line.
    pub lines: Vec<Value>,
    /// The program's exit code.
    pub code: i32,
    /// The program's standard error.
    pub stderr: String,
}

/// A running program.
pub struct Running {
    name: String,
    process: Supervised,
    limit: Duration,
}

impl Program {
    /// Prepares a script in `tests/clients/python`.
    pub fn python(file: &str) -> Self {
        let python = script("install/python-env.sh", &[]);
        let mut program = Self::new(file, &python.display().to_string());
        program
            .command
            .arg("-u")
            .arg(repo().join("tests/clients/python").join(file));
        program
    }

    /// Prepares a script in `tests/stores`, using the Python environment that has boto3.
    pub fn stores(file: &str) -> Self {
        let python = script("install/object-stores.sh", &["moto"]);
        let mut program = Self::new(file, &python.display().to_string());
        program
            .command
            .arg("-u")
            .arg(repo().join("tests/stores").join(file));
        program
    }

    /// Prepares a script in `tests/clients/node`.
    pub fn node(file: &str) -> Self {
        let modules = script("install/node-env.sh", &[]);
        let mut program = Self::new(file, "node");
        program
            .command
            .env("NODE_PATH", modules)
            .env("KAFKAJS_NO_PARTITIONER_WARNING", "1");
        program
            .command
            .arg(repo().join("tests/clients/node").join(file));
        program
    }

    /// Prepares a script in `tests/clients/node` that uses @platformatic/kafka.
    pub fn platformatic(file: &str) -> Self {
        let modules = script("install/platformatic-env.sh", &[]);
        let mut program = Self::new(file, "node");
        program.command.env("NODE_PATH", modules);
        program
            .command
            .arg(repo().join("tests/clients/node").join(file));
        program
    }

    /// Prepares a program in `tests/compatibility/rskafka/src/bin`.
    pub fn rskafka(name: &str) -> Self {
        let binaries = script("install/rskafka-clients.sh", &[]);
        Self::new(name, &binaries.join(name).display().to_string())
    }

    /// Prepares a script in `tests/browser`, which drives a real Chromium.
    pub fn browser(file: &str) -> Self {
        toolchain::require_browser();
        let modules = script("install/browser-env.sh", &[]);
        let mut program = Self::new(file, "node");
        program.command.env("NODE_PATH", modules);
        let chromium = script("install/debian.sh", &["chromium"]);
        program.command.env("CHROMIUM", chromium);
        program.command.arg(repo().join("tests/browser").join(file));
        program
    }

    /// Prepares the program in the directory `tests/clients/go/NAME`.
    pub fn go(name: &str) -> Self {
        Self::go_in("tests/clients/go", name)
    }

    /// Prepares the Go client of `make soak`.
    pub fn go_soak() -> Self {
        Self::go_in("tests/compatibility/go", "soak")
    }

    fn go_in(folder: &str, name: &str) -> Self {
        let binaries = script("install/go-clients.sh", &[folder]);
        Self::new(name, &binaries.join(name).display().to_string())
    }

    fn new(name: &str, program: &str) -> Self {
        let dir = new_dir("client");
        Self {
            name: name.to_string(),
            command: Command::new(program),
            dir,
            limit: Duration::from_mins(5),
            shares_jvm: false,
        }
    }

    /// Adds a `key=value` argument.
    pub fn arg(mut self, key: &str, value: impl std::fmt::Display) -> Self {
        self.command.arg(format!("{key}={value}"));
        self
    }

    /// Adds an argument verbatim.
    pub fn raw_arg(mut self, arg: impl AsRef<std::ffi::OsStr>) -> Self {
        self.command.arg(arg);
        self
    }

    /// Sets an environment variable.
    pub fn env(mut self, key: &str, value: &str) -> Self {
        self.command.env(key, value);
        self.shares_jvm = false;
        self
    }

    /// Returns the directory for the program's input and output files.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Sets the timeout after which the program is killed and the test fails. The default is 300 s.
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Runs the program to completion, and asserts that it exits with 0.
    pub fn run(self) -> Output {
        let name = self.name.clone();
        let output = self.run_unchecked();
        assert_eq!(
            output.code, 0,
            "{name} failed: {:?}\n{}",
            output.lines, output.stderr
        );
        output
    }

    /// Runs the program to completion, and accepts any exit code.
    pub fn run_unchecked(self) -> Output {
        if self.shares_jvm {
            resident::run(&self)
        } else {
            self.spawn().finish()
        }
    }

    /// Starts the program without waiting for it.
    pub fn spawn(self) -> Running {
        let process = Supervised::spawn(&self.command, &self.dir);
        Running {
            name: self.name,
            process,
            limit: self.limit,
        }
    }
}

impl Running {
    /// Returns the complete lines that the program has printed so far.
    pub fn lines(&self) -> Vec<Value> {
        let text = self.process.stdout();
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        whole.lines().map(|line| self.parse(line)).collect()
    }

    /// Waits for a line that satisfies `wanted`, and returns the first such line.
    pub fn line(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        super::eventually(self.limit, &format!("{}: {what}", self.name), || {
            // Check whether the process is running before reading its output. Otherwise it could
            // print the line and exit between the two checks.
            let running = self.process.is_running();
            let found = self.lines().into_iter().find(|line| wanted(line));
            assert!(
                found.is_some() || running,
                "{} exited before {what}\n{}",
                self.name,
                self.process.output_tail()
            );
            found
        })
    }

    /// Returns the directory with the program's files and output.
    pub fn dir(&self) -> &Path {
        self.process.dir()
    }

    /// Sends a signal by name.
    pub fn signal(&self, name: &str) {
        self.process.signal(name);
    }

    pub fn is_running(&self) -> bool {
        self.process.is_running()
    }

    /// Returns the last lines of the program's output, for a failure message.
    pub fn output_tail(&self) -> String {
        self.process.output_tail()
    }

    /// Waits for the program to exit and returns its exit code, without parsing its output.
    pub fn wait(&mut self) -> i32 {
        let start = Instant::now();
        self.process.wait(self.limit).unwrap_or_else(|| {
            panic!(
                "{} is still running after {:?}\n{}",
                self.name,
                start.elapsed(),
                self.process.output_tail()
            )
        })
    }

    /// Waits for the program to exit and returns its parsed output.
    pub fn finish(mut self) -> Output {
        let code = self.wait();
        self.output(code)
    }

    fn output(&self, code: i32) -> Output {
        let lines = self
            .process
            .stdout()
            .lines()
            .map(|line| self.parse(line))
            .collect();
        Output {
            lines,
            code,
            stderr: self.process.stderr(),
        }
    }

    fn parse(&self, line: &str) -> Value {
        serde_json::from_str(line)
            .unwrap_or_else(|error| panic!("{} printed invalid JSON ({error}): {line}", self.name))
    }
}

impl Output {
    /// Returns the lines whose `field` equals `value`.
    pub fn lines_where(&self, field: &str, value: impl Into<Value>) -> Vec<&Value> {
        let value = value.into();
        self.lines
            .iter()
            .filter(|line| line.get(field) == Some(&value))
            .collect()
    }

    /// Returns the line whose `field` equals `value`, and asserts that there is exactly one.
    pub fn only(&self, field: &str, value: impl Into<Value>) -> &Value {
        let value = value.into();
        let found = self.lines_where(field, value.clone());
        assert_eq!(
            found.len(),
            1,
            "lines with {field} = {value}: {:?}",
            self.lines
        );
        found[0]
    }
}
