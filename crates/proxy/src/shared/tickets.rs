//! Answers the questions about tickets that need both the claim check and the cluster.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;

use sizegate_store::TicketTopics;
use sizegate_ticket::{OpenBatch, Verifier};

use super::Shared;
use crate::claims::{Verified, VerifyError, marked_batches};
use crate::cpu::{CpuShare, Role};

impl Shared {
    /// Returns whether a store shows, or has shown, that a topic holds tickets.
    pub fn holds_tickets(&self, topic: &str) -> bool {
        self.claims.as_ref().is_some_and(|claims| {
            let namespace = claims.namespace(&self.cluster);
            namespace.is_some_and(|namespace| {
                claims
                    .topics()
                    .any(|topics| topics.contains(&namespace, topic))
            })
        })
    }

    /// Records a topic in which a valid ticket was found.
    pub(crate) fn learn_ticket_topic(&self, topic: &str) {
        if let Some(claims) = &self.claims
            && let Some(namespace) = claims.namespace(&self.cluster)
        {
            claims.handle().ticket_topics().learn(&namespace, topic);
        }
    }

    /// Returns a number that changes whenever [`Shared::holds_tickets`] may give another answer.
    pub(crate) fn ticket_generation(&self) -> u64 {
        let claims = self.claims.as_ref();
        claims.map_or(0, |claims| {
            claims
                .topics()
                .map(TicketTopics::generation)
                .fold(0, u64::wrapping_add)
        })
    }

    /// Returns whether a topic could hold tickets at `now` without this process knowing. Call it
    /// before [`Shared::holds_tickets`].
    pub(crate) fn are_ticket_topics_in_doubt(&self, now: Instant) -> bool {
        let claims = self.claims.as_ref();
        claims.is_some_and(|claims| claims.topics().any(|topics| !topics.is_complete(now)))
    }

    /// Verifies the records with the ticket header in one partition's batches. Subtracts the bytes
    /// that it searches from `budget_bytes`.
    pub(crate) async fn verify_tickets(
        &self,
        cpu: &CpuShare,
        records: Bytes,
        topic: &Arc<str>,
        verifier: &Arc<Verifier>,
        budget_bytes: &mut u64,
        deadline: Instant,
    ) -> Result<Verified, VerifyError> {
        let claims = self.claims.as_ref().ok_or(VerifyError::Unavailable)?;
        let bytes = records.len() as u64;
        let budget = *budget_bytes;
        let searching = cpu.run(Role::Producer, bytes, move |scratch| {
            let mut budget = budget;
            (
                marked_batches(&records, &mut budget, scratch.decoders()),
                budget,
            )
        });
        let marked_batches;
        (marked_batches, *budget_bytes) = searching.await?;
        let mut verified = Verified::default();
        for (batch, decoded_bytes) in marked_batches? {
            if decoded_bytes > claims.max_opened_bytes() {
                return Err(VerifyError::TooLarge);
            }
            let namespace = claims.namespace(&self.cluster);
            let namespace = namespace.ok_or(VerifyError::Unavailable)?;
            let room = claims.reserve_offload_memory(decoded_bytes, deadline).await;
            let room = room.ok_or(VerifyError::Unavailable)?;
            let topic = Arc::clone(topic);
            let verifier = Arc::clone(verifier);
            let cpu = cpu.with(cpu.workspace.without_waiting());
            let checking = cpu.run(
                Role::Producer,
                decoded_bytes.max(batch.len() as u64),
                move |scratch| {
                    let _room = &room;
                    let mut verified = verified;
                    let opened = OpenBatch::open(&batch, u64::MAX, scratch.decoders());
                    // A batch that cannot be opened is delivered unchanged, so it cannot block
                    // consumers.
                    if let Ok(batch) = opened {
                        for (record, ticket) in
                            verifier.tickets(namespace.cluster(), &topic, &batch, 0)
                        {
                            verified.has_valid |= ticket.is_ok();
                            let invalid = ticket.err().map(|rejection| (record, rejection.why));
                            verified.first_invalid = verified.first_invalid.or(invalid);
                        }
                    }

                    verified
                },
            );
            verified = checking.await?;
        }
        Ok(verified)
    }
}
