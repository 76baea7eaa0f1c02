//! Assigns the ports of `listener.node_ports.count` to the live brokers.
//!
//! A port is identified by its offset from the first port. A broker's own offset is its id modulo
//! the count. If several brokers have the same one, the lowest id keeps it and the others borrow
//! unused ports.
//!
//! Invariant: the assignment depends only on the count and the set of ids, so replicas agree
//! without coordination.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::NonZeroU16;

use sizegate_config::{Advertise, Listener};

/// The ports of one set of live brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerPorts {
    count: NonZeroU16,
    brokers: BTreeMap<u16, i32>,
    conflicts: Vec<PortConflict>,
}

/// A broker whose own port is used by another broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortConflict {
    /// The displaced broker.
    pub node_id: i32,
    /// The broker that keeps the port.
    pub holder: i32,
    /// The offset of the port that the displaced broker borrows, or `None` if all ports are in use.
    pub borrowed: Option<u16>,
}

impl fmt::Display for PortConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effect = match self.borrowed {
            Some(_) => "borrows an unused one",
            None => "is unreachable, because all ports are in use",
        };
        let node_id = self.node_id;
        let holder = self.holder;
        write!(
            f,
            "broker {node_id} maps to the port of broker {holder} and {effect}"
        )
    }
}

impl BrokerPorts {
    /// Returns `listener.node_ports.count`, if it is set.
    pub fn count_of(listener: &Listener) -> Option<NonZeroU16> {
        match &listener.advertise {
            Advertise::NodePorts {
                node_ids,
                is_derived: true,
                ..
            } => NonZeroU16::new(u16::try_from(node_ids.len()).ok()?),
            Advertise::NodePorts { .. } | Advertise::Sni { .. } => None,
        }
    }

    /// Assigns `count` ports to the brokers in `node_ids`, whose order does not matter.
    pub fn new(count: NonZeroU16, node_ids: &[i32]) -> Self {
        let mut brokers = BTreeMap::new();
        let mut displaced = Vec::new();
        for node_id in node_ids.iter().copied().collect::<BTreeSet<_>>() {
            let Some(own) = own_offset(node_id, count) else {
                continue;
            };
            let holder = *brokers.entry(own).or_insert(node_id);
            if holder != node_id {
                displaced.push((node_id, own, holder));
            }
        }
        let mut conflicts = Vec::new();
        for (node_id, own, holder) in displaced {
            let has_room = brokers.len() < usize::from(count.get());
            let borrowed = has_room
                .then(|| spare_offsets(own, count).find(|offset| !brokers.contains_key(offset)))
                .flatten();
            brokers.extend(borrowed.map(|offset| (offset, node_id)));
            conflicts.push(PortConflict {
                node_id,
                holder,
                borrowed,
            });
        }
        Self {
            count,
            brokers,
            conflicts,
        }
    }

    /// Returns the broker that a port leads to.
    pub fn broker_at(&self, offset: u16) -> Option<i32> {
        self.brokers.get(&offset).copied()
    }

    /// Returns a broker's port. A broker that is not in the set, because it has only just joined,
    /// gets its own port unless that leads to another broker.
    pub fn offset_of(&self, node_id: i32) -> Option<u16> {
        let own = own_offset(node_id, self.count)?;
        if self.broker_at(own).is_none_or(|holder| holder == node_id) {
            return Some(own);
        }
        let mut conflicts = self.conflicts.iter();
        conflicts.find(|it| it.node_id == node_id)?.borrowed
    }

    /// Lists the brokers that do not have their own port, by id.
    pub fn conflicts(&self) -> &[PortConflict] {
        &self.conflicts
    }

    /// Describes the change that ends the conflicts.
    pub fn remedy(&self) -> String {
        match self.separating_count() {
            Some(count) => format!(
                "Set listener.node_ports.count: {count} in the configuration, expose that many ports, and restart sizegate"
            ),
            None => {
                "Use listener.node_ports.node_ids or listener.sni instead, and restart sizegate"
                    .to_owned()
            }
        }
    }

    /// Returns the smallest larger count that gives each broker its own port.
    fn separating_count(&self) -> Option<u16> {
        let displaced = self.conflicts.iter().map(|conflict| conflict.node_id);
        let node_ids: BTreeSet<i32> = self.brokers.values().copied().chain(displaced).collect();
        let larger = (self.count.get()..=u16::MAX).skip(1);
        let separating = larger.filter_map(NonZeroU16::new).find(|count| {
            let mut used = BTreeSet::new();
            node_ids
                .iter()
                .all(|node_id| used.insert(own_offset(*node_id, *count)))
        });
        separating.map(NonZeroU16::get)
    }
}

/// Returns `node_id mod count`, or `None` for a negative id, which no broker has.
fn own_offset(node_id: i32, count: NonZeroU16) -> Option<u16> {
    let node_id = u32::try_from(node_id).ok()?;
    u16::try_from(node_id.checked_rem(count.get().into())?).ok()
}

/// Lists all offsets in the order in which a displaced broker tries them. The search starts half
/// the range away, because ids are usually consecutive: that port is the least likely to be needed
/// soon, so the broker rarely has to move.
fn spare_offsets(own: u16, count: NonZeroU16) -> impl Iterator<Item = u16> {
    let count = count.get();
    let start = usize::from(own).saturating_add(usize::from(count / 2));
    (0..count).cycle().skip(start).take(count.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ports(count: u16, node_ids: &[i32]) -> BrokerPorts {
        BrokerPorts::new(NonZeroU16::new(count).unwrap(), node_ids)
    }

    #[test]
    fn a_port_is_the_id_modulo_the_count() {
        let ports = ports(100, &[99, 100, 101, i32::MAX, -1]);
        for (node_id, offset) in [(99, 99), (100, 0), (101, 1), (i32::MAX, 47)] {
            assert_eq!(ports.offset_of(node_id), Some(offset));
            assert_eq!(ports.broker_at(offset), Some(node_id));
        }
        assert_eq!(ports.offset_of(-1), None);
        assert_eq!(ports.conflicts(), []);
    }

    #[test]
    fn a_displaced_broker_keeps_its_borrowed_port_while_others_leave() {
        let all = ports(100, &[1, 2, 101, 102]);
        let offsets = [1, 2, 101, 102].map(|id| all.offset_of(id).unwrap());
        assert_eq!(offsets, [1, 2, 51, 52]);
        let later = ports(100, &[2, 101, 102]);
        let offsets = [2, 101, 102].map(|id| later.offset_of(id).unwrap());
        assert_eq!(offsets, [2, 1, 52]);
        assert_eq!(later.broker_at(51), None);
    }

    #[test]
    fn an_unknown_broker_is_never_given_the_port_of_another() {
        let ports = ports(10, &[1]);
        assert_eq!((ports.offset_of(12), ports.offset_of(11)), (Some(2), None));
    }

    #[test]
    fn the_suggested_count_skips_counts_that_also_conflict() {
        // 132 is a multiple of 11 and 12, so brokers 0 and 132 would share a port with either
        // count.
        assert_eq!(ports(10, &[0, 10, 132]).separating_count(), Some(13));
    }

    proptest! {
        #[test]
        fn brokers_get_distinct_ports_while_any_are_free(
            count in 1u16..12,
            node_ids in prop::collection::btree_set(0..60i32, 0..14),
        ) {
            let mut node_ids: Vec<i32> = node_ids.into_iter().collect();
            let assigned = ports(count, &node_ids);
            let mut served = 0;
            for node_id in &node_ids {
                if let Some(offset) = assigned.offset_of(*node_id) {
                    prop_assert!(offset < count);
                    prop_assert_eq!(assigned.broker_at(offset), Some(*node_id));
                    served += 1;
                }
            }
            prop_assert_eq!(served, node_ids.len().min(count.into()));
            node_ids.reverse();
            prop_assert_eq!(&ports(count, &node_ids), &assigned);
            let separated = ports(assigned.separating_count().unwrap(), &node_ids);
            prop_assert_eq!(separated.conflicts(), []);
        }
    }
}
