//! Reports the process's CPU time, memory and file descriptors, which are read from `/proc`.
//!
//! The `prometheus` crate's collector is not used because it truncates CPU time to whole seconds.

use std::fmt::Write as _;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::process::{Resource, getrlimit};

/// Clock ticks per second in `/proc/self/stat` (`USER_HZ`), which is 100 on every supported Linux
/// platform.
const TICKS_PER_SECOND: f64 = 100.0;
const KIBIBYTE: f64 = 1024.0;

/// Appends the `process_*` families under the names that Prometheus' client libraries use. Values
/// that the system does not report are omitted; without `/proc`, as on macOS, only the start time
/// remains.
pub(in crate::admin) fn write_process(text: &mut String, started_at: SystemTime) {
    let started_at = started_at
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs_f64();
    let mut put = |name: &str, kind: &str, help: &str, value: Option<f64>| {
        if let Some(value) = value {
            let _ = writeln!(
                text,
                "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}"
            );
        }
    };
    put(
        "process_start_time_seconds",
        "gauge",
        "Start time of the process, in seconds since the Unix epoch.",
        Some(started_at),
    );
    put(
        "process_cpu_seconds_total",
        "counter",
        "Total user and system CPU time, in seconds.",
        cpu_seconds(),
    );
    put(
        "process_resident_memory_bytes",
        "gauge",
        "Resident memory size, in bytes.",
        resident_bytes(),
    );
    put(
        "process_open_fds",
        "gauge",
        "Number of open file descriptors. Each client connection uses two.",
        std::fs::read_dir("/proc/self/fd")
            .ok()
            .map(|open| open.count() as f64),
    );
    put(
        "process_max_fds",
        "gauge",
        "Maximum number of open file descriptors.",
        max_descriptors(),
    );
}

fn cpu_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The name in parentheses may contain spaces. User and system time are the 12th and 13th fields
    // after it.
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace().skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some((user + system) / TICKS_PER_SECOND)
}

fn resident_bytes() -> Option<f64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: f64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes * KIBIBYTE)
}

fn max_descriptors() -> Option<f64> {
    Some(getrlimit(Resource::Nofile).current? as f64)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn process_metrics_report_start_time_memory_file_descriptors_and_cpu() {
        let mut text = String::new();
        write_process(&mut text, UNIX_EPOCH + std::time::Duration::from_secs(7));
        assert!(text.contains("\nprocess_start_time_seconds 7\n"), "{text}");
        let value = |name: &str| -> f64 {
            let line = text.lines().find_map(|line| line.strip_prefix(name));
            line.unwrap_or_else(|| panic!("{name}: {text}"))
                .trim()
                .parse()
                .unwrap()
        };
        assert!(value("process_resident_memory_bytes ") > 1e6);
        assert!(value("process_open_fds ") >= 3.0);
        assert!(value("process_max_fds ") >= value("process_open_fds "));
        assert!(value("process_cpu_seconds_total ") >= 0.0);
    }
}
