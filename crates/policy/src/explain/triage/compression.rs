//! Advises on whether compression would let the record pass.

use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES, SEGMENT_BYTES,
};

use super::{Advice, AdviceState, Triage, advice};
use crate::explain::checks::{Check, CheckOutcome, Party};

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
            check.by == Party::Sizegate && check.what == "gate batch"
                || check.by == Party::Broker
                    && matches!(&*check.what, MAX_MESSAGE_BYTES | SEGMENT_BYTES)
        });
        let smallest = wire_checks.filter_map(|check| check.limit_bytes).min();
        let others = refusing.iter().any(|check| {
            check.what.ends_with("as stored")
                || check.what == MAX_DECOMPRESSED_MESSAGE_BYTES
                || check.by == Party::Sizegate
                    && !matches!(&*check.what, "gate batch" | "gate frame" | "gate ratio")
        });
        let (state, text) = match smallest {
            _ if others => (
                AdviceState::Fine,
                "It does not help: a limit that this record breaks is compared with sizes before compression.".to_owned(),
            ),
            None if self.refusals(Party::Client).next().is_some() => (
                AdviceState::Fine,
                format!(
                    "It does not help: {} is compared before compression. (After it, sizes that travel are compared.)",
                    self.refusals(Party::Client).next().map_or("its limit", |check| &check.what)
                ),
            ),
            None if self.with_ticket.is_some() && refusing.is_empty() => (
                AdviceState::Fine,
                "Not needed: the value is offloaded, and consumers receive it uncompressed.".to_owned(),
            ),
            None => (AdviceState::Fine, "Nothing to gain: the batch fits as it is.".to_owned()),
            Some(_) if self.with_ticket.is_some() => (
                AdviceState::Fine,
                "It does not help: the value is offloaded, and the rest of the record is still too large.".to_owned(),
            ),
            Some(limit) if record.is_compressed => (
                AdviceState::Fine,
                format!(
                    "Compressed, it is still above: {} of {} bytes ({:.1} : 1), and {} are allowed.",
                    grouped(record.batch_bytes),
                    grouped(record.uncompressed_bytes),
                    record.uncompressed_bytes as f64 / record.batch_bytes.max(1) as f64,
                    grouped(limit)
                ),
            ),
            Some(limit) => (
                AdviceState::Look,
                format!(
                    "Not compressed. With compression.type set in the producer it passes from a ratio of {:.1} : 1 on: text \
                     and JSON reach 3 to 10, images and random bytes nothing. If you believe it is compressed: the \
                     setting does not reach this producer, or it did not gain by it: librdkafka, kafka-python and \
                     franz-go then send it uncompressed.",
                    record.uncompressed_bytes as f64 / limit.max(1) as f64
                ),
            ),
        };
        advice(STEP, state, text, None)
    }
}
