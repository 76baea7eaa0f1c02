//! Describes which offsets of a partition a consumer reads.

use std::sync::Arc;

use sizegate_protocol::wire::share_fetch::AcquiredRange;

/// The lowest `group.share.delivery.count.limit` that a broker accepts. sizegate does not know a
/// group's actual limit, so any delivery from this one on may be the last.
pub(super) const MIN_DELIVERY_COUNT_LIMIT: i16 = 2;

/// The records of a partition that the consumer reads. It ignores the others in the same batches.
#[derive(Debug, Clone)]
pub(super) enum Requested {
    /// The records from this offset on, in order.
    From(i64),
    /// The records that a share consumer has acquired, in any order.
    Acquired(AcquiredOffsets),
}

impl Requested {
    pub(super) fn contains(&self, offset: i64) -> bool {
        self.overlaps(offset, offset)
    }

    /// Returns whether any offset from `first` to `last` is requested.
    pub(super) fn overlaps(&self, first: i64, last: i64) -> bool {
        match self {
            Self::From(offset) => last >= *offset,
            Self::Acquired(offsets) => offsets.find(first, last).is_some(),
        }
    }

    /// Returns whether the broker may archive a record at or after `offset` unless this delivery
    /// succeeds.
    pub(super) fn may_be_last_delivery(&self, offset: i64) -> bool {
        let Self::Acquired(offsets) = self else {
            return false;
        };
        let mut later = offsets
            .ranges()
            .iter()
            .filter(|range| range.last_offset >= offset);
        later.any(|range| range.delivery_count >= MIN_DELIVERY_COUNT_LIMIT)
    }

    /// Returns whether a record that cannot be delivered holds back the later ones.
    pub(super) const fn is_ordered(&self) -> bool {
        matches!(self, Self::From(_))
    }
}

/// Acquired offsets and their delivery counts, as ascending ranges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AcquiredOffsets(Arc<[AcquiredRange]>);

impl AcquiredOffsets {
    pub(crate) fn new(mut ranges: Vec<AcquiredRange>) -> Self {
        ranges.retain(|range| range.first_offset <= range.last_offset);
        ranges.sort_by_key(|range| range.first_offset);
        Self(ranges.into())
    }

    pub(crate) fn ranges(&self) -> &[AcquiredRange] {
        &self.0
    }

    /// Returns the number of offsets.
    pub(crate) fn count(&self) -> u64 {
        let lengths = self
            .0
            .iter()
            .map(|it| it.last_offset.abs_diff(it.first_offset));
        lengths.fold(0, |sum, length| {
            sum.saturating_add(length).saturating_add(1)
        })
    }

    /// Returns the first range with an offset from `first` to `last`.
    pub(super) fn find(&self, first: i64, last: i64) -> Option<&AcquiredRange> {
        let at = self.0.partition_point(|range| range.last_offset < first);
        self.0.get(at).filter(|range| range.first_offset <= last)
    }

    /// Splits the offsets into those outside and those inside `spans`, which are inclusive and
    /// ascending.
    pub(super) fn split(&self, spans: &[(i64, i64)]) -> (Self, Self) {
        let mut outside = Vec::new();
        let mut inside = Vec::new();
        for range in self.0.iter() {
            let part = |first_offset, last_offset| AcquiredRange {
                first_offset,
                last_offset,
                ..*range
            };
            let earlier = spans.partition_point(|(_, last)| *last < range.first_offset);
            let mut next = Some(range.first_offset);
            for &(first, last) in spans.get(earlier..).unwrap_or_default() {
                if first > range.last_offset {
                    break;
                }
                let Some(from) = next else {
                    break;
                };
                if from < first {
                    outside.push(part(from, first.saturating_sub(1)));
                }
                inside.push(part(from.max(first), last.min(range.last_offset)));
                next = last.checked_add(1);
            }
            outside.extend(next.map(|from| part(from, range.last_offset)));
        }
        (Self::new(outside), Self::new(inside))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn delivery_counts(offsets: &AcquiredOffsets) -> Vec<(i64, i16)> {
        let each = |range: &AcquiredRange| {
            let count = range.delivery_count;
            (range.first_offset..=range.last_offset).map(move |offset| (offset, count))
        };
        offsets.ranges().iter().flat_map(each).collect()
    }

    /// Converts `(gap, length)` pairs into ascending, inclusive offset ranges.
    fn spans(shape: &[(i64, i64)]) -> Vec<(i64, i64)> {
        let mut next = 0;
        let span = |&(gap, length): &(i64, i64)| {
            next += gap + length;
            (next - length, next - 1)
        };
        shape.iter().map(span).collect()
    }

    proptest! {
        #[test]
        fn every_offset_is_on_exactly_one_side_of_a_split(
            acquired in prop::collection::vec((0..3i64, 1..6i64), 0..6),
            withheld in prop::collection::vec((0..4i64, 1..4i64), 0..6),
            is_open_ended: bool,
        ) {
            let ranges = spans(&acquired).into_iter().zip(1..);
            let ranges = ranges.map(|((first_offset, last_offset), delivery_count)| AcquiredRange {
                first_offset,
                last_offset,
                delivery_count,
            });
            let offsets = AcquiredOffsets::new(ranges.collect());
            let mut withheld = spans(&withheld);
            if let (true, Some(last)) = (is_open_ended, withheld.last_mut()) {
                last.1 = i64::MAX;
            }
            let all = delivery_counts(&offsets);
            let (inside, outside): (Vec<_>, Vec<_>) = all.iter().partition(|(offset, _)| {
                withheld.iter().any(|(first, last)| (first..=last).contains(&offset))
            });
            let split = offsets.split(&withheld);
            prop_assert_eq!(delivery_counts(&split.0), outside);
            prop_assert_eq!(delivery_counts(&split.1), inside);
            prop_assert_eq!(offsets.count(), all.len() as u64);
            let all = BTreeMap::from_iter(all);
            for offset in -1..50 {
                let found = offsets.find(offset, offset).map(|range| range.delivery_count);
                prop_assert_eq!(found, all.get(&offset).copied());
            }
        }
    }
}
