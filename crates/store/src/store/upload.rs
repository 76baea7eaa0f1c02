//! Writes objects, and avoids sending one that the store already has.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt, PutMode, PutOptions, PutPayload};
use sizegate_ticket::{FailureClass, ObjectKey};

use super::{PutOutcome, Store};
use crate::failure::{ErrorDetails, Failure};
use crate::system;

/// For larger objects, a HEAD request costs little compared with a needless upload.
const MAX_BLIND_PUT_BYTES: usize = 1024 * 1024;
/// Linux buffers up to this many bytes of an upload (`net.ipv4.tcp_wmem`); their progress cannot be
/// observed.
const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;

/// The condition under which an existing, recent object is used as it is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reuse {
    /// It was read back, and has the same bytes. Writing a value every time would pile up versions,
    /// and needs the permission to delete on GCS.
    SameBytes,
    /// It has the same size.
    SameSize,
    /// It has the same size, and is expected to exist.
    JustRead,
}

/// One object to be written, across all attempts.
struct PendingPut<'a> {
    path: Path,
    object: &'a Bytes,
    renew_after: Duration,
    reuse: Reuse,
    /// Whether to check for the object before sending it.
    checks_first: AtomicBool,
}

impl PendingPut<'_> {
    /// Returns whether an existing object is recent and has the right size. A store whose clock is
    /// ahead has just written it.
    fn may_reuse(&self, existing: &ObjectMeta) -> bool {
        let written: SystemTime = existing.last_modified.into();
        existing.size == self.object.len() as u64
            && system::age_of(written).unwrap_or_default() <= self.renew_after
    }
}

/// Returns a read's result, or `None` after an error that a retry cannot fix.
fn unless_transient<T>(read: Result<T, object_store::Error>) -> Result<Option<T>, Failure> {
    match read.map_err(|error| Failure::of(&error)) {
        Err(failure) if failure.class == FailureClass::Transient => Err(failure),
        read => Ok(read.ok()),
    }
}

impl Store {
    /// Ensures that the object exists. An existing one is written again if it is older than
    /// `renew_after` or has other bytes. A ticket may be forwarded only after this has succeeded.
    ///
    /// # Errors
    /// The object may or may not exist.
    pub async fn put(
        &self,
        key: &ObjectKey,
        object: &Bytes,
        renew_after: Duration,
    ) -> Result<PutOutcome, Failure> {
        self.put_unless(Reuse::SameBytes, key, object, renew_after)
            .await
    }

    /// Like [`Store::put`], for an object that has just been read intact. It is uploaded only if it
    /// is old, or no longer exists.
    ///
    /// # Errors
    /// The object may be older than `renew_after`.
    pub async fn keep_recent(
        &self,
        key: &ObjectKey,
        object: &Bytes,
        renew_after: Duration,
    ) -> Result<PutOutcome, Failure> {
        self.put_unless(Reuse::JustRead, key, object, renew_after)
            .await
    }

    /// Writes an object unless one exists that meets `reuse` and is not older than `renew_after`.
    pub(crate) async fn put_unless(
        &self,
        reuse: Reuse,
        key: &ObjectKey,
        object: &Bytes,
        renew_after: Duration,
    ) -> Result<PutOutcome, Failure> {
        let put = PendingPut {
            path: self.path(key.key()),
            object,
            renew_after,
            reuse,
            checks_first: AtomicBool::new(
                reuse == Reuse::JustRead || object.len() > MAX_BLIND_PUT_BYTES,
            ),
        };
        let unobserved_bytes = if self.is_local() {
            object.len()
        } else {
            object.len().min(SOCKET_BUFFER_BYTES)
        };
        self.run(unobserved_bytes, || self.put_once(&put)).await
    }

    /// Writes an object, whether or not it exists.
    pub(crate) async fn replace(&self, key: &ObjectKey, object: &Bytes) -> Result<(), Failure> {
        let path = self.path(key.key());
        let write = || async {
            let written = self.write(&path, object, PutMode::Overwrite).await;
            written.map_err(|error| Failure::of(&error))
        };
        self.run(object.len(), write).await
    }

    /// Writes an object only if the store confirms that it does not exist.
    pub(crate) async fn create(
        &self,
        key: &ObjectKey,
        object: &Bytes,
    ) -> Result<PutOutcome, Failure> {
        let path = self.path(key.key());
        let write = || async {
            match self.write(&path, object, PutMode::Create).await {
                Ok(()) => Ok(PutOutcome::Created),
                Err(error) => match Failure::of(&error) {
                    failure if failure.is_already_stored(&error) => Ok(PutOutcome::There),
                    failure => Err(failure),
                },
            }
        };
        self.run(object.len(), write).await
    }

    async fn put_once(&self, put: &PendingPut<'_>) -> Result<PutOutcome, Failure> {
        let backend = self.backend.load_full();
        let is_conditional = !backend.lacks_conditional_put.load(Relaxed);
        if (put.checks_first.load(Relaxed) || !is_conditional)
            && let Some(existing) = self.find_existing(&put.path).await?
        {
            return self.renew(put, &existing).await;
        }
        if !is_conditional {
            return self.overwrite(put).await.map(|()| PutOutcome::Created);
        }
        let Err(error) = self.write(&put.path, put.object, PutMode::Create).await else {
            return Ok(PutOutcome::Created);
        };
        let failure = Failure::of(&error);
        let details = ErrorDetails::of(&error);
        let is_unsupported = details.is_not_implemented(&error);
        if !is_unsupported && !failure.is_already_stored(&error) {
            // MinIO answers a conditional write of an existing object by closing the connection
            // mid-request.
            put.checks_first
                .fetch_or(details.is_connection_lost(), Relaxed);
            return Err(failure);
        }
        put.checks_first.store(true, Relaxed);
        // The object may be about to be deleted, so "already exists" counts only once the object
        // has been seen.
        if let Some(existing) = self.find_existing(&put.path).await? {
            return self.renew(put, &existing).await;
        }
        self.overwrite(put).await?;
        backend
            .lacks_conditional_put
            .fetch_or(is_unsupported, Relaxed);
        Ok(PutOutcome::Created)
    }

    /// Returns `None` unless the object is known to exist. Writing it is harmless in every other
    /// case, including the 403 that S3 returns for a missing key to credentials that may not list.
    async fn find_existing(&self, path: &Path) -> Result<Option<ObjectMeta>, Failure> {
        unless_transient(self.client().head(path).await)
    }

    /// Compares an existing object with the new one, piece by piece.
    async fn has_same_bytes(&self, put: &PendingPut<'_>) -> Result<bool, object_store::Error> {
        let mut pieces = self.client().get(&put.path).await?.into_stream();
        let mut rest: &[u8] = put.object;
        while let Some(piece) = pieces.try_next().await? {
            let Some(after) = rest.strip_prefix(&*piece) else {
                return Ok(false);
            };
            rest = after;
        }
        Ok(rest.is_empty())
    }

    async fn renew(
        &self,
        put: &PendingPut<'_>,
        existing: &ObjectMeta,
    ) -> Result<PutOutcome, Failure> {
        if put.may_reuse(existing)
            && (put.reuse != Reuse::SameBytes
                || unless_transient(self.has_same_bytes(put).await)? == Some(true))
        {
            return Ok(PutOutcome::There);
        }
        self.overwrite(put).await.map(|()| PutOutcome::Renewed)
    }

    async fn overwrite(&self, put: &PendingPut<'_>) -> Result<(), Failure> {
        let written = self.write(&put.path, put.object, PutMode::Overwrite).await;
        written.map_err(|error| Failure::of(&error))
    }

    async fn write(
        &self,
        path: &Path,
        object: &Bytes,
        mode: PutMode,
    ) -> Result<(), object_store::Error> {
        let options = PutOptions {
            mode,
            ..PutOptions::default()
        };
        let payload = PutPayload::from(object.clone());
        let written = self.client().put_opts(path, payload, options).await;
        written.map(drop)
    }
}
