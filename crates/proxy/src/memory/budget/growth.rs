//! Allocates the memory by which buffered Fetch responses may exceed their basic size.
//!
//! A busy consumer holds its prefetched response for seconds. Growth may therefore use only half of
//! the responses' memory, and the other half serves consumers at the basic size. Growth is charged
//! when the request is sent, because many requests can be in flight.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::Budget;
use super::ledger::Party;

/// The size that every response may have.
const BASIC_BYTES: i32 = 1024 * 1024;

/// The bytes by which one response may grow. When the response arrives, its own reservation
/// replaces this charge.
#[derive(Debug)]
pub(crate) struct Growth {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Growth {
    /// Lets a response grow towards `max_bytes`, using only memory that is free now.
    pub(crate) fn take(budget: &Arc<Budget>, max_bytes: i32) -> Self {
        let wanted_bytes = usize::try_from(max_bytes.saturating_sub(BASIC_BYTES)).unwrap_or(0);
        let share = budget.half(Party::Responses);
        let mut bytes = 0;
        if wanted_bytes > 0 {
            let room_bytes = budget
                .large
                .free_bytes(share)
                .saturating_sub(share.max_bytes / 2);
            budget.growth_bytes.update(Relaxed, Relaxed, |taken_bytes| {
                bytes = wanted_bytes.min(room_bytes.saturating_sub(taken_bytes));
                taken_bytes.saturating_add(bytes)
            });
        }
        let budget = Arc::clone(budget);
        Self { budget, bytes }
    }

    /// Returns the limit for the response.
    pub(crate) fn response_bytes(&self) -> i32 {
        BASIC_BYTES.saturating_add(i32::try_from(self.bytes).unwrap_or(0))
    }
}

impl Drop for Growth {
    fn drop(&mut self) {
        self.budget.growth_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::budget::Purpose;

    #[test]
    fn consumers_that_hold_grown_responses_leave_half_of_the_memory_to_the_others() {
        let sizes = sizegate_config::MemoryPools::without_limit(76 << 20, u64::MAX);
        let budget = Budget::with_pools(
            sizes,
            true,
            prometheus::IntCounter::new("waits", "waits").unwrap(),
        );
        let requests = [(); 8].map(|()| Growth::take(&budget, 8 << 20));
        assert_eq!(
            requests
                .each_ref()
                .map(|growth| growth.response_bytes() >> 20),
            [8, 8, 6, 1, 1, 1, 1, 1]
        );
        let reserve = |growth: Growth| {
            budget.try_reserve(Purpose::Response, growth.response_bytes() as usize, 0)
        };
        let responses = requests.map(|growth| reserve(growth).unwrap());
        let others: Vec<_> =
            std::iter::from_fn(|| reserve(Growth::take(&budget, 8 << 20))).collect();
        assert_eq!(others.len(), 38 - 27);
        drop((responses, others));
        assert_eq!(Growth::take(&budget, 50 << 20).response_bytes(), 20 << 20);
    }
}
