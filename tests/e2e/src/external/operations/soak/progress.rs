//! Detects a client that has exited or stalled.

use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use sizegate_test_support::HANG_TIMEOUT;
use sizegate_test_support::programs::Running;

/// The progress of one client, measured by the size of its result file.
pub(super) struct Progress<'a> {
    client: &'a Running,
    file: PathBuf,
    file_bytes: u64,
    grew_at: Instant,
}

impl<'a> Progress<'a> {
    pub(super) fn new(client: &'a Running, file: PathBuf) -> Self {
        Self {
            client,
            file,
            file_bytes: 0,
            grew_at: Instant::now(),
        }
    }

    /// Returns an error with the end of the client's log, unless the client is still working.
    pub(super) fn failure(&mut self) -> Option<String> {
        let file_bytes = fs::metadata(&self.file).map_or(0, |file| file.len());
        if file_bytes > self.file_bytes {
            self.file_bytes = file_bytes;
            self.grew_at = Instant::now();
        }
        let problem = if !self.client.is_running() {
            "exited"
        } else if self.grew_at.elapsed() > HANG_TIMEOUT {
            "stalled"
        } else {
            return None;
        };
        let file = self.file.display();
        let log = self.client.output_tail();
        Some(format!(
            "the client that writes {file} has {problem}\n{log}"
        ))
    }
}
