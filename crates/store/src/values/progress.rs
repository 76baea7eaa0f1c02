//! Publishes the progress of one value's read to the responses that wait for it.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use parking_lot::Mutex;
use sizegate_net::ordered_watch;
use sizegate_ticket::Ticket;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::system;

/// A read is abandoned when no consumer has requested its value for this long.
const ABANDON_AFTER: Duration = Duration::from_mins(1);

/// The state of a read.
#[derive(Debug, Clone)]
pub enum ReadProgress {
    /// The first attempt is running.
    Begun,
    /// The last attempt failed, and the read will be retried.
    Again(Failure),
    /// The value has been read.
    Here(Bytes),
    /// The value is permanently missing or corrupt, or was erased.
    Lost(Failure),
}

/// A subscription to the read of one value.
#[derive(Debug, Clone)]
pub struct PendingValue {
    pub(super) progress: ordered_watch::Receiver<ReadProgress>,
    is_collected: Arc<AtomicBool>,
    pins: Weak<()>,
    /// The timestamp of the subscriber's ticket.
    ticket_ms: u64,
    loss: Arc<KnownLoss>,
    /// The time of the loss, if this subscription only repeats an earlier read's result.
    found_at: Option<Instant>,
}

/// The loss or erasure of a read's object. Tickets from before and after an erasure share the read,
/// but not its outcome.
#[derive(Debug, Default)]
struct KnownLoss {
    /// The first ticket timestamp that is not erased; 0 if no erasure is known.
    end_ms: AtomicU64,
    /// The reason why the read has given up, and the time at which it did.
    failure: OnceLock<(Failure, Instant)>,
}

impl KnownLoss {
    fn has_erased(&self, ticket_ms: u64) -> bool {
        ticket_ms < self.end_ms.load(Ordering::Relaxed)
    }
}

/// Tells whether a read has found its value lost, however long ago. Unlike a [`PendingValue`], it
/// holds no value in memory.
#[derive(Debug, Clone)]
pub struct LossWatch {
    ticket_ms: u64,
    loss: Arc<KnownLoss>,
}

impl LossWatch {
    /// Returns the finished read, if the value is lost or erased. A watch on the result never
    /// reports a loss, so that a finding cannot be passed on indefinitely.
    pub fn found(&self) -> Option<PendingValue> {
        let (failure, found_at) = if self.loss.has_erased(self.ticket_ms) {
            (Failure::erased(), None)
        } else {
            let (failure, at) = self.loss.failure.get()?;
            (failure.clone(), Some(*at))
        };
        Some(PendingValue {
            progress: ordered_watch::Sender::new(ReadProgress::Lost(failure)).subscribe(),
            is_collected: Arc::default(),
            pins: Weak::new(),
            ticket_ms: self.ticket_ms,
            loss: Arc::default(),
            found_at,
        })
    }
}

/// Keeps a value cached for a consumer's next request, unless other reads cannot proceed without
/// its memory.
#[derive(Debug)]
pub struct ValuePin {
    _counted: Arc<()>,
}

impl PendingValue {
    /// Pins the value, unless it has already been evicted.
    pub fn pin(&self) -> Option<ValuePin> {
        self.pins.upgrade().map(|_counted| ValuePin { _counted })
    }

    /// Returns a watch that outlives the read.
    pub fn watch_loss(&self) -> LossWatch {
        LossWatch {
            ticket_ms: self.ticket_ms,
            loss: Arc::clone(&self.loss),
        }
    }

    /// Returns the current state of the read.
    pub fn progress(&self) -> ReadProgress {
        self.for_own_ticket(&self.progress.borrow())
    }

    /// Returns what the state of the shared read means for the subscriber's ticket.
    fn for_own_ticket(&self, progress: &ReadProgress) -> ReadProgress {
        match progress {
            ReadProgress::Again(_) | ReadProgress::Lost(_)
                if self.loss.has_erased(self.ticket_ms) =>
            {
                ReadProgress::Lost(Failure::erased())
            }
            progress => progress.clone(),
        }
    }

    /// Returns the time at which the value was found missing or corrupt. An erasure has none,
    /// because it is final.
    pub fn lost_at(&self) -> Option<Instant> {
        let (_, given_up_at) = self.loss.failure.get().cloned().unzip();
        if self.loss.has_erased(self.ticket_ms) {
            return None;
        }
        self.found_at.or(given_up_at)
    }

    /// Waits until the first attempt has ended.
    pub async fn first_attempt(&self) {
        let ended = |progress: &_| (!matches!(progress, &ReadProgress::Begun)).then_some(());
        self.progress.wait_for(ended).await;
    }

    /// Returns the last failure if the read is being retried.
    pub fn last_failure(&self) -> Option<Failure> {
        match self.progress() {
            ReadProgress::Again(failure) => Some(failure),
            _ => None,
        }
    }

    /// Waits for the value, without a timeout.
    ///
    /// # Errors
    /// The value is lost or erased, or the read was abandoned.
    pub async fn outcome(&self) -> Result<Bytes, Failure> {
        let finished = |progress: &ReadProgress| match self.for_own_ticket(progress) {
            ReadProgress::Here(value) => Some(Ok(value)),
            ReadProgress::Lost(failure) => Some(Err(failure)),
            ReadProgress::Begun | ReadProgress::Again(_) => None,
        };
        let Some(outcome) = self.progress.wait_for(finished).await else {
            return Err(Failure::stopped("the read was cancelled"));
        };
        let value = outcome?;
        self.is_collected.store(true, Ordering::Relaxed);
        Ok(value)
    }
}

/// The state of one value's read, shared by its task, the cache and its subscribers.
#[derive(Debug)]
pub(super) struct ReadState {
    pub(super) progress: ordered_watch::Sender<ReadProgress>,
    requested_at: Mutex<Instant>,
    /// A response has taken the value.
    pub(super) is_collected: Arc<AtomicBool>,
    /// The timestamp of the newest ticket that waits for the value. A value can be uploaded again
    /// after it was lost, so only this ticket's grace period counts.
    newest_ticket_ms: AtomicU64,
    /// The strong count is one more than the number of pins.
    pub(super) pins: Arc<()>,
    loss: Arc<KnownLoss>,
}

impl ReadState {
    pub(super) fn new(ticket: &Ticket) -> Self {
        Self {
            progress: ordered_watch::Sender::new(ReadProgress::Begun),
            requested_at: Mutex::new(Instant::now()),
            is_collected: Arc::default(),
            pins: Arc::default(),
            loss: Arc::default(),
            newest_ticket_ms: AtomicU64::new(ticket.at_ms.unwrap_or(0)),
        }
    }

    /// Adds a ticket to those that wait. Returns `false` if the value was declared lost for older
    /// tickets only.
    pub(super) fn admits(&self, ticket: &Ticket) -> bool {
        let at_ms = ticket.at_ms.unwrap_or(0);
        let is_newer = at_ms > self.newest_ticket_ms.fetch_max(at_ms, Ordering::Relaxed);
        !(is_newer && matches!(&*self.progress.borrow(), ReadProgress::Lost(_)))
    }

    /// Ends the read, because its value is lost.
    pub(super) fn give_up(&self, failure: Failure) {
        self.loss
            .failure
            .get_or_init(|| (failure.clone(), Instant::now()));
        self.progress.send(ReadProgress::Lost(failure));
    }

    /// Returns whether the read has given up, and that outcome holds for this ticket.
    pub(super) fn has_lost(&self, ticket: &Ticket) -> bool {
        let is_included =
            ticket.at_ms.unwrap_or(0) <= self.newest_ticket_ms.load(Ordering::Relaxed);
        matches!(&*self.progress.borrow(), ReadProgress::Lost(_))
            && (is_included || self.has_erased(ticket))
    }

    /// Records that the tickets up to this Unix time in milliseconds are erased.
    pub(super) fn record_erasure(&self, through_ms: u64) {
        let end_ms = through_ms.saturating_add(1);
        self.loss.end_ms.fetch_max(end_ms, Ordering::Relaxed);
    }

    /// Returns whether this ticket is known to be erased.
    pub(super) fn has_erased(&self, ticket: &Ticket) -> bool {
        self.loss.has_erased(ticket.at_ms.unwrap_or(0))
    }

    /// Returns whether every ticket that waits is erased.
    pub(super) fn is_erased(&self) -> bool {
        self.loss
            .has_erased(self.newest_ticket_ms.load(Ordering::Relaxed))
    }

    /// Returns whether the grace period is over. It runs from the newest ticket's timestamp or, if
    /// that is absent or in the future, from `missed_at`.
    pub(super) fn is_past_grace(&self, grace: Duration, missed_at: Instant) -> bool {
        let age = NonZeroU64::new(self.newest_ticket_ms.load(Ordering::Relaxed))
            .and_then(|at_ms| UNIX_EPOCH.checked_add(Duration::from_millis(at_ms.get())))
            .and_then(system::age_of);
        age.unwrap_or_default().max(missed_at.elapsed()) >= grace
    }

    fn touch(&self) {
        *self.requested_at.lock() = Instant::now();
    }

    pub(super) fn is_abandoned(&self) -> bool {
        let requested_at = *self.requested_at.lock();
        requested_at.elapsed() >= ABANDON_AFTER
    }

    pub(super) fn subscribe(&self, ticket: &Ticket) -> PendingValue {
        self.touch();
        PendingValue {
            progress: self.progress.subscribe(),
            is_collected: Arc::clone(&self.is_collected),
            pins: Arc::downgrade(&self.pins),
            ticket_ms: ticket.at_ms.unwrap_or(0),
            found_at: None,
            loss: Arc::clone(&self.loss),
        }
    }
}
