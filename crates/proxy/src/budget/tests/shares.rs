//! Tests the fraction of a pool that one party can hold.

use std::sync::Arc;

use crate::budget::{Budget, Lease, Purpose};
use crate::testing::pools;

const STEP_BYTES: usize = 64 * 1024;

/// Returns the most that small reservations for this purpose can hold together.
fn capacity_bytes(budget: &Arc<Budget>, purpose: Purpose) -> u64 {
    let leases: Vec<Lease> =
        std::iter::from_fn(|| budget.try_reserve(purpose, STEP_BYTES)).collect();
    (leases.len() * STEP_BYTES) as u64
}

#[test]
fn one_broker_of_several_holds_at_most_two_thirds_of_the_ordinary_pool() {
    for limit in ["64MiB", "128MiB", "768MiB"] {
        let budget = pools(limit).0;
        let bytes = capacity_bytes(&budget, Purpose::Ordinary(Some(1)));
        assert!(
            (1 << 20..=budget.sizes.ordinary_bytes * 2 / 3).contains(&bytes),
            "{limit}: {bytes}"
        );
    }
}

#[test]
fn requests_and_responses_each_hold_half_of_the_large_pool_unless_one_is_larger() {
    let plain = pools("256MiB").0;
    let budget = Budget::with_pools(plain.sizes, true, plain.waits.clone());
    let half_bytes = budget.sizes.large_bytes / 2;
    for purpose in [Purpose::Large, Purpose::Response] {
        assert_eq!(
            capacity_bytes(&budget, purpose),
            half_bytes - half_bytes % STEP_BYTES as u64
        );
        let _larger = budget
            .try_reserve(purpose, half_bytes as usize + STEP_BYTES)
            .unwrap();
        assert_eq!(capacity_bytes(&budget, purpose), 0);
    }
}
