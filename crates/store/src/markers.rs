//! Reads and writes marker objects, which record in the store how the store has been used.
//!
//! * `CLUSTER/TOPIC/=topic` exists for each topic that has held a ticket. It keeps the topic's
//!   prefix visible after its objects have expired, and contains `{"since": MILLISECONDS}`, the
//!   time of the topic's first ticket in this store. An empty marker means that this time is
//!   unknown.
//! * `CLUSTER/=keys/ID.FINGERPRINT` is empty. Its modification time is when that key last signed a
//!   ticket.
//!
//! The reference store has markers of its own, which never expire.
//!
//! Earlier releases wrote no markers, so any object below a topic's prefix also shows that the
//! topic holds tickets.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sizegate_ticket::{FailureClass, Namespace, ObjectKey, UsedKey};

use crate::failure::Failure;
use crate::store::{PutOutcome, Reuse, Store};

/// Topic markers are written again at this age, well before the shortest lifecycle rule (one day)
/// expires them.
pub(crate) const TOPIC_RENEWAL: Duration = Duration::from_hours(6);
/// The marker of a key that is still signing is written again at this age.
pub(crate) const KEY_RENEWAL: Duration = Duration::from_hours(1);
/// A larger object is not a marker.
pub(crate) const MAX_MARKER_BYTES: u64 = 1024;

/// Converts a time to the unit that markers and tickets use.
pub(crate) fn unix_millis(at: SystemTime) -> u64 {
    let since_1970 = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
}

/// The content of a topic's marker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicMarker {
    /// The store has held the topic's objects since this Unix time in milliseconds; 0 if that is
    /// unknown.
    pub since: u64,
}

impl Store {
    /// Lists the topics that have a marker or objects.
    ///
    /// # Errors
    /// The store could not be listed.
    pub async fn ticket_topics(&self, namespace: &Namespace) -> Result<BTreeSet<String>, Failure> {
        let folders = self.folders(&namespace.root()).await?;
        let topics = folders.iter().filter_map(|name| Namespace::topic_of(name));
        Ok(topics.collect())
    }

    /// Lists the keys that have signed tickets.
    ///
    /// # Errors
    /// The store could not be listed.
    pub async fn used_keys(&self, namespace: &Namespace) -> Result<Vec<UsedKey>, Failure> {
        let prefix = namespace.key_markers();
        let mut keys = Vec::new();
        self.list(&prefix, |marker| {
            let name = marker.key.strip_prefix(&prefix);
            if let Some((id, fingerprint)) = name.and_then(|name| name.split_once('.')) {
                keys.push(UsedKey {
                    id: id.to_owned(),
                    fingerprint: fingerprint.to_owned(),
                    signed_at: marker.written,
                });
            }
        })
        .await?;
        Ok(keys)
    }

    /// Records that a key signs tickets.
    pub(crate) async fn write_key_marker(&self, marker: &ObjectKey) -> Result<PutOutcome, Failure> {
        self.put_unless(Reuse::SameSize, marker, &Bytes::new(), KEY_RENEWAL)
            .await
    }

    /// Reads a topic's marker.
    pub(crate) async fn read_topic_marker(
        &self,
        marker: &ObjectKey,
    ) -> Result<Option<TopicMarker>, Failure> {
        let Some(content) = self.get_small(marker, MAX_MARKER_BYTES).await? else {
            return Ok(None);
        };
        if content.trim_ascii().is_empty() {
            return Ok(Some(TopicMarker::default()));
        }
        serde_json::from_slice(&content).map(Some).map_err(|_| {
            let text = format!("{} is not a marker that sizegate wrote", marker.key());
            Failure::new(FailureClass::Config, "UnexpectedResponse", text)
        })
    }

    /// Writes a topic's marker, unless a recent one exists. Without `may_replace`, any existing one
    /// is kept.
    pub(crate) async fn write_topic_marker(
        &self,
        marker: &ObjectKey,
        content: TopicMarker,
        may_replace: bool,
    ) -> Result<PutOutcome, Failure> {
        let content = match content.since {
            0 => Vec::new(),
            _ => serde_json::to_vec(&content).unwrap_or_default(),
        };
        if may_replace {
            self.put_unless(Reuse::SameSize, marker, &content.into(), TOPIC_RENEWAL)
                .await
        } else {
            self.create(marker, &content.into()).await
        }
    }
}
