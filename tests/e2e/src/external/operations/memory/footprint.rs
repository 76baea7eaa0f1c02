//! Measures the memory of a process that the kernel cannot reclaim when its container reaches the
//! limit.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The memory of a process at one moment.
#[derive(Debug, Default, Clone, Copy)]
pub struct Footprint {
    /// The anonymous pages.
    pub heap_bytes: usize,
    /// The data in its TCP sockets.
    pub socket_bytes: usize,
    /// The data in its pipes.
    pub pipe_bytes: usize,
}

impl Footprint {
    pub fn of(pid: u32) -> Self {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
        let files: HashMap<String, PathBuf> = descriptors
            .filter_map(|entry| {
                Some((
                    fs::read_link(entry.path()).ok()?.display().to_string(),
                    entry.path(),
                ))
            })
            .collect();
        let mut socket_bytes = 0;
        for line in fs::read_to_string("/proc/net/tcp").unwrap().lines().skip(1) {
            let row: Vec<&str> = line.split_whitespace().collect();
            if files.contains_key(&format!("socket:[{}]", row[9])) {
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
        let pipes = files.iter().filter(|(name, _)| name.starts_with("pipe:"));
        Self {
            heap_bytes: words.nth(1).unwrap().parse::<usize>().unwrap() * 1024,
            socket_bytes,
            pipe_bytes: pipes.filter_map(|(_, path)| unread_bytes(path)).sum(),
        }
    }

    pub fn total_bytes(&self) -> usize {
        self.heap_bytes + self.socket_bytes + self.pipe_bytes
    }
}

/// Returns the number of unread bytes in another process's pipe, without consuming them. Returns
/// `None` if the pipe is closed.
fn unread_bytes(descriptor: &Path) -> Option<usize> {
    let flags = rustix::pipe::PipeFlags::NONBLOCK.bits().cast_signed();
    let pipe = fs::File::options()
        .read(true)
        .custom_flags(flags)
        .open(descriptor)
        .ok()?;
    usize::try_from(rustix::io::ioctl_fionread(pipe).ok()?).ok()
}
