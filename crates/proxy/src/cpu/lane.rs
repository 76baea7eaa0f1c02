//! A fixed number of threads, shared by fair queueing.
//!
//! Each connection has a virtual time, which advances by the duration of its jobs. The waiting job that is expected to end at
//! the earliest virtual time gets the next thread. An idle connection saves up nothing, because its time never lags behind
//! the lane's clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sizegate_protocol::inspect::Scratch;
use tokio::sync::oneshot;

/// A lane and its waiting jobs.
pub(super) struct Lane(Mutex<State>);

struct State {
    /// The decoders of the threads that are free. The one that was used last is reused first.
    free: Vec<Scratch>,
    /// The jobs by their expected end and their arrival, each with its start.
    waiting: BTreeMap<(Duration, u64), (Duration, oneshot::Sender<Slot>)>,
    arrivals: u64,
    /// The start of the latest job.
    clock: Duration,
}

/// One connection's use of a lane.
#[derive(Default)]
pub(super) struct Usage {
    /// Lets one job at a time into the queue, so that its position reflects the jobs before it.
    entry: tokio::sync::Mutex<()>,
    times: Arc<Mutex<Times>>,
}

#[derive(Default)]
struct Times {
    /// The virtual time at which the connection's jobs end.
    end: Duration,
    /// The duration of its latest job, which predicts the next one.
    latest: Duration,
}

/// The right to use one of a lane's threads, with its decoders.
pub(super) struct Slot {
    scratch: Scratch,
    lane: Arc<Lane>,
    /// The user's times, the duration that they already include, and the start of the job.
    user: Option<(Arc<Mutex<Times>>, Duration, Instant)>,
}

impl Lane {
    pub(super) fn new(threads: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State {
            free: (0..threads).map(|_| Scratch::new()).collect(),
            waiting: BTreeMap::new(),
            arrivals: 0,
            clock: Duration::ZERO,
        })))
    }

    /// Waits for a free thread.
    pub(super) async fn acquire(self: &Arc<Self>, usage: &Usage) -> Option<Slot> {
        let _entry = usage.entry.lock().await;
        let (sender, granted) = oneshot::channel();
        let expected = {
            let (mut state, mut times) = (self.0.lock(), usage.times.lock());
            let start = times.end.max(state.clock);
            times.end = start.saturating_add(times.latest);
            state.arrivals = state.arrivals.wrapping_add(1);
            let position = (times.end, state.arrivals);
            state.waiting.insert(position, (start, sender));
            times.latest
        };
        self.dispatch();
        let mut slot = granted.await.ok()?;
        slot.user = Some((Arc::clone(&usage.times), expected, Instant::now()));
        Some(slot)
    }

    /// Gives a free thread to the first job that still waits.
    fn dispatch(self: &Arc<Self>) {
        let mut state = self.0.lock();
        while !state.free.is_empty()
            && let Some((_, (start, sender))) = state.waiting.pop_first()
        {
            if !sender.is_closed()
                && let Some(scratch) = state.free.pop()
            {
                state.clock = state.clock.max(start);
                drop(state);
                // If the job has just been cancelled, dropping the slot passes it on.
                let _ = sender.send(Slot {
                    scratch,
                    lane: Arc::clone(self),
                    user: None,
                });
                return;
            }
        }
    }
}

impl Slot {
    pub(super) const fn scratch(&mut self) -> &mut Scratch {
        &mut self.scratch
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some((times, expected, started)) = self.user.take() {
            let mut times = times.lock();
            times.latest = started.elapsed();
            times.end = (times.end.saturating_add(times.latest)).saturating_sub(expected);
        }
        (self.lane.0.lock().free).push(std::mem::take(&mut self.scratch));
        self.lane.dispatch();
    }
}
