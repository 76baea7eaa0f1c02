//! Appends the trailer to a diverted copy: the headers that say where it comes from and why it was
//! diverted.
//!
//! Invariant: a copy ends with a complete trailer, so a reader can tell it from the client's
//! headers, even if those have the same names.

use std::ops::Range;

use sizegate_policy::Violation;
use sizegate_protocol::batch::{BatchHeader, Headers, RecordParts};
use sizegate_protocol::count::Count as _;
use sizegate_protocol::text::first_bytes;
use sizegate_protocol::vocabulary::RecordKey;
use sizegate_protocol::vocabulary::trailer::{ATTEMPT, ORIGIN, SENDER, SEQUENCE, TOPIC_ID};
use sizegate_ticket::{OpenBatch, RewriteError, Subset};

use crate::client::ClientInfo;
use crate::produce::state::ToRewrite;
use crate::shared::Shared;

/// The trailers of all versions, the latest first.
const LAYOUTS: [&[&[&str]]; 5] = [
    LATEST,
    &[&[SEQUENCE, TOPIC_ID], &ORIGIN, &SENDER],
    &[&[TOPIC_ID], &ORIGIN, &SENDER],
    &[&ORIGIN, &SENDER],
    &[&ORIGIN],
];
const LATEST: &[&[&str]] = &[&[ATTEMPT, SEQUENCE, TOPIC_ID], &ORIGIN, &SENDER];
/// The maximum length of the client id and of the principal.
const MAX_IDENTITY_BYTES: usize = 255;

/// The sender of one diverted batch, and the way in which the batch is reported.
pub(crate) struct Attribution {
    client_id: String,
    principal: String,
    address: String,
    /// The id that links the copies to the batch's entry in the log and the API.
    pub refusal_id: String,
    pub record_key: RecordKey,
}

impl Attribution {
    pub(crate) fn new(shared: &Shared, client: &ClientInfo) -> Self {
        let bounded = |text| first_bytes(text, MAX_IDENTITY_BYTES).to_owned();
        Self {
            client_id: bounded(client.client_id_text()),
            principal: bounded(client.principal.as_deref().unwrap_or_default()),
            address: client.address.to_string(),
            refusal_id: shared.next_refusal_id(),
            record_key: shared.record_key,
        }
    }
}

/// A record of a decompressed batch.
#[derive(Clone, Copy)]
pub(super) struct OpenRecord<'a> {
    pub open: &'a OpenBatch,
    pub index: u32,
    pub parts: &'a RecordParts,
}

impl<'a> OpenRecord<'a> {
    pub(super) fn bytes(self) -> Option<&'a [u8]> {
        self.open.records().get(self.parts.record.clone())
    }
}

/// Appends a record to `copies`, with a trailer that replaces those of earlier diversions.
pub(super) fn push_copy(
    copies: &mut Subset<'_>,
    record: OpenRecord<'_>,
    batch: &ToRewrite,
    attribution: &Attribution,
    violation: &Violation,
) -> Result<(), RewriteError> {
    let OpenRecord { open, index, parts } = record;
    // An unknown id is written as an empty value, so that a header of the client cannot take its
    // place.
    let topic_id = batch.topic.known.as_ref().map(|topic| topic.id);
    let topic_id = topic_id.filter(|id| !id.is_nil());
    let values: [&str; count(LATEST)] = [
        &batch.attempt.map(|id| id.to_string()).unwrap_or_default(),
        &sequence(&batch.measured.header, index).unwrap_or_default(),
        &topic_id.map(|id| id.to_string()).unwrap_or_default(),
        &batch.topic.name,
        &batch.partition.to_string(),
        &attribution.client_id,
        violation.limit.gate.label(),
        &violation.size.bytes().to_string(),
        &violation.limit.value.to_string(),
        &attribution.principal,
        &attribution.address,
        &attribution.refusal_id,
    ];
    let trailer: Vec<_> = names(LATEST).zip(values).collect();
    let (earlier, earlier_count) = find_trailers(Headers::of(parts, open.records()));
    copies.push_without(parts, &earlier, earlier_count, &trailer)
}

/// Returns the number of headers in a layout.
const fn count(layout: &[&[&str]]) -> usize {
    match layout {
        [] => 0,
        [first, rest @ ..] => first.len().saturating_add(count(rest)),
    }
}

fn names(layout: &'static [&[&str]]) -> impl Iterator<Item = &'static str> {
    layout.iter().copied().flatten().copied()
}

/// Returns the value of [`SEQUENCE`] for the record at `index`, if its batch has sequence numbers.
fn sequence(header: &BatchHeader, index: u32) -> Option<String> {
    let id = header.producer_id;
    let epoch = header.producer_epoch;
    let base = u32::try_from(header.base_sequence).ok()?;
    // Kafka continues with 0 after the largest INT32.
    let number = base.wrapping_add(index) & i32::MAX.unsigned_abs();
    (id >= 0).then(|| format!("{id}/{epoch}/{number}"))
}

/// Returns the positions of the complete trailers, and their number of headers. They can be
/// anywhere, because a tool that copies records back may append headers of its own.
fn find_trailers(mut headers: Headers<'_>) -> (Vec<Range<usize>>, usize) {
    let mut found = Vec::new();
    let mut count = 0usize;
    loop {
        let length = LAYOUTS.into_iter().find_map(|layout| {
            let length = names(layout).count();
            let next = headers.clone().take(length);
            next.map(|header| headers.bytes(&header.name))
                .eq(names(layout).map(str::as_bytes))
                .then_some(length)
        });
        let Some(first) = headers.next() else {
            return (found, count);
        };
        if let Some(length) = length
            && let Some(last) = headers.by_ref().take(length.saturating_sub(1)).last()
        {
            found.push(first.header.start..last.header.end);
            count.increase_by(length);
        }
    }
}
