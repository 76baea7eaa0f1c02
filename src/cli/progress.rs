//! Reports the progress of a long command on standard error: on a terminal by updating one line
//! twice a second, and otherwise by printing a line every 30 s.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

const TERMINAL_INTERVAL: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// A rate-limited progress display.
pub(super) struct ProgressLine {
    is_terminal: bool,
    last_update: Instant,
    width_chars: usize,
}

impl ProgressLine {
    pub(super) fn new() -> Self {
        Self {
            is_terminal: std::io::stderr().is_terminal(),
            last_update: Instant::now(),
            width_chars: 0,
        }
    }

    /// Shows the progress if an update is due. `text` is called only then.
    pub(super) fn update(&mut self, text: impl FnOnce() -> String) {
        let interval = if self.is_terminal {
            TERMINAL_INTERVAL
        } else {
            LOG_INTERVAL
        };
        if self.last_update.elapsed() < interval {
            return;
        }
        self.last_update = Instant::now();
        let text = text();
        let mut err = std::io::stderr().lock();
        // A failure to show progress must not stop the command.
        let _ = if self.is_terminal {
            let width = self.width_chars;
            self.width_chars = text.chars().count();
            write!(err, "\r{text:<width$}").and_then(|()| err.flush())
        } else {
            writeln!(err, "sizegate: {text}")
        };
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if self.width_chars > 0 {
            let width = self.width_chars;
            let _ = write!(std::io::stderr(), "\r{:<width$}\r", "");
        }
    }
}
