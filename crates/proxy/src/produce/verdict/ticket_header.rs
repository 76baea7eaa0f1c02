//! Finds produced batches that may contain the ticket header. In a topic whose tickets are redeemed, a record with that
//! header must be a valid ticket; otherwise a producer could block the partition's consumers.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use sizegate_protocol::codec::Decoders;
use sizegate_protocol::error_code::{INVALID_RECORD, NOT_ENOUGH_REPLICAS};
use sizegate_ticket::{Search, search};

use super::offload::Undone;
use super::{Gathered, Judge, Outcome, TopicHandle, records_of};
use crate::claims::{Verified, VerifyError, whole_batches};

/// Bytes of one request that are decompressed on the session's thread: about a millisecond of gzip.
const MAX_INLINE_DECODED_BYTES: u64 = 400 * 1024;
/// Larger records are searched on another thread even if they are not compressed.
const MAX_INLINE_SEARCHED_BYTES: usize = 4 * 1024 * 1024;

thread_local! {
    static DECODERS: RefCell<Decoders> = RefCell::new(Decoders::new());
}

/// The records of one partition entry that have to be verified.
#[derive(Debug)]
pub(crate) struct ToVerify {
    /// The entry in [`sizegate_protocol::wire::produce::Layout::partitions`].
    pub partition_entry: usize,
    /// The records' position in the frame.
    pub records: Range<usize>,
    /// Their topic.
    pub topic: Arc<TopicHandle>,
}

/// The results of verification, by partition entry.
pub(crate) type Verifications = BTreeMap<usize, Result<Verified, VerifyError>>;

impl Judge {
    /// Returns the entries of the request last evaluated in which a quick search does not rule out the header.
    pub(super) fn to_verify(&self, frame: &[u8], asked: &Gathered) -> Vec<ToVerify> {
        // Offloading starts only after verification.
        if asked.verified.is_some() || asked.is_offload_decided() {
            return Vec::new();
        }
        let mut budget_bytes = MAX_INLINE_DECODED_BYTES;
        let mut is_clean = |records: &[u8]| {
            records.len() <= MAX_INLINE_SEARCHED_BYTES
                && DECODERS.with_borrow_mut(|decoders| {
                    whole_batches(records)
                        .all(|batch| search(batch, &mut budget_bytes, decoders) == Search::Absent)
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
                        first_invalid: Some((record, why)),
                        ..
                    }),
                    Some((topic, _)),
                ) => Outcome::Undone(Arc::clone(topic), Undone::Forged(*record, *why)),
                (Ok(_), _) => continue,
                // A batch that is over a limit is refused with the more useful message about that limit.
                (Err(VerifyError::TooLarge), _) if is_final_refusal(&evaluated.outcome) => continue,
                (Err(VerifyError::TooLarge), _) => Outcome::Response(
                    INVALID_RECORD,
                    "sizegate: the batch is too large to be checked for the header x-claim-check: send smaller batches",
                ),
                (Err(VerifyError::Unavailable), _) => Outcome::Response(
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
                && (policy.offload.is_none() || !violation.limit.gate.is_mended_by_a_ticket())
        })
}
