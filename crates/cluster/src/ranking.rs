//! Ranks the addresses at which a broker may be found by the results of earlier connections.

use std::collections::HashSet;

use parking_lot::Mutex;
use sizegate_config::HostPort;

/// The order in which addresses are tried.
#[derive(Debug, Default)]
pub(crate) struct Ranking(Mutex<History>);

/// The results of earlier connections to the addresses.
#[derive(Debug, Default)]
struct History {
    last_good: Option<HostPort>,
    /// Whether `last_good` has answered Metadata, and not only ApiVersions.
    is_confirmed: bool,
    /// Addresses that failed and have not answered Metadata since, the oldest failure first.
    demoted: Vec<HostPort>,
}

impl Ranking {
    /// Returns the last good address, then `bootstrap` and `known`, without duplicates. Demoted addresses come last.
    pub(crate) fn order(&self, bootstrap: &[HostPort], known: &[HostPort]) -> Vec<HostPort> {
        let mut history = self.0.lock();
        let mut seen = HashSet::new();
        let mut all: Vec<HostPort> = history
            .last_good
            .iter()
            .chain(bootstrap)
            .chain(known)
            .filter(|to| seen.insert(*to))
            .cloned()
            .collect();
        history.demoted.retain(|to| all.contains(to));
        all.sort_by_cached_key(|to| history.demoted.iter().position(|demoted| demoted == to));
        all
    }

    /// Makes an address that has answered Metadata the first candidate.
    pub(crate) fn confirm(&self, address: &HostPort) {
        self.put_first(address, true);
    }

    /// Makes an address that has answered only ApiVersions the first candidate, unless it is demoted.
    pub(crate) fn prefer(&self, address: &HostPort) {
        let mut history = self.0.lock();
        if history.last_good.as_ref() != Some(address) && !history.demoted.contains(address) {
            history.last_good = Some(address.clone());
            history.is_confirmed = false;
        }
    }

    /// Makes an address the first candidate although it has answered only ApiVersions, because none did better.
    pub(crate) fn fall_back_to(&self, address: &HostPort) {
        self.put_first(address, false);
    }

    fn put_first(&self, address: &HostPort, is_confirmed: bool) {
        let mut history = self.0.lock();
        history.demoted.retain(|to| to != address);
        history.last_good = Some(address.clone());
        history.is_confirmed = is_confirmed;
    }

    /// Makes an address the last candidate.
    pub(crate) fn demote(&self, address: &HostPort) {
        let mut history = self.0.lock();
        history.last_good.take_if(|to| to == address);
        history.demoted.retain(|to| to != address);
        history.demoted.push(address.clone());
    }

    /// Returns whether this is the last good address and has answered Metadata.
    pub(crate) fn is_confirmed(&self, address: &HostPort) -> bool {
        let history = self.0.lock();
        history.is_confirmed && history.last_good.as_ref() == Some(address)
    }
}
