//! Copies tickets that the broker may archive for a share group. Unlike a lost value's record, a
//! copy does not make other consumers skip the original.

use std::sync::{Arc, Once};
use std::time::Duration;

use futures_util::future::join_all;
use sizegate_cluster::NewRecord;
use sizegate_ticket::FailureClass;
use tokio::time::Instant;

use super::{FallbackWriter, MAX_REMEMBERED_RECORDS, RecordId, retry};
use crate::claims::{ClaimTopic, SharePauses};

/// The approximate size of a copy.
const COPY_BYTES: usize = 1024;
/// The time after which a copy that cannot be written is dropped.
const COPY_TIMEOUT: Duration = Duration::from_hours(1);

impl FallbackWriter {
    /// Starts to copy those of a partition's records that this process has not copied yet.
    pub(crate) fn copy(
        self: &Arc<Self>,
        topic: &Arc<ClaimTopic>,
        mut records: Vec<(RecordId, NewRecord)>,
        pauses: &SharePauses,
    ) {
        let copied = &mut self.state.lock().copied;
        if copied.len() > MAX_REMEMBERED_RECORDS {
            copied.clear();
        }
        records.retain(|(id, _)| copied.insert(id.clone()));
        let Some(&(
            RecordId {
                partition, offset, ..
            },
            _,
        )) = records.first()
        else {
            return;
        };
        let kept = pauses.keep(records.len().saturating_mul(COPY_BYTES));
        let writer = Arc::clone(self);
        let topic = Arc::clone(topic);
        let started = Instant::now();
        let producer = self.producer.for_current_cluster();
        self.background.spawn(self.protecting.track_future(async move {
            let _kept = kept;
            let name = &*topic.name;
            let count = records.len();
            let first_error = Once::new();
            let log = |error: String| first_error.call_once(|| {
                tracing::error!(
                    target: "sizegate::redeem",
                    topic = name,
                    partition,
                    offset,
                    "a share group acquired {count} of the partition's tickets repeatedly without receiving their \
                     values, and they cannot be copied to the fallback topic yet: {error}"
                );
            });
            let counts = topic.counts();
            let class = FailureClass::Transient;
            let is_abandoned = || started.elapsed() >= COPY_TIMEOUT;
            let writes = records.iter().map(|(_, record)| retry(&producer, record, counts, class, log, is_abandoned));
            if join_all(writes).await.contains(&false) {
                writer.state.lock().copied.clear();
                return;
            }
            tracing::warn!(
                target: "sizegate::redeem",
                topic = name,
                partition,
                offset,
                "a share group acquired {count} of the partition's tickets repeatedly without receiving their values, \
                 and the broker may archive them: they were copied to the fallback topic"
            );
        }));
    }
}
