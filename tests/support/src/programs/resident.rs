//! Runs Java clients in reusable JVMs (`tests/clients/java/Resident.java`). Each JVM runs one
//! client at a time.

use std::ffi::OsStr;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::process::Command;
use std::sync::Mutex;

use super::{Output, Program, Running};
use crate::lock;
use crate::process::Supervised;

/// The pool of idle JVMs. When it is full, the JVM that has been idle the longest is evicted.
static IDLE: Mutex<Vec<Jvm>> = Mutex::new(Vec::new());
const MAX_IDLE: usize = 10;

struct Jvm {
    /// The JVM's options and class path, without the temporary directory that precedes them.
    options: String,
    port: u16,
    running: Running,
}

/// Runs `java OPTIONS -cp CLASS_PATH CLASS ARGUMENTS` to completion.
pub(super) fn run(program: &Program) -> Output {
    let words: Vec<&str> = program
        .command
        .get_args()
        .filter_map(OsStr::to_str)
        .collect();
    let path_at = words.iter().position(|word| *word == "-cp").unwrap() + 1;
    let (options, main) = words.split_at(path_at + 1);
    let mut jvm =
        Jvm::idle(&options[1..].join(" ")).unwrap_or_else(|| Jvm::start(program, options));
    jvm.running.name.clone_from(&program.name);
    jvm.running.limit = program.limit;
    if !jvm.run_main(main) {
        return jvm.running.finish();
    }
    let output = jvm.running.output(0);
    let mut idle = lock(&IDLE);
    idle.insert(0, jvm);
    idle.truncate(MAX_IDLE);
    output
}

impl Jvm {
    fn idle(options: &str) -> Option<Self> {
        let mut idle = lock(&IDLE);
        let at = idle.iter().position(|jvm| jvm.options == options)?;
        Some(idle.remove(at))
    }

    /// Starts a JVM in the directory of its first program. `options` must end with the class path.
    fn start(first: &Program, options: &[&str]) -> Self {
        let mut command = Command::new("java");
        command.args(options).arg("Resident");
        let running = Running {
            name: first.name.clone(),
            process: Supervised::spawn(&command, &first.dir),
            limit: first.limit,
        };
        let told = running.line("its port", |_| true);
        Self {
            options: options[1..].join(" "),
            port: told["port"].as_u64().unwrap() as u16,
            running,
        }
    }

    /// Runs a class with its arguments, and returns whether the JVM is still running afterwards.
    fn run_main(&self, main: &[&str]) -> bool {
        let Running {
            name,
            process,
            limit,
        } = &self.running;
        process.clear_output();
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream.set_read_timeout(Some(*limit)).unwrap();
        stream.write_all(main.join("\0").as_bytes()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        match stream.read_to_end(&mut Vec::new()) {
            Ok(bytes) => bytes == 1,
            Err(error) => panic!(
                "{name} did not finish within {limit:?}: {error}\n{}",
                process.output_tail()
            ),
        }
    }
}
