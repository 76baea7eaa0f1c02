//! Opens the batches in which the ticket header may occur, and verifies their tickets.
//!
//! A batch that cannot be opened is passed on unchanged: sizegate offloads only from batches that it can open.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use memchr::memmem;
use sizegate_config::Unredeemed;
use sizegate_protocol::batch::RecordParts;
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::count::Count as _;
use sizegate_store::{Failure, WantedValue};
use sizegate_ticket::{
    Class, InvalidTicket, MARK_HEADER, Namespace, ObjectKey, OpenBatch, Refuted, Ticket,
    checked_tickets, offset_delta,
};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::candidates::{CandidateBatch, CandidatePartition, TicketSign};
use super::{Job, RESPONSE_BYTES};
use crate::claims::ClaimTopic;
use crate::topics::OwnedKey;
use crate::{Claims, Shared};

/// Up to this many bytes of a response are opened on the session's thread.
const MAX_INLINE_BYTES: u64 = 128 * 1024;
/// Up to this many bytes of a response are decompressed without a reservation, so that small batches never wait behind
/// large values.
const MAX_UNRESERVED_BYTES: u64 = 1024 * 1024;

/// The maximum number of tickets that are verified in one batch, and after which a partition's further batches are left
/// for the next request.
const MAX_TICKETS: usize = 2_048;

/// A value that has turned out to be lost counts as lost for the response that comes next: the one that asked may have left
/// a moment before. Then, and once its record is on its way to the fallback topic, it is looked for again: another record may
/// bear the same ticket, and its object may be back.
const LOST: Duration = Duration::from_secs(2);
/// The same where consumers wait for it, or get its ticket.
const STILL_LOST: Duration = Duration::from_secs(60);

/// A partition with its tickets.
pub(super) struct Opened {
    pub entry: usize,
    /// The topic as the response names it, and the partition's number.
    pub key: (OwnedKey, i32),
    /// `None` if the topic id is unknown.
    pub topic: Option<Arc<ClaimTopic>>,
    pub offset: i64,
    pub max_bytes: i32,
    /// The batches that may be delivered; any later ones are left for the next request.
    pub batches: Vec<Batch>,
    /// The offset of the next batch, if that is too large to be opened.
    pub too_large_at: Option<i64>,
}

impl Opened {
    /// Returns the partition without any batches.
    fn empty(of: &CandidatePartition) -> Self {
        Self {
            entry: of.entry,
            key: of.key.clone(),
            topic: of.topic.clone(),
            offset: of.offset,
            max_bytes: of.max_bytes,
            batches: Vec::new(),
            too_large_at: None,
        }
    }
}

pub(super) enum Batch {
    /// As it is.
    Original {
        range: Range<usize>,
        last_offset: i64,
    },
    /// With tickets in it.
    Open(Box<WithTickets>),
}

pub(super) struct WithTickets {
    pub batch: OpenBatch,
    /// The first record at or past the offset asked for.
    pub first: u32,
    /// Records that may go out; what stands behind them was not looked at.
    pub records: u32,
    /// By ascending record, from the first that is asked for.
    pub tickets: Vec<(u32, Judged)>,
}

/// The treatment of a record that has the ticket header.
pub(super) enum Judged {
    /// The store is asked for its object.
    Sound(WantedValue),
    /// It is an ordinary record and is delivered unchanged.
    NotATicket,
    /// It has the form of a ticket that can never be redeemed here, and is delivered with `x-claim-error`.
    Invalid(Failure),
    /// It cannot be verified or located with the current configuration, so the partition waits.
    Unclear(Failure),
}

/// Opens the batches that may contain tickets. A partition ends before a batch for which there is no memory or time.
pub(super) async fn open(job: &mut Job, deadline: Instant) -> Vec<Opened> {
    let candidates = std::mem::take(&mut job.candidates);
    let Some(claims) = &job.shared.claims else {
        return Vec::new();
    };
    let batches = candidates.iter().flat_map(|of| &of.batches);
    let work_bytes = batches.fold(0u64, |sum, batch| match batch.kind {
        TicketSign::Marked { decoded_bytes } => {
            sum.saturating_add(decoded_bytes.max(batch.range.len() as u64))
        }
        TicketSign::Opaque | TicketSign::Unsearched(_) => sum,
    });
    let memory = reserve(claims, &candidates, deadline).await;
    if work_bytes <= MAX_INLINE_BYTES {
        return open_all(&job.shared, &job.frame, candidates, memory);
    }
    let withheld = candidates.iter().map(Opened::empty).collect();
    let (shared, frame) = (Arc::clone(&job.shared), job.frame.clone());
    let opening = claims.decode(deadline, move || {
        open_all(&shared, &frame, candidates, memory)
    });
    opening.await.unwrap_or(withheld)
}

/// The memory for opening one batch.
enum Memory {
    /// The batch may be opened, with this reservation if it needs one.
    Granted(Option<OwnedSemaphorePermit>),
    /// There is none at the moment.
    Unavailable,
    /// The batch needs more than the budget allows.
    Exceeded,
}

/// Reserves memory for each batch of each partition. Only the first reservation of a response waits.
async fn reserve(
    claims: &Claims,
    candidates: &[CandidatePartition],
    deadline: Instant,
) -> Vec<Vec<Memory>> {
    let values = claims.handle().values();
    let (mut unreserved_bytes, mut may_wait) = (MAX_UNRESERVED_BYTES, true);
    let mut memory = Vec::new();
    for partition in candidates {
        let mut of_partition = Vec::new();
        for batch in &partition.batches {
            let bytes = match batch.kind {
                TicketSign::Marked { decoded_bytes } => decoded_bytes,
                TicketSign::Opaque | TicketSign::Unsearched(_) => 0,
            };
            of_partition.push(if bytes <= unreserved_bytes {
                may_wait &= bytes == 0;
                unreserved_bytes.decrease_by(bytes);
                Memory::Granted(None)
            } else if bytes > claims.max_opened_bytes() {
                Memory::Exceeded
            } else {
                let room = match std::mem::take(&mut may_wait) {
                    true => tokio::time::timeout_at(deadline, values.room(bytes)).await,
                    false => Ok(values.try_room(bytes)),
                };
                let room = room.ok().flatten();
                room.map_or(Memory::Unavailable, |room| Memory::Granted(Some(room)))
            });
        }
        memory.push(of_partition);
    }
    memory
}

fn open_all(
    shared: &Shared,
    frame: &Bytes,
    candidates: Vec<CandidatePartition>,
    memory: Vec<Vec<Memory>>,
) -> Vec<Opened> {
    let claims = shared.claims.as_ref();
    let namespace = claims.and_then(|claims| claims.namespace(&shared.cluster));
    let mut opener = Opener {
        shared,
        frame,
        namespace: namespace.as_deref(),
        decoders: Decoders::new(),
    };
    let partitions = candidates.into_iter().zip(memory);
    partitions
        .filter_map(|(of, memory)| opener.open_partition(of, memory))
        .collect()
}

struct Opener<'a> {
    shared: &'a Shared,
    frame: &'a Bytes,
    namespace: Option<&'a Namespace>,
    decoders: Decoders,
}

impl Opener<'_> {
    /// Returns `None` if the partition has no tickets and is delivered unchanged.
    fn open_partition(&mut self, of: CandidatePartition, memory: Vec<Memory>) -> Option<Opened> {
        let mut opened = Opened::empty(&of);
        let max_bytes = u64::try_from(of.max_bytes).unwrap_or(0).min(RESPONSE_BYTES);
        let (mut tickets, mut value_bytes) = (0usize, 0u64);
        for (stored, memory) in of.batches.into_iter().zip(memory) {
            let with_tickets = match (stored.kind, memory) {
                // No further batch would fit into the response.
                _ if tickets >= MAX_TICKETS || value_bytes > max_bytes => return Some(opened),
                (TicketSign::Opaque, _) => None,
                (TicketSign::Unsearched(_), _) | (_, Memory::Unavailable) => return Some(opened),
                (_, Memory::Exceeded) => {
                    let is_expected = of.topic.as_ref().is_none_or(|topic| topic.expects_tickets);
                    if is_expected {
                        opened.too_large_at = stored.header.map(|header| header.base_offset);
                        return Some(opened);
                    }
                    None
                }
                (TicketSign::Marked { .. }, Memory::Granted(room)) => {
                    let bytes = self.frame.slice(stored.range.clone());
                    let batch = OpenBatch::open(&bytes, u64::MAX, &mut self.decoders).ok();
                    batch.and_then(|batch| self.with_tickets(batch.held_by(room), &opened))
                }
            };
            opened.batches.push(match with_tickets {
                Some(batch) => {
                    tickets.increase_by(batch.tickets.len());
                    for (_, judged) in &batch.tickets {
                        if let Judged::Sound(wanted) = judged {
                            value_bytes.increase_by(wanted.value_bytes());
                        }
                    }
                    Batch::Open(Box::new(batch))
                }
                None => Batch::Original {
                    last_offset: last_offset(&stored),
                    range: stored.range,
                },
            });
        }
        (tickets > 0).then_some(opened)
    }

    /// Returns `None` if no record from the requested offset on needs any treatment.
    fn with_tickets(&self, batch: OpenBatch, of: &Opened) -> Option<WithTickets> {
        let base_offset = batch.header().base_offset;
        let is_asked = |parts: &RecordParts| {
            let delta = offset_delta(batch.records(), parts).unwrap_or(0);
            base_offset.saturating_add(i64::from(delta)) >= of.offset
        };
        let (first, _) = batch.parts().find(|(_, parts)| is_asked(parts))?;
        let mut tickets = match (&of.topic, self.namespace) {
            (Some(topic), Some(namespace)) => self.judge(&batch, first, topic, namespace),
            _ => unclear(&batch, first),
        };
        let behind = (tickets.len() > MAX_TICKETS)
            .then(|| tickets.pop())
            .flatten();
        let records = behind.map_or(u32::MAX, |(record, _)| record);
        (!tickets.is_empty()).then(|| WithTickets {
            batch,
            first,
            records,
            tickets,
        })
    }

    fn judge(
        &self,
        batch: &OpenBatch,
        first: u32,
        topic: &ClaimTopic,
        namespace: &Namespace,
    ) -> Vec<(u32, Judged)> {
        let checked = checked_tickets(first, batch, &topic.name, namespace, &topic.rules.keys);
        let judged = checked.map(|(record, checked)| match checked {
            Ok((ticket, place)) => {
                if !topic.expects_tickets {
                    self.shared.learn_ticket_topic(&topic.name);
                }
                (record, Judged::Sound(wanted(topic, ticket, place, None)))
            }
            Err(invalid) => (record, judge_invalid(invalid, topic, namespace)),
        });
        let treated = judged.filter(|(_, judged)| !matches!(judged, Judged::NotATicket));
        treated.take(MAX_TICKETS + 1).collect()
    }
}

fn wanted(
    topic: &ClaimTopic,
    ticket: Ticket,
    place: ObjectKey,
    unverified: Option<Refuted>,
) -> WantedValue {
    let rules = &topic.rules;
    let falls = [rules.on_missing, rules.on_corrupt] == [Unredeemed::Fallback; 2];
    WantedValue {
        ticket: Arc::new(ticket),
        place,
        grace: rules.grace,
        lost_for: if falls { LOST } else { STILL_LOST },
        counts: Arc::clone(topic.counts()),
        unverified,
    }
}

/// Decides about a record that fails verification. It can hold its partition only if sizegate may really have written
/// it: it is correctly signed, or it names an existing object of this very topic.
fn judge_invalid(invalid: InvalidTicket, topic: &ClaimTopic, namespace: &Namespace) -> Judged {
    let InvalidTicket { why, ticket } = invalid;
    let place = ticket.as_ref().and_then(|ticket| {
        let place = namespace.find(&topic.name, &ticket.uri, ticket.form, &ticket.sha256);
        place.ok()
    });
    match (why, ticket, place) {
        (Refuted::ForeignUri, ..) => Judged::Unclear(Failure::new(
            Class::Config,
            why.label(),
            "the ticket names another store than claim_check.store",
        )),
        (Refuted::UnknownKey | Refuted::WrongMac, Some(ticket), Some(place))
            if topic.expects_tickets =>
        {
            Judged::Sound(wanted(topic, *ticket, place, Some(why)))
        }
        // Such a record is not touched while the topic is not inspected either.
        (_, _, None) if !topic.expects_tickets => Judged::NotATicket,
        (_, Some(_), _) => Judged::Invalid(Failure::new(
            Class::Config,
            why.label(),
            "the ticket was not signed for this cluster and topic with a configured key",
        )),
        (_, None, _) => {
            topic.counts().forged.inc();
            Judged::NotATicket
        }
    }
}

/// Returns the records that may have the ticket header, when the topic or the cluster id is unknown.
fn unclear(batch: &OpenBatch, first: u32) -> Vec<(u32, Judged)> {
    let unknown = Failure::new(
        Class::Transient,
        "Unknown",
        "the topic or the cluster is not known yet",
    );
    let asked = batch.parts().filter(|(record, _)| *record >= first);
    let marked = asked.filter(|(_, parts)| {
        let record = batch.records().get(parts.headers.clone());
        record.is_some_and(|headers| memmem::find(headers, MARK_HEADER.as_bytes()).is_some())
    });
    marked
        .map(|(record, _)| (record, Judged::Unclear(unknown.clone())))
        .take(MAX_TICKETS + 1)
        .collect()
}

fn last_offset(stored: &CandidateBatch) -> i64 {
    // An old message stands for what was compressed into it.
    stored.header.map_or(i64::MAX, |header| {
        let delta = i64::from(header.last_offset_delta);
        header.base_offset.saturating_add(delta)
    })
}
