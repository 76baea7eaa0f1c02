//! Protects acquired records that their consumer will not receive, so that the broker does not archive them unnoticed.
//!
//! The broker offers such records again as soon as their lock ends. Their partition is therefore paused for the group
//! until they can be delivered. Other replicas, and this one after a restart, do not know of the pause and may use up
//! further deliveries, so tickets that were delivered repeatedly are also copied to the fallback topic.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sizegate_cluster::NewRecord;
use sizegate_protocol::backoff::Backoff;
use sizegate_ticket::FailureClass;

use crate::claims::ClaimTopic;
use crate::cpu::CpuShare;
use crate::fetch::redeem::{Acquired, Codecs, Job, check_acquired};
use crate::shared::{Pause, PauseKey, Shared};

/// The delay between two checks of the records.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A pause ends when its group has not requested the partition for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// The approximate size of a copy.
const COPY_BYTES: usize = 1024;
/// The producer's buffer for one partition's copies.
const BUFFER_BYTES: u32 = 16 * 1024 * 1024;
/// The delays between attempts to write the copies.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(15);
/// The time after which a copy that cannot be written is dropped.
const COPY_TIMEOUT: Duration = Duration::from_secs(3600);

/// Holds `pause` until the records can be delivered, or until the group has left.
pub(super) async fn protect(
    shared: Arc<Shared>,
    (_, partition): PauseKey,
    pause: Arc<Pause>,
    mut acquired: Acquired,
) {
    let Some(claims) = &shared.claims else {
        return;
    };
    // The copy releases the rest of the response.
    acquired.records = Bytes::copy_from_slice(&acquired.records);
    let _kept = shared.share_pauses.keep(acquired.records.len());
    let (mut copied, cpu) = (BTreeSet::new(), CpuShare::new(&shared.cpu));
    loop {
        let (topic, idle_time) = pause.latest();
        let candidate = acquired.candidate(0, (partition, Some(Arc::clone(&topic))), claims);
        let prospect = check_acquired(Job {
            shared: Arc::clone(&shared),
            cpu: cpu.clone(),
            max_bytes: i32::MAX,
            codecs: Codecs::All,
            candidates: candidate.into_iter().collect(),
            with_records: vec![0],
            ordinary: Vec::new(),
            rules: None,
        });
        let mut prospect = prospect.await;
        (prospect.at_risk).retain(|(offset, _)| copied.insert(*offset));
        if !prospect.at_risk.is_empty() {
            tokio::spawn(copy(
                Arc::clone(&shared),
                topic,
                partition.1,
                prospect.at_risk,
            ));
        }
        if prospect.is_deliverable || idle_time >= IDLE_TIMEOUT {
            return;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Writes records to the fallback topic. Unlike a lost value, a copy does not make other consumers skip the record.
async fn copy(
    shared: Arc<Shared>,
    topic: Arc<ClaimTopic>,
    partition: i32,
    mut records: Vec<(i64, NewRecord)>,
) {
    let _kept = (shared.share_pauses).keep(records.len().saturating_mul(COPY_BYTES));
    let (name, count) = (&*topic.name, records.len());
    let offset = records.first().map_or(-1, |(offset, _)| *offset);
    let producer = shared.cluster.producer(BUFFER_BYTES);
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    let (started, mut is_logged) = (std::time::Instant::now(), false);
    while started.elapsed() < COPY_TIMEOUT {
        let writes = records
            .iter()
            .map(|(_, record)| producer.write(record.clone()));
        let mut results = futures_util::future::join_all(writes).await.into_iter();
        let mut last_error = None;
        records.retain(|_| match results.next() {
            Some(Ok(_)) => {
                topic
                    .counts()
                    .count_fallback(FailureClass::Transient.label());
                false
            }
            failed => {
                topic.counts().fallback_failures.inc();
                last_error = failed.and_then(Result::err);
                true
            }
        });
        let Some(error) = last_error else {
            tracing::warn!(target: "sizegate::redeem", topic = name, partition, offset, "a share group acquired {count} of the partition's tickets repeatedly without receiving their values, and the broker \
             may archive them: they were copied to the fallback topic");
            return;
        };
        if !std::mem::replace(&mut is_logged, true) {
            tracing::error!(target: "sizegate::redeem", topic = name, partition, offset, "a share group acquired {count} of the partition's tickets repeatedly without receiving their values, and they \
             cannot be copied to the fallback topic yet: {error}");
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}
