//! Chooses how much of each partition goes out: within the client's limits, our own, and the room that there is.
//!
//! A ticket states the size of its value, so all of this is known before anything is asked for. As in Kafka (KIP-74), the
//! first record of a response is above every limit; all others are within them.

use std::sync::Arc;

use sizegate_config::Unredeemed;
use sizegate_protocol::batch::RecordParts;
use sizegate_store::{Failure, Progress, Values, Waiting, WantedValue};
use sizegate_ticket::offset_delta;
use uuid::Uuid;

use super::scan::{Batch, Judged, Opened, WithTickets};
use super::{Job, RESPONSE_BYTES};
use crate::fetch::fallback::{Fallbacks, LostAt};

/// The share of all room that one response takes.
const SHARE: u64 = 4;

/// A partition with what goes out of it, at most.
pub(super) struct Chosen {
    pub of: Opened,
    /// Batches that go out whole, so far as their tickets are redeemed.
    pub batches: usize,
    /// Records of the batch behind them.
    pub records: u32,
    pub tickets: Vec<ChosenTicket>,
}

/// A ticket that is to be redeemed.
pub(super) struct ChosenTicket {
    /// Its batch.
    pub batch: usize,
    /// Its record.
    pub record: u32,
    /// Which record that is.
    pub at: LostAt,
    pub state: TicketState,
}

pub(super) enum TicketState {
    /// Its value is asked for.
    Waits(Waiting),
    /// It is on its way to the fallback topic.
    Falls,
    /// It is none that could be asked for.
    Unclear(Failure),
    /// What became of it.
    Resolved(Resolution),
}

pub(super) enum Resolution {
    /// Here is its value.
    Original(bytes::Bytes),
    /// The fallback topic has it.
    Fallen,
    /// It goes out as a ticket.
    Explained(Failure),
    /// It is delivered as a ticket, because its signature is not valid.
    Unverified(Failure),
    /// It keeps its consumers waiting.
    Held(Failure),
}

/// What may still go out.
struct Room<'a> {
    values: &'a Values,
    fallbacks: &'a Fallbacks,
    response_bytes: u64,
    partition_bytes: u64,
    /// Something goes out already: the limits hold.
    is_any: bool,
    /// One ticket waits for room in turn.
    was_must: bool,
}

impl Room<'_> {
    fn has(&self, bytes: u64) -> bool {
        !self.is_any || bytes <= self.response_bytes.min(self.partition_bytes)
    }

    /// What is known of a record that was found lost before.
    fn fallen(&self, at: &LostAt) -> Option<TicketState> {
        if self.fallbacks.is_lost(at) {
            return Some(TicketState::Resolved(Resolution::Fallen));
        }
        self.fallbacks.under_way(at).map(|_| TicketState::Falls)
    }

    fn spend(&mut self, bytes: u64) {
        self.response_bytes = self.response_bytes.saturating_sub(bytes);
        self.partition_bytes = self.partition_bytes.saturating_sub(bytes);
    }
}

/// Chooses in the order of `opened`, and begins to ask for the values.
pub(super) fn choose(job: &Job, opened: Vec<Opened>) -> Vec<Chosen> {
    let Some(claims) = &job.shared.claims else {
        return Vec::new();
    };
    let values = claims.handle().values();
    let most = u64::try_from(job.asked.max_bytes).unwrap_or(0);
    let mut room = Room {
        values,
        fallbacks: claims.fallbacks(),
        response_bytes: most
            .min(RESPONSE_BYTES)
            .min(values.room_bytes().checked_div(SHARE).unwrap_or(0)),
        partition_bytes: 0,
        is_any: false,
        was_must: false,
    };
    let chosen = opened.into_iter().map(|of| choose_of(of, &mut room));
    chosen.collect()
}

fn choose_of(of: Opened, room: &mut Room<'_>) -> Chosen {
    room.partition_bytes = u64::try_from(of.max_bytes).unwrap_or(0);
    let mut chosen = Chosen {
        batches: 0,
        records: 0,
        tickets: Vec::new(),
        of,
    };
    for (at, batch) in chosen.of.batches.iter().enumerate() {
        let (is_whole, records) = match batch {
            Batch::Original { range, last_offset } => {
                let bytes = range.len() as u64;
                let fits = room.has(bytes);
                if fits {
                    room.spend(bytes);
                    room.is_any |= *last_offset >= chosen.of.offset;
                }
                (fits, 0)
            }
            Batch::Open(batch) => {
                let mut tickets = Vec::new();
                let went = choose_records(&chosen.of, (at, batch), room, &mut tickets);
                chosen.tickets.append(&mut tickets);
                went
            }
        };
        chosen.records = records;
        if !is_whole {
            break;
        }
        chosen.batches = at.saturating_add(1);
        chosen.records = 0;
    }
    chosen
}

/// Whether all of the batch goes out, else how many of its records.
fn choose_records(
    of: &Opened,
    (at, batch): (usize, &WithTickets),
    room: &mut Room<'_>,
    chosen: &mut Vec<ChosenTicket>,
) -> (bool, u32) {
    let mut tickets = batch.tickets.iter().peekable();
    for (record, parts) in batch.batch.parts() {
        if record >= batch.records {
            return (false, record);
        }
        let ticket = tickets.next_if(|(of, _)| *of == record);
        let bytes = parts.sizes.record_bytes;
        match ticket {
            None | Some((_, Judged::NotATicket | Judged::Invalid(_))) => {
                let is_asked = record >= batch.first;
                if is_asked && !room.has(bytes) {
                    return (false, record);
                }
                if let Some((_, Judged::Invalid(failure))) = ticket {
                    chosen.push(ChosenTicket {
                        batch: at,
                        record,
                        at: place(of, batch, &parts, None),
                        state: TicketState::Resolved(Resolution::Unverified(failure.clone())),
                    });
                }
                room.spend(bytes);
                room.is_any |= is_asked;
            }
            Some((_, Judged::Unclear(failure))) => {
                chosen.push(ChosenTicket {
                    batch: at,
                    record,
                    at: place(of, batch, &parts, None),
                    state: TicketState::Unclear(failure.clone()),
                });
                return (false, record);
            }
            Some((_, Judged::Sound(wanted))) => {
                let lost = place(of, batch, &parts, Some(wanted));
                if let Some(state) = room.fallen(&lost) {
                    chosen.push(ChosenTicket {
                        batch: at,
                        record,
                        at: lost,
                        state,
                    });
                    continue;
                }
                let bytes = bytes.saturating_add(wanted.value_bytes());
                if !room.has(bytes) {
                    return (false, record);
                }
                let must = !room.is_any && !room.was_must;
                let Some(waiting) = room.values.begin(wanted, must) else {
                    return (false, record);
                };
                let is_blocked = may_block(of, wanted, &waiting);
                chosen.push(ChosenTicket {
                    batch: at,
                    record,
                    at: lost,
                    state: TicketState::Waits(waiting),
                });
                if is_blocked {
                    // Later records would wait with it. Other partitions keep the response's memory and first position.
                    return (false, record.saturating_add(1));
                }
                room.was_must |= must;
                room.spend(bytes);
                room.is_any = true;
            }
        }
    }
    (true, 0)
}

/// Returns whether a ticket may keep its partition waiting indefinitely.
fn may_block(of: &Opened, wanted: &WantedValue, waiting: &Waiting) -> bool {
    match (waiting.progress(), &of.topic) {
        (Progress::Begun | Progress::Here(_), _) => false,
        (Progress::Lost(_), _) if wanted.unverified.is_some() => false,
        (Progress::Lost(failure), Some(topic)) => {
            topic.rules.on_loss(failure.class) != Unredeemed::Pass
        }
        (Progress::Lost(_) | Progress::Again(_), _) => true,
    }
}

fn place(
    of: &Opened,
    batch: &WithTickets,
    parts: &RecordParts,
    wanted: Option<&WantedValue>,
) -> LostAt {
    let delta = offset_delta(batch.batch.records(), parts).unwrap_or(0);
    let base = batch.batch.header().base_offset;
    LostAt {
        topic: of
            .topic
            .as_ref()
            .map_or_else(|| "".into(), |topic| Arc::clone(&topic.name)),
        topic_id: of.topic.as_ref().map_or_else(Uuid::nil, |topic| topic.id),
        partition: of.key.1,
        offset: base.saturating_add(i64::from(delta)),
        sha256: wanted.map_or(sizegate_ticket::Digest([0; 32]), |wanted| {
            wanted.ticket.sha256
        }),
    }
}
