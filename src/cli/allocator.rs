//! Configures glibc's allocator to return the memory of large requests to the system.
//!
//! By default, glibc keeps freed memory, which can add as much as `memory.budget` again. It reads its settings from the
//! environment only at startup, so the process re-executes itself. Allocators that need no tuning have a higher peak
//! under `scripts/bench.sh bombs`: 359 MB with mimalloc 2 and 381 MB with jemalloc, compared with 329 MB.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// The settings, from mallopt(3). Allocations above the mmap threshold get their own pages, which are released when
/// freed. The trim threshold is the amount of free memory that stays at the top of a heap.
///
/// With only the mmap threshold set, the trim threshold is 128 KiB. Buffers that a worker is about to reuse then go
/// back to the system, and forwarding 64 KiB costs up to twice as much.
const SETTINGS: [(&str, &str); 2] = [
    ("MALLOC_MMAP_THRESHOLD_", "2097152"),
    ("MALLOC_TRIM_THRESHOLD_", "8388608"),
];

/// Re-executes the process with the missing settings added to its environment. Returns if all are set, if the C library
/// is not glibc, or if `exec` fails, which only costs memory.
pub(super) fn set_thresholds() {
    let mut missing = SETTINGS.to_vec();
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
