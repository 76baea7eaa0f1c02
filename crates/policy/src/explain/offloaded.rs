//! Estimates a batch after offloading, which replaces a value with a ticket and adds one header.
//!
//! The records of the batch are identical, and as few as possible are offloaded: all of them if a single record is too
//! large, otherwise just enough for the batch to fit.

use std::sync::Arc;

use sizegate_protocol::vocabulary::{Action, Gate};
use sizegate_ticket::{Issuer, Namespace, ObjectForm, StoreKind, TICKET_HEADER, ticket_bytes};

use super::limits::GateLimit;
use super::{EstimatedRecord, ExplainInputs, Question};
use crate::TopicPolicy;

/// A placeholder cluster id. Cluster ids are UUIDs in base64, so they all have this length.
const PLACEHOLDER_CLUSTER_ID: &str = "0123456789012345678901";

/// A batch after offloading.
pub(super) struct OffloadedBatch {
    /// The question, restated for the offloaded batch.
    pub question: Question,
    pub record: EstimatedRecord,
    /// The number of records whose values are offloaded.
    pub offloaded: u32,
}

/// Estimates the batch after offloading. Returns `None` if nothing is offloaded.
pub(super) fn estimate(
    question: &Question,
    facts: &ExplainInputs<'_>,
    policy: &TopicPolicy,
    limits: &[GateLimit],
    record: &EstimatedRecord,
) -> Option<OffloadedBatch> {
    if obstacle(facts, policy, record).is_some() {
        return None;
    }
    let with_ticket = question_with_tickets(question, facts, policy, limits, record)?;
    let ticket = EstimatedRecord::of(&with_ticket);
    let above_bytes = policy.offload.as_ref()?.above_bytes;
    let over = limits.iter().filter(|limit| {
        let size = record.size_at(limit.gate);
        limit.gate.is_reduced_by_offloading()
            && limit.limit_bytes.is_some_and(|max_bytes| size > max_bytes)
    });
    let is_batch_gate = |gate: Gate| matches!(gate, Gate::Batch | Gate::Uncompressed);
    let needs_all = record.value_bytes.is_some_and(|bytes| bytes > above_bytes)
        // The compressed size of a partly offloaded batch cannot be predicted.
        || record.is_compressed
        || over.clone().any(|limit| !is_batch_gate(limit.gate));
    let max_bytes = over.filter_map(|limit| limit.limit_bytes).min();
    let partial = max_bytes
        .filter(|_| !needs_all)
        .and_then(|max_bytes| record.offload_to_fit(&ticket, max_bytes));
    Some(match partial {
        Some((offloaded, mixed)) if offloaded < record.records => OffloadedBatch {
            question: question.clone(),
            record: mixed,
            offloaded,
        },
        _ => OffloadedBatch {
            question: with_ticket,
            record: ticket,
            offloaded: record.records,
        },
    })
}

/// Returns the reason why an offloading rule cannot open the batch.
pub(super) fn obstacle(
    facts: &ExplainInputs<'_>,
    policy: &TopicPolicy,
    record: &EstimatedRecord,
) -> Option<String> {
    policy.offload.as_ref().filter(|_| record.is_compressed)?;
    let max_bytes = facts.config.memory_plan().budget_bytes / 4;
    (record.size_at(Gate::Uncompressed) > max_bytes).then(|| crate::too_large_to_offload(max_bytes))
}

/// Restates the question with every value replaced by a ticket. Returns `None` if nothing is offloaded.
fn question_with_tickets(
    question: &Question,
    facts: &ExplainInputs<'_>,
    policy: &TopicPolicy,
    limits: &[GateLimit],
    record: &EstimatedRecord,
) -> Option<Question> {
    let offload = policy
        .offload
        .as_ref()
        .filter(|_| policy.action == Action::Offload)?;
    let value_bytes = record.value_bytes?;
    let is_over = |limit: &GateLimit| {
        let size = record.size_at(limit.gate);
        limit.gate.is_reduced_by_offloading()
            && limit.limit_bytes.is_some_and(|max_bytes| size > max_bytes)
    };
    if value_bytes <= offload.above_bytes && !limits.iter().any(is_over) {
        return None;
    }
    let claim = facts.config.claim_check.as_ref()?;
    let store = match offload.store {
        StoreKind::Age => claim.store.to_string(),
        StoreKind::Reference => claim.reference_store.as_ref()?.uri.to_string(),
    };
    let issuer = Issuer {
        topic: question.topic.as_str().into(),
        namespace: Arc::new(Namespace::new(&store, PLACEHOLDER_CLUSTER_ID)),
        keys: Arc::clone(&offload.claims.keys),
        layout: offload.claims.layout,
    };
    let form = if record.is_compressed {
        ObjectForm::Zstd
    } else {
        ObjectForm::Plain
    };
    let (ticket, mark) = ticket_bytes(&issuer, form, value_bytes);
    (ticket < value_bytes).then(|| Question {
        value_bytes: Some(ticket),
        headers: Some(record.headers.saturating_add(1)),
        headers_bytes: Some(
            record
                .headers_bytes
                .saturating_add(TICKET_HEADER.len() as u64)
                .saturating_add(mark),
        ),
        // The compressed size is unknown, but tickets hardly compress.
        compressed_bytes: None,
        ..question.clone()
    })
}
