//! Runs CPU-heavy work, with a fair share for every connection and within the memory limit.
//!
//! | Work | Place | Order |
//! |---|---|---|
//! | up to [`MAX_INLINE_BYTES`] | the connection's worker | in turns, with all other I/O between two turns (`inline`) |
//! | up to [`MAX_SHORT_BYTES`] | the short lane | the connection that has used the least time goes first (`lane`) |
//! | more | the long lane for producers, or the one for consumers | the same |
//!
//! A running job is not interrupted, so each lane has its own threads: short work never waits for long work. Sizes are
//! enforced, not trusted. A job that decodes more than its place allows, or needs more memory than its thread owns, is
//! given up and runs again with more. It reserves that memory from the budget while it holds no thread.

mod inline;
mod lane;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader};
use sizegate_protocol::codec::{DecodeAllowance, Decoders, Shortage, expected_bytes};
use sizegate_protocol::inspect::Scratch;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;

pub(crate) use self::inline::{
    INLINE_MEMORY_BYTES, MAX_INLINE_BYTES, SharedScratch, Turns, count_inline_work, use_scratch,
    with_scratch,
};
use self::lane::{Lane, Usage};
use crate::budget::{Budget, DECODE_HEADROOM_BYTES, Lease};

/// The memory that each thread owns for its decoders. With [`DECODE_HEADROOM_BYTES`], it holds a window of 8 MiB, which is
/// the largest that clients use by default.
pub(crate) const THREAD_MEMORY_BYTES: usize = DECODE_HEADROOM_BYTES;

/// The most that a job in the short lane decodes: about 10 ms of the most expensive data.
const MAX_SHORT_BYTES: u64 = 4608 * 1024;

/// The time that a job waits for memory. It is below the 30 s request timeout of most clients.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(20);

/// The threads of all lanes. They end after ten idle seconds.
static THREADS: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_current_thread()
        .thread_name("decode")
        .on_thread_start(lower_priority)
        .build()
});

/// The kind of client that work is done for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// A producer's work never runs inline here, because evaluating its request has used that allowance.
    Producer,
    Consumer,
}

/// The reason why a job has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CpuError {
    /// A decode needs more memory than the limit will ever allow.
    NeverFits,
    /// The memory was not free in time, or the job panicked.
    Unavailable,
}

/// The lanes that all connections share.
pub(crate) struct Cpu {
    short: Arc<Lane>,
    producers: Arc<Lane>,
    consumers: Arc<Lane>,
    /// One permit for each thread.
    pub threads: Arc<Semaphore>,
    budget: Arc<Budget>,
}

impl Cpu {
    pub(crate) fn new(lane_threads: usize, budget: Arc<Budget>) -> Arc<Self> {
        Arc::new(Self {
            short: Lane::new(lane_threads),
            producers: Lane::new(lane_threads),
            consumers: Lane::new(lane_threads),
            threads: Arc::new(Semaphore::new(lane_threads.saturating_mul(3))),
            budget,
        })
    }

    /// Returns whether the latest decode needs more memory than the limit will ever allow. The job then continues, and must
    /// not use the result of that decode.
    pub(crate) fn skip_if_never_fits(&self, decoders: &mut Decoders) -> bool {
        let never_fits = matches!(
            decoders.shortage(),
            Some(Shortage::Memory(bytes)) if borrowed_bytes(bytes) > self.budget.max_frame_bytes()
        );
        if never_fits {
            decoders.clear_shortage();
        }
        never_fits
    }
}

/// One connection's access to the CPU. Clones use the same share.
#[derive(Clone)]
pub(crate) struct CpuShare {
    cpu: Arc<Cpu>,
    /// The use of the short lane and of the long ones.
    usage: Arc<[Usage; 2]>,
}

impl CpuShare {
    pub(crate) fn new(cpu: &Arc<Cpu>) -> Self {
        Self {
            cpu: Arc::clone(cpu),
            usage: Arc::default(),
        }
    }

    /// Runs `work`, which is expected to process `bytes`. It runs again if its decodes were given up, so it must not keep
    /// their results anywhere but in its return value.
    ///
    /// Dropping the future stops the decodes. Until they have stopped, `work` keeps whatever it has captured.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        role: Role,
        bytes: u64,
        mut work: impl FnMut(&mut Scratch) -> T + Send + 'static,
    ) -> Result<T, CpuError> {
        if role == Role::Consumer
            && let Some(result) = inline::try_run(bytes, &mut work).await
        {
            return Ok(result);
        }
        let cancellation = Cancellation::default();
        let mut is_short = bytes <= MAX_SHORT_BYTES;
        let mut borrowed = Lease::default();
        loop {
            let [short, long] = &*self.usage;
            let (lane, usage, max_bytes) = match (is_short, role) {
                (true, _) => (&self.cpu.short, short, MAX_SHORT_BYTES),
                (false, Role::Producer) => (&self.cpu.producers, long, u64::MAX),
                (false, Role::Consumer) => (&self.cpu.consumers, long, u64::MAX),
            };
            let mut slot = lane.acquire(usage).await.ok_or(CpuError::Unavailable)?;
            let permit = Arc::clone(&self.cpu.threads).acquire_owned().await;
            let memory_bytes = THREAD_MEMORY_BYTES.saturating_add(borrowed.bytes());
            let allowance = DecodeAllowance::new(memory_bytes, max_bytes);
            let allowance = allowance.until(Arc::clone(&cancellation.0));
            let threads = THREADS.as_ref().map_err(|_| CpuError::Unavailable)?;
            let running = threads.spawn_blocking(move || {
                let scratch = slot.scratch();
                scratch.decoders().allow(allowance);
                let result = work(scratch);
                let shortage = scratch.decoders().shortage();
                // This frees the borrowed memory before its lease ends.
                (scratch.decoders()).allow(DecodeAllowance::new(THREAD_MEMORY_BYTES, 0));
                drop((borrowed, slot, permit));
                shortage.map_or(Ok(result), |shortage| Err((shortage, work)))
            });
            let shortage;
            (shortage, work) = match running.await.map_err(|_| CpuError::Unavailable)? {
                Ok(result) => return Ok(result),
                Err(given_up) => given_up,
            };
            is_short = false;
            borrowed = match shortage {
                Shortage::Memory(bytes) if bytes > memory_bytes => self.borrow(bytes).await?,
                Shortage::Output => Lease::default(),
                _ => return Err(CpuError::Unavailable),
            };
        }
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

    /// Reserves what a decode of `needed_bytes` needs in addition to its thread's memory.
    async fn borrow(&self, needed_bytes: usize) -> Result<Lease, CpuError> {
        let bytes = borrowed_bytes(needed_bytes);
        let admission = (bytes <= self.cpu.budget.max_frame_bytes())
            .then(|| self.cpu.budget.admit_decode(bytes));
        let waiting = tokio::time::timeout(MEMORY_TIMEOUT, admission.ok_or(CpuError::NeverFits)?);
        waiting.await.map_err(|_| CpuError::Unavailable)
    }
}

/// Returns what a decode borrows if it needs this much in total. Rounding up bounds the number of attempts for a job with ever
/// larger windows.
const fn borrowed_bytes(needed_bytes: usize) -> usize {
    (needed_bytes.saturating_sub(THREAD_MEMORY_BYTES)).next_multiple_of(DECODE_HEADROOM_BYTES)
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
    /// With every core decoding, this cuts a worker's p99 wake-up time from 3.7 ms to 0.2 ms. A decode still gets a
    /// quarter of a core that it shares with a busy worker.
    const NICE_INCREMENT: i32 = 5;
    // A failure costs only latency.
    let _ = rustix::process::nice(NICE_INCREMENT);
}

#[cfg(not(target_os = "linux"))]
const fn lower_priority() {}
