//! Protects acquired records that their consumer will not receive, so that the broker does not
//! archive them unnoticed.
//!
//! The broker offers such records again as soon as their lock ends. Their partition is therefore
//! paused for the group until they can be delivered. Other replicas, and this one after a restart,
//! do not know of the pause and may use up further deliveries, so tickets that were delivered
//! repeatedly are also copied to the fallback topic.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sizegate_cluster::Position;
use sizegate_protocol::wire::share_fetch::SharePartition;
use sizegate_store::ValuePin;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::claims::Pause;
use crate::cpu::CpuShare;
use crate::fetch::redeem::{Acquired, Codecs, Job, check_acquired};
use crate::shared::Shared;

/// The delay between two checks of the records.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which the broker is asked whether the records were deleted.
const DELETION_INTERVAL: Duration = Duration::from_secs(5);

/// Holds `pause` until the records can be delivered or are deleted, or until the group has left.
/// Shutdown waits for `token`, which is held until any copies have been started. Returns the pins
/// of the values that can be delivered.
pub(super) async fn protect(
    shared: Arc<Shared>,
    partition: SharePartition,
    pause: Arc<Pause>,
    mut acquired: Acquired,
    mut token: Option<TaskTrackerToken>,
) -> Option<Vec<ValuePin>> {
    let claims = shared.claims.as_ref()?;
    // The copy releases the rest of the response.
    acquired.records = Bytes::copy_from_slice(&acquired.records);
    let _kept = shared.share_pauses.keep(acquired.records.len());
    let cpu = CpuShare::new(&shared.cpu);
    let resolved = async {
        loop {
            let candidate = acquired.candidate(0, partition, Some(pause.topic()), claims);
            let pins = check_acquired(Job {
                node_id: None,
                shared: Arc::clone(&shared),
                cpu: cpu.clone(),
                max_bytes: i32::MAX,
                codecs: Codecs::All,
                candidates: candidate.into_iter().collect(),
                with_records: vec![0],
                ordinary: Vec::new(),
                absence: Duration::ZERO,
                max_delay: Duration::MAX,
                rules: None,
            })
            .await;
            if pins.is_some() || pause.is_over() {
                return pins;
            }
            token.take();
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    let first_offset = acquired
        .offsets
        .ranges()
        .first()
        .map_or(0, |range| range.first_offset);
    let deleted = async {
        loop {
            tokio::time::sleep(DELETION_INTERVAL).await;
            if let Ok(mut reader) = shared.cluster.reader(&pause.topic().name).await
                && reader
                    .offset(partition.1, Position::Start)
                    .await
                    .is_ok_and(|start| start > first_offset)
            {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        pins = resolved => pins,
        () = deleted => None,
    }
}
