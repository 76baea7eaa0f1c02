//! Estimates a batch after offloading, which replaces a value with a ticket and adds one header.
//!
//! The records of the batch are identical, and as few as possible are offloaded: all of them if a
//! single record is too large, otherwise just enough for the batch to fit.

use std::sync::Arc;

use sizegate_ticket::{Issuer, Namespace, ObjectForm, StoreKind, TICKET_HEADER, ticket_bytes};

use super::case::Case;
use super::record::smallest;
use super::{EstimatedRecord, Question};

/// A placeholder cluster id. Cluster ids are UUIDs in base64, so they all have this length.
const PLACEHOLDER_CLUSTER_ID: &str = "0123456789012345678901";

/// Returns the number of offloaded values and the resulting batch, or `None` if a ticket would not
/// shorten the record.
pub(super) fn estimate(
    case: &Case<'_>,
    record: &EstimatedRecord,
) -> Option<(u32, EstimatedRecord)> {
    let tickets =
        with_tickets(case, record).filter(|tickets| tickets.record_bytes < record.record_bytes)?;
    let limits = case
        .policy
        .offload_limits(&record.facts(), case.own, case.tightest);
    let fits = |bytes: u64, limit: Option<u64>| limit.is_none_or(|limit| bytes <= limit);
    let may_stay = fits(
        record.value_bytes?,
        case.policy.inside_before_offload().value_bytes,
    ) && fits(record.record_bytes, limits.record_bytes)
        && fits(record.estimate_bytes, limits.estimate_bytes);
    let records = u64::from(record.records);
    let mixed = |count: u64| {
        let mix = |size: fn(&EstimatedRecord) -> u64| {
            let kept = size(record).saturating_mul(records.saturating_sub(count));
            kept.saturating_add(size(&tickets).saturating_mul(count))
                .div_ceil(records)
        };
        EstimatedRecord {
            uncompressed_bytes: mix(|record| record.uncompressed_bytes),
            batch_bytes: mix(|record| record.batch_bytes),
            request_bytes: mix(|record| record.request_bytes),
            min_request_bytes: mix(|record| record.min_request_bytes),
            headers_bytes: tickets.headers_bytes,
            ..if count < records { *record } else { tickets }
        }
    };
    let count = smallest(records, |count| {
        let batch = mixed(count);
        may_stay
            && fits(batch.batch_bytes, limits.batch_bytes)
            && fits(batch.uncompressed_bytes, limits.uncompressed_bytes)
    });
    Some((u32::try_from(count).ok()?, mixed(count)))
}

/// Returns the batch with every value replaced by a ticket.
fn with_tickets(case: &Case<'_>, record: &EstimatedRecord) -> Option<EstimatedRecord> {
    let offload = case.policy.offload.as_ref()?;
    let claim = case.facts.config.claim_check.as_ref()?;
    let store = match offload.store {
        StoreKind::Age => claim.store.to_string(),
        StoreKind::Reference => claim.reference_store.as_ref()?.uri.to_string(),
    };
    let issuer = Issuer {
        topic: case.question.topic.as_str().into(),
        namespace: Arc::new(Namespace::new(&store, PLACEHOLDER_CLUSTER_ID)),
        keys: Arc::clone(&offload.claims.keys),
        layout: offload.claims.layout,
    };
    let form = if record.is_compressed {
        ObjectForm::Zstd
    } else {
        ObjectForm::Plain
    };
    let (ticket, mark) = ticket_bytes(&issuer, form, record.value_bytes?);
    let header_bytes = mark.saturating_add(TICKET_HEADER.len() as u64);
    let tickets = EstimatedRecord::of(&Question {
        value_bytes: Some(ticket),
        headers: Some(record.headers.saturating_add(1)),
        headers_bytes: Some(record.headers_bytes.saturating_add(header_bytes)),
        // The compressed size is unknown, but tickets hardly compress.
        compressed_bytes: None,
        ..case.question.clone()
    });
    Some(EstimatedRecord {
        codec: record.codec,
        is_compressed: record.is_compressed,
        ..tickets
    })
}
