//! Advises on whether compression would let the record pass.

use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    Gate, MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES, SEGMENT_BYTES,
};

use super::{Advice, AdviceState, Triage, advice};
use crate::explain::checks::{Check, CheckOutcome, MAX_MESSAGE_BYTES_AS_STORED, Party};

impl Triage<'_> {
    pub(super) fn compression(&self) -> Advice {
        const STEP: &str = "compression";
        let record = self.record;
        let refusing: Vec<&Check> = self
            .checks
            .iter()
            .filter(|check| check.outcome == CheckOutcome::Refuses)
            .collect();
        let wire_checks = refusing.iter().filter(|check| {
            check.gate() == Some(Gate::Batch)
                || check.by == Party::Broker
                    && matches!(&*check.what, MAX_MESSAGE_BYTES | SEGMENT_BYTES)
        });
        let smallest = wire_checks.filter_map(|check| check.limit_bytes).min();
        let others = refusing.iter().any(|check| {
            check.what == MAX_MESSAGE_BYTES_AS_STORED
                || check.what == MAX_DECOMPRESSED_MESSAGE_BYTES
                || !matches!(
                    check.gate(),
                    None | Some(Gate::Batch | Gate::Frame | Gate::Ratio)
                )
        });
        let (state, text) = match smallest {
            _ if others => (
                AdviceState::Fine,
                "Compression does not help: this record exceeds a limit that applies to the uncompressed size.".to_owned(),
            ),
            None if self.refusals(Party::Client).next().is_some() => (
                AdviceState::Fine,
                format!(
                    "Compression does not help: {} is checked before compression. (The later batch limits apply to \
                     the compressed size.)",
                    self.refusals(Party::Client).next().map_or("the client's limit", |check| &check.what)
                ),
            ),
            None if self.with_ticket.is_some() && refusing.is_empty() => (
                AdviceState::Fine,
                "Compression is not needed: the value is offloaded, and consumers receive it uncompressed.".to_owned(),
            ),
            None => (AdviceState::Fine, "Compression is not needed: the batch already fits.".to_owned()),
            Some(_) if self.with_ticket.is_some() => (
                AdviceState::Fine,
                "Compression does not help: the value is offloaded, and the rest of the record is still too large.".to_owned(),
            ),
            Some(limit) if record.is_compressed => (
                AdviceState::Fine,
                format!(
                    "The batch is still too large after compression: {} bytes ({} uncompressed, a ratio of {:.1}:1), \
                     and the limit is {}.",
                    grouped(record.batch_bytes),
                    grouped(record.uncompressed_bytes),
                    record.uncompressed_bytes as f64 / record.batch_bytes.max(1) as f64,
                    grouped(limit)
                ),
            ),
            Some(limit) => (
                AdviceState::Look,
                format!(
                    "The batch is not compressed. With compression.type set in the producer, it passes at a ratio of \
                     {:.1}:1 or better. Text and JSON typically reach 3:1 to 10:1; images and random bytes do not \
                     compress. If you expected compression, either the setting does not reach this producer or the \
                     data did not shrink, in which case librdkafka, kafka-python and franz-go send it uncompressed.",
                    record.uncompressed_bytes as f64 / limit.max(1) as f64
                ),
            ),
        };
        advice(STEP, state, text, None)
    }
}
