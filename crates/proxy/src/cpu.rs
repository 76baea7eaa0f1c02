//! Runs CPU-heavy work within the memory limit.
//!
//! Work of up to [`MAX_INLINE_BYTES`] runs on the connection's worker, in turns (`inline`). Longer
//! work waits in one FIFO queue for a thread and for the decoders' memory. A connection has at most
//! one job there, and its past jobs do not matter.
//!
//! The pools bound the queue only as far as a job is proportionate to its frame. Jobs that expand
//! much more have a share of half the threads, so that a few small requests cannot keep the holders
//! of the pools waiting.
//!
//! Sizes are enforced, not trusted. A job that needs more memory or output than it has is given up,
//! and starts again with more. It takes whatever the decoders lack from its request's [`Workspace`]
//! first, so a thread never waits for memory.

pub(crate) mod blocking;
mod inline;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader};
use sizegate_protocol::codec::{DecodeAllowance, Decoders, Shortage, expected_bytes};
use sizegate_protocol::inspect::Scratch;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

pub(crate) use self::inline::{
    MAX_INLINE_BYTES, SharedScratch, Turns, count_inline_work, use_scratch, with_inline_allowance,
    with_scratch,
};
use crate::memory::budget::{Budget, Lease, NoMemory, Workspace};

/// The unit of the decoders' memory. One slot serves most jobs, and two hold a window of 8 MiB,
/// which is the largest that clients use by default.
const SLOT_BYTES: usize = 5 * 1024 * 1024;
const MIN_SLOTS: usize = 2;
/// The slots for the largest window that Kafka accepts.
const MAX_WINDOW_SLOTS: usize = 26;
/// The most that a job outside the share decodes: about 10 ms of the most expensive data, or a
/// multiple of its frame.
const MIN_PROPORTIONATE_BYTES: u64 = 4608 * 1024;
const MAX_PROPORTIONATE_RATIO: u64 = 16;
/// The time that a job waits for a large pool that a stalled broker holds. It is below the request
/// timeout of most clients.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(20);

/// The threads. They end after ten idle seconds.
static THREADS: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_current_thread()
        .thread_name("decode")
        .on_thread_start(lower_priority)
        .build()
});

/// The kind of client that work is done for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// A producer's work never runs inline here, because evaluating its request has used that
    /// allowance.
    Producer,
    Consumer,
}

/// The threads and decoders that all connections share.
pub(crate) struct Cpu {
    /// One permit for each thread.
    pub threads: Arc<Semaphore>,
    /// The share of the jobs that are out of proportion to their frames.
    expanding: Arc<Semaphore>,
    slots: Arc<Semaphore>,
    slot_count: usize,
    /// The decoders of free slots. The one that was used last is reused first.
    idle: Mutex<Vec<Scratch>>,
    budget: Arc<Budget>,
}

impl Cpu {
    /// Allows two threads per core, so that long jobs share the cores with others, as far as
    /// `decoder_bytes` suffices.
    pub(crate) fn new(cores: usize, decoder_bytes: usize, budget: Arc<Budget>) -> Arc<Self> {
        let threads = cores.saturating_mul(2);
        let slot_count =
            (decoder_bytes / SLOT_BYTES).clamp(MIN_SLOTS, threads.saturating_add(MAX_WINDOW_SLOTS));
        Arc::new(Self {
            threads: Arc::new(Semaphore::new(threads.min(slot_count))),
            expanding: Arc::new(Semaphore::new(threads.min(slot_count) / 2)),
            slots: Arc::new(Semaphore::new(slot_count)),
            slot_count,
            idle: Mutex::default(),
            budget,
        })
    }

    /// Returns the part of a decode's memory that comes from the large pool.
    pub(crate) const fn workspace_bytes(&self, needed_bytes: usize) -> usize {
        if needed_bytes.div_ceil(SLOT_BYTES) <= self.slot_count {
            0
        } else {
            needed_bytes.saturating_sub(MIN_SLOTS * SLOT_BYTES)
        }
    }

    /// Returns whether the latest decode needs more memory than the limit will ever allow. The job
    /// then continues, and must not use the result of that decode.
    pub(crate) fn skip_if_never_fits(&self, decoders: &mut Decoders) -> bool {
        let never_fits = matches!(
        decoders.shortage(),
        Some(Shortage::Memory(bytes)) if self.workspace_bytes(bytes) > self.budget.max_frame_bytes()
        );
        if never_fits {
            decoders.clear_shortage();
        }
        never_fits
    }
}

/// The right to run one job: a thread, and decoders that may use `memory_bytes`.
pub(crate) struct Grant {
    cpu: Arc<Cpu>,
    scratch: Scratch,
    pub memory_bytes: usize,
    _workspace: Lease,
    _permits: [Option<OwnedSemaphorePermit>; 2],
    place: Option<Place>,
}

/// The head of the queue. A job that starts again for a larger window keeps it, so that it does not
/// wait twice.
struct Place {
    _share: Option<OwnedSemaphorePermit>,
    _turn: OwnedMutexGuard<()>,
}

impl Drop for Grant {
    fn drop(&mut self) {
        // This frees a large window before its permits are returned.
        self.scratch
            .decoders()
            .allow(DecodeAllowance::new(SLOT_BYTES, 0));
        self.cpu.idle.lock().push(std::mem::take(&mut self.scratch));
    }
}

/// One connection's access to the CPU. Clones share its place in the queue.
#[derive(Clone)]
pub(crate) struct CpuShare {
    cpu: Arc<Cpu>,
    turn: Arc<tokio::sync::Mutex<()>>,
    pub workspace: Workspace,
}

impl CpuShare {
    pub(crate) fn new(cpu: &Arc<Cpu>) -> Self {
        Self {
            cpu: Arc::clone(cpu),
            turn: Arc::default(),
            workspace: Workspace::default(),
        }
    }

    /// Returns the access for a request with this workspace.
    pub(crate) fn with(&self, workspace: Workspace) -> Self {
        Self {
            workspace,
            ..self.clone()
        }
    }

    /// Waits for a thread whose decoders may use `needed_bytes`. A job without a `place` queues for
    /// one.
    async fn acquire(
        &self,
        mut place: Option<Place>,
        needed_bytes: usize,
        is_expanding: bool,
    ) -> Result<Grant, NoMemory> {
        let cpu = Arc::clone(&self.cpu);
        let mut slots = needed_bytes.div_ceil(SLOT_BYTES).max(1);
        let mut workspace = Lease::default();
        let mut workspace_bytes = 0;
        if slots > cpu.slot_count {
            // The holders of the large pool may be waiting in the queue.
            drop(place.take());
            slots = MIN_SLOTS;
            workspace_bytes = cpu.workspace_bytes(needed_bytes);
            let reserving = cpu.budget.reserve_work(self.workspace, workspace_bytes);
            workspace = tokio::time::timeout(MEMORY_TIMEOUT, reserving)
                .await
                .map_err(|_| NoMemory::Unavailable)??;
        }
        if place.is_none() {
            let turn = Arc::clone(&self.turn).lock_owned().await;
            let share = Arc::clone(&cpu.expanding).acquire_many_owned(is_expanding.into());
            place = Some(Place {
                _share: share.await.ok(),
                _turn: turn,
            });
        }
        let memory = Arc::clone(&cpu.slots)
            .acquire_many_owned(slots as u32)
            .await;
        let thread = Arc::clone(&cpu.threads).acquire_owned().await;
        // The decoders of the job's other slots are freed.
        let mut scratch = None;
        for _ in 0..slots {
            let idle = cpu.idle.lock().pop();
            scratch = scratch.or(idle);
        }
        Ok(Grant {
            scratch: scratch.unwrap_or_default(),
            cpu,
            memory_bytes: slots
                .saturating_mul(SLOT_BYTES)
                .saturating_add(workspace_bytes),
            _workspace: workspace,
            _permits: [memory.ok(), thread.ok()],
            place,
        })
    }

    /// Runs `work`, which is expected to process `bytes`. It runs again if its decodes were given
    /// up, so it must not keep their results anywhere but in its return value.
    ///
    /// Dropping the future stops the decodes. Until they have stopped, `work` keeps whatever it has
    /// captured.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        role: Role,
        bytes: u64,
        mut work: impl FnMut(&mut Scratch) -> T + Send + 'static,
    ) -> Result<T, NoMemory> {
        if role == Role::Consumer
            && let Some(result) = inline::try_run(bytes, &mut work).await
        {
            return Ok(result);
        }
        let cancellation = Cancellation::default();
        let threads = THREADS.as_ref().map_err(|_| NoMemory::Unavailable)?;
        let proportionate_bytes = match role {
            Role::Producer => (self.workspace.frame_bytes as u64)
                .saturating_mul(MAX_PROPORTIONATE_RATIO)
                .max(MIN_PROPORTIONATE_BYTES),
            // The work on a response has a deadline instead.
            Role::Consumer => u64::MAX,
        };
        let mut needed_bytes = 0;
        let mut is_expanding = bytes > proportionate_bytes;
        let mut place = None;
        // The bound ends a job with ever larger windows.
        for _ in 0..=MAX_WINDOW_SLOTS {
            let mut grant = self.acquire(place, needed_bytes, is_expanding).await?;
            let memory_bytes = grant.memory_bytes;
            let output_bytes = if is_expanding {
                u64::MAX
            } else {
                proportionate_bytes
            };
            let allowance =
                DecodeAllowance::new(memory_bytes, output_bytes).until(Arc::clone(&cancellation.0));
            let running = crate::cpu::blocking::run(threads.handle(), bytes, move || {
                grant.scratch.decoders().allow(allowance);
                let result = work(&mut grant.scratch);
                let shortage = grant.scratch.decoders().shortage();
                let place = grant
                    .place
                    .take_if(|_| matches!(shortage, Some(Shortage::Memory(_))));
                drop(grant);
                shortage.map_or(Ok(result), |shortage| Err((shortage, place, work)))
            });
            (needed_bytes, is_expanding, place, work) = match running.await {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err((Shortage::Memory(bytes), place, work))) if bytes > memory_bytes => {
                    (bytes, is_expanding, place, work)
                }
                Ok(Err((Shortage::Output, _, work))) => (needed_bytes, true, None, work),
                // The job has panicked or was cancelled.
                _ => break,
            };
        }
        Err(NoMemory::Unavailable)
    }

    /// Like [`CpuShare::run`], for work that decodes nothing.
    pub(crate) async fn run_once<T: Send + 'static>(
        &self,
        role: Role,
        bytes: u64,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let mut work = Some(work);
        let once = self.run(role, bytes, move |_| work.take().map(|work| work()));
        once.await.ok().flatten()
    }
}

/// Estimates the size of a batch's records after decompression.
pub(crate) fn expected_batch_bytes(batch: &[u8]) -> u64 {
    let header = BatchHeader::read(batch)
        .ok()
        .filter(|header| header.magic == 2);
    match (
        header.and_then(|header| header.codec()),
        batch.get(BATCH_HEADER_BYTES..),
    ) {
        (Some(codec), Some(payload)) => expected_bytes(codec, payload),
        _ => batch.len() as u64,
    }
}

/// A flag that is set when this is dropped.
#[derive(Default)]
struct Cancellation(Arc<AtomicBool>);

impl Drop for Cancellation {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Raises the calling thread's nice value. Only Linux has one per thread.
#[cfg(target_os = "linux")]
fn lower_priority() {
    /// With every core decoding, this cuts a worker's p99 wake-up time from 3.7 ms to 0.2 ms. A
    /// decode still gets a quarter of a core that it shares with a busy worker.
    const NICE_INCREMENT: i32 = 5;
    // A failure costs only latency.
    let _ = rustix::process::nice(NICE_INCREMENT);
}

#[cfg(not(target_os = "linux"))]
const fn lower_priority() {}
