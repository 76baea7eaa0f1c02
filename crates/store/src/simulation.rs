//! Lets tests run this crate in simulated time.
//!
//! On a thread that has called [`install`], every store is the given client, the wall clock follows
//! Tokio's clock, and the thread of a [`StoreService`](crate::StoreService) is a task. Other
//! threads are not affected.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::SystemTime;

use futures_util::FutureExt as _;
use object_store::ObjectStore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

struct Simulation {
    client: Arc<dyn ObjectStore>,
    started: Instant,
    wall_time_at_start: SystemTime,
}

thread_local! {
    static SIMULATION: RefCell<Option<Simulation>> = const { RefCell::new(None) };
    /// The token that is cancelled when the latest service's thread exits.
    static THREAD: RefCell<CancellationToken> = RefCell::default();
}

/// Starts a simulation on the current thread, and sets its wall clock to `wall_time`.
pub fn install(client: Arc<dyn ObjectStore>, wall_time: SystemTime) {
    SIMULATION.set(Some(Simulation {
        client,
        started: Instant::now(),
        wall_time_at_start: wall_time,
    }));
}

/// Returns the time of the simulated wall clock, or `None` if the current thread runs no
/// simulation.
pub fn wall_time() -> Option<SystemTime> {
    SIMULATION.with_borrow(|simulation| {
        let simulation = simulation.as_ref()?;
        simulation
            .wall_time_at_start
            .checked_add(simulation.started.elapsed())
    })
}

/// Waits until the latest service's thread has exited, because
/// [`StoreService::finish`](crate::StoreService::finish) cannot block in a simulation.
pub async fn join_thread() {
    THREAD.with_borrow(Clone::clone).cancelled_owned().await;
}

/// Drops all tasks of the latest service, as the exit of its process does.
pub fn exit_process() {
    THREAD.with_borrow(CancellationToken::cancel);
}

pub(crate) fn is_active() -> bool {
    SIMULATION.with_borrow(Option::is_some)
}

pub(crate) fn client() -> Option<Arc<dyn ObjectStore>> {
    SIMULATION.with_borrow(|simulation| Some(Arc::clone(&simulation.as_ref()?.client)))
}

/// Runs the `main` future of a service's thread as a task. The thread's other tasks are dropped
/// when it completes.
pub(crate) fn spawn_thread(main: impl Future<Output = ()> + Send + 'static) {
    let thread = CancellationToken::new();
    THREAD.set(thread.clone());
    tokio::spawn(until_thread_exits(main.map(move |()| thread.cancel())));
}

pub(crate) fn until_thread_exits(work: impl Future<Output = ()>) -> impl Future<Output = ()> {
    THREAD
        .with_borrow(Clone::clone)
        .run_until_cancelled_owned(work)
        .map(drop)
}
