//! Measures how long a consumer stays away between a response and its next request for records.
//!
//! Only a Fetch or ShareFetch request that asks for records ends an absence, and only its response
//! starts one.
//!
//! A consumer with long absences would return only after its values have left the cache, or after
//! its locks have expired. After an absence of one second or more, a response therefore waits for
//! its values even if it has other partitions' records. It waits for a tenth of the absence, and at
//! most four seconds. A ShareFetch waits at most half of the lock duration that remains after the
//! absence is subtracted.
//!
//! The wait is not extended for:
//!
//! * reads that have all failed;
//! * a Fetch response with one partition's records, because kafka-go's `MaxWait` is also its
//!   timeout;
//! * a redelivered record, because a share consumer that releases records would make no progress.

use std::time::{Duration, Instant};

/// The state of one connection's consumer.
#[derive(Debug, Default)]
pub(super) enum Absence {
    /// The consumer has not asked for records yet.
    #[default]
    Unknown,
    /// The consumer waits for the response to its latest request for records.
    Waiting { correlation_id: i32 },
    /// That response was complete at this time.
    Since(Instant),
}

impl Absence {
    /// Records a request for records, and returns the absence that it ends.
    pub(super) fn on_request(&mut self, correlation_id: i32, now: Instant) -> Duration {
        match std::mem::replace(self, Self::Waiting { correlation_id }) {
            Self::Since(answered_at) => now.saturating_duration_since(answered_at),
            Self::Unknown | Self::Waiting { .. } => Duration::ZERO,
        }
    }

    /// Records a complete response to any request.
    #[inline]
    pub(super) fn on_response(&mut self, answered: i32, now: impl FnOnce() -> Instant) {
        if matches!(self, Self::Waiting { correlation_id } if *correlation_id == answered) {
            *self = Self::Since(now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absence_runs_from_the_response_to_the_latest_request_for_records() {
        let mut absence = Absence::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(absence.on_request(1, at(5)), Duration::ZERO);
        absence.on_response(1, || at(6));
        // This response answers an acknowledgement.
        absence.on_response(2, || at(20));
        assert_eq!(absence.on_request(3, at(30)), Duration::from_secs(24));
        // The consumer has pipelined its next request.
        assert_eq!(absence.on_request(4, at(40)), Duration::ZERO);
        absence.on_response(3, || at(41));
        absence.on_response(4, || at(45));
        assert_eq!(absence.on_request(5, at(47)), Duration::from_secs(2));
    }
}
