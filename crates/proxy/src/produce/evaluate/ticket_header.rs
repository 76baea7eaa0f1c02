//! Finds produced batches that may contain the ticket header. In a topic whose tickets are
//! redeemed, a record with that header must be a valid ticket; otherwise a producer could block the
//! partition's consumers.

use std::sync::Arc;

use sizegate_protocol::error_code::{INVALID_RECORD, NOT_ENOUGH_REPLICAS};
use sizegate_protocol::wire::produce::ProduceLayout;
use sizegate_ticket::{SearchResult, search};

use crate::claims::{Verified, VerifyError, whole_batches};
use crate::cpu::{MAX_INLINE_BYTES, expected_batch_bytes, with_scratch};
use crate::produce::evaluator::{TicketTopic, records_of};
use crate::produce::state::{Evaluated, OffloadError, Outcome, Progress, ToVerify, Verifications};

pub(super) const TOO_LARGE_TO_VERIFY: Outcome = Outcome::Error(
    INVALID_RECORD,
    "sizegate: the batch is too large to be checked for the header x-claim-check: send smaller batches, or raise memory.limit",
);

/// Returns the entries in which a quick search does not rule out the header.
pub(super) fn to_verify(
    layout: &ProduceLayout,
    ticket_topics: &[TicketTopic],
    frame: &[u8],
    progress: &mut Progress,
) -> Vec<ToVerify> {
    if progress.verified.is_some() {
        return Vec::new();
    }
    let mut budget_bytes = MAX_INLINE_BYTES;
    let entries = ticket_topics
        .iter()
        .flat_map(|(topic, entries)| entries.clone().map(move |entry| (topic, entry)));
    let to_verify = entries.filter_map(|(topic, partition_entry)| {
        if progress.is_ticket_free(partition_entry) {
            return None;
        }
        let records = records_of(layout, partition_entry)?;
        let budget_before = budget_bytes;
        let is_clean = is_clean(frame.get(records.clone())?, &mut budget_bytes);
        if is_clean && budget_bytes < budget_before {
            progress.note_ticket_free(partition_entry);
        }
        (!is_clean).then(|| ToVerify {
            partition_entry,
            records,
            topic: Arc::clone(topic),
        })
    });
    to_verify.collect()
}

/// Refuses the entries that failed verification.
pub(super) fn apply_verifications(
    outcomes: &mut [Evaluated],
    ticket_topics: &[TicketTopic],
    verifications: &Verifications,
) {
    for evaluated in outcomes {
        let entry = evaluated.partition_entry;
        let Some(verification) = verifications.get(&entry) else {
            continue;
        };
        let at = ticket_topics.partition_point(|(_, of)| of.end <= entry);
        evaluated.outcome = match (verification, ticket_topics.get(at)) {
            (
                Ok(Verified {
                    first_invalid: Some((record, reason)),
                    ..
                }),
                Some((topic, _)),
            ) => Outcome::OffloadError(Arc::clone(topic), OffloadError::Forged(*record, *reason)),
            (Ok(_), _) => continue,
            // A batch that is over a limit is refused with the more useful message about that
            // limit.
            (Err(VerifyError::TooLarge), _) if is_final_refusal(&evaluated.outcome) => continue,
            (Err(VerifyError::TooLarge), _) => TOO_LARGE_TO_VERIFY,
            (Err(VerifyError::Unavailable), _) => Outcome::Error(
                NOT_ENOUGH_REPLICAS,
                "sizegate: records with the header x-claim-check cannot be verified at the moment; retry",
            ),
        };
    }
}

/// Returns whether a search within the budget rules out the header. A decode that would exceed the
/// budget is not started.
fn is_clean(records: &[u8], budget_bytes: &mut u64) -> bool {
    with_scratch(|scratch| {
        whole_batches(records).all(|batch| {
            expected_batch_bytes(batch) <= *budget_bytes
                && search(batch, budget_bytes, scratch.decoders()) == SearchResult::Absent
                && scratch.decoders().shortage().is_none()
        })
    })
}

/// Returns whether the batch breaks a configured limit that offloading will not fix.
fn is_final_refusal(outcome: &Outcome) -> bool {
    outcome.is_refused()
        && outcome.violation().is_some_and(|(measured, violation)| {
            let policy = &measured.topic.policy;
            policy.is_configured(&violation.limit) && !policy.may_offload(violation)
        })
}
