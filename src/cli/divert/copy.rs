//! Parses a copy in a side topic, and builds the batch that returns it to its origin.
//!
//! Invariant: only the trailer is trusted. It consists of the last headers, which the proxy appends
//! after the client's.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sizegate_protocol::batch::{HeaderParts, Headers, RecordParts};
use sizegate_protocol::text::printable;
use sizegate_protocol::vocabulary::trailer::{ATTEMPT, ORIGIN, SENDER, SEQUENCE, TOPIC_ID};
use sizegate_ticket::{OpenBatch, RewriteError, restamp};
use uuid::Uuid;

use crate::cli::redrive::{Identity, timestamp_ms};

/// The last headers of a redriven record.
const REDRIVEN: [&str; 2] = ["sizegate.original_timestamp", "sizegate.redriven_from"];

/// A position in a side topic.
pub(super) struct Position {
    pub topic: Arc<str>,
    pub partition: i32,
    pub offset: i64,
}

/// The sequence number of a record, and the producer id and epoch within which it is unique.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Sequence {
    pub producer: (i64, i16),
    pub number: i32,
}

impl Sequence {
    fn parse(text: &[u8]) -> Option<Self> {
        let (id, rest) = str::from_utf8(text).ok()?.split_once('/')?;
        let (epoch, number) = rest.split_once('/')?;
        Some(Self {
            producer: (id.parse().ok()?, epoch.parse().ok()?),
            number: number.parse().ok()?,
        })
    }
}

/// A period during which one connection received no error for a partition. No batch in it is a
/// retry of another one in it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Attempt {
    pub connection: u32,
    pub errors: u32,
}

impl Attempt {
    fn parse(text: &[u8]) -> Option<Self> {
        let (connection, errors) = str::from_utf8(text).ok()?.split_once('/')?;
        Some(Self {
            connection: u32::from_str_radix(connection, 16).ok()?,
            errors: errors.parse().ok()?,
        })
    }
}

/// The client that sent a diverted record, and the gate that diverted it. Most copies of a side
/// topic share these.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Diversion {
    pub client_id: String,
    pub principal: Option<String>,
    pub address: Option<String>,
    pub gate: String,
    pub limit_bytes: u64,
}

/// The description of a diverted record. Its texts are safe to print.
pub(super) struct DivertedRecord {
    pub at: Position,
    pub original_partition: i32,
    /// The origin's id: nil if the proxy did not know it, and `None` in copies of 0.3.0 and 0.4.0.
    pub topic_id: Option<Uuid>,
    /// `None` if its producer was not idempotent, and in copies of releases before 0.7.0.
    pub sequence: Option<Sequence>,
    /// `None` in copies of releases before 0.20.0.
    pub attempt: Option<Attempt>,
    /// The producer's timestamp, which a side topic with `LogAppendTime` stores but hides from
    /// consumers.
    pub produced_ms: Option<i64>,
    /// The timestamp that consumers of the side topic see, or −1 if there is none.
    pub timestamp_ms: i64,
    pub diversion: Arc<Diversion>,
    pub refusal_id: Option<Box<str>>,
    /// The size that the gate measured.
    pub size_bytes: u64,
    /// The uncompressed size of the record without its trailer.
    pub record_bytes: u64,
    /// The values that a [`RedrivenRecord`] has in its fields of the same names.
    pub identity: Identity,
    pub content: Identity,
    /// The identity after a redrive by a release before 0.7.0, which took `timestamp_ms` as the
    /// original timestamp.
    pub former_identity: Identity,
    /// A digest of the partition, client id, key, value and own headers.
    pub sent: Identity,
}

impl DivertedRecord {
    /// Returns the time at which the copy was written. Without `LogAppendTime`, the producer's
    /// timestamp stands in for it.
    pub(super) fn written_ms(&self) -> Option<i64> {
        Some(self.timestamp_ms).filter(|ms| *ms >= 0)
    }
}

/// A record that a redrive wrote to the origin.
pub(super) struct RedrivenRecord {
    /// A digest that identifies its copy.
    pub identity: Identity,
    /// A digest of its partition, key, value and own headers.
    pub content: Identity,
    /// The value of its header `sizegate.original_timestamp`.
    pub original_ms: i64,
}

impl RedrivenRecord {
    /// Parses a record of the origin. Returns `None` unless it was redriven.
    pub(super) fn read(partition: i32, batch: &OpenBatch, parts: &RecordParts) -> Option<Self> {
        let added @ [timestamp, _] = pop_headers(batch, &mut parts.clone(), REDRIVEN)?;
        Some(Self {
            identity: payload(batch, parts).and(&added),
            content: content(partition, batch, parts),
            original_ms: printable(timestamp).parse().ok()?,
        })
    }
}

/// A diverted record with its content.
pub(super) struct StoredCopy<'a> {
    pub record: DivertedRecord,
    /// The topic that it was diverted from.
    pub origin: &'a str,
    batch: &'a OpenBatch,
    /// The record, with only the client's headers.
    parts: RecordParts,
}

impl<'a> StoredCopy<'a> {
    /// Parses a record. Returns `None` unless it was diverted from a topic for which `is_wanted` is
    /// true.
    pub(super) fn read(
        is_wanted: impl Fn(&str) -> bool,
        at: Position,
        batch: &'a OpenBatch,
        mut parts: RecordParts,
    ) -> Option<Self> {
        let sender = pop_headers(batch, &mut parts, SENDER);
        let [topic, partition, client_id, gate, size, limit] =
            pop_headers(batch, &mut parts, ORIGIN)?;
        let origin = str::from_utf8(topic)
            .ok()
            .filter(|topic| is_wanted(topic))?;
        let topic_id = sender
            .and_then(|_| pop_optional(batch, &mut parts, TOPIC_ID, parse_topic_id))
            .map(Option::unwrap_or_default);
        let sequence =
            topic_id.and_then(|_| pop_optional(batch, &mut parts, SEQUENCE, Sequence::parse));
        let attempt =
            sequence.and_then(|_| pop_optional(batch, &mut parts, ATTEMPT, Attempt::parse));
        let own_headers = batch.records().get(parts.headers.clone())?;
        let trailer_bytes = parts.record.end.saturating_sub(parts.headers.end);
        // A record that was redriven before must not collect a further pair.
        pop_headers(batch, &mut parts, REDRIVEN);
        let [principal, address, refusal_id] = sender
            .unwrap_or_default()
            .map(|text| (!text.is_empty()).then(|| printable(text)));
        let original_partition = printable(partition).parse().ok()?;
        let timestamp_ms = timestamp_ms(batch.header(), &parts);
        let produced_ms = batch
            .header()
            .base_timestamp_ms
            .wrapping_add(parts.sizes.timestamp_delta);
        let content = content(original_partition, batch, &parts);
        let produced_ms = Some(produced_ms).filter(|ms| *ms >= 0);
        let payload = payload(batch, &parts);
        let [identity, former_identity] = [produced_ms.unwrap_or(timestamp_ms), timestamp_ms]
            .map(|ms| payload.and(&added(&at, ms).each_ref().map(String::as_bytes)));
        let record = DivertedRecord {
            identity,
            former_identity,
            content,
            sent: content.and(&[client_id, own_headers]),
            at,
            original_partition,
            topic_id,
            sequence: sequence.flatten(),
            attempt: attempt.flatten(),
            produced_ms,
            timestamp_ms,
            diversion: Arc::new(Diversion {
                client_id: printable(client_id),
                principal,
                address,
                gate: printable(gate),
                limit_bytes: printable(limit).parse().ok()?,
            }),
            refusal_id: refusal_id.map(Box::from),
            size_bytes: printable(size).parse().ok()?,
            record_bytes: parts.record.len().saturating_sub(trailer_bytes) as u64,
        };
        Some(Self {
            record,
            origin,
            batch,
            parts,
        })
    }

    /// Builds the batch for the origin. Its size does not depend on `now_ms`.
    ///
    /// Its timestamp is later than the copy's even if the producer's clock is ahead, because later
    /// runs search from there.
    pub(super) fn for_origin(&self, now_ms: i64) -> Result<Bytes, RewriteError> {
        let new_ms = self
            .record
            .written_ms()
            .map_or(now_ms, |ms| now_ms.max(ms.saturating_add(1)));
        let original_ms = self.record.produced_ms.unwrap_or(self.record.timestamp_ms);
        let added = added(&self.record.at, original_ms);
        let headers: Vec<_> = REDRIVEN
            .into_iter()
            .zip(added.iter().map(String::as_str))
            .collect();
        restamp(self.batch, &self.parts, &headers, new_ms)
    }
}

/// Returns the values of the [`REDRIVEN`] headers.
fn added(at: &Position, timestamp_ms: i64) -> [String; 2] {
    [
        timestamp_ms.to_string(),
        format!("{}/{}/{}", at.topic, at.partition, at.offset),
    ]
}

fn key_and_value<'a>(batch: &'a OpenBatch, parts: &RecordParts) -> [Option<&'a [u8]>; 2] {
    let bytes = |range: &Option<Range<usize>>| batch.records().get(range.clone()?);
    [bytes(&parts.key), bytes(&parts.value)]
}

/// Digests the key and the value. An identity includes them, because a recreated side topic repeats
/// positions and a client can send the same headers.
fn payload(batch: &OpenBatch, parts: &RecordParts) -> Identity {
    Identity::of(&key_and_value(batch, parts).map(Option::unwrap_or_default))
}

/// Digests the parts of a record that a redrive preserves. An earlier release's redrive keeps the
/// headers of later trailers as if they were the client's.
fn content(partition: i32, batch: &OpenBatch, parts: &RecordParts) -> Identity {
    let headers = Headers::of(parts, batch.records());
    let is_added = |name: &[u8]| {
        REDRIVEN
            .iter()
            .chain([&ATTEMPT, &SEQUENCE, &TOPIC_ID])
            .any(|added| added.as_bytes() == name)
    };
    let own = headers
        .clone()
        .filter(|header| !is_added(headers.bytes(&header.name)))
        .flat_map(|header| [Some(header.name), header.value])
        .map(|range| range.map(|range| headers.bytes(&range)));
    let fields = key_and_value(batch, parts).into_iter().chain(own);
    Identity::of_nullable(fields).and(&[&partition.to_be_bytes()])
}

fn parse_topic_id(text: &[u8]) -> Option<Uuid> {
    Uuid::try_parse_ascii(text).ok()
}

/// Removes the last header if it has this name and an empty or valid value. In a copy of an earlier
/// version, a header with that name and another value is the client's.
fn pop_optional<T>(
    batch: &OpenBatch,
    parts: &mut RecordParts,
    name: &str,
    parse: fn(&[u8]) -> Option<T>,
) -> Option<Option<T>> {
    let mut rest = parts.clone();
    let value = match pop_headers(batch, &mut rest, [name])? {
        [b""] => None,
        [text] => Some(parse(text)?),
    };
    *parts = rest;
    Some(value)
}

/// Removes a record's last headers and returns their values, if they have exactly these names.
fn pop_headers<'a, const N: usize>(
    batch: &'a OpenBatch,
    parts: &mut RecordParts,
    names: [&str; N],
) -> Option<[&'a [u8]; N]> {
    let kept = parts.headers_count.checked_sub(u32::try_from(N).ok()?)?;
    let headers = Headers::of(parts, batch.records());
    let last: Vec<HeaderParts> = headers.clone().skip(kept as usize).collect();
    let values = last.iter().zip(names).map_while(|(header, name)| {
        (headers.bytes(&header.name) == name.as_bytes())
            .then_some(headers.bytes(header.value.as_ref()?))
    });
    let values = values.collect::<Vec<_>>().try_into().ok()?;
    parts.headers.end = last.first()?.header.start;
    parts.headers_count = kept;
    Some(values)
}
