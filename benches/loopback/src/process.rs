//! Reads a process's CPU time, resident memory and listening ports from Linux's /proc.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

/// The number of CPU time ticks per second in /proc (`USER_HZ`). It is the same on every Linux
/// platform that Rust supports.
const TICKS_PER_SECOND: u64 = 100;

/// CPU time spent so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cpu {
    /// The time in user space.
    pub user: Duration,
    /// The time in the kernel, including the soft interrupts of the loopback device.
    pub system: Duration,
}

impl Cpu {
    pub fn total(self) -> Duration {
        self.user + self.system
    }

    pub fn since(self, earlier: Self) -> Self {
        Self {
            user: self.user.saturating_sub(earlier.user),
            system: self.system.saturating_sub(earlier.system),
        }
    }
}

/// A stopwatch for the CPU time of unrelated processes, which are all except the peer and the
/// benchmark itself.
pub struct Others {
    busy: Duration,
    rig: Cpu,
}

impl Others {
    /// Starts the measurement.
    pub fn watch() -> io::Result<Self> {
        Ok(Self {
            busy: machine_busy()?,
            rig: cpu(std::process::id())?,
        })
    }

    /// Returns the CPU time that unrelated processes have used since the start. `peer` is the
    /// peer's CPU time in the same period.
    pub fn spent(&self, peer: Duration) -> io::Result<Duration> {
        let busy = machine_busy()?.saturating_sub(self.busy);
        let rig = cpu(std::process::id())?.since(self.rig);
        Ok(busy.saturating_sub(peer + rig.total()))
    }
}

/// Returns `spent` as a share of the CPU time that all cores provide during `time`.
pub fn share_of_machine(spent: Duration, time: Duration) -> io::Result<f64> {
    let cores = std::thread::available_parallelism()?.get() as f64;
    Ok(spent.as_secs_f64() / (time.as_secs_f64() * cores))
}

/// Returns the user and system time of a process with all its threads, from /proc/PID/stat. The
/// resolution is 10 ms.
pub fn cpu(pid: u32) -> io::Result<Cpu> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The second field is the process name in parentheses, which may contain any character.
    let fields: Vec<&str> = stat
        .rsplit_once(')')
        .map(|(_, rest)| rest.split_whitespace().collect())
        .unwrap_or_default();
    let ticks = |nth: usize| -> io::Result<Duration> {
        let ticks: u64 = fields
            .get(nth)
            .and_then(|field| field.parse().ok())
            .ok_or_else(|| io::Error::other("/proc/PID/stat is not as proc(5) says"))?;
        Ok(Duration::from_millis(ticks * 1000 / TICKS_PER_SECOND))
    };
    // proc(5) numbers the user and system times as fields 14 and 15, and `fields[0]` is field 3.
    Ok(Cpu {
        user: ticks(11)?,
        system: ticks(12)?,
    })
}

/// A stopwatch for a process's CPU time. It has nanosecond resolution, unlike [`cpu`], but it does
/// not count threads that exit during the measurement.
pub struct CpuClock {
    pid: Option<u32>,
    before: HashMap<PathBuf, Duration>,
}

impl CpuClock {
    /// Starts the stopwatch. It stays at zero if there is no process.
    pub fn start(pid: Option<u32>) -> io::Result<Self> {
        let before = Self::by_thread(pid)?;
        Ok(Self { pid, before })
    }

    pub fn elapsed(&self) -> io::Result<Duration> {
        let since = |(thread, now): (PathBuf, Duration)| {
            now.saturating_sub(self.before.get(&thread).copied().unwrap_or_default())
        };
        Ok(Self::by_thread(self.pid)?.into_iter().map(since).sum())
    }

    fn by_thread(pid: Option<u32>) -> io::Result<HashMap<PathBuf, Duration>> {
        let Some(pid) = pid else {
            return Ok(HashMap::new());
        };
        let threads = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
        let times =
            threads.filter_map(|thread| Some((thread.path(), run_time(&thread.path()).ok()?)));
        Ok(times.collect())
    }
}

/// Returns the CPU time of the calling thread.
pub fn thread_cpu() -> io::Result<Duration> {
    // Yield first, because the kernel updates a thread's CPU time when it schedules the thread.
    std::thread::yield_now();
    run_time(Path::new("/proc/thread-self"))
}

fn run_time(thread: &Path) -> io::Result<Duration> {
    let stat = fs::read_to_string(thread.join("schedstat"))?;
    let nanos = stat.split_whitespace().next().unwrap_or_default().parse();
    nanos.map(Duration::from_nanos).map_err(io::Error::other)
}

/// Returns the CPU time that the whole machine has used, including steal time.
fn machine_busy() -> io::Result<Duration> {
    let stat = fs::read_to_string("/proc/stat")?;
    let fields: Vec<u64> = stat
        .lines()
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .skip(1)
        .take(8)
        .filter_map(|field| field.parse().ok())
        .collect();
    // user nice system idle iowait irq softirq steal
    let idle: u64 = fields.iter().skip(3).take(2).sum();
    let busy = fields.iter().sum::<u64>() - idle;
    Ok(Duration::from_millis(busy * 1000 / TICKS_PER_SECOND))
}

/// Returns a process's current and peak resident memory, in KiB.
pub fn resident_kib(pid: u32) -> io::Result<(u64, u64)> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let field = |name: &str| {
        status
            .lines()
            .find_map(|line| line.strip_prefix(name))
            .and_then(|rest| rest.split_whitespace().next())
            .and_then(|kib| kib.parse().ok())
            .ok_or_else(|| io::Error::other(format!("no {name} in /proc/{pid}/status")))
    };
    Ok((field("VmRSS:")?, field("VmHWM:")?))
}

/// Returns the number of threads in a process.
pub fn threads(pid: u32) -> io::Result<usize> {
    Ok(fs::read_dir(format!("/proc/{pid}/task"))?.count())
}

/// Returns whether the process `pid`, and no other, listens on this port of 127.0.0.1.
pub fn listens(pid: u32, port: u16) -> io::Result<bool> {
    let table = fs::read_to_string("/proc/net/tcp")?;
    let local = format!("0100007F:{port:04X}");
    let inodes: Vec<&str> = table
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>())
        .filter(|fields| fields.get(1) == Some(&local.as_str()) && fields.get(3) == Some(&"0A"))
        .filter_map(|fields| fields.get(9).copied())
        .collect();
    if inodes.is_empty() {
        return Ok(false);
    }
    let mut held = Vec::new();
    for descriptor in fs::read_dir(format!("/proc/{pid}/fd"))? {
        if let Ok(target) = fs::read_link(descriptor?.path()) {
            held.push(target.to_string_lossy().into_owned());
        }
    }
    // With SO_REUSEPORT, several sockets can listen on one port. All of them must belong to `pid`.
    Ok(inodes
        .iter()
        .all(|inode| held.contains(&format!("socket:[{inode}]"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_belongs_to_the_process_that_listens_on_it() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(listens(std::process::id(), port).unwrap());
        assert!(!listens(1, port).unwrap_or(false));
        drop(listener);
        assert!(!listens(std::process::id(), port).unwrap());
    }

    #[test]
    fn process_cpu_time_increases_during_a_busy_loop() {
        let before = cpu(std::process::id()).unwrap();
        let start = std::time::Instant::now();
        while start.elapsed() < Duration::from_millis(200) {
            std::hint::spin_loop();
        }
        let spent = cpu(std::process::id()).unwrap().since(before).total();
        assert!(spent >= Duration::from_millis(20), "{spent:?}");
    }
}
