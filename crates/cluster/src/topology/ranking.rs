//! Ranks the addresses at which a broker may be found by the results of earlier connections.

use std::collections::HashSet;

use sizegate_config::HostPort;

/// The last position of the best alternative address. A client's connection tries only six
/// candidates.
const LAST_ALTERNATIVE_POSITION: usize = 5;

/// The results of earlier connections, which decide the order in which addresses are tried.
#[derive(Debug, Default)]
pub(crate) struct Ranking {
    /// Addresses that have answered and not failed since, the latest first.
    good: Vec<Good>,
    /// Addresses that failed and have not answered Metadata since, the oldest failure first.
    demoted: Vec<HostPort>,
    promotions: u64,
}

#[derive(Debug)]
struct Good {
    address: HostPort,
    /// Whether it has answered Metadata, and not only ApiVersions.
    is_confirmed: bool,
}

impl Ranking {
    /// Returns `preferred` and then `alternatives`, without duplicates. In each of the two groups,
    /// the last good address comes first and demoted addresses come last.
    pub(crate) fn order(&self, preferred: &[HostPort], alternatives: &[HostPort]) -> Vec<HostPort> {
        let mut seen = HashSet::new();
        let mut all = Vec::new();
        for to in preferred.iter().chain(alternatives) {
            if seen.insert(to) {
                all.push(to.clone());
            }
        }
        all.sort_by_cached_key(|to| {
            let good = self.good.iter().position(|good| good.address == *to);
            let demoted = self.demoted.iter().position(|demoted| demoted == to);
            (!preferred.contains(to), demoted, good.unwrap_or(usize::MAX))
        });
        if let Some(best) = all.iter().position(|to| !preferred.contains(to))
            && let Some(late) = all.get_mut(LAST_ALTERNATIVE_POSITION..=best)
            && !late.is_empty()
        {
            late.rotate_right(1);
        }
        all
    }

    /// Forgets the addresses that are not in `all`.
    pub(crate) fn retain(&mut self, all: &[HostPort]) {
        self.good.retain(|good| all.contains(&good.address));
        self.demoted.retain(|to| all.contains(to));
    }

    /// Makes an address that has answered Metadata the first of its group.
    pub(crate) fn confirm(&mut self, address: &HostPort) {
        self.put_first(address, true);
    }

    /// Makes a broker the first of its group, because it has newer metadata than the others may
    /// have.
    pub(crate) fn promote(&mut self, address: &HostPort) {
        self.confirm(address);
        self.promotions = self.promotions.wrapping_add(1);
    }

    /// Returns the number of calls of [`Ranking::promote`].
    pub(crate) const fn promotions(&self) -> u64 {
        self.promotions
    }

    /// Makes an address that has answered only ApiVersions the first of its group, unless it is
    /// demoted.
    pub(crate) fn prefer(&mut self, address: &HostPort) {
        if !self.demoted.contains(address) {
            let is_confirmed = self.is_confirmed(address);
            self.put_first(address, is_confirmed);
        }
    }

    /// Makes an address the first of its group although it has answered only ApiVersions, because
    /// none did better.
    pub(crate) fn fall_back_to(&mut self, address: &HostPort) {
        self.put_first(address, false);
    }

    /// Ends the demotion of an address that has answered Metadata again.
    pub(crate) fn restore(&mut self, address: &HostPort) {
        self.demoted.retain(|to| to != address);
    }

    /// Makes an address the last of its group.
    pub(crate) fn demote(&mut self, address: &HostPort) {
        self.remove(address);
        self.demoted.push(address.clone());
    }

    /// Returns whether this is the last good address and has answered Metadata.
    pub(crate) fn is_confirmed(&self, address: &HostPort) -> bool {
        let last_good = self.good.first();
        last_good.is_some_and(|good| good.is_confirmed && good.address == *address)
    }

    fn remove(&mut self, address: &HostPort) {
        self.good.retain(|good| good.address != *address);
        self.demoted.retain(|to| to != address);
    }

    fn put_first(&mut self, address: &HostPort, is_confirmed: bool) {
        self.remove(address);
        let good = Good {
            address: address.clone(),
            is_confirmed,
        };
        self.good.insert(0, good);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ports: &[u16]) -> Vec<HostPort> {
        let address = |port: &u16| HostPort {
            host: "kafka".to_owned(),
            port: *port,
        };
        ports.iter().map(address).collect()
    }

    #[test]
    fn earlier_results_order_each_group_but_not_the_groups() {
        let mut ranking = Ranking::default();
        ranking.demote(&at(&[1])[0]);
        ranking.confirm(&at(&[4])[0]);
        assert_eq!(ranking.order(&at(&[1, 2]), &at(&[3, 4])), at(&[2, 1, 4, 3]));
    }

    #[test]
    fn one_alternative_is_among_the_first_six_candidates() {
        let order = |preferred: &[u16]| Ranking::default().order(&at(preferred), &at(&[8, 9]));
        assert_eq!(order(&[1, 2, 3, 4]), at(&[1, 2, 3, 4, 8, 9]));
        assert_eq!(order(&[1, 2, 3, 4, 5]), at(&[1, 2, 3, 4, 5, 8, 9]));
        assert_eq!(order(&[1, 2, 3, 4, 5, 6]), at(&[1, 2, 3, 4, 5, 8, 6, 9]));
    }
}
