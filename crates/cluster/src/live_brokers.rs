//! Tracks the ids of the live brokers, as the latest complete broker list from any source reports them.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::watch;

/// The sorted ids of the live brokers.
#[derive(Debug)]
pub(crate) struct LiveBrokers {
    ids: ArcSwap<Vec<i32>>,
    /// Signals that a broker joined, left or changed its address.
    pub(crate) changed: watch::Sender<()>,
}

impl Default for LiveBrokers {
    fn default() -> Self {
        Self {
            ids: ArcSwap::default(),
            changed: watch::Sender::new(()),
        }
    }
}

impl LiveBrokers {
    pub(crate) fn ids(&self) -> Vec<i32> {
        self.ids.load().to_vec()
    }

    /// Replaces the ids. Returns whether they changed.
    pub(crate) fn replace(&self, mut ids: Vec<i32>) -> bool {
        ids.sort_unstable();
        ids.dedup();
        let has_changed = **self.ids.load() != ids;
        if has_changed {
            self.ids.store(Arc::new(ids));
        }
        has_changed
    }

    /// Adds one id. Returns whether it is new.
    pub(crate) fn insert(&self, id: i32) -> bool {
        let known = self.ids.load();
        known.binary_search(&id).is_err() && self.replace([known.as_slice(), &[id]].concat())
    }
}
