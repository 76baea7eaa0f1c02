//! Finds the batches of a response that may contain tickets, without decompressing any.
//!
//! The cheapest checks come first: the topic, the batch header, and then a search for the header's
//! name in an uncompressed batch, or a lookup among the compressed batches that are known to have
//! no tickets.

use std::sync::Arc;

use bytes::Bytes;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::vocabulary::Codec;
use sizegate_protocol::wire::fetch_response::{AbortedTransaction, FetchResponseLayout};
use sizegate_protocol::wire::record_batch::{LOG_OVERHEAD_BYTES, UP_TO_MAGIC_BYTES};
use sizegate_ticket::search;

use super::ahead::Horizon;
use super::job::{CandidateBatch, CandidatePartition, TicketSign};
use super::offsets::Requested;
use super::request::TrackedFetch;
use super::transactions::Transactions;
use crate::claims::{ClaimTopic, Fingerprint, StoredBatch, TicketFreeBatches};
use crate::pipeline::Context;
use crate::topics::{OwnedKey, Resolved};

/// Returns the partitions that may contain tickets, in the order in which they are served, and the
/// entries with records of topics that are not known to hold tickets.
pub(super) fn candidates(
    frame: &Bytes,
    layout: &FetchResponseLayout,
    request: &TrackedFetch,
    ctx: &mut Context,
) -> (Vec<CandidatePartition>, Vec<usize>) {
    let shared = &*ctx.shared;
    let topics = &mut ctx.topics;
    let mut found = Vec::new();
    let mut ordinary = Vec::new();
    let Some(claims) = &shared.claims else {
        return (found, ordinary);
    };
    let is_in_doubt = shared.are_ticket_topics_in_doubt(ctx.now);
    let mut queue = request.queue();
    queue.unfinished.retain_requested(&request.partitions);
    for topic_entry in &layout.topics {
        let entries = topic_entry.partitions.clone().filter_map(|entry| {
            let partition = layout.partitions.get(entry)?;
            let records = partition.records.clone().filter(|all| !all.is_empty())?;
            Some((entry, partition, records))
        });
        let (Ok(key), Some(_)) = (layout.topic_key(frame, topic_entry), entries.clone().next())
        else {
            continue;
        };
        let (topic, is_unknown) = match topics.resolve(shared, key) {
            Resolved::Topic(handle) => (handle.claim_topic(shared), false),
            Resolved::Impossible => (None, false),
            Resolved::UnknownId(_) => (None, true),
        };
        if !topic.as_ref().is_some_and(|topic| topic.expects_tickets) {
            ordinary.extend(entries.clone().map(|(entry, ..)| entry));
            if !(is_unknown || (topic.is_some() && is_in_doubt)) {
                continue;
            }
        }
        let owned_key = OwnedKey::from(key);
        for (entry, partition, records) in entries {
            let aborted = match layout.aborted.get(partition.aborted.clone()) {
                Some(aborted) if request.is_read_committed => aborted,
                _ => &[],
            };
            let requested = request.partitions.partition(key, partition.index);
            let key = (owned_key.clone(), partition.index);
            let records = frame.slice(records);
            let candidate = CandidatePartition {
                entry,
                batches: batches(
                    &records,
                    aborted,
                    &key.0,
                    key.1,
                    topic.as_deref(),
                    claims.ticket_free(),
                ),
                unfinished: Arc::new(queue.unfinished.take(&key)),
                key,
                topic: topic.clone(),
                requested: Requested::From(requested.map_or(i64::MIN, |state| state.offset)),
                max_bytes: requested.map_or(i32::MAX, |state| state.max_bytes),
                end_offset: if request.is_read_committed {
                    partition.last_stable_offset
                } else {
                    partition.high_watermark
                },
                horizon: Horizon::default(),
                records,
            };
            found.extend(candidate.may_have_tickets().then_some(candidate));
        }
    }
    found.sort_by_cached_key(|candidate| queue.rank(&candidate.key));
    (found, ordinary)
}

/// Returns the whole batches at the front of `records`; a partial batch may follow them.
pub(super) fn batches(
    records: &[u8],
    aborted: &[AbortedTransaction],
    key: &OwnedKey,
    partition: i32,
    topic: Option<&ClaimTopic>,
    ticket_free: &TicketFreeBatches,
) -> Vec<CandidateBatch> {
    let topic: &[u8] = match (topic, key) {
        (Some(topic), _) => topic.name.as_bytes(),
        (None, OwnedKey::Name(name)) => name,
        (None, OwnedKey::Id(id)) => id,
    };
    let mut transactions = Transactions::new(aborted);
    let mut decoders = Decoders::new();
    let mut batches = Vec::new();
    let mut at = 0usize;
    while let Some(rest) = records.get(at..) {
        let Some(bytes) = batch_bytes(rest) else {
            break;
        };
        let range = at..at.saturating_add(bytes);
        let batch = rest.get(..bytes).unwrap_or_default();
        let header = BatchHeader::read(batch)
            .ok()
            .filter(|header| header.magic == 2);
        let kind = match header.filter(|header| !transactions.is_aborted(header, batch)) {
            None => TicketSign::Absent,
            Some(header) if header.codec() == Some(Codec::None) => {
                search(batch, &mut 0, &mut decoders).into()
            }
            Some(header) => {
                let id = ticket_free.id(StoredBatch {
                    topic,
                    partition,
                    base_offset: header.base_offset,
                    fingerprint: Fingerprint::of(&header),
                });
                if ticket_free.contains(id) {
                    TicketSign::Absent
                } else {
                    TicketSign::Unsearched(id)
                }
            }
        };
        at = range.end;
        batches.push(CandidateBatch {
            range,
            header,
            kind,
        });
    }
    batches
}

/// Returns the size of the batch or legacy message at the front of `rest`, if it is complete.
fn batch_bytes(rest: &[u8]) -> Option<usize> {
    rest.get(..UP_TO_MAGIC_BYTES)?;
    let length = rest.get(8..LOG_OVERHEAD_BYTES)?.first_chunk()?;
    let length = usize::try_from(i32::from_be_bytes(*length)).ok()?;
    let bytes = length.checked_add(LOG_OVERHEAD_BYTES)?;
    (bytes >= UP_TO_MAGIC_BYTES && bytes <= rest.len()).then_some(bytes)
}
