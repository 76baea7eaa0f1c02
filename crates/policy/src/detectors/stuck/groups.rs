//! Tracks the group activity of consumers, to distinguish a rebalance from a return and one group's
//! restart from another group's start. The state is shared, because group requests and Fetch
//! requests use different connections.
//!
//! Invariant: memory is constant and there are no locks. A slot collision between consumers can
//! only hide a return.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

use super::{ConsumerId, GroupId};

/// The number of slots. Collisions are harmless in practice: joins are rare, and a join matters
/// only between two deliveries of the same batch.
const SLOTS: usize = 32_768;

/// The number of times that a consumer has joined its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JoinCounts {
    /// The joins with an existing member id.
    pub rebalances: u32,
    /// The joins without a member id.
    pub starts: u32,
}

/// The group activity of all consumers.
pub struct GroupActivity {
    slots: Box<[Slot]>,
}

#[derive(Default)]
struct Slot {
    /// The joins with an existing member id, each of which is a rebalance.
    rebalances: AtomicU32,
    /// The joins without a member id: the consumer has just started or was evicted.
    starts: AtomicU32,
    /// The most recently seen group, or 0 for none.
    group: AtomicU32,
    /// Whether the consumer joined without a member id and will join again with the one it is
    /// assigned (KIP-394).
    is_new: AtomicBool,
    /// A member of the consumer group protocol (KIP-848): its id's hash in the upper half and its
    /// epoch in the lower half.
    member: AtomicU64,
}

impl std::fmt::Debug for GroupActivity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupActivity").finish_non_exhaustive()
    }
}

impl Default for GroupActivity {
    fn default() -> Self {
        Self {
            slots: (0..SLOTS).map(|_| Slot::default()).collect(),
        }
    }
}

impl GroupActivity {
    /// Records a JoinGroup request. A join with a member id is a rebalance. A consumer without one
    /// has just started, or was evicted because processing exceeded `max.poll.interval.ms`.
    pub fn record_join(&self, consumer: ConsumerId, has_member_id: bool) {
        let Some(slot) = self.slot(consumer) else {
            return;
        };
        if !has_member_id {
            slot.is_new.store(true, Relaxed);
            slot.starts.fetch_add(1, Relaxed);
            return;
        }
        let was_new = slot.is_new.swap(false, Relaxed);
        if !was_new {
            slot.rebalances.fetch_add(1, Relaxed);
        }
    }

    /// Records the epoch of a group member (KIP-848). A changed epoch is a rebalance. `member` is
    /// the hash of the member id.
    pub fn record_epoch(&self, consumer: ConsumerId, member: u64, epoch: i32) {
        let (Some(slot), Some(known)) = (self.slot(consumer), self.slot(ConsumerId(member))) else {
            return;
        };
        let tag = member & !u64::from(u32::MAX);
        let now = tag | u64::from(epoch.cast_unsigned());
        let before = known.member.swap(now, Relaxed);
        let is_same_member = before & !u64::from(u32::MAX) == tag;
        if is_same_member && before != now {
            slot.rebalances.fetch_add(1, Relaxed);
        }
    }

    /// Records the group whose committed offsets the consumer requested.
    pub fn record_group(&self, consumer: ConsumerId, group: GroupId) {
        if let Some(slot) = self.slot(consumer) {
            slot.group.store(group.0, Relaxed);
        }
    }

    /// Returns the consumer's join counts, as far as they are known.
    #[inline]
    pub fn joins_of(&self, consumer: ConsumerId) -> JoinCounts {
        self.slot(consumer)
            .map_or_else(JoinCounts::default, |slot| JoinCounts {
                rebalances: slot.rebalances.load(Relaxed),
                starts: slot.starts.load(Relaxed),
            })
    }

    /// Returns the consumer's group, if known.
    #[inline]
    pub fn group_of(&self, consumer: ConsumerId) -> Option<GroupId> {
        let group = self.slot(consumer)?.group.load(Relaxed);
        (group != 0).then_some(GroupId(group))
    }

    #[inline]
    fn slot(&self, consumer: ConsumerId) -> Option<&Slot> {
        let index = consumer.0.checked_rem(SLOTS as u64)?;
        self.slots.get(usize::try_from(index).ok()?)
    }
}
