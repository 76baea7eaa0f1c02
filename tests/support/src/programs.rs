//! Real clients as programs (`tests/clients/`), and the scripts that prepare what they need (`scripts/`).
//!
//! Every program takes `key=value` arguments, prints JSON objects, one a line, and exits with 0 when it could do
//! its job; refused records are part of the job.

mod java;
mod resident;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

pub use java::{java_line, read_by_kafka};
use serde_json::Value;

use super::process::{Supervised, new_dir};
use super::toolchain;

/// The repository.
pub fn repo() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).unwrap()
}

/// Runs `scripts/NAME` once for these arguments and returns the path it prints.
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

/// The properties of a [`Program::connect_worker`], with this converter for keys and values; its REST API is at `port`, or
/// at any for 0.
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

/// A program to be run.
pub struct Program {
    name: String,
    command: Command,
    dir: PathBuf,
    limit: Duration,
    /// Whether [`Self::run`] may take a JVM that other programs have run in.
    shares_jvm: bool,
}

/// A program that ended.
#[derive(Debug)]
pub struct Output {
    /// The program's standard output, with one JSON value on each line.
    pub lines: Vec<Value>,
    /// Exit code.
    pub code: i32,
    /// The program's standard error.
    pub stderr: String,
}

/// A program that runs.
pub struct Running {
    name: String,
    process: Supervised,
    limit: Duration,
}

impl Program {
    /// A script of `tests/clients/python`.
    pub fn python(file: &str) -> Self {
        let python = script("install/python-env.sh", &[]);
        let mut program = Self::new(file, &python.display().to_string());
        program
            .command
            .arg("-u")
            .arg(repo().join("tests/clients/python").join(file));
        program
    }

    /// A script of `tests/stores`, with the Python that has boto3.
    pub fn stores(file: &str) -> Self {
        let python = script("install/object-stores.sh", &["moto"]);
        let mut program = Self::new(file, &python.display().to_string());
        program
            .command
            .arg("-u")
            .arg(repo().join("tests/stores").join(file));
        program
    }

    /// A script of `tests/clients/node`.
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

    /// A script of `tests/browser`, which drives a real Chromium.
    pub fn browser(file: &str) -> Self {
        let modules = script("install/browser-env.sh", &[]);
        let mut program = Self::new(file, "node");
        program.command.env("NODE_PATH", modules);
        program.command.arg(repo().join("tests/browser").join(file));
        program
    }

    /// A program of `tests/clients/go`, by its folder.
    pub fn go(name: &str) -> Self {
        Self::go_of("tests/clients/go", name)
    }

    /// The Go client of `make soak`.
    pub fn go_soak() -> Self {
        Self::go_of("tests/compatibility/go", "soak")
    }

    fn go_of(folder: &str, name: &str) -> Self {
        let binaries = script("install/go-clients.sh", &[folder]);
        Self::new(name, &binaries.join(name).display().to_string())
    }

    fn new(name: &str, program: &str) -> Self {
        let dir = new_dir("client");
        Self {
            name: name.to_string(),
            command: Command::new(program),
            dir,
            limit: Duration::from_secs(300),
            shares_jvm: false,
        }
    }

    /// One `key=value` argument.
    pub fn arg(mut self, key: &str, value: impl std::fmt::Display) -> Self {
        self.command.arg(format!("{key}={value}"));
        self
    }

    /// One argument as it is.
    pub fn raw_arg(mut self, arg: impl AsRef<std::ffi::OsStr>) -> Self {
        self.command.arg(arg);
        self
    }

    /// One environment variable.
    pub fn env(mut self, key: &str, value: &str) -> Self {
        self.command.env(key, value);
        self.shares_jvm = false;
        self
    }

    /// Its folder: for files it reads or writes.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// How long it may take before it is killed and the test fails (300 s unless said).
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Runs it to its end; it must exit with 0.
    pub fn run(self) -> Output {
        let name = self.name.clone();
        let output = self.run_any();
        assert_eq!(
            output.code, 0,
            "{name} failed: {:?}\n{}",
            output.lines, output.stderr
        );
        output
    }

    /// Runs it to its end, whatever its exit code.
    pub fn run_any(self) -> Output {
        if self.shares_jvm {
            resident::run(&self)
        } else {
            self.spawn().finish()
        }
    }

    /// Starts it.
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
    /// The whole lines it printed so far.
    pub fn lines(&self) -> Vec<Value> {
        let text = self.process.stdout();
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        whole.lines().map(|line| self.parse(line)).collect()
    }

    /// The first line for which `wanted` holds, once there is one.
    pub fn line(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        super::eventually(self.limit, &format!("{}: {what}", self.name), || {
            // In this order: it may print the line and end between the two.
            let running = self.process.is_running();
            let found = self.lines().into_iter().find(|line| wanted(line));
            assert!(
                found.is_some() || running,
                "{} ended before {what}\n{}",
                self.name,
                self.process.last_words()
            );
            found
        })
    }

    /// The directory with its files and its output.
    pub fn dir(&self) -> &Path {
        self.process.dir()
    }

    /// Sends a signal by name.
    pub fn signal(&self, name: &str) {
        self.process.signal(name);
    }

    /// Whether it still runs.
    pub fn is_running(&self) -> bool {
        self.process.is_running()
    }

    /// The end of what it wrote, for a message about a failure.
    pub fn last_words(&self) -> String {
        self.process.last_words()
    }

    /// Waits for its end, whatever it prints; its exit code.
    pub fn end(&mut self) -> i32 {
        let start = Instant::now();
        self.process.wait(self.limit).unwrap_or_else(|| {
            panic!(
                "{} still runs after {:?}\n{}",
                self.name,
                start.elapsed(),
                self.process.last_words()
            )
        })
    }

    /// Waits for its end.
    pub fn finish(mut self) -> Output {
        let code = self.end();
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
            .unwrap_or_else(|error| panic!("{} printed no JSON ({error}): {line}", self.name))
    }
}

impl Output {
    /// The lines whose `field` is `value`.
    pub fn where_is(&self, field: &str, value: impl Into<Value>) -> Vec<&Value> {
        let value = value.into();
        self.lines
            .iter()
            .filter(|line| line.get(field) == Some(&value))
            .collect()
    }

    /// The only line whose `field` is `value`.
    pub fn only(&self, field: &str, value: impl Into<Value>) -> &Value {
        let value = value.into();
        let found = self.where_is(field, value.clone());
        assert_eq!(
            found.len(),
            1,
            "lines with {field} = {value}: {:?}",
            self.lines
        );
        found[0]
    }
}
