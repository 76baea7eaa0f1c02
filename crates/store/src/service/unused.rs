//! Remembers the uploads that finished for a request that did not, so that its retry continues
//! where it stopped.
//!
//! A retry's ticket has the time of the original upload. Any later erasure therefore covers it,
//! as it would have covered the ticket of the first attempt.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, MutexGuard};
use sizegate_ticket::ObjectKey;

use crate::system;

/// The time for which an upload is reused: the longest default delivery timeout of any client
/// (librdkafka's).
const MAX_AGE: Duration = Duration::from_mins(5);

/// The maximum number of remembered uploads, which take about 3 MB.
const MAX_UPLOADS: usize = 16 * 1024;

/// The objects without a ticket, each with the time at which its upload began.
#[derive(Default)]
pub(super) struct UnusedUploads(Mutex<HashMap<ObjectKey, SystemTime>>);

impl UnusedUploads {
    pub(super) fn remember(&self, uploads: impl IntoIterator<Item = (ObjectKey, SystemTime)>) {
        let mut known = self.0.lock();
        if known.len() >= MAX_UPLOADS {
            known.retain(|_, started| is_recent(*started));
        }
        let room = MAX_UPLOADS.saturating_sub(known.len());
        known.extend(uploads.into_iter().take(room));
    }

    pub(super) fn contains(&self, place: &ObjectKey) -> bool {
        self.0
            .lock()
            .get(place)
            .is_some_and(|started| is_recent(*started))
    }

    /// Removes an object, and returns the time of its upload if that can still be used.
    pub(super) fn take(&self, place: &ObjectKey) -> Option<SystemTime> {
        let started = self.0.lock().remove(place);
        started.filter(|started| is_recent(*started))
    }
}

fn is_recent(started: SystemTime) -> bool {
    system::age_of(started).is_some_and(|age| age < MAX_AGE)
}

/// The finished uploads of one request. They are remembered when this is dropped, unless they were
/// cleared.
pub(super) struct Finished<'a> {
    unused: &'a UnusedUploads,
    uploads: Mutex<Vec<(ObjectKey, SystemTime)>>,
}

impl<'a> Finished<'a> {
    pub(super) fn new(unused: &'a UnusedUploads) -> Self {
        Self {
            unused,
            uploads: Mutex::default(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Vec<(ObjectKey, SystemTime)>> {
        self.uploads.lock()
    }
}

impl Drop for Finished<'_> {
    fn drop(&mut self) {
        let uploads = std::mem::take(&mut *self.lock());
        if !uploads.is_empty() {
            self.unused.remember(uploads);
        }
    }
}
