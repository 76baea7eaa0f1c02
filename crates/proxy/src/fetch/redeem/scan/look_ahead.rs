//! Finds the tickets that follow the batches which a response may deliver, so that their values can
//! be read ahead.

use sizegate_protocol::count::Count as _;
use sizegate_store::WantedValue;

use super::{OpenedPartition, Opener, TicketStatus, offset_of};
use crate::fetch::redeem::decode::Decoded;
use crate::fetch::redeem::filler::last_offset;
use crate::fetch::redeem::job::CandidatePartition;

/// The most that is decoded in one partition only to find the tickets of values to read ahead.
const MAX_LOOK_AHEAD_BYTES: u64 = 256 * 1024;

impl Opener<'_> {
    /// Verifies the tickets after the opened batches, as far as the partition's horizon reaches.
    pub(super) fn look_ahead(
        &mut self,
        candidate: &mut CandidatePartition,
        opened: &OpenedPartition,
    ) -> Vec<(i64, WantedValue)> {
        let horizon = &candidate.horizon;
        let mut upcoming = Vec::new();
        let later = candidate.batches.get_mut(opened.batches.len()..);
        let later = later.unwrap_or_default();
        let first = later.first().and_then(|stored| stored.header);
        let (Some(first), Some(topic), Some(namespace)) = (first, &opened.topic, self.namespace)
        else {
            return upcoming;
        };
        let started = horizon.started.iter();
        let started = started.filter(|(offset, _)| *offset >= first.base_offset);
        let mut values = started.clone().count();
        let mut bytes: u64 = started.map(|(_, bytes)| bytes).sum();
        let last_started = horizon.started.last().map(|(offset, _)| *offset);
        let mut work_bytes = 0u64;
        for stored in later {
            if stored.header.as_ref().map(last_offset) <= last_started {
                continue;
            }
            work_bytes.increase_by(stored.work_bytes(&opened.records));
            if values >= horizon.values
                || bytes >= horizon.bytes
                || work_bytes > MAX_LOOK_AHEAD_BYTES
            {
                break;
            }
            let batch = match self
                .decoder
                .peek(&opened.records, stored, MAX_LOOK_AHEAD_BYTES)
            {
                Decoded::Open(batch) => batch,
                Decoded::Ordinary => continue,
                Decoded::Deferred | Decoded::TooLarge => break,
            };
            let offsets: Vec<i64> = batch
                .parts()
                .map(|(_, it)| offset_of(&batch, &it))
                .collect();
            let from =
                offsets.partition_point(|offset| last_started.is_some_and(|last| last >= *offset));
            let from = u32::try_from(from).unwrap_or(u32::MAX);
            let verifier = &topic.rules.verifier;
            for (record, checked) in
                verifier.tickets(namespace.cluster(), &topic.name, &batch, from)
            {
                // Any other ticket is reported when its consumer reaches it.
                let status = checked.is_ok().then(|| TicketStatus::of(checked, topic));
                let (Some(TicketStatus::Redeemable(wanted)), Some(offset)) =
                    (status, offsets.get(record as usize))
                else {
                    return upcoming;
                };
                values.increment();
                bytes.increase_by(wanted.value_bytes());
                upcoming.push((*offset, wanted));
                if values >= horizon.values || bytes >= horizon.bytes {
                    return upcoming;
                }
            }
        }
        upcoming
    }
}
