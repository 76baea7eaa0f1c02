//! Describes the failures of the object store and of side topics, each with its next step.

use std::time::{Duration, SystemTime};

use sizegate_config::Config;
use sizegate_protocol::vocabulary::StoreOperation;
use sizegate_proxy::Shared;
use sizegate_telemetry::Destination;

use crate::admin::{FailureKind, FailureView};

/// Lists the failed batches, and then the store's failing operations.
pub(super) fn failures(shared: &Shared, config: &Config) -> Vec<FailureView> {
    let arguments = shared.commands.sizegate_arguments();
    // The requests to both stores are counted together.
    let stores = config.claim_check.iter().flat_map(|claim| {
        let reference = claim.reference_store.as_ref().map(|store| &store.uri);
        [Some(&claim.store), reference]
            .into_iter()
            .flatten()
            .map(ToString::to_string)
    });
    let store = FailureView {
        kind: FailureKind::Store,
        name: Vec::from_iter(stores).join(" or "),
        cause: String::new(),
        advice: format!(
            "Run `sizegate claim doctor{arguments}`, which tests the store and names the cure."
        ),
        is_failing: true,
        is_write: true,
        topic: None,
        client_id: None,
        batches: 0,
        last_at: SystemTime::now(),
    };
    let policy = shared.policy.load();
    let batches = shared.failed_writes.list().into_iter().filter_map(|write| {
        let place = match &write.destination {
            Destination::Store => store.clone(),
            // A reload has removed the side topic, so no write will ever end its failure.
            Destination::SideTopic(name) if !policy.is_own_topic(name) => return None,
            Destination::SideTopic(name) => FailureView {
                kind: FailureKind::SideTopic,
                name: name.to_string(),
                advice: format!(
                    "Check that the side topic's partitions have a leader and enough in-sync replicas, and run \
                     `sizegate check --cluster{arguments}`."
                ),
                ..store.clone()
            },
        };
        Some(FailureView {
            cause: write.cause,
            is_failing: write.is_failing,
            topic: Some(write.topic.to_string()),
            client_id: Some(write.client_id),
            batches: write.batches,
            last_at: write.last_at,
            ..place
        })
    });
    let operations = shared
        .metrics
        .claims()
        .store_views()
        .into_iter()
        .filter_map(|view| {
            Some(FailureView {
                cause: format!(
                    "{} requests fail with a {} error",
                    view.operation, view.failing?
                ),
                is_write: view.operation == StoreOperation::Put.label(),
                last_at: store
                    .last_at
                    .checked_sub(Duration::from_secs(view.failed_age_seconds?))?,
                ..store.clone()
            })
        });
    batches.chain(operations).collect()
}
