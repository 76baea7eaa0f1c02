//! Runs child processes that are killed when their test ends, even if the test panics or is killed.
//!
//! Each child runs under a small shell that waits on a pipe from this process. When the pipe
//! closes, the shell kills the child and removes the child's directory. The pipe closes when
//! [`Supervised`] is dropped. It also closes when the test binary exits or is killed, which covers
//! values in statics, as those are never dropped.
//!
//! The shell has its own process group, so it survives Ctrl-C and can still clean up.
//! `PR_SET_PDEATHSIG` cannot replace the shell: it fires when the spawning *thread* exits, and a
//! shared broker must outlive the thread that started it.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

const SUPERVISOR: &str = r#"
dir=$1; shift
"$@" >>"$dir/stdout" 2>>"$dir/stderr" </dev/null 3>&- &
echo $!
read -r word
kill -9 $! 2>/dev/null
wait $!
code=$?
[ "$word" = keep ] || rm -rf "$dir"
exit $code
"#;

/// A running process with its own directory, which holds its `stdout`, `stderr` and temporary
/// files.
pub struct Supervised {
    shell: Child,
    pipe: Option<ChildStdin>,
    pid: u32,
    dir: PathBuf,
    name: String,
}

/// Creates a directory that is removed when the test process exits.
pub fn new_dir(stem: &str) -> PathBuf {
    static ROOT: LazyLock<(PathBuf, Child)> = LazyLock::new(create_temp_root);
    let dir = ROOT.0.join(super::unique(stem));
    fs::create_dir_all(&dir).unwrap();
    dir
}

/// Creates a temporary directory, and starts a shell that removes it when this process exits. The
/// shell retries for a few seconds, because child processes that are being killed may still write
/// to the directory.
fn create_temp_root() -> (PathBuf, Child) {
    const REMOVER: &str = r#"
read -r word
tries=0
until rm -rf "$1" 2>/dev/null || [ $tries -ge 50 ]; do tries=$((tries + 1)); sleep 0.1; done
"#;
    let root = std::env::temp_dir().join(super::unique("sizegate-tests"));
    fs::create_dir_all(&root).unwrap();
    let remover = Command::new("sh")
        .args(["-c", REMOVER, "remover"])
        .arg(&root)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .expect("sh starts");
    (root, remover)
}

impl Supervised {
    /// Starts the program of `command` with its arguments and environment. `dir` must exist.
    pub fn spawn(command: &Command, dir: &Path) -> Self {
        let name = command.get_program().to_string_lossy().into_owned();
        if !name.contains('/') {
            super::toolchain::installed(&name);
        }
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(SUPERVISOR).arg("supervisor").arg(dir);
        shell.arg(command.get_program()).args(command.get_args());
        // A killed process cannot remove its temporary files, so keep them in the directory that is
        // removed afterwards.
        shell.env("TMPDIR", dir);
        for (key, value) in command.get_envs() {
            match value {
                Some(value) => shell.env(key, value),
                None => shell.env_remove(key),
            };
        }
        if let Some(current) = command.get_current_dir() {
            shell.current_dir(current);
        }
        let mut shell = shell
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .expect("sh starts");
        let mut line = String::new();
        BufReader::new(shell.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        let pid = line
            .trim()
            .parse()
            .expect("the supervisor prints the child's process id");
        let pipe = shell.stdin.take();
        Self {
            shell,
            pipe,
            pid,
            dir: dir.to_path_buf(),
            name,
        }
    }

    pub fn pid(&self) -> u32 {
        self.pid
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the standard output so far.
    pub fn stdout(&self) -> String {
        read_lossy(&self.dir.join("stdout"))
    }

    /// Returns the standard error so far.
    pub fn stderr(&self) -> String {
        read_lossy(&self.dir.join("stderr"))
    }

    /// Truncates the standard output and standard error files. This is safe because the process
    /// opens them in append mode.
    pub fn clear_output(&self) {
        for stream in ["stdout", "stderr"] {
            fs::write(self.dir.join(stream), "").unwrap();
        }
    }

    /// Returns the last lines of the standard output and standard error, for a failure message.
    pub fn output_tail(&self) -> String {
        let tail = |text: String| {
            let lines: Vec<&str> = text.lines().collect();
            lines[lines.len().saturating_sub(40)..].join("\n")
        };
        format!(
            "--- stdout\n{}\n--- stderr\n{}",
            tail(self.stdout()),
            tail(self.stderr())
        )
    }

    /// Returns whether the process is still running. A zombie counts as not running.
    pub fn is_running(&self) -> bool {
        let Ok(stat) = fs::read_to_string(format!("/proc/{}/stat", self.pid)) else {
            return false;
        };
        // The format is `pid (name) state …`. The name may contain any character, so split at the
        // last parenthesis.
        stat.rsplit(')')
            .next()
            .is_some_and(|rest| !rest.trim_start().starts_with(['Z', 'X']))
    }

    /// Returns whether a thread with this name is runnable or waits for the disk.
    pub fn is_thread_busy(&self, name: &str) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid))
            .into_iter()
            .flatten();
        let states = ["R", "D"].map(|state| format!("({name}) {state} "));
        threads.flatten().any(|thread| {
            let stat = read_lossy(&thread.path().join("stat"));
            states.iter().any(|state| stat.contains(state))
        })
    }

    /// Returns the current resident memory in bytes.
    pub fn rss_bytes(&self) -> u64 {
        self.status_bytes("VmRSS:")
    }

    /// Returns the peak resident memory in bytes.
    pub fn peak_rss_bytes(&self) -> u64 {
        self.status_bytes("VmHWM:")
    }

    fn status_bytes(&self, key: &str) -> u64 {
        self.try_status_bytes(key).expect("a running process")
    }

    fn try_status_bytes(&self, key: &str) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid)).ok()?;
        let kib = status.lines().find_map(|line| line.strip_prefix(key))?;
        Some(kib.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024)
    }

    /// Returns the resident memory in bytes and the number of open file descriptors, or `None` if
    /// the process has exited.
    pub fn resource_usage(&self) -> Option<(u64, u64)> {
        let rss_bytes = self.try_status_bytes("VmRSS:")?;
        let descriptors = fs::read_dir(format!("/proc/{}/fd", self.pid)).ok()?.count();
        Some((rss_bytes, descriptors as u64))
    }

    /// Sends a signal by name, e.g. `TERM`.
    pub fn signal(&self, name: &str) {
        // Not every system has the program `kill`, but every shell has the command.
        let status = Command::new("sh")
            .args(["-c", &format!("kill -{name} {}", self.pid)])
            .status()
            .unwrap();
        assert!(
            status.success(),
            "kill -{name} {} ({})",
            self.pid,
            self.name
        );
    }

    /// Waits for the process to exit and returns its exit code, or `None` if it is still running
    /// after `limit`.
    pub fn wait(&mut self, limit: Duration) -> Option<i32> {
        let start = Instant::now();
        while self.is_running() {
            if start.elapsed() > limit {
                return None;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Some(self.end("keep"))
    }

    /// Kills the process with SIGKILL and keeps its directory.
    pub fn kill(mut self) {
        self.end("keep");
        self.dir = PathBuf::new();
    }

    fn end(&mut self, word: &str) -> i32 {
        if let Some(mut pipe) = self.pipe.take() {
            // Ignore the error: the shell may have exited already.
            let _ = writeln!(pipe, "{word}");
        }
        self.shell
            .wait()
            .ok()
            .and_then(|status| status.code())
            .unwrap_or(-1)
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        self.end("remove");
        if self.dir != PathBuf::new() {
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}

fn read_lossy(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}
