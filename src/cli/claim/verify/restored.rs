//! Finds erased values whose objects exist again, as they do after a backup is restored. Consumers
//! receive such a value, because the proxy reads an erasure marker only if the object is missing.
//!
//! Invariant: an object that a ticket from after its erasure uses is not reported, because erasing
//! it would delete a live value. Release 0.2.0 could write an erased key again.

use std::collections::{BTreeSet, HashMap, HashSet};

use sizegate_cluster::{Cluster, ReadError};
use sizegate_protocol::count::Count as _;
use sizegate_store::Failure;
use sizegate_ticket::{ObjectKey, StoreKind, VerifiedTicket};
use tokio::sync::Mutex;

use super::{MAX_KEPT, TicketCheck};
use crate::cli::claim::ClaimContext;
use crate::cli::claim::progress::ProgressLine;
use crate::cli::claim::topic_scan::scan_topics;

/// An object that exists although it was erased.
#[derive(Debug, Default)]
pub(super) struct RestoredObject {
    /// The Unix time in milliseconds up to which its tickets are erased.
    erased_through_ms: u64,
    pub tickets: u64,
    /// The bytes that were read for these tickets.
    pub bytes: u64,
    /// The partitions and offsets of the first tickets.
    pub records: Vec<(i32, i64)>,
}

/// The keys of the erasure markers in each folder that has been listed. Each cluster that issues
/// tickets has a folder.
#[derive(Debug, Default)]
pub(super) struct Markers(Mutex<HashMap<(StoreKind, String), HashSet<String>>>);

impl Markers {
    /// Returns the time of an object's erasure. The marker is read only if its folder's listing
    /// contains it.
    pub(super) async fn erased_through(
        &self,
        context: &ClaimContext<'_>,
        verified: &VerifiedTicket,
    ) -> Result<Option<u64>, Failure> {
        let store = context.store_of(verified)?;
        let location = &verified.location;
        let marker = location.key.erasure_marker();
        let (folder, _) = marker.key().rsplit_once('/').unwrap_or_default();
        let place = (location.store, folder.to_owned());
        let mut folders = self.0.lock().await;
        let is_listed = folders.contains_key(&place);
        let markers = folders.entry(place).or_default();
        if !is_listed {
            let listing = store.list(folder, |marker| markers.extend([marker.key]));
            listing.await?;
        }
        if !markers.contains(marker.key()) {
            return Ok(None);
        }
        drop(folders);
        store.erased_through(&location.key).await
    }
}

/// The search for restored objects among the intact tickets of one topic.
#[derive(Debug, Default)]
pub(super) struct Restored {
    pub objects: HashMap<(StoreKind, ObjectKey), RestoredObject>,
    /// The topics of this cluster for which those objects were written.
    origins: BTreeSet<String>,
    /// The first reason why markers could not be read.
    pub failure: Option<Failure>,
}

impl Restored {
    /// Records a ticket whose object is intact, if an erasure covers the ticket.
    pub(super) fn note(&mut self, cluster_id: &str, check: &TicketCheck, read_bytes: u64) {
        let VerifiedTicket { ticket, location } = &check.verified;
        let erased_through_ms = match &check.erased_through_ms {
            Ok(Some(through_ms)) if ticket.at_ms.unwrap_or(0) <= *through_ms => *through_ms,
            Ok(_) => return,
            Err(failure) => {
                self.failure.get_or_insert_with(|| failure.clone());
                return;
            }
        };
        if location.origin.cluster == cluster_id {
            self.origins.insert(location.origin.topic.clone());
        }
        let key = (location.store, location.key.clone());
        let object = self.objects.entry(key).or_default();
        object.erased_through_ms = erased_through_ms;
        object.tickets.increment();
        object.bytes.increase_by(read_bytes);
        if object.records.len() < MAX_KEPT {
            object.records.push((check.partition, check.offset));
        }
    }

    /// Forgets the objects that a later ticket uses, in `topic` or in the topics for which they
    /// were written.
    pub(super) async fn forget_reused(
        &mut self,
        context: &ClaimContext<'_>,
        cluster: &Cluster,
        cluster_id: &str,
        topic: &str,
    ) -> Result<(), ReadError> {
        if self.objects.is_empty() {
            return Ok(());
        }
        self.origins.insert(topic.to_owned());
        let mut progress = ProgressLine::new();
        let topics = self.origins.iter().map(String::as_str);
        let scans = scan_topics(cluster, cluster_id, topics, &mut progress, |record| {
            let verdict = context.verify(cluster_id, record.topic, record.batch, record.parts);
            let Some(Ok(VerifiedTicket { ticket, location })) = verdict else {
                return;
            };
            let key = (location.store, location.key);
            let object = self.objects.get(&key);
            if let Some(object) = object
                && ticket
                    .at_ms
                    .is_some_and(|at_ms| at_ms > object.erased_through_ms)
            {
                self.objects.remove(&key);
            }
        });
        for (_, scan) in scans.await {
            match scan {
                Ok(_) | Err(ReadError::NoTopic(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
