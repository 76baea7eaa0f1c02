//! Divides a reader's share of the concurrency limit among the leaders of its next partitions.
//!
//! A broker fills a response in the order of the request, so later partitions get the room that the
//! current one leaves. Each leader gets an equal part of the share for reading ahead, and is asked
//! again once half of its part is free.

use std::collections::VecDeque;

use super::cursor::Cursor;

/// The maximum number of partitions in one round of requests. Their entries fit into the allowance
/// for a response's envelope.
pub(super) const MAX_PARTITIONS: usize = 512;
/// The smallest part that is worth a request to another leader.
const MIN_PART_BYTES: u32 = 128 << 10;

/// One Fetch request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fetch {
    pub(super) leader: Option<i32>,
    /// The indexes of its cursors.
    pub(super) cursors: Vec<usize>,
    pub(super) max_bytes: u32,
}

/// The sizes that shape a round of requests.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    pub(super) share_bytes: u32,
    /// The size of the largest recent batch.
    pub(super) batch_bytes: u32,
}

impl Sizes {
    /// Rounds a request down to just over whole batches. A broker fills the rest with a partial
    /// batch, which is wasted.
    fn whole_batches(self, bytes: u32) -> u32 {
        match bytes.checked_rem(self.batch_bytes) {
            Some(rest) if rest < bytes => {
                bytes.saturating_sub(rest.saturating_sub(self.batch_bytes / 16))
            }
            _ => bytes,
        }
    }
}

/// The next partitions of one leader.
struct LeaderState {
    id: Option<i32>,
    /// The indexes of the cursors that a request may still include.
    unread: Vec<usize>,
    /// The size of the records that were read ahead from this leader.
    ahead_bytes: usize,
}

/// Plans the request for the first cursor, and those to other leaders.
pub(super) fn plan(
    cursors: &VecDeque<Cursor>,
    leader_of: impl Fn(i32) -> Option<i32>,
    sizes: Sizes,
) -> (Fetch, Vec<Fetch>) {
    let max_leaders = sizes
        .share_bytes
        .checked_div(MIN_PART_BYTES.max(sizes.batch_bytes));
    let max_leaders = max_leaders.unwrap_or(0).max(1) as usize;
    let mut leaders = Vec::<LeaderState>::new();
    let mut held_bytes = 0_usize;
    for (index, cursor) in cursors.iter().enumerate().take(MAX_PARTITIONS) {
        let leader = leader_of(cursor.partition);
        let ahead_bytes = if index > 0 { cursor.ahead_bytes } else { None };
        held_bytes = held_bytes.saturating_add(ahead_bytes.unwrap_or(0));
        if leaders.len() < max_leaders && leaders.iter().all(|it| it.id != leader) {
            leaders.push(LeaderState {
                id: leader,
                unread: Vec::new(),
                ahead_bytes: 0,
            });
        }
        if let Some(state) = leaders.iter_mut().find(|it| it.id == leader) {
            match ahead_bytes {
                Some(bytes) => state.ahead_bytes = state.ahead_bytes.saturating_add(bytes),
                None => state.unread.push(index),
            }
        }
    }
    let part_bytes = (sizes.share_bytes as usize)
        .checked_div(leaders.len())
        .unwrap_or(0);
    let has_room = held_bytes < sizes.share_bytes as usize;
    let mut fetches = leaders.into_iter().map(|state| {
        let room_bytes = part_bytes.saturating_sub(state.ahead_bytes);
        let is_due = has_room && room_bytes >= part_bytes / 2 && !state.unread.is_empty();
        is_due.then(|| Fetch {
            leader: state.id,
            cursors: state.unread,
            max_bytes: sizes.whole_batches(room_bytes as u32),
        })
    });
    let current = cursors.front();
    let fits =
        |fetch: &Fetch| current.is_some_and(|it| it.remaining_bytes() < fetch.max_bytes.into());
    let own = fetches
        .next()
        .flatten()
        .filter(fits)
        .unwrap_or_else(|| Fetch {
            leader: current.and_then(|it| leader_of(it.partition)),
            cursors: vec![0],
            max_bytes: sizes.whole_batches(sizes.share_bytes),
        });
    (own, fetches.flatten().collect())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::reader::{PartitionRange, StoredBatch};

    const MIB: u32 = 1 << 20;

    fn cursors() -> VecDeque<Cursor> {
        (0..6)
            .map(|partition| Cursor::new(PartitionRange::new(partition, 0..100)))
            .collect()
    }

    /// Plans a share of 6 MiB for three leaders, and returns each request's cursors and size.
    fn planned(cursors: &VecDeque<Cursor>, batch_bytes: u32) -> Vec<(Vec<usize>, u32)> {
        let sizes = Sizes {
            share_bytes: 6 * MIB,
            batch_bytes,
        };
        let (own, others) = plan(cursors, |partition| Some(partition % 3), sizes);
        [own]
            .into_iter()
            .chain(others)
            .map(|it| (it.cursors, it.max_bytes))
            .collect()
    }

    #[test]
    fn each_leader_gets_an_equal_part_minus_what_was_read_ahead() {
        let mut cursors = cursors();
        let all = [
            (vec![0, 3], 2 * MIB),
            (vec![1, 4], 2 * MIB),
            (vec![2, 5], 2 * MIB),
        ];
        assert_eq!(planned(&cursors, 0), all);
        cursors[1].ahead_bytes = Some(MIB as usize);
        cursors[2].ahead_bytes = Some(MIB as usize + 1);
        assert_eq!(
            planned(&cursors, 0),
            [(vec![0, 3], 2 * MIB), (vec![4], MIB)]
        );
    }

    #[test]
    fn a_long_partition_gets_the_whole_share_in_whole_batches() {
        let mut cursors = cursors();
        cursors[0].buffered.push_back(StoredBatch {
            partition: 0,
            base_offset: 0,
            last_offset: 0,
            bytes: Bytes::from(vec![0; 100_000]),
        });
        cursors[0].pop();
        assert_eq!(planned(&cursors, 4_000_000), [(vec![0], 4_250_000)]);
        assert_eq!(planned(&cursors, 9_000_000), [(vec![0], 6 * MIB)]);
    }
}
