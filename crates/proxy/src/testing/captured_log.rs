//! Captures the log of one test's thread.

use tempfile::NamedTempFile;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber};

/// The log of the current thread, until this is dropped.
pub(crate) struct CapturedLog {
    file: NamedTempFile,
    _guard: DefaultGuard,
    /// While there is only one subscriber, `tracing` disables a statement for all threads if a
    /// thread without a subscriber reaches it first.
    _second_subscriber: Dispatch,
}

impl CapturedLog {
    pub(crate) fn start() -> Self {
        let second_subscriber = Dispatch::new(NoSubscriber::new());
        let file = NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(file.reopen().unwrap());
        Self {
            file,
            _guard: tracing::subscriber::set_default(subscriber.finish()),
            _second_subscriber: second_subscriber,
        }
    }

    /// Returns the lines that contain these words.
    pub(crate) fn lines_with(&self, words: &str) -> Vec<String> {
        let text = std::fs::read_to_string(self.file.path()).unwrap();
        let lines = text.lines().filter(|line| line.contains(words));
        lines.map(str::to_owned).collect()
    }
}
