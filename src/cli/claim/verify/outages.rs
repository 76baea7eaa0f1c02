//! Notices a store that keeps failing, so that the command does not retry every remaining ticket.

use std::collections::BTreeMap;
use std::time::Duration;

use sizegate_store::Failure;
use sizegate_ticket::{FailureClass, StoreKind};
use tokio::time::Instant;

/// The number of consecutive transient failures after which a store may be given up. Each has
/// already been retried.
const MAX_CONSECUTIVE_FAILURES: u32 = 20;
/// The time for which those failures must also have lasted. Concurrent checks reach that number
/// within three seconds.
const MIN_DURATION: Duration = Duration::from_secs(30);

/// The consecutive transient failures of one store.
#[derive(Debug)]
struct Outage {
    since: Instant,
    failures: u32,
    is_given_up: bool,
}

/// The current outage of each store.
#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<StoreKind, Outage>);

impl Outages {
    /// Records the result of a check. A missing or corrupt object is an answer of the store.
    pub(super) fn record(&mut self, store: StoreKind, failure: Option<&Failure>) {
        if self.is_given_up(store) {
            return;
        }
        if failure.is_none_or(|failure| failure.class != FailureClass::Transient) {
            self.0.remove(&store);
            return;
        }
        let outage = self.0.entry(store).or_insert_with(|| Outage {
            since: Instant::now(),
            failures: 0,
            is_given_up: false,
        });
        outage.failures = outage.failures.saturating_add(1);
        outage.is_given_up =
            outage.failures >= MAX_CONSECUTIVE_FAILURES && outage.since.elapsed() >= MIN_DURATION;
    }

    fn is_given_up(&self, store: StoreKind) -> bool {
        self.0.get(&store).is_some_and(|outage| outage.is_given_up)
    }

    /// Returns the result for a ticket of a store that is not asked any more, or `None` if it is
    /// still asked.
    pub(super) fn failure_of(&self, store: StoreKind) -> Option<Failure> {
        self.is_given_up(store).then(|| {
            let text = format!(
                "{} failed every check for {} seconds, so the command stopped asking it",
                store.config_key(),
                MIN_DURATION.as_secs()
            );
            Failure::new(FailureClass::Transient, "NotChecked", text)
        })
    }

    /// Returns a paragraph for each store that is not asked any more.
    pub(super) fn describe(&self) -> String {
        let failures = self.0.keys().filter_map(|store| self.failure_of(*store));
        String::from_iter(failures.map(|failure| {
            format!(
                "\n{}. Its remaining tickets count as unknown.\n",
                failure.text
            )
        }))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn fail(outages: &mut Outages, class: FailureClass, times: u32) {
        let failure = Failure::new(class, "Code", "text");
        (0..times).for_each(|_| outages.record(StoreKind::Age, Some(&failure)));
    }

    /// Fails once, and `times - 1` more times after `millis`.
    async fn fail_for(outages: &mut Outages, times: u32, millis: u64) {
        fail(outages, FailureClass::Transient, 1);
        advance(Duration::from_millis(millis)).await;
        fail(outages, FailureClass::Transient, times - 1);
    }

    #[tokio::test(start_paused = true)]
    async fn only_twenty_failures_in_a_row_that_last_thirty_seconds_stop_the_checks() {
        for (times, millis, is_stopped) in [
            (1_000, 29_999, false),
            (19, 600_000, false),
            (20, 30_000, true),
            (21, 30_001, true),
        ] {
            let mut outages = Outages::default();
            fail_for(&mut outages, times, millis).await;
            // Time without a failure does not count.
            advance(Duration::from_mins(1)).await;
            assert_eq!(
                outages.failure_of(StoreKind::Age).is_some(),
                is_stopped,
                "{times} failures in {millis} ms"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_of_the_same_store_ends_an_outage_until_the_checks_have_stopped() {
        let mut outages = Outages::default();
        for answer in [
            FailureClass::Missing,
            FailureClass::Corrupt,
            FailureClass::Config,
        ] {
            fail_for(&mut outages, 21, 29_000).await;
            fail(&mut outages, answer, 21);
        }
        fail_for(&mut outages, 19, 30_000).await;
        outages.record(StoreKind::Reference, None);
        assert!(outages.failure_of(StoreKind::Age).is_none());
        fail(&mut outages, FailureClass::Transient, 1);
        // A check that was already running does not resume the others.
        outages.record(StoreKind::Age, None);
        assert!(outages.failure_of(StoreKind::Age).is_some());
        assert!(outages.failure_of(StoreKind::Reference).is_none());
    }
}
