//! Decides when a broker has left an address, so that its sessions to that address must close.
//!
//! A broker that has lost its controller keeps listing the others at their previous addresses. A return to the previous
//! address therefore counts only once no list has contradicted it for [`SETTLE_TIME`]. Any other address counts at once.
//! While the lists keep alternating, either may be the stale one, so neither counts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sizegate_config::HostPort;

/// The time for which a return must stay uncontradicted. It exceeds the default interval between refreshes.
const SETTLE_TIME: Duration = Duration::from_secs(45);
/// The number of earlier addresses that are kept. Sessions close soon after their address is left.
const MAX_LEFT_ADDRESSES: usize = 4;
/// The number of brokers at which the history is cleared, because broker ids may keep growing.
const MAX_BROKERS: usize = 4096;

/// The recent addresses at which clients' connections reach each broker.
#[derive(Debug, Default)]
pub(crate) struct AddressHistory(Mutex<BTreeMap<i32, Addresses>>);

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
    /// Whether a return has been contradicted before.
    has_alternated: bool,
    /// The time at which that happened again, until the lists have agreed for [`SETTLE_TIME`].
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
    /// The broker's sessions to any other address must close.
    Changed,
}

impl AddressHistory {
    /// Records that a list names a broker at `address`.
    pub(crate) fn record(&self, node_id: i32, address: &HostPort, now: Instant) -> Listing {
        let mut brokers = self.0.lock();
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
                // If the lists were stale after all, the newer address must count at once.
                known.settle(address);
                Listing::Changed
            }
        }
    }

    /// Records that a client was told `address`, although only the control plane's lists count. A broker is questioned once for
    /// each of its addresses, because a cluster may tell every client another one.
    pub(crate) fn question(&self, node_id: i32, address: &HostPort) -> Listing {
        let mut brokers = self.0.lock();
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
        let brokers = self.0.lock();
        let known = brokers.get(&node_id);
        known.is_some_and(|known| {
            known.returned_at.or(known.disputed_at).is_none() && known.left.contains(address)
        })
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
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

    /// Records broker 1 at each port after that many milliseconds. Returns the ports 1 and 2 that it has left by then.
    fn left_after(lists: &[(u64, u16)]) -> Vec<u16> {
        let (history, start) = (AddressHistory::default(), Instant::now());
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
