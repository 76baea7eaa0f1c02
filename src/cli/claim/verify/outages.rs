//! Notices a store that keeps failing, so that the command does not retry every remaining ticket.

use std::collections::BTreeMap;

use sizegate_store::Failure;
use sizegate_ticket::{FailureClass, StoreKind};

/// The number of consecutive transient failures after which a store is not asked again. Each has already been retried.
const MAX_CONSECUTIVE_FAILURES: u32 = 20;

/// The consecutive transient failures of each store.
#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<StoreKind, u32>);

impl Outages {
    /// Records the result of a check. A missing or corrupt object is an answer of the store.
    pub(super) fn record(&mut self, store: StoreKind, failure: Option<&Failure>) {
        let failures = self.0.entry(store).or_default();
        if failure.is_some_and(|failure| failure.class == FailureClass::Transient) {
            *failures = failures.saturating_add(1);
        } else if *failures < MAX_CONSECUTIVE_FAILURES {
            *failures = 0;
        }
    }

    /// Returns the result for a ticket of a store that is not asked any more, or `None` if it is still asked.
    pub(super) fn failure_of(&self, store: StoreKind) -> Option<Failure> {
        (*self.0.get(&store)? >= MAX_CONSECUTIVE_FAILURES).then(|| {
            let text = format!(
                "{} failed {MAX_CONSECUTIVE_FAILURES} times in a row, so the command stopped asking it",
                store.config_key()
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
    use super::*;

    fn fail(outages: &mut Outages, class: FailureClass, times: u32) {
        let failure = Failure::new(class, "Code", "text");
        (0..times).for_each(|_| outages.record(StoreKind::Age, Some(&failure)));
    }

    #[test]
    fn only_twenty_transient_failures_in_a_row_stop_the_checks_of_their_store() {
        let mut outages = Outages::default();
        for answer in [
            FailureClass::Missing,
            FailureClass::Corrupt,
            FailureClass::Config,
        ] {
            fail(&mut outages, FailureClass::Transient, 19);
            fail(&mut outages, answer, 21);
        }
        fail(&mut outages, FailureClass::Transient, 19);
        outages.record(StoreKind::Reference, None);
        assert!(outages.failure_of(StoreKind::Age).is_none());
        fail(&mut outages, FailureClass::Transient, 1);
        // A check that was already running does not resume the others.
        outages.record(StoreKind::Age, None);
        assert!(outages.failure_of(StoreKind::Age).is_some());
        assert!(outages.failure_of(StoreKind::Reference).is_none());
    }
}
