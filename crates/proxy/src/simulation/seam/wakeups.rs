//! Makes the order in which the proxy's tasks wake up reproducible.
//!
//! Tokio's `watch` channel wakes its receivers in a random order, and stable Tokio cannot seed that
//! generator. The sessions that wait for the same value are such receivers. Their wake-ups are
//! therefore collected, and passed on in the order in which their tasks were created.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use parking_lot::Mutex;
use tokio::sync::Notify;

thread_local! {
    /// The queue, and the number of tasks that use it.
    static QUEUE: RefCell<Option<(Arc<Queue>, u64)>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Queue {
    due: Mutex<BTreeMap<u64, Waker>>,
    changed: Notify,
}

struct QueuedWaker {
    queue: Arc<Queue>,
    number: u64,
    task: Waker,
}

impl Wake for QueuedWaker {
    fn wake(self: Arc<Self>) {
        self.queue.due.lock().insert(self.number, self.task.clone());
        self.queue.changed.notify_one();
    }
}

/// Starts to order the wake-ups on the current thread.
pub(in crate::simulation) fn install() {
    let queue = Arc::<Queue>::default();
    QUEUE.set(Some((Arc::clone(&queue), 0)));
    tokio::spawn(async move {
        loop {
            queue.changed.notified().await;
            let due = std::mem::take(&mut *queue.due.lock());
            due.into_values().for_each(Waker::wake);
        }
    });
}

/// Wraps the future of a whole task.
pub(super) fn in_order<F: Future>(task: F) -> impl Future<Output = F::Output> {
    let mut place = QUEUE.with_borrow_mut(|queue| {
        let (queue, tasks) = queue.as_mut()?;
        *tasks += 1;
        Some((Arc::clone(queue), *tasks))
    });
    let mut task = Box::pin(task);
    let mut waker = None;
    poll_fn(move |cx| {
        if let Some((queue, number)) = place.take() {
            waker = Some(Waker::from(Arc::new(QueuedWaker {
                queue,
                number,
                task: cx.waker().clone(),
            })));
        }
        task.as_mut().poll(&mut Context::from_waker(
            waker.as_ref().unwrap_or(cx.waker()),
        ))
    })
}
