//! Measures the memory that a container cannot reclaim from a process.

use std::collections::HashSet;
use std::fs;

/// The most that one splice moves into a pipe: a full receive buffer of 128 KiB, which Linux doubles.
const PIPE_BYTES: usize = 256 * 1024;
/// While many connections are backlogged, a splice moves this much.
const BACKLOGGED_PIPE_BYTES: usize = 64 * 1024;
/// The number of full pipes that the backlog's allowance holds in these tests.
const FULL_PIPES: usize = 16;

/// The memory of a process at one moment.
#[derive(Debug, Default, Clone, Copy)]
pub struct Footprint {
    /// The anonymous pages.
    pub heap_bytes: usize,
    /// The data in its TCP sockets.
    pub socket_bytes: usize,
    /// An upper bound on the data in its pipes.
    pub pipe_bytes: usize,
}

impl Footprint {
    pub fn of(pid: u32) -> Self {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
        let files: HashSet<String> = descriptors
            .filter_map(|entry| Some(fs::read_link(entry.path()).ok()?.display().to_string()))
            .collect();
        let mut socket_bytes = 0;
        for line in fs::read_to_string("/proc/net/tcp").unwrap().lines().skip(1) {
            let row: Vec<&str> = line.split_whitespace().collect();
            if files.contains(&format!("socket:[{}]", row[9])) {
                socket_bytes += row[4]
                    .split(':')
                    .map(|queue| usize::from_str_radix(queue, 16).unwrap())
                    .sum::<usize>();
            }
        }
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let mut words = status
            .split_whitespace()
            .skip_while(|word| *word != "RssAnon:");
        let pipes = files
            .iter()
            .filter(|name| name.starts_with("pipe:"))
            .count();
        Self {
            heap_bytes: words.nth(1).unwrap().parse::<usize>().unwrap() * 1024,
            socket_bytes,
            pipe_bytes: pipes.min(FULL_PIPES) * PIPE_BYTES
                + pipes.saturating_sub(FULL_PIPES) * BACKLOGGED_PIPE_BYTES,
        }
    }

    pub fn total_bytes(&self) -> usize {
        self.heap_bytes + self.socket_bytes + self.pipe_bytes
    }
}
