//! Decides what follows a failed attempt to write a batch. [`super::partition`] states the
//! invariants.

use std::time::Duration;

/// The time that a broker gets for its first producer id, however soon the records expire. It must
/// ask the controller first.
const MAX_START_TIME: Duration = Duration::from_secs(20);

/// The reason why one attempt failed.
#[derive(Debug)]
pub(super) enum AttemptError {
    /// A retry may succeed.
    Retriable(String),
    /// The broker answers, but cannot assign a producer id yet.
    Starting(String),
    /// The broker requires a new producer id.
    ProducerIdRejected(String),
    /// The batch exceeds a limit of the topic.
    TooLarge(String),
    /// A retry will not succeed.
    Permanent(String),
}

impl AttemptError {
    pub(super) fn into_reason(self) -> String {
        match self {
            Self::Retriable(reason)
            | Self::Starting(reason)
            | Self::ProducerIdRejected(reason)
            | Self::TooLarge(reason)
            | Self::Permanent(reason) => reason,
        }
    }
}

/// The state of a batch after its attempt.
#[derive(Debug, Clone, Copy)]
pub(super) struct Progress {
    pub records: usize,
    pub is_first_attempt: bool,
    /// Whether the first record's deadline has passed.
    pub is_expired: bool,
    /// The time since the start of the first attempt.
    pub elapsed: Duration,
}

/// The next step for the batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Send the same batch again.
    Retry,
    /// Send its records in batches of half the size.
    Halve,
    /// Fail its records, because the broker does not accept them.
    Refuse,
    /// Fail its records, because their time is up.
    Expire,
}

/// Whether the next attempt may use the same producer id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProducerIdUse {
    Keep,
    End,
}

/// Decides what happens to the batch and to its producer id.
pub(super) fn decide(error: &AttemptError, batch: Progress) -> (Step, ProducerIdUse) {
    use ProducerIdUse::{End, Keep};
    match error {
        AttemptError::TooLarge(_) => {
            let step = if batch.records > 1 {
                Step::Halve
            } else {
                Step::Refuse
            };
            // The broker checks the size before it appends, so a first attempt has stored nothing.
            // Without this exception, a topic with a low limit would cost the broker one producer
            // id for each halved batch.
            (step, if batch.is_first_attempt { Keep } else { End })
        }
        AttemptError::Permanent(_) => (Step::Refuse, End),
        AttemptError::Starting(_) if batch.elapsed < MAX_START_TIME => (Step::Retry, Keep),
        _ if batch.is_expired => (Step::Expire, End),
        AttemptError::ProducerIdRejected(_) => (Step::Retry, End),
        AttemptError::Retriable(_) | AttemptError::Starting(_) => (Step::Retry, Keep),
    }
}

#[cfg(test)]
mod tests {
    use super::AttemptError::{Permanent, ProducerIdRejected, Retriable, Starting, TooLarge};
    use super::ProducerIdUse::{End, Keep};
    use super::Step::{Expire, Halve, Refuse, Retry};
    use super::*;

    const FIRST: Progress = Progress {
        records: 2,
        is_first_attempt: true,
        is_expired: false,
        elapsed: Duration::ZERO,
    };
    const SINGLE: Progress = Progress {
        records: 1,
        ..FIRST
    };
    const RETRIED: Progress = Progress {
        is_first_attempt: false,
        ..FIRST
    };
    const EXPIRED: Progress = Progress {
        is_expired: true,
        ..FIRST
    };

    #[test]
    fn a_batch_keeps_its_producer_id_only_for_a_retry_or_after_a_first_attempt_that_was_too_large()
    {
        let after = |millis, batch| Progress {
            elapsed: Duration::from_millis(millis),
            ..batch
        };
        let text = String::new;
        for (error, batch, expected) in [
            (Retriable(text()), FIRST, (Retry, Keep)),
            (Retriable(text()), RETRIED, (Retry, Keep)),
            (Retriable(text()), EXPIRED, (Expire, End)),
            (Starting(text()), after(19_999, EXPIRED), (Retry, Keep)),
            (Starting(text()), after(20_000, EXPIRED), (Expire, End)),
            (Starting(text()), after(20_001, RETRIED), (Retry, Keep)),
            (ProducerIdRejected(text()), FIRST, (Retry, End)),
            (ProducerIdRejected(text()), EXPIRED, (Expire, End)),
            (TooLarge(text()), FIRST, (Halve, Keep)),
            (TooLarge(text()), EXPIRED, (Halve, Keep)),
            (TooLarge(text()), RETRIED, (Halve, End)),
            (TooLarge(text()), SINGLE, (Refuse, Keep)),
            (
                TooLarge(text()),
                Progress {
                    records: 1,
                    ..RETRIED
                },
                (Refuse, End),
            ),
            (Permanent(text()), FIRST, (Refuse, End)),
            (Permanent(text()), EXPIRED, (Refuse, End)),
        ] {
            assert_eq!(decide(&error, batch), expected, "{error:?}, {batch:?}");
        }
    }
}
