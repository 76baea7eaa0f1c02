//! Finds produced batches that may contain the ticket header. In a topic whose tickets are redeemed, a record with that
//! header must be a valid ticket; otherwise a producer could block the partition's consumers.

use std::cell::RefCell;
use std::sync::Arc;

use sizegate_protocol::codec::Decoders;
use sizegate_protocol::error_code::{INVALID_RECORD, NOT_ENOUGH_REPLICAS};
use sizegate_ticket::{SearchResult, search};

use crate::claims::{Verified, VerifyError, whole_batches};
use crate::produce::evaluator::{Evaluator, records_of};
use crate::produce::state::{EvaluationInputs, OffloadError, Outcome, ToVerify, Verifications};

/// The bytes of one request that are decompressed on the connection's thread: about a millisecond of gzip.
const MAX_INLINE_DECODED_BYTES: u64 = 400 * 1024;
/// Larger records are searched on another thread even if they are not compressed.
const MAX_INLINE_SEARCHED_BYTES: usize = 4 * 1024 * 1024;

thread_local! {
    static DECODERS: RefCell<Decoders> = RefCell::new(Decoders::new());
}

impl Evaluator {
    /// Returns the entries of the request last evaluated in which a quick search does not rule out the header.
    pub(super) fn to_verify(&self, frame: &[u8], inputs: &EvaluationInputs) -> Vec<ToVerify> {
        // Offloading starts only after verification.
        if inputs.verified.is_some() || inputs.is_offload_decided() {
            return Vec::new();
        }
        let mut budget_bytes = MAX_INLINE_DECODED_BYTES;
        let mut is_clean = |records: &[u8]| {
            records.len() <= MAX_INLINE_SEARCHED_BYTES
                && DECODERS.with_borrow_mut(|decoders| {
                    whole_batches(records).all(|batch| {
                        search(batch, &mut budget_bytes, decoders) == SearchResult::Absent
                    })
                })
        };
        let entries = self
            .ticket_topics
            .iter()
            .flat_map(|(topic, entries)| entries.clone().map(move |entry| (topic, entry)));
        let to_verify = entries.filter_map(|(topic, partition_entry)| {
            let records = records_of(&self.layout, partition_entry)?;
            (!is_clean(frame.get(records.clone())?)).then(|| ToVerify {
                partition_entry,
                records,
                topic: Arc::clone(topic),
            })
        });
        to_verify.collect()
    }

    /// Refuses the entries that failed verification.
    pub(super) fn apply_verifications(&mut self, verifications: &Verifications) {
        for evaluated in &mut self.evaluated {
            let entry = evaluated.partition_entry;
            let Some(verification) = verifications.get(&entry) else {
                continue;
            };
            let at = self
                .ticket_topics
                .partition_point(|(_, of)| of.end <= entry);
            evaluated.outcome = match (verification, self.ticket_topics.get(at)) {
                (
                    Ok(Verified {
                        first_invalid: Some((record, reason)),
                        ..
                    }),
                    Some((topic, _)),
                ) => {
                    Outcome::OffloadError(Arc::clone(topic), OffloadError::Forged(*record, *reason))
                }
                (Ok(_), _) => continue,
                // A batch that is over a limit is refused with the more useful message about that limit.
                (Err(VerifyError::TooLarge), _) if is_final_refusal(&evaluated.outcome) => continue,
                (Err(VerifyError::TooLarge), _) => Outcome::Error(
                    INVALID_RECORD,
                    "sizegate: the batch is too large to be checked for the header x-claim-check: send smaller batches",
                ),
                (Err(VerifyError::Unavailable), _) => Outcome::Error(
                    NOT_ENOUGH_REPLICAS,
                    "sizegate: records with the header x-claim-check cannot be verified at the moment; retry",
                ),
            };
        }
    }
}

/// Returns whether the batch breaks a configured limit that offloading will not fix.
fn is_final_refusal(outcome: &Outcome) -> bool {
    outcome.is_refused()
        && outcome.violation().is_some_and(|(measured, violation)| {
            let policy = &measured.topic.policy;
            policy.is_configured(&violation.limit)
                && (policy.offload.is_none() || !violation.limit.gate.is_reduced_by_offloading())
        })
}
