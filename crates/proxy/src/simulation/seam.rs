//! Provides hooks for the production code. They replace its threads with tasks, and report why it
//! closes each connection.
//!
//! A simulation has one thread and one runtime, so the state here is thread-local.

pub(super) mod wakeups;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::FutureExt as _;
pub(crate) use sizegate_net::simulation::is_active;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The number of cores of the simulated machine.
pub(crate) const CORES: usize = 2;

/// The speed of a decode thread, which is roughly that of gzip on text.
const DECODED_BYTES_PER_MS: u64 = 500_000;

type CloseObserver = Box<dyn Fn(SocketAddr, &'static str)>;

thread_local! {
    /// The token that stops the threads of the latest server.
    static STOP: RefCell<CancellationToken> = RefCell::default();
    pub(super) static CLOSE_OBSERVER: RefCell<Option<CloseObserver>> = const { RefCell::new(None) };
}

/// Runs a thread's `work` as a task until `stop` is cancelled, and returns the runtime.
pub(crate) fn spawn_thread(
    running: &TaskTracker,
    stop: &CancellationToken,
    work: impl Future<Output = ()> + Send + 'static,
) -> Handle {
    STOP.set(stop.clone());
    running.spawn(stop.clone().run_until_cancelled_owned(work));
    Handle::current()
}

/// Wraps a session so that it is dropped when the server's threads stop, as it is when a real
/// worker's runtime shuts down.
pub(crate) fn until_threads_stop<F: Future>(session: F) -> impl Future<Output = Option<F::Output>> {
    STOP.with_borrow(Clone::clone)
        .run_until_cancelled_owned(wakeups::in_order(session))
}

/// Like [`until_threads_stop`], for a task whose result is awaited only on those threads.
pub(crate) fn abandoned_when_threads_stop<F: Future>(work: F) -> impl Future<Output = F::Output> {
    until_threads_stop(work).then(|output| match output {
        Some(output) => std::future::ready(output).left_future(),
        None => std::future::pending().right_future(),
    })
}

/// Sleeps for the time that a decode thread would need for `bytes`, and then runs `job`.
pub(crate) async fn compute<T>(bytes: u64, job: impl FnOnce() -> T) -> T {
    tokio::time::sleep(Duration::from_millis(bytes / DECODED_BYTES_PER_MS)).await;
    job()
}

/// Reports the reason for which the proxy has closed a client's connection.
pub(crate) fn on_close(client: SocketAddr, reason: &'static str) {
    CLOSE_OBSERVER.with_borrow(|observer| {
        if let Some(observer) = observer {
            observer(client, reason);
        }
    });
}
