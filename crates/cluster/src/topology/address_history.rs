//! Decides when a broker has left an address, so that its sessions to that address must close.
//!
//! A new address counts at once. A return to the previous address counts only after every list has
//! named it for [`SETTLE_TIME`], because a broker that has lost its controller keeps listing the
//! others at their previous addresses. While the lists keep alternating between two addresses,
//! either may be the stale one, so the broker has left neither.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use sizegate_config::HostPort;

/// How long every broker list must name a broker's previous address before sizegate accepts that
/// the broker has returned to it. It exceeds the default interval between refreshes.
const SETTLE_TIME: Duration = Duration::from_secs(45);
/// The number of earlier addresses that are kept. Sessions close soon after their address is left.
const MAX_LEFT_ADDRESSES: usize = 4;
/// The number of brokers at which the history is cleared, because broker ids may keep growing.
const MAX_BROKERS: usize = 4096;

/// The recent addresses at which clients' connections reach each broker.
#[derive(Debug, Default)]
pub(crate) struct AddressHistory(BTreeMap<i32, Addresses>);

#[derive(Debug)]
struct Addresses {
    settled: HostPort,
    previous: Option<HostPort>,
    /// The last addresses that were settled before, oldest first.
    left: Vec<HostPort>,
    /// Whether a client has been told of another address since this one was settled.
    is_questioned: bool,
    /// The time since which all lists have named the previous address.
    returned_at: Option<Instant>,
    /// Whether a list has named the settled address again after another had named the previous one.
    has_alternated: bool,
    /// The last time at which the lists alternated again. It is cleared after they have agreed for
    /// [`SETTLE_TIME`].
    disputed_at: Option<Instant>,
}

/// The meaning of one entry in a broker list, in ascending order of importance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Listing {
    Unchanged,
    /// A client has been told of a new address, which the control plane should check.
    Questioned,
    /// The broker is still listed at its previous address.
    StillDoubtful,
    /// The broker is listed at its previous address again, so the list may be stale.
    Doubtful,
    /// The broker has left an address, so its sessions to that address must close.
    Changed,
}

impl AddressHistory {
    /// Records that a list names a broker at `address`.
    pub(crate) fn record(&mut self, node_id: i32, address: &HostPort, now: Instant) -> Listing {
        let brokers = &mut self.0;
        let Some(known) = brokers.get_mut(&node_id) else {
            if brokers.len() >= MAX_BROKERS {
                brokers.clear();
            }
            brokers.insert(node_id, Addresses::new(address));
            return Listing::Unchanged;
        };
        if known.settled == *address {
            return known.confirm(now);
        }
        if known.previous.as_ref() != Some(address) {
            known.previous = Some(known.settle(address));
            return Listing::Changed;
        }
        match known.returned_at {
            None => {
                known.returned_at = Some(now);
                Listing::Doubtful
            }
            Some(at) if now.saturating_duration_since(at) < SETTLE_TIME => Listing::StillDoubtful,
            Some(_) => {
                // There is no previous address now: if these lists were stale, the other address
                // must count again at once.
                known.settle(address);
                Listing::Changed
            }
        }
    }

    /// Records that a client was told `address`, although only the control plane's lists count. A
    /// broker is questioned once for each of its addresses, because a cluster may tell every client
    /// another one.
    pub(crate) fn question(&mut self, node_id: i32, address: &HostPort) -> Listing {
        let brokers = &mut self.0;
        let is_new = |known: &&mut Addresses| {
            known.settled != *address && known.previous.as_ref() != Some(address)
        };
        match brokers.get_mut(&node_id).filter(is_new) {
            Some(known) if !known.is_questioned => {
                known.is_questioned = true;
                Listing::Questioned
            }
            _ => Listing::Unchanged,
        }
    }

    /// Returns whether the broker is known to have left this address.
    pub(crate) fn has_left(&self, node_id: i32, address: &HostPort) -> bool {
        let known = self.0.get(&node_id);
        known.is_some_and(|known| {
            known.returned_at.or(known.disputed_at).is_none() && known.left.contains(address)
        })
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

impl Addresses {
    fn new(settled: &HostPort) -> Self {
        Self {
            settled: settled.clone(),
            previous: None,
            left: Vec::new(),
            is_questioned: false,
            returned_at: None,
            has_alternated: false,
            disputed_at: None,
        }
    }

    /// Starts again at another address, and returns the one that it replaces.
    fn settle(&mut self, address: &HostPort) -> HostPort {
        let Self {
            settled, mut left, ..
        } = std::mem::replace(self, Self::new(address));
        left.retain(|earlier| earlier != address);
        left.push(settled.clone());
        self.left = left.split_off(left.len().saturating_sub(MAX_LEFT_ADDRESSES));
        settled
    }

    /// Records that a list names the settled address.
    fn confirm(&mut self, now: Instant) -> Listing {
        let is_over = |at: &mut Instant| now.saturating_duration_since(*at) >= SETTLE_TIME;
        if self.returned_at.take().is_none() {
            let ended = self.disputed_at.take_if(is_over);
            ended.map_or(Listing::Unchanged, |_| Listing::Changed)
        } else if std::mem::replace(&mut self.has_alternated, true) {
            self.disputed_at = Some(now);
            Listing::Unchanged
        } else {
            Listing::Changed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> HostPort {
        HostPort {
            host: "kafka".to_owned(),
            port,
        }
    }

    /// Records broker 1 at each port after that many milliseconds. Returns the ports 1 and 2 that
    /// it has left by then.
    fn left_after(lists: &[(u64, u16)]) -> Vec<u16> {
        let mut history = AddressHistory::default();
        let start = Instant::now();
        for (ms, port) in lists {
            history.record(1, &at(*port), start + Duration::from_millis(*ms));
        }
        let has_left = |port: &u16| history.has_left(1, &at(*port));
        [1, 2].into_iter().filter(has_left).collect()
    }

    #[test]
    fn a_new_address_counts_at_once() {
        assert_eq!(left_after(&[(0, 1), (0, 2)]), [1]);
        assert_eq!(left_after(&[(0, 1), (0, 2), (0, 3)]), [1, 2]);
    }

    #[test]
    fn a_return_counts_only_after_45_seconds_without_contradiction() {
        assert!(left_after(&[(0, 1), (0, 2), (0, 1), (44_999, 1)]).is_empty());
        assert_eq!(left_after(&[(0, 1), (0, 2), (0, 1), (45_000, 1)]), [2]);
        assert!(left_after(&[(0, 1), (0, 2), (0, 1), (1, 2), (45_000, 1)]).is_empty());
    }

    #[test]
    fn lists_that_keep_alternating_close_nothing_until_they_have_agreed_for_45_seconds() {
        let alternating = [(0, 1), (0, 2), (0, 1), (0, 2), (0, 1), (0, 2)];
        for (later, left) in [((44_999, 2), vec![]), ((45_000, 2), vec![1])] {
            assert_eq!(left_after(&[&alternating[..], &[later]].concat()), left);
        }
    }

    #[test]
    fn the_newer_address_counts_again_as_soon_as_it_is_listed() {
        assert_eq!(left_after(&[(0, 1), (0, 2), (0, 1), (1, 2)]), [1]);
        let lists = [(0, 1), (0, 2), (0, 1), (45_000, 1), (45_001, 2)];
        assert_eq!(left_after(&lists), [1]);
    }
}
