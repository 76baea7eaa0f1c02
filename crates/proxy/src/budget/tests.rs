use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use proptest::prelude::*;

use super::*;

const LIMIT: usize = 64 * 1024;

fn budget() -> Arc<Budget> {
    Budget::new(LIMIT, IntCounter::new("waits", "waits").unwrap())
}

fn poll(admission: &mut Admission) -> Poll<Lease> {
    Pin::new(admission).poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn buffered_responses_wait_for_their_share_and_frames_cannot_block_them() {
    let budget = budget();
    let frames = budget.charge(LIMIT);
    let Poll::Ready(first) = poll(&mut budget.admit_response(LIMIT / 2)) else {
        panic!("the first response waits");
    };
    drop(frames);
    let mut second = budget.admit_response(1);
    assert!(poll(&mut second).is_pending() && budget.is_held_up_by_responses());
    assert!(budget.try_admit(LIMIT / 4).is_some());
    drop(first);
    assert!(poll(&mut second).is_ready() && !budget.is_held_up_by_responses());
}

#[test]
fn a_lone_large_frame_waits_if_it_would_exceed_the_memory_limit() {
    const LIMIT: usize = 8 * DECODE_HEADROOM_BYTES;
    let budget = Budget::within(LIMIT, Some(0), IntCounter::new("waits", "waits").unwrap());
    let unread = budget.charge_response(DECODE_HEADROOM_BYTES + 1);
    let mut frame = budget.admit(budget.max_frame_bytes());
    assert!(poll(&mut frame).is_pending() && budget.is_held_up_by_responses());
    drop(unread);
    assert!(poll(&mut frame).is_ready());
}

#[test]
fn new_frames_cannot_starve_a_large_window() {
    const LIMIT: usize = 8 * DECODE_HEADROOM_BYTES;
    let budget = Budget::within(LIMIT, Some(0), IntCounter::new("waits", "waits").unwrap());
    let frame = budget.try_admit(LIMIT / 4).unwrap();
    let mut window = budget.admit_decode(LIMIT);
    assert!(poll(&mut window).is_pending() && budget.try_admit(LIMIT / 4).is_none());
    drop(frame);
    assert!(poll(&mut window).is_ready());
}

#[test]
fn a_small_frame_is_admitted_while_a_large_frame_waits() {
    let budget = budget();
    let first = budget.try_admit(LIMIT * 3 / 4).unwrap();
    assert!(budget.try_admit(LIMIT / 2).is_none());
    let mut second = budget.admit(LIMIT / 2);
    assert!(budget.has_waiters());
    assert!(poll(&mut second).is_pending());
    let small = budget
        .try_admit(LIMIT / SMALL_FRAME_DIVISOR)
        .expect("large frames leave an eighth");
    drop(first);
    assert!(!budget.has_waiters());
    let Poll::Ready(second) = poll(&mut second) else {
        panic!("nobody is before it")
    };
    assert_eq!(budget.held_bytes(), LIMIT / 2 + LIMIT / SMALL_FRAME_DIVISOR);
    drop((small, second));
    assert_eq!(budget.held_bytes(), 0);
}

#[test]
fn only_one_frame_as_large_as_the_budget_is_admitted_at_a_time() {
    let budget = budget();
    let backlog = budget.charge(LIMIT);
    let first = budget
        .try_admit(LIMIT)
        .expect("nobody else could ever give anything back");
    assert!(budget.try_admit(LIMIT).is_none());
    drop((backlog, first));
    assert_eq!(budget.held_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn frames_that_fit_overtake_a_frame_that_waits_for_a_stalled_client() {
    let budget = budget();
    let stalled = budget.try_admit(LIMIT / 8).unwrap();
    let mut largest = budget.admit(LIMIT * 4 / 5);
    // A stalled client is disconnected within eleven seconds.
    for _ in 0..=11 {
        assert!(budget.try_admit(LIMIT / 20).is_some());
        assert!(poll(&mut budget.admit(LIMIT / 20)).is_ready());
        assert!(poll(&mut largest).is_pending());
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    drop(stalled);
    assert!(poll(&mut largest).is_ready());
}

#[tokio::test(start_paused = true)]
async fn a_stream_of_smaller_frames_cannot_starve_a_larger_one() {
    let budget = budget();
    let mut held = budget.try_admit(LIMIT / 32).unwrap();
    let mut largest = budget.admit(LIMIT);
    let mut seconds = 0;
    // Each frame is admitted before the previous one is released, so the lane is never empty.
    while let Some(next) = budget.try_admit(LIMIT / 32) {
        held = next;
        tokio::time::advance(Duration::from_secs(1)).await;
        seconds += 1;
        assert!(seconds <= 15 && poll(&mut largest).is_pending());
    }
    let mut later = budget.admit(LIMIT / 32);
    drop(held);
    let admitted = poll(&mut largest);
    assert!(admitted.is_ready() && poll(&mut later).is_pending());
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_waiter_unblocks_the_next_waiter() {
    let budget = budget();
    let _held = budget.try_admit(LIMIT / 2).unwrap();
    let given_up = budget.admit(LIMIT);
    tokio::time::advance(Duration::from_millis(MAX_YIELD_MILLIS)).await;
    let mut next = budget.admit(LIMIT / 4);
    assert!(poll(&mut next).is_pending());
    drop(given_up);
    assert!(poll(&mut next).is_ready());
    assert!(!budget.has_waiters());
}

#[test]
fn dropping_a_granted_admission_releases_its_bytes() {
    let budget = budget();
    let held = budget.try_admit(LIMIT).unwrap();
    let admission = budget.admit(LIMIT);
    drop(held);
    assert_eq!(budget.held_bytes(), LIMIT);
    drop(admission);
    assert_eq!(budget.held_bytes(), 0);
}

/// A quadratic algorithm would take minutes here.
#[test]
fn a_hundred_thousand_waiters_are_cancelled_or_served_in_less_than_quadratic_time() {
    const WAITERS: usize = 100_000;
    let (done, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let budget = budget();
        let held = budget.try_admit(LIMIT).unwrap();
        let mut waiting: Vec<_> = (0..WAITERS).map(|_| budget.admit(LIMIT / 2)).collect();
        // The newest half cancels first, then every second waiter. The rest are served in order.
        for _ in 0..WAITERS / 2 {
            waiting.pop();
        }
        let mut nth = 0;
        waiting.retain(|_| {
            nth += 1;
            nth % 2 == 0
        });
        assert!(budget.has_waiters());
        drop(held);
        for mut admission in waiting {
            assert!(poll(&mut admission).is_ready(), "not in turn");
        }
        assert!(!budget.has_waiters());
        assert_eq!(budget.held_bytes(), 0);
        done.send(()).unwrap();
    });
    let guard = Duration::from_secs(120);
    ended.recv_timeout(guard).expect("everybody has left");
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

#[derive(Debug, Clone)]
enum Step {
    Try(usize),
    Wait(usize),
    Charge(usize),
    Collect(usize),
    Drop(usize),
    GiveUp(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let bytes = || prop_oneof![1usize..LIMIT / SMALL_FRAME_DIVISOR, 1usize..=LIMIT];
    let step = prop_oneof![
        bytes().prop_map(Step::Try),
        bytes().prop_map(Step::Wait),
        (1usize..5000).prop_map(Step::Charge),
        any::<usize>().prop_map(Step::Collect),
        any::<usize>().prop_map(Step::Drop),
        any::<usize>().prop_map(Step::GiveUp),
    ];
    proptest::collection::vec(step, 0..120)
}

proptest! {
    #[test]
    fn random_operations_respect_the_budget_and_release_every_byte(steps in steps()) {
        let budget = budget();
        let (mut leases, mut waiting) = (Vec::new(), Vec::new());
        let mut charged = 0;
        for step in steps {
            match step {
                Step::Try(bytes) => leases.extend(budget.try_admit(bytes)),
                Step::Wait(bytes) => waiting.push(budget.admit(bytes)),
                Step::Charge(bytes) => {
                    charged += bytes;
                    leases.push(budget.charge(bytes));
                }
                Step::Collect(at) if !waiting.is_empty() => {
                    let at = at % waiting.len();
                    if let Poll::Ready(lease) = poll(&mut waiting[at]) {
                        prop_assert!(!lease.is_empty());
                        leases.push(lease);
                        waiting.remove(at);
                    }
                }
                Step::Drop(at) if !leases.is_empty() => drop(leases.swap_remove(at % leases.len())),
                Step::GiveUp(at) if !waiting.is_empty() => drop(waiting.swap_remove(at % waiting.len())),
                Step::Collect(_) | Step::Drop(_) | Step::GiveUp(_) => {}
            }
            // At most one frame per lane exceeds the budget.
            prop_assert!(budget.held_bytes() <= LIMIT + charged + LIMIT + LIMIT / SMALL_FRAME_DIVISOR);
        }
        // Once every lease is released, every waiter is served.
        while !waiting.is_empty() {
            leases.clear();
            let before = waiting.len();
            let mut still = Vec::new();
            for mut admission in waiting {
                match poll(&mut admission) {
                    Poll::Ready(lease) => leases.push(lease),
                    Poll::Pending => still.push(admission),
                }
            }
            waiting = still;
            prop_assert!(waiting.len() < before, "waiters, and nobody to wait for");
        }
        leases.clear();
        prop_assert_eq!(budget.held_bytes(), 0);
        prop_assert!(!budget.has_waiters());
    }
}

#[test]
fn concurrent_threads_exceed_the_budget_by_at_most_one_frame_per_lane_and_never_hang() {
    const THREADS: usize = 8;
    let budget = budget();
    let (peak, served) = (AtomicUsize::new(0), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        for thread in 0..THREADS {
            let (budget, peak, served) = (&budget, &peak, &served);
            scope.spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_time()
                    .build()
                    .unwrap();
                runtime.block_on(async {
                    for round in 0..2000usize {
                        let bytes = match (thread + round) % 3 {
                            0 => 1 + round % (LIMIT / SMALL_FRAME_DIVISOR),
                            1 => LIMIT / 2 + round,
                            _ => LIMIT,
                        };
                        let lease = match budget.try_admit(bytes) {
                            Some(lease) => lease,
                            // Some waiters cancel.
                            None if round % 7 == 0 => {
                                let admission = tokio::time::timeout(
                                    Duration::from_micros(50),
                                    budget.admit(bytes),
                                );
                                match admission.await {
                                    Ok(lease) => lease,
                                    Err(_) => continue,
                                }
                            }
                            None => {
                                tokio::time::timeout(Duration::from_secs(60), budget.admit(bytes))
                                    .await
                                    .expect("a wake-up was lost")
                            }
                        };
                        peak.fetch_max(budget.held_bytes(), Ordering::SeqCst);
                        if round % 5 == 0 {
                            tokio::task::yield_now().await;
                        }
                        served.fetch_add(1, Ordering::SeqCst);
                        drop(lease);
                    }
                });
            });
        }
    });
    assert_eq!(budget.held_bytes(), 0);
    assert!(!budget.has_waiters());
    assert!(served.load(Ordering::SeqCst) > THREADS * 1500);
    let peak = peak.load(Ordering::SeqCst);
    assert!(
        peak <= LIMIT + LIMIT + LIMIT / SMALL_FRAME_DIVISOR,
        "{peak}"
    );
}
