//! Keeps the accounts of one memory pool, and admits its waiters in the order of their arrival.
//!
//! A frame announces the most that the work on it may need. The largest announcement among the
//! admitted frames is the pool's reserve, which no frame may take. All frames share the one
//! reserve, and their work takes turns in it.
//!
//! Invariant: work never waits while it holds other work. The reserve therefore becomes free again,
//! and every admitted frame can finish.
//!
//! A waiter is overtaken only if that cannot delay it: by other parties while its own share is
//! full, and by work that fits into the reserve.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use sizegate_protocol::count::{Count as _, total};

/// A group of frames that may not fill a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Party {
    Broker(i32),
    Requests,
    Responses,
}

/// The most that a party holds, unless it has only one frame.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    pub party: Party,
    pub max_bytes: usize,
}

/// An amount of memory and its use.
#[derive(Debug, Clone, Copy)]
pub(super) struct Need {
    pub bytes: usize,
    pub is_work: bool,
    /// The most that the work on a frame may need.
    pub announced_bytes: usize,
    share: Option<Share>,
}

impl Need {
    pub(super) const fn frame(bytes: usize, announced_bytes: usize, share: Option<Share>) -> Self {
        Self {
            bytes,
            is_work: false,
            announced_bytes,
            share,
        }
    }

    pub(super) const fn work(bytes: usize) -> Self {
        Self {
            is_work: true,
            ..Self::frame(bytes, 0, None)
        }
    }
}

/// The thing that a waiter lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shortage {
    Pool,
    Reserve,
    Share(Party),
}

/// A pool of memory. Anything that is larger than the pool is admitted while the pool is empty, and
/// so runs alone.
#[derive(Debug)]
pub(super) struct Ledger {
    pub capacity_bytes: usize,
    /// Whether `accounts` has waiters, for callers on the hot path.
    has_waiters: AtomicBool,
    accounts: Mutex<Accounts>,
}

#[derive(Debug, Default)]
struct Accounts {
    frame_bytes: usize,
    work_bytes: usize,
    /// The part of the pool that backlogged sockets have taken.
    socket_bytes: usize,
    /// The number of admitted frames that announce each amount of work.
    announced: BTreeMap<usize, usize>,
    party_bytes: BTreeMap<Party, usize>,
    waiters: BTreeMap<u64, (Need, Option<Waker>)>,
    last_waiter: u64,
    /// The things that the waiters lack, which later arrivals may not take.
    shortages: Vec<Shortage>,
}

impl Accounts {
    fn reserve_bytes(&self) -> usize {
        self.announced.keys().next_back().copied().unwrap_or(0)
    }

    /// Returns the memory that is in use, in the reserve or in sockets, once `need` is admitted.
    fn committed_bytes(&self, need: Need) -> usize {
        let (frame_bytes, work_bytes) = if need.is_work {
            (0, need.bytes)
        } else {
            (need.bytes, 0)
        };
        let reserve_bytes = self.reserve_bytes().max(need.announced_bytes);
        let work_bytes = total([self.work_bytes, work_bytes]).max(reserve_bytes);
        total([self.frame_bytes, frame_bytes, work_bytes, self.socket_bytes])
    }

    const fn held_bytes(&self) -> usize {
        self.frame_bytes.saturating_add(self.work_bytes)
    }

    fn held_by(&self, party: Party) -> usize {
        self.party_bytes.get(&party).copied().unwrap_or(0)
    }

    /// Returns the reason for which `need` must wait behind the waiters that have the current
    /// `shortages`.
    fn shortage(&self, need: Need, capacity_bytes: usize) -> Option<Shortage> {
        let is_awaited = |shortage| self.shortages.contains(&shortage);
        if let Some(Share { party, max_bytes }) = need.share {
            let held_bytes = self.held_by(party);
            if is_awaited(Shortage::Share(party))
                || (held_bytes > 0 && total([held_bytes, need.bytes]) > max_bytes)
            {
                return Some(Shortage::Share(party));
            }
        }
        let fits = !is_awaited(Shortage::Pool)
            && (self.held_bytes() == 0 || self.committed_bytes(need) <= capacity_bytes);
        if need.is_work && need.bytes <= self.reserve_bytes() {
            let fits = fits || total([self.work_bytes, need.bytes]) <= self.reserve_bytes();
            return (!fits || is_awaited(Shortage::Reserve)).then_some(Shortage::Reserve);
        }
        (!fits).then_some(Shortage::Pool)
    }

    fn add(&mut self, need: Need) {
        if need.is_work {
            self.work_bytes.increase_by(need.bytes);
        } else {
            self.frame_bytes.increase_by(need.bytes);
        }
        if need.announced_bytes > 0 {
            let frames = self.announced.entry(need.announced_bytes).or_default();
            frames.increment();
        }
        if let Some(share) = need.share {
            let bytes = self.party_bytes.entry(share.party).or_default();
            bytes.increase_by(need.bytes);
        }
    }

    /// Checks the invariants of the accounts.
    fn debug_check(&self) {
        debug_assert!(
            self.party_bytes.values().sum::<usize>() <= self.frame_bytes,
            "the parties hold only frames"
        );
        debug_assert_eq!(
            self.waiters.is_empty(),
            self.shortages.is_empty(),
            "every waiter lacks something"
        );
        debug_assert!(
            self.waiters.is_empty() || self.held_bytes() > 0,
            "nobody waits for an empty pool"
        );
    }

    fn remove(&mut self, need: Need) {
        let held_bytes = if need.is_work {
            self.work_bytes
        } else {
            self.frame_bytes
        };
        debug_assert!(need.bytes <= held_bytes, "only held memory is released");
        debug_assert!(
            need.announced_bytes == 0 || self.announced.contains_key(&need.announced_bytes),
            "only announced work is withdrawn"
        );
        if need.is_work {
            self.work_bytes.decrease_by(need.bytes);
        } else {
            self.frame_bytes.decrease_by(need.bytes);
        }
        subtract(&mut self.announced, &need.announced_bytes, 1);
        if let Some(share) = need.share {
            subtract(&mut self.party_bytes, &share.party, need.bytes);
        }
    }

    /// Admits the waiters that can be admitted, and returns their wakers.
    fn admit_waiters(&mut self, capacity_bytes: usize) -> Vec<Waker> {
        self.shortages.clear();
        let mut waiters = std::mem::take(&mut self.waiters);
        let mut wakers = Vec::new();
        waiters.retain(|_, (need, waker)| {
            let shortage = self.shortage(*need, capacity_bytes);
            match shortage {
                None => {
                    self.add(*need);
                    wakers.extend(waker.take());
                }
                Some(shortage) if self.shortages.contains(&shortage) => {}
                Some(shortage) => self.shortages.push(shortage),
            }
            shortage.is_some()
        });
        self.waiters = waiters;
        wakers
    }
}

/// Lowers a count, and forgets it at zero.
fn subtract<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K, amount: usize) {
    if let Some(count) = counts.get_mut(key) {
        count.decrease_by(amount);
        if *count == 0 {
            counts.remove(key);
        }
    }
}

impl Ledger {
    pub(super) fn new(capacity_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            capacity_bytes,
            has_waiters: AtomicBool::new(false),
            accounts: Mutex::default(),
        })
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.accounts.lock().held_bytes()
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.has_waiters.load(Relaxed)
    }

    /// Returns the memory that a party could get without waiting.
    pub(super) fn free_bytes(&self, share: Share) -> usize {
        if self.is_contended(Need::frame(0, 0, Some(share))) {
            return 0;
        }
        let accounts = self.accounts.lock();
        let committed_bytes = accounts.committed_bytes(Need::work(0));
        let share_bytes = share
            .max_bytes
            .saturating_sub(accounts.held_by(share.party));
        share_bytes.min(self.capacity_bytes.saturating_sub(committed_bytes))
    }

    /// Returns whether a waiter lacks the memory that `held` has.
    pub(super) fn is_contended(&self, held: Need) -> bool {
        let accounts = self.accounts.lock();
        accounts.shortages.iter().any(|shortage| match shortage {
            Shortage::Pool => true,
            Shortage::Reserve => held.is_work,
            Shortage::Share(party) => held.share.is_some_and(|share| share.party == *party),
        })
    }

    /// Takes memory if that needs no waiting.
    pub(super) fn try_take(self: &Arc<Self>, need: Need) -> Option<Ticket> {
        let mut accounts = self.accounts.lock();
        if accounts.shortage(need, self.capacity_bytes).is_some() {
            return None;
        }
        accounts.add(need);
        Some(self.ticket(need, None))
    }

    /// Takes memory for work that cannot wait, ahead of all waiters. Its request already holds
    /// `own_bytes` of the pool.
    pub(super) fn take_free(self: &Arc<Self>, bytes: usize, own_bytes: usize) -> Option<Ticket> {
        let mut accounts = self.accounts.lock();
        let need = Need::work(bytes);
        let fits = accounts.held_bytes() <= own_bytes
            || accounts.committed_bytes(need)
                <= self
                    .capacity_bytes
                    .max(accounts.committed_bytes(Need::work(0)));
        if !fits {
            return None;
        }
        accounts.add(need);
        Some(self.ticket(need, None))
    }

    /// Joins the queue.
    pub(super) fn join(self: &Arc<Self>, need: Need) -> Ticket {
        let waiter = self.update(|accounts| {
            accounts.last_waiter.increment();
            accounts.waiters.insert(accounts.last_waiter, (need, None));
            accounts.last_waiter
        });
        self.ticket(need, Some(waiter))
    }

    /// Sets the part of the pool that backlogged sockets have taken.
    pub(super) fn set_socket_bytes(&self, bytes: usize) {
        self.update(|accounts| accounts.socket_bytes = bytes);
    }

    fn ticket(self: &Arc<Self>, need: Need, waiter: Option<u64>) -> Ticket {
        Ticket {
            ledger: Arc::clone(self),
            need,
            waiter,
        }
    }

    /// Changes the accounts, and admits the waiters for which that makes room.
    fn update<T>(&self, change: impl FnOnce(&mut Accounts) -> T) -> T {
        let mut accounts = self.accounts.lock();
        let result = change(&mut accounts);
        if self.has_waiters() || !accounts.waiters.is_empty() {
            let wakers = accounts.admit_waiters(self.capacity_bytes);
            let has_waiters = !accounts.waiters.is_empty();
            self.has_waiters.store(has_waiters, Relaxed);
            accounts.debug_check();
            drop(accounts);
            wakers.into_iter().for_each(Waker::wake);
        }
        result
    }
}

/// A place in a pool's queue, and then the memory itself. Dropping the ticket gives up either.
#[derive(Debug)]
pub(super) struct Ticket {
    ledger: Arc<Ledger>,
    need: Need,
    /// The key in the queue, until the ticket's owner has seen that it is admitted.
    waiter: Option<u64>,
}

impl Ticket {
    pub(super) const fn need(&self) -> Need {
        self.need
    }

    /// Completes once the ticket holds its memory.
    pub(super) fn poll_admitted(&mut self, cx: &Context<'_>) -> Poll<()> {
        if let Some(key) = self.waiter
            && let Some((_, waker)) = self.ledger.accounts.lock().waiters.get_mut(&key)
        {
            *waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        self.waiter = None;
        Poll::Ready(())
    }

    /// Returns whether a waiter lacks the memory that this ticket holds.
    pub(super) fn is_contended(&self) -> bool {
        self.ledger.is_contended(self.need)
    }

    /// Gives back the part of an admitted ticket that is above these amounts.
    pub(super) fn shrink(&mut self, max_bytes: usize, max_announced_bytes: usize) {
        debug_assert!(self.waiter.is_none(), "only an admitted ticket shrinks");
        let old = self.need;
        self.need.bytes = old.bytes.min(max_bytes);
        self.need.announced_bytes = old.announced_bytes.min(max_announced_bytes);
        if old.bytes > max_bytes || old.announced_bytes > max_announced_bytes {
            self.ledger.update(|accounts| {
                accounts.remove(old);
                accounts.add(self.need);
            });
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.ledger.update(|accounts| {
            let waiting = self.waiter.and_then(|key| accounts.waiters.remove(&key));
            if waiting.is_none() {
                accounts.remove(self.need);
            }
        });
    }
}
