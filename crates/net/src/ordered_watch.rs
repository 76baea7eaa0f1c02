//! A channel that holds its latest value, and wakes its waiters in the order of their arrival.
//!
//! Tokio's `watch` wakes them in a random order, which the seed of a simulation cannot reproduce.

use std::ops::Deref;
use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

#[derive(Debug)]
struct Shared<T> {
    state: RwLock<State<T>>,
    changed: Notify,
}

#[derive(Debug)]
struct State<T> {
    value: T,
    has_sender: bool,
}

impl<T> Shared<T> {
    fn value(&self) -> impl Deref<Target = T> {
        RwLockReadGuard::map(self.state.read(), |state| &state.value)
    }
}

/// Replaces the value. Dropping the sender ends every wait.
#[derive(Debug)]
pub struct Sender<T>(Arc<Shared<T>>);

impl<T> Sender<T> {
    /// Creates a channel with this value.
    pub fn new(value: T) -> Self {
        Self(Arc::new(Shared {
            state: RwLock::new(State {
                value,
                has_sender: true,
            }),
            changed: Notify::new(),
        }))
    }

    /// Returns the current value. The sender is blocked until the result is dropped.
    pub fn borrow(&self) -> impl Deref<Target = T> {
        self.0.value()
    }

    /// Replaces the value, and wakes the waiters.
    pub fn send(&self, value: T) {
        self.0.state.write().value = value;
        self.0.changed.notify_waiters();
    }

    /// Returns a new receiver.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.state.write().has_sender = false;
        self.0.changed.notify_waiters();
    }
}

/// Reads the value, also after the sender was dropped.
#[derive(Debug, Clone)]
pub struct Receiver<T>(Arc<Shared<T>>);

impl<T> Receiver<T> {
    /// Returns the current value. The sender is blocked until the result is dropped.
    pub fn borrow(&self) -> impl Deref<Target = T> {
        self.0.value()
    }

    /// Waits until `extract` returns a result for the value. Returns `None` if the sender is
    /// dropped before that.
    pub async fn wait_for<R>(&self, extract: impl Fn(&T) -> Option<R>) -> Option<R> {
        loop {
            // This comes before the read, so that no change in between is missed.
            let changed = self.0.changed.notified();
            {
                let state = self.0.state.read();
                let result = extract(&state.value);
                if result.is_some() || !state.has_sender {
                    return result;
                }
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::{JoinSet, yield_now};

    use super::*;

    async fn at_least_two(receiver: Receiver<u8>) -> Option<u8> {
        receiver.wait_for(|n| (*n >= 2).then_some(*n)).await
    }

    #[tokio::test]
    async fn waiters_are_woken_in_the_order_of_their_arrival() {
        let sender = Sender::new(0);
        let mut waiters = JoinSet::new();
        for position in 0..50 {
            let receiver = sender.subscribe();
            waiters.spawn(async move { (position, at_least_two(receiver).await) });
        }
        for value in [1, 2] {
            yield_now().await;
            sender.send(value);
        }
        let expected: Vec<_> = (0..50).map(|position| (position, Some(2))).collect();
        assert_eq!(waiters.join_all().await, expected);
    }

    #[tokio::test]
    async fn a_dropped_sender_ends_the_wait_and_its_last_value_counts() {
        for (last, expected) in [(1, None), (2, Some(2))] {
            let sender = Sender::new(0);
            let late = sender.subscribe();
            let early = tokio::spawn(at_least_two(sender.subscribe()));
            yield_now().await;
            sender.send(last);
            yield_now().await;
            drop(sender);
            assert_eq!(early.await.unwrap(), expected);
            assert_eq!(at_least_two(late).await, expected);
        }
    }
}
