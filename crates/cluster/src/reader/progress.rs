//! Tracks when the readers of one command last received a record or an offset.
//!
//! A failure is often not conclusive, and a question can wait behind many slow requests. Neither
//! may last indefinitely, so a reader gives up, and no request is sent for it, once it has waited
//! for [`MAX_IDLE`] while nothing has progressed. A request in flight is never cancelled, because a
//! large response can take longer than that.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::client::call_error::CallError;

/// The time without progress after which no request is sent. One damaged topic can hold up the
/// others for two timeouts, or for two pauses of a quota.
const MAX_IDLE: Duration = Duration::from_mins(3);

/// The latest progress of any reader.
pub(super) struct Progress(Mutex<Latest>);

struct Latest {
    at: Instant,
    /// The latest failure of a request after `at`.
    error: Option<Arc<CallError>>,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Latest {
            at: Instant::now(),
            error: None,
        }))
    }

    /// Records that a response had a record or an offset.
    pub(super) fn note(&self) {
        let mut latest = self.0.lock();
        latest.at = Instant::now();
        latest.error = None;
    }

    pub(super) fn note_failure(&self, error: &Arc<CallError>) {
        self.0.lock().error = Some(Arc::clone(error));
    }

    /// Returns the error for a reader that has waited since this time, if that is too long.
    pub(super) fn stall(&self, waiting_since: Instant) -> Option<CallError> {
        let latest = self.0.lock();
        if waiting_since.max(latest.at).elapsed() < MAX_IDLE {
            return None;
        }
        let cause = latest.error.as_ref().map_or_else(
            || "the brokers answer slowly, or throttle the requests".to_owned(),
            ToString::to_string,
        );
        let seconds = MAX_IDLE.as_secs();
        let text = format!("no topic has made progress for {seconds} s: {cause}");
        Some(CallError::Connect(io::Error::other(text)))
    }
}
