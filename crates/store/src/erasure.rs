//! Erases objects, and tells an erased value from a lost one.
//!
//! An erasure leaves a marker with the content `{"through": MILLISECONDS}` in the object's own
//! store. The marker is younger than the object, so a lifecycle rule cannot expire it before the
//! object would have expired.
//!
//! Invariants:
//!
//! * The marker is written before the object is deleted, so an interrupted erasure never looks like
//!   a loss.
//! * An erased key is never written again: a later copy of the value gets another name.
//! * A marker covers only the tickets that were issued until the erasure ended, because release
//!   0.2.0 does write such keys.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use sizegate_ticket::{FailureClass, ObjectKey, Ticket};

use crate::failure::Failure;
use crate::markers::{MAX_MARKER_BYTES, unix_millis};
use crate::store::Store;
use crate::system;

/// The time for which an erasure continues after its last deletion. An upload may rely on another
/// upload's result only if that one began less than this long ago, so no ticket that is issued
/// after an erasure names the erased object.
pub(crate) const SETTLING_TIME: Duration = Duration::from_secs(1);

/// The maximum by which a ticket's time may move a marker into the future. That time is not signed.
const MAX_CLOCK_SKEW: Duration = Duration::from_mins(15);

/// The content of an erasure marker.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct ErasureMarker {
    /// The Unix time in milliseconds up to which the object's tickets are erased.
    through: u64,
}

/// The result of [`Store::erase`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ErasureOutcome {
    /// The object existed at its key.
    pub had_object: bool,
    /// The object had a copy in the trash.
    pub had_trash_copy: bool,
    /// The object exists again, because it was produced or restored during the erasure.
    pub is_written_again: bool,
}

impl Store {
    /// Records the erasure of an object, and deletes the object and its copy in the trash. It is
    /// safe to repeat, and also works for an object that is already lost.
    ///
    /// `newest_ticket_ms` is the time of the object's newest ticket. That ticket is covered even if
    /// the clock of the replica that issued it is ahead.
    ///
    /// # Errors
    /// The object or its copy may still exist.
    pub async fn erase(
        &self,
        key: &ObjectKey,
        newest_ticket_ms: Option<u64>,
    ) -> Result<ErasureOutcome, Failure> {
        let trash = key.in_trash();
        let had_object = self.head(key).await?.is_some();
        let had_trash_copy = self.head(&trash).await?.is_some();
        let latest = system::wall_time().checked_add(MAX_CLOCK_SKEW);
        let newest_ticket_ms = newest_ticket_ms.min(latest.map(unix_millis));
        let at_least_ms = newest_ticket_ms.max(self.erased_through(key).await?);
        let at_least_ms = self.mark_erased(key, at_least_ms.unwrap_or(0)).await?;
        // `claim gc` may be restoring the copy, so the key is deleted both before and after it.
        for key in [key, &trash, key] {
            self.delete(key).await?;
            self.delete_staging_files(key)?;
        }
        tokio::time::sleep(SETTLING_TIME).await;
        // Producers may have reused the object until it was deleted.
        self.mark_erased(key, at_least_ms).await?;
        Ok(ErasureOutcome {
            had_object,
            had_trash_copy,
            is_written_again: self.locate(key).await?.is_some(),
        })
    }

    /// Returns whether a ticket's object, which the caller has found missing, was erased.
    ///
    /// # Errors
    /// The marker could not be read.
    pub async fn is_erased(&self, ticket: &Ticket, key: &ObjectKey) -> Result<bool, Failure> {
        let through_ms = self.erased_through(key).await?;
        Ok(through_ms.is_some_and(|through_ms| ticket.at_ms.unwrap_or(0) <= through_ms))
    }

    /// Returns the Unix time in milliseconds up to which an object's tickets are erased, if it was
    /// ever erased.
    ///
    /// # Errors
    /// The marker could not be read.
    pub async fn erased_through(&self, key: &ObjectKey) -> Result<Option<u64>, Failure> {
        let marker = key.erasure_marker();
        let Some(content) = self.get_small(&marker, MAX_MARKER_BYTES).await? else {
            return Ok(None);
        };
        let parsed = serde_json::from_slice(&content).map_err(|_| {
            let text = format!("{} is not a marker that sizegate wrote", marker.key());
            Failure::new(FailureClass::Config, "UnexpectedResponse", text)
        });
        parsed.map(|ErasureMarker { through }| Some(through))
    }

    /// Deletes what interrupted writes of an object have left in a directory: files named `KEY#N`,
    /// which listings hide.
    fn delete_staging_files(&self, key: &ObjectKey) -> Result<(), Failure> {
        let (Some(directory), Some((folder, name))) = (&self.directory, key.key().rsplit_once('/'))
        else {
            return Ok(());
        };
        let prefix = format!("{name}#");
        let files = std::fs::read_dir(directory.join(folder))
            .into_iter()
            .flatten()
            .flatten();
        let mut staged =
            files.filter(|file| file.file_name().to_string_lossy().starts_with(&prefix));
        let deleted = staged.try_for_each(|file| std::fs::remove_file(file.path()));
        deleted.map_err(|error| Failure::new(FailureClass::Config, "StoreError", error))
    }

    /// Writes the marker with the current time or `at_least_ms`, whichever is later, and returns
    /// that time.
    async fn mark_erased(&self, key: &ObjectKey, at_least_ms: u64) -> Result<u64, Failure> {
        let through = unix_millis(system::wall_time()).max(at_least_ms);
        let content = serde_json::to_vec(&ErasureMarker { through }).unwrap_or_default();
        self.replace(&key.erasure_marker(), &content.into()).await?;
        Ok(through)
    }
}
