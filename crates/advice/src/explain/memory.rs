//! Compares a batch with the ceilings that follow from sizegate's memory limit.

use sizegate_config::Config;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::inspect::{InspectOptions, within_by_header};
use sizegate_protocol::vocabulary::{Action, Gate};

use super::EstimatedRecord;
use super::case::Case;
use super::changes::Cure;
use super::checks::{Party, Row};
use sizegate_policy::TicketRule;
use sizegate_policy::refusal::MEMORY_LIMIT;

/// A size that sizegate's memory bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ceiling {
    /// A request whose content must be inspected, with its length prefix.
    Buffering,
    /// The decompressed records of a batch that is diverted or offloaded.
    Rewriting,
}

impl Ceiling {
    pub(super) fn bytes(self, config: &Config) -> u64 {
        let pools = config.memory_plan().pools;
        match self {
            Self::Buffering => pools.max_buffered_bytes,
            Self::Rewriting => pools.max_rewritten_bytes,
        }
    }
}

/// Returns the refusal of a request that is too large to buffer, unless its batch header decides.
pub(super) fn request_row(
    case: &Case<'_>,
    record: &EstimatedRecord,
    is_rewritten: bool,
) -> Option<Row> {
    let policy = &case.policy;
    let header = BatchHeader::of_message(
        record.batch_bytes,
        0,
        record.is_compressed.into(),
        record.records,
    );
    let is_decided = within_by_header(
        &header,
        &policy.inside_before_offload(),
        InspectOptions::VERDICT,
    )
    .is_some()
        && policy
            .codecs
            .as_ref()
            .is_none_or(|rule| rule.allows(record.codec))
        && policy
            .tickets
            .as_ref()
            .is_none_or(|tickets| tickets.rule != TicketRule::Redeems)
        && !is_rewritten
 // A family's limit applies to each record, so the header of a larger batch does not decide.
 && (policy.judge_wire(&record.facts(), case.own, case.tightest).is_some() || policy.judge_batch(&record.facts(),
 case.tightest).is_none());
    let bytes = record.request_bytes.saturating_add(4);
    let max_bytes = Ceiling::Buffering.bytes(case.facts.config);
    (bytes > max_bytes && !is_decided && policy.action != Action::Observe).then(|| {
        let row = Row::new(
            Party::Sizegate,
            "gate frame",
            bytes,
            Some(max_bytes),
            MEMORY_LIMIT,
        );
        row.cured_by(Cure::Memory(Ceiling::Buffering, bytes))
            .of_total(record, Gate::Frame)
            .noting("a request that must be buffered")
    })
}
