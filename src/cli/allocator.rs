//! Configures glibc's allocator to return the memory of large requests to the system.
//!
//! By default, glibc keeps freed memory, which can add as much as `memory.budget` again. It reads
//! its settings from the environment only at startup, so the process re-executes itself. Allocators
//! that need no tuning have a higher peak under `scripts/bench.sh bombs`: 359 MB with mimalloc 2
//! and 381 MB with jemalloc, compared with 329 MB.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use super::ConfigArgs;

const MIB: u64 = 1024 * 1024;

/// Returns the settings for a memory limit; see mallopt(3).
///
/// Allocations above the mmap threshold get their own pages, which are released when freed. The
/// trim threshold is the amount of free memory that stays at the top of a heap. With its default of
/// 128 KiB, buffers that a worker is about to reuse go back to the system, and forwarding 64 KiB
/// costs up to twice as much. Each arena has its own free memory, so their number must follow the
/// limit instead of the number of cores.
fn settings(limit_bytes: Option<u64>) -> Vec<(&'static str, String)> {
    let mmap_bytes = limit_bytes.map_or(2 * MIB, |bytes| (bytes / 256).min(2 * MIB));
    let arenas = limit_bytes.map(|bytes| (bytes / (128 * MIB)).max(1));
    let settings = [
        ("MALLOC_MMAP_THRESHOLD_", Some(mmap_bytes)),
        ("MALLOC_TRIM_THRESHOLD_", Some(mmap_bytes.saturating_mul(4))),
        ("MALLOC_ARENA_MAX", arenas),
    ];
    let set = settings.into_iter();
    set.filter_map(|(name, value)| Some((name, value?.to_string())))
        .collect()
}

/// Re-executes the process with the missing settings added to its environment. Returns if all are
/// set, if the C library is not glibc, or if `exec` fails, which only costs memory.
pub(super) fn set_thresholds(config: &ConfigArgs) {
    // A pipe can be read only once.
    let is_repeatable = config.config.as_deref().is_none_or(Path::is_file);
    let config = is_repeatable.then(|| config.load().ok()).flatten();
    let mut missing = settings(config.and_then(|config| config.memory_plan().limit_bytes));
    missing.retain(|(name, _)| env::var_os(name).is_none());
    if !cfg!(target_env = "gnu") || missing.is_empty() {
        return;
    }
    let mut arguments = env::args_os();
    let (Ok(program), Some(name)) = (env::current_exe(), arguments.next()) else {
        return;
    };
    // `exec` returns only on failure, and logging is not set up yet.
    let _ = Command::new(program)
        .arg0(name)
        .args(arguments)
        .envs(missing)
        .exec();
}
