//! Compares the batch that a consumer receives with the default limits of consumers.

use sizegate_protocol::text::grouped;

use super::checks::{Check, CheckOutcome, Party};
use super::triage::{Advice, AdviceState};

/// The Java consumer's default `max.partition.fetch.bytes`, a soft limit.
const MAX_PARTITION_FETCH_BYTES: u64 = 1_048_576;

/// librdkafka's limit for a whole response. It is a hard limit: a larger response closes the connection.
pub(super) const RECEIVE_SETTING: &str = "receive.message.max.bytes";
/// The default of [`RECEIVE_SETTING`].
pub const LIBRDKAFKA_RECEIVE_BYTES: u64 = 100_000_000;

/// The smallest Fetch response without its batch: header, topic id and partition fields (`FetchResponse.json`, v16).
const MIN_ENVELOPE_BYTES: u64 = 70;
/// Room that the advised limit leaves for the other partitions of a response.
pub(super) const ADVISED_MARGIN_BYTES: u64 = 1 << 20;

/// Compares a batch of this size, as the consumer receives it.
pub(super) fn check(batch_bytes: u64) -> Check {
    let response_bytes = batch_bytes.saturating_add(MIN_ENVELOPE_BYTES);
    let soft = ("max.partition.fetch.bytes", MAX_PARTITION_FETCH_BYTES);
    let ((what, limit), outcome, note) = if response_bytes > LIBRDKAFKA_RECEIVE_BYTES {
        (
            (RECEIVE_SETTING, LIBRDKAFKA_RECEIVE_BYTES),
            CheckOutcome::MayRefuse,
            "librdkafka's receive.message.max.bytes is a hard limit; Java's fetch limits are soft",
        )
    } else if batch_bytes > MAX_PARTITION_FETCH_BYTES {
        (
            soft,
            CheckOutcome::Memory,
            "a soft limit since KIP-74: the first batch is always returned in full, and the consumer must also \
             decompress it",
        )
    } else {
        (soft, CheckOutcome::Passes, "")
    };
    Check {
        by: Party::Consumer,
        what: what.to_owned(),
        size_bytes: batch_bytes,
        limit_bytes: Some(limit),
        source: "the client's default".to_owned(),
        outcome,
        note: note.to_owned(),
    }
}

/// Returns whether this check says that a default librdkafka consumer cannot read the record.
pub(super) fn is_unreadable(check: &Check) -> bool {
    check.by == Party::Consumer && check.outcome == CheckOutcome::MayRefuse
}

/// Advises the consumer setting that a record needs, if it needs one.
pub(super) fn advice(checks: &[Check]) -> Option<Advice> {
    let check = checks.iter().find(|check| is_unreadable(check))?;
    let needed = check.size_bytes.saturating_add(ADVISED_MARGIN_BYTES);
    Some(Advice {
        step: "consumers",
        state: AdviceState::Change,
        text: format!(
            "Consumers receive {} bytes in one response. A librdkafka consumer with default settings cannot read past \
             this record: set its {RECEIVE_SETTING} to {} or more.",
            grouped(check.size_bytes),
            grouped(needed)
        ),
        command: Some(format!("{RECEIVE_SETTING}={needed}")),
    })
}
