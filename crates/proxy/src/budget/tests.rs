//! Tests single rules of the pools. `simulation` tests them together.

mod shares;

use futures_util::FutureExt as _;

use super::*;
use crate::testing::pools;

const MIB: usize = 1 << 20;

fn budget() -> Arc<Budget> {
    pools("64MiB").0
}

#[test]
fn a_pool_admits_in_the_order_of_arrival_and_skips_a_cancelled_waiter() {
    let budget = budget();
    let held = budget.try_reserve(Purpose::Large, 10 * MIB).unwrap();
    let [mut first, mut second] = [5 * MIB, MIB].map(|bytes| budget.reserve(Purpose::Large, bytes));
    assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
    assert!(held.is_contended());
    drop(first);
    assert_eq!(second.now_or_never().unwrap().bytes(), MIB);
    assert_eq!((held.is_contended(), budget.waits.get()), (false, 2));
}

#[test]
fn neither_large_work_nor_the_backlog_nor_another_broker_blocks_an_ordinary_request() {
    let budget = budget();
    let _large = budget
        .try_reserve(Purpose::Large, budget.max_frame_bytes())
        .unwrap();
    let _backlog = budget.charge(100 * MIB);
    let stalled: Vec<Lease> =
        std::iter::from_fn(|| budget.try_reserve(Purpose::Ordinary(Some(1)), 1_000)).collect();
    let mut waiting = budget.reserve(Purpose::Ordinary(Some(1)), MIB);
    assert!((&mut waiting).now_or_never().is_none());
    let other = budget
        .try_reserve(Purpose::Ordinary(Some(2)), budget.max_ordinary_bytes())
        .unwrap();
    assert!(stalled[0].is_contended() && !other.is_contended());
}

#[test]
fn a_holder_of_the_large_pool_never_waits_for_it() {
    let budget = budget();
    let frame = budget.try_reserve(Purpose::Large, 3 * MIB).unwrap();
    let work = |bytes| {
        budget
            .reserve_work(frame.workspace(2 * MIB), bytes)
            .now_or_never()
            .unwrap()
            .map(|lease| lease.bytes())
    };
    let room_bytes = budget.max_frame_bytes() - 2 * MIB;
    assert_eq!(work(room_bytes), Ok(room_bytes - MIB));
    assert_eq!(work(room_bytes + 1), Err(NoMemory::NeverFits));
    let _other = budget.try_reserve(Purpose::Large, 9 * MIB).unwrap();
    assert_eq!(
        (work(MIB), work(MIB + 1)),
        (Ok(0), Err(NoMemory::Unavailable))
    );
}

#[test]
fn silence_stalls_after_a_second_a_trickle_after_ten_and_anything_after_a_minute() {
    for (bytes_per_check, millis) in [(0, 900), (1, 10_100), (10_000, 60_000)] {
        let mut watch = StallWatch::default();
        let checks = (1..).find(|check| watch.check(UNRESERVED_BYTES + check * bytes_per_check));
        assert_eq!(
            STALL_CHECK_INTERVAL.as_millis() as usize * checks.unwrap(),
            millis
        );
    }
}

#[test]
fn session_memory_is_charged_in_steps_and_released_on_drop() {
    let budget = budget();
    let mut account = Account::default();
    for (bytes, held) in [
        (0, 0),
        (Account::FREE_BYTES, 0),
        (Account::FREE_BYTES + 1, Account::STEP_BYTES),
        (Account::STEP_BYTES, Account::STEP_BYTES),
        (Account::STEP_BYTES + 1, 2 * Account::STEP_BYTES),
        // The charge shrinks only when less than half of it is needed.
        (Account::STEP_BYTES, 2 * Account::STEP_BYTES),
        (Account::STEP_BYTES - 1, Account::STEP_BYTES),
        (10 * Account::STEP_BYTES, 10 * Account::STEP_BYTES),
        (3 * Account::STEP_BYTES, 3 * Account::STEP_BYTES),
        (Account::FREE_BYTES, 0),
    ] {
        account.cover(&budget, bytes);
        assert_eq!(budget.held_bytes(), held, "{bytes}");
    }
    account.cover(&budget, 1 << 20);
    drop(account);
    assert_eq!(budget.held_bytes(), 0);
}
