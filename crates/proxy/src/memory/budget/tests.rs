//! Tests each rule of the memory budget in isolation. `crate::simulation` tests them together, in
//! real connections.

use std::task::{Context, Waker};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::*;
use crate::testing::pools;

const MIB: usize = 1 << 20;
const LARGE: Purpose = Purpose::Large(None);

/// Returns the budget for a memory limit of 64 MiB. Its large pool has 12 MiB.
fn budget() -> Arc<Budget> {
    pools("64MiB").0
}

/// Reserves frames of 64 KiB until one would have to wait.
fn fill(budget: &Budget, purpose: Purpose) -> Lease {
    let mut all = Lease::default();
    while let Some(lease) = budget.try_reserve(purpose, UNRESERVED_BYTES, 0) {
        all.join(lease);
    }
    all
}

fn assert_about(lease: &Lease, bytes: u64) {
    let missing_bytes = bytes.checked_sub(lease.bytes() as u64);
    assert!(
        missing_bytes.is_some_and(|missing| missing < 2 * UNRESERVED_BYTES as u64),
        "{} bytes instead of {bytes}",
        lease.bytes()
    );
}

#[test]
fn a_pool_admits_in_the_order_of_arrival_and_skips_a_cancelled_waiter() {
    let budget = budget();
    let held = budget.try_reserve(LARGE, 10 * MIB, 0).unwrap();
    let [mut first, mut second] = [5 * MIB, MIB].map(|bytes| budget.reserve(LARGE, bytes, 0));
    assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
    assert!(held.is_contended());
    drop(first);
    assert_eq!(second.now_or_never().unwrap().bytes(), MIB);
    assert_eq!((held.is_contended(), budget.waits.get()), (false, 2));
    assert_eq!(
        (budget.held_bytes(), budget.has_waiters()),
        (10 * MIB, false)
    );
}

#[test]
fn a_pool_in_use_spares_memory_up_to_its_half_and_an_empty_one_spares_any() {
    let budget = budget();
    assert!(budget.can_spare(12 * MIB));
    let _held = budget.try_reserve(LARGE, 2 * MIB, 0).unwrap();
    let spared = [4 * MIB - 1, 4 * MIB, 4 * MIB + 1].map(|bytes| budget.can_spare(bytes));
    assert_eq!(spared, [true, true, false]);
}

#[test]
fn ordinary_requests_use_all_memory_that_large_work_does_not() {
    let budget = budget();
    let _large = budget.try_reserve(LARGE, 2 * MIB, 0).unwrap();
    let ordinary = fill(&budget, Purpose::Ordinary(None));
    assert_about(&ordinary, budget.sizes.ordinary_bytes + 10 * MIB as u64);
}

#[test]
fn an_ordinary_request_takes_whichever_pool_has_room_first() {
    for frees_ordinary in [false, true] {
        let budget = budget();
        let large = budget.try_reserve(LARGE, 12 * MIB, 0).unwrap();
        let mut holders = vec![large, fill(&budget, Purpose::Ordinary(None))];
        let mut waiting = budget.reserve(Purpose::Ordinary(None), MIB, 0);
        assert!((&mut waiting).now_or_never().is_none());
        holders.remove(frees_ordinary.into());
        let _lease = waiting.now_or_never().unwrap();
        assert_eq!(budget.held_bytes(), holders[0].bytes() + MIB);
        assert!(!budget.has_waiters() && !holders[0].is_contended());
    }
}

#[test]
fn neither_large_work_nor_the_backlog_nor_another_broker_blocks_an_ordinary_request() {
    let budget = budget();
    let _large = budget
        .try_reserve(LARGE, budget.max_frame_bytes(), 0)
        .unwrap();
    let _backlog = budget.charge(100 * MIB);
    let stalled = fill(&budget, Purpose::Ordinary(Some(1)));
    let mut waiting = budget.reserve(Purpose::Ordinary(Some(1)), MIB, 0);
    assert!((&mut waiting).now_or_never().is_none());
    let other = budget.try_reserve(Purpose::Ordinary(Some(2)), budget.max_ordinary_bytes(), 0);
    assert!(stalled.is_contended() && !other.unwrap().is_contended());
}

#[test]
fn one_broker_of_several_leaves_a_third_of_each_pool_to_the_others() {
    for limit in ["64MiB", "128MiB", "768MiB"] {
        let budget = pools(limit).0;
        let stalled = fill(&budget, Purpose::Ordinary(Some(1)));
        let sizes = budget.sizes;
        assert_about(
            &stalled,
            (sizes.ordinary_bytes + sizes.large_bytes) * 2 / 3 + 2,
        );
        let _waiting = budget.reserve(Purpose::Large(Some(1)), 2 * MIB, 0);
        let other = budget.try_reserve(Purpose::Large(Some(2)), to_usize(sizes.large_bytes / 3), 0);
        assert!(other.is_some(), "{limit}");
    }
}

#[test]
fn requests_and_responses_each_hold_half_of_the_large_pool_unless_one_is_larger() {
    let plain = pools("256MiB").0;
    let budget = Budget::with_pools(plain.sizes, true, plain.waits.clone());
    let half_bytes = budget.sizes.large_bytes / 2;
    for purpose in [LARGE, Purpose::Response] {
        assert_about(&fill(&budget, purpose), half_bytes);
        let _larger = budget
            .try_reserve(purpose, half_bytes as usize + 1, 0)
            .unwrap();
        assert!(fill(&budget, purpose).is_empty());
    }
}

#[test]
fn frames_share_one_reserve_in_which_their_work_overtakes_a_waiting_frame() {
    let budget = budget();
    let mut frames = [(); 3].map(|()| budget.try_reserve(LARGE, 2 * MIB, 6 * MIB).unwrap());
    let mut waiting = budget.reserve(LARGE, 1, 0);
    let [first, second] = [0, 1].map(|index| frames[index].workspace(2 * MIB));
    let work = budget.reserve_work(first, 6 * MIB).now_or_never().unwrap();
    let mut next = Box::pin(budget.reserve_work(second, 6 * MIB));
    assert!((&mut next).now_or_never().is_none());
    drop(work);
    assert_eq!(next.now_or_never().unwrap().unwrap().bytes(), 6 * MIB);
    assert!((&mut waiting).now_or_never().is_none());
    frames.iter_mut().for_each(Lease::end_work);
    assert!(waiting.now_or_never().is_some());
}

#[test]
fn work_that_was_not_announced_gets_only_free_memory() {
    let budget = budget();
    let frame = budget.try_reserve(LARGE, 2 * MIB, 0).unwrap();
    let work = |bytes| {
        let reserving = budget.reserve_work(frame.workspace(2 * MIB), bytes);
        reserving.now_or_never().unwrap().map(|lease| lease.bytes())
    };
    let room_bytes = budget.max_frame_bytes() - 2 * MIB;
    assert_eq!(work(room_bytes), Ok(room_bytes));
    assert_eq!(work(room_bytes + 1), Err(NoMemory::NeverFits));
    let _other = budget.try_reserve(LARGE, 9 * MIB, 0).unwrap();
    assert_eq!(
        (work(MIB), work(MIB + 1)),
        (Ok(MIB), Err(NoMemory::Unavailable))
    );
}

#[test]
fn a_lease_shrinks_from_its_last_part() {
    let budget = budget();
    let mut lease = budget.try_reserve(LARGE, 2 * MIB, 0).unwrap();
    lease.join(budget.charge(10 * MIB));
    for bytes in [3 * MIB, MIB] {
        lease.shrink_to(bytes);
        assert_eq!((budget.held_bytes(), budget.is_short()), (bytes, false));
    }
}

#[test]
fn sockets_above_their_allowance_take_from_the_large_pool() {
    let budget = budget();
    let mut sockets = SocketCharge::new(&budget);
    sockets.update(
        to_usize(budget.sizes.socket_bytes) + 4 * MIB,
        Blocker::Neither,
    );
    let held = fill(&budget, LARGE);
    let waiting = budget.reserve(LARGE, 4 * MIB, 0);
    assert_eq!(held.bytes(), 8 * MIB);
    drop(sockets);
    assert!(waiting.now_or_never().is_some());
}

#[test]
fn sockets_that_share_the_memory_of_a_claim_check_take_at_most_a_quarter_of_the_large_pool() {
    let store = tempfile::tempdir().unwrap();
    let shared = crate::testing::shared(&format!(
        "memory: {{limit: 256MiB}}\nclaim_check: {{store: 'file://{}', retention: 30d, \
         keys: [{{id: k, secret: '0123456789abcdef0123456789abcdef'}}]}}",
        store.path().display()
    ));
    let budget = &shared.budget;
    // The large pool has 76 MiB. Sockets have a separate allowance of 20 MiB, plus the 1.6 MiB that
    // the pools leave unused.
    for (socket_mib, response_mib, request_mib) in [(21, 38, 38), (31, 38, 28), (100, 38, 19)] {
        let mut sockets = SocketCharge::new(budget);
        sockets.update(socket_mib * MIB, Blocker::Neither);
        let held = [Purpose::Response, LARGE].map(|purpose| fill(budget, purpose));
        assert_eq!(
            held.map(|lease| lease.bytes() / MIB),
            [response_mib, request_mib]
        );
    }
}

#[test]
fn above_the_limit_the_clients_that_have_not_read_for_longest_are_evicted_first() {
    let budget = budget();
    let start = Instant::now();
    let blockers = [
        Blocker::Client(start),
        Blocker::Client(start + Duration::from_secs(1)),
        Blocker::RecentClient,
        Blocker::Broker(start),
        Blocker::Neither,
    ];
    for (excess_bytes, evicted) in [
        (0, 0),
        (1, 1),
        (MIB, 1),
        (MIB + 1, 2),
        (2 * MIB, 2),
        (2 * MIB + 1, 3),
        (100 * MIB, 4),
    ] {
        let mut charges = blockers.map(|blocker| {
            let mut charge = SocketCharge::new(&budget);
            charge.update(MIB, blocker);
            charge
        });
        let _backlog = budget.charge(budget.total_bytes() - 5 * MIB + excess_bytes);
        charges[4].update(MIB, Blocker::Neither);
        let cx = &mut Context::from_waker(Waker::noop());
        let expected = [0, 1, 2, 3, 4].map(|index| index < evicted);
        assert_eq!(
            charges.each_mut().map(|charge| charge.is_evicted(cx)),
            expected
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
