//! Verifies the produced records that have the ticket header.

use sizegate_ticket::MAX_SEARCHED_BYTES;

use crate::cpu::CpuShare;
use crate::produce::deadline::deadline;
use crate::produce::state::{PendingProduce, ToVerify, Verifications};
use crate::shared::Shared;

/// Verifies the records with the ticket header in these batches.
pub(crate) async fn verify(
    shared: &Shared,
    cpu: &CpuShare,
    pending: &mut PendingProduce,
    batches: Vec<ToVerify>,
) {
    let deadline = deadline(0);
    let mut budget_bytes = MAX_SEARCHED_BYTES;
    let mut verifications = Verifications::new();
    for batch in batches {
        let (Some(_), Some(tickets)) = (&shared.claims, &batch.topic.policy.tickets) else {
            continue;
        };
        let records = pending.frame.slice(batch.records);
        let verifying = shared.verify_tickets(
            cpu,
            records,
            &batch.topic.name,
            &tickets.claims.verifier,
            &mut budget_bytes,
            deadline,
        );
        verifications.insert(batch.partition_entry, verifying.await);
    }
    pending.progress.verified = Some(Box::new(verifications));
}
