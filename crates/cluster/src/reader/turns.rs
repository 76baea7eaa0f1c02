//! Limits the number of readers that fetch at a time.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

use super::links::CONCURRENCY_BOUNDS;

/// The number of turns. At the highest concurrency, each has the smallest share.
const MAX_TURNS: usize = (CONCURRENCY_BOUNDS.largest / CONCURRENCY_BOUNDS.smallest) as usize;
/// The number of waiting readers that start together, so that they share a request. Readers finish
/// one by one, so each successor would otherwise send a request of its own.
const TURNS_AT_ONCE: u32 = 8;

/// The permissions to fetch, which readers get in the order of their arrival.
pub(super) struct Turns {
    free: Arc<Semaphore>,
    /// Held by the reader that gets the next turn.
    next: Mutex<()>,
}

impl Turns {
    pub(super) fn new() -> Self {
        Self {
            free: Arc::new(Semaphore::new(MAX_TURNS)),
            next: Mutex::new(()),
        }
    }

    /// Takes a turn. If none is free, waits until [`TURNS_AT_ONCE`] are.
    pub(super) async fn take(&self) -> Option<OwnedSemaphorePermit> {
        let _next = self.next.lock().await;
        if self.free.available_permits() == 0 {
            drop(self.free.acquire_many(TURNS_AT_ONCE).await.ok()?);
        }
        Arc::clone(&self.free).acquire_owned().await.ok()
    }

    /// Returns the number of turns that readers have or are about to get.
    pub(super) fn taken(&self) -> usize {
        MAX_TURNS.saturating_sub(self.free.available_permits())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use futures_util::stream::FuturesUnordered;
    use futures_util::{FutureExt as _, StreamExt as _};

    use super::*;

    #[tokio::test]
    async fn waiting_readers_start_in_groups_although_turns_end_one_by_one() {
        let turns = Turns::new();
        let mut running = join_all((0..MAX_TURNS).map(|_| turns.take())).await;
        let mut waiting = FuturesUnordered::from_iter((0..20).map(|_| turns.take()));
        let mut groups = Vec::new();
        while !waiting.is_empty() {
            let mut started = 0;
            tokio::task::yield_now().await;
            while let Some(Some(turn)) = waiting.next().now_or_never() {
                running.push(turn);
                started += 1;
            }
            if started > 0 {
                groups.push(started);
            }
            assert!(running.len() <= MAX_TURNS);
            running.remove(0);
        }
        assert_eq!(groups, [8, 8, 4]);
    }
}
