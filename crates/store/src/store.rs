//! Provides the store operations that the claim check needs, with retries for transient failures.
//!
//! Invariants:
//!
//! * An object that is reported as stored exists, is complete, and is recent enough to outlive its
//!   ticket.
//! * A value that is returned matches its ticket.
//! * A request that makes no progress times out.

mod download;
mod listing;
mod upload;

pub(crate) use self::upload::Reuse;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::SystemTime;

use arc_swap::ArcSwap;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use sizegate_net::ConcurrencyLimit;
use sizegate_protocol::vocabulary::StoreOutcome;
use sizegate_ticket::{FailureClass, ObjectKey};

pub(crate) use self::download::{Download, size_mismatch};
use crate::failure::{ErrorDetails, Failure};
use crate::retry::{CONCURRENCY_BOUNDS, RetryPolicy};

/// An object store and sizegate's folder within it.
#[derive(Clone)]
pub struct Store {
    backend: Arc<ArcSwap<Backend>>,
    folder: Path,
    /// The directory of a store in the file system.
    pub(crate) directory: Option<PathBuf>,
    pub(crate) retry_policy: RetryPolicy,
    /// The concurrency limit of a command, which all clones share.
    concurrency: Option<Arc<ConcurrencyLimit>>,
}

/// The part of a store that a reload replaces.
struct Backend {
    client: Arc<dyn ObjectStore>,
    /// Set once the store has rejected a conditional write as not implemented.
    lacks_conditional_put: AtomicBool,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("store", &self.client().to_string())
            .field("folder", &self.folder)
            .finish_non_exhaustive()
    }
}

/// The outcome of [`Store::put`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PutOutcome {
    /// The object was written.
    Created,
    /// The object already existed and was recent enough.
    There,
    /// The object existed but was too old or had another size, so it was written again.
    Renewed,
}

impl From<PutOutcome> for StoreOutcome {
    fn from(put: PutOutcome) -> Self {
        match put {
            PutOutcome::Created => Self::Created,
            PutOutcome::There => Self::There,
            PutOutcome::Renewed => Self::Renewed,
        }
    }
}

/// The metadata of a stored object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectInfo {
    /// The object's key, relative to the store's folder.
    pub key: String,
    /// The object's size.
    pub bytes: u64,
    /// The time of the last write.
    pub written: SystemTime,
}

impl Store {
    pub(crate) fn remote(client: Arc<dyn ObjectStore>, folder: Path) -> Self {
        let backend = Backend {
            client,
            lacks_conditional_put: AtomicBool::new(false),
        };
        Self {
            backend: Arc::new(ArcSwap::from_pointee(backend)),
            folder,
            directory: None,
            retry_policy: RetryPolicy::default(),
            concurrency: None,
        }
    }

    pub(crate) fn local(client: Arc<dyn ObjectStore>, directory: PathBuf) -> Self {
        Self {
            directory: Some(directory),
            ..Self::remote(client, Path::default())
        }
    }

    /// Returns whether the store is a directory of the file system.
    pub const fn is_local(&self) -> bool {
        self.directory.is_some()
    }

    pub(crate) fn client(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.backend.load().client)
    }

    /// Makes this store and all its clones send new requests as `reopened` does, for example with
    /// new credentials.
    pub fn reconnect_as(&self, reopened: &Self) {
        self.backend.store(reopened.backend.load_full());
    }

    /// Returns the store with a different retry policy.
    pub fn with_retry_policy(mut self, patience: RetryPolicy) -> Self {
        self.retry_policy = patience;
        self
    }

    /// Adds a concurrency limit for a command, which adapts to the store's capacity. Every
    /// operation that has been started must be polled, because it may hold a permit.
    pub fn with_concurrency_limit(mut self) -> Self {
        self.concurrency = Some(Arc::new(ConcurrencyLimit::new(CONCURRENCY_BOUNDS)));
        self
    }

    /// Runs an operation, and retries transient failures. `bytes` is the amount of data whose
    /// progress cannot be observed.
    pub(crate) async fn run<T, F>(
        &self,
        bytes: usize,
        operation: impl FnMut() -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        match &self.concurrency {
            // Boxing keeps the proxy's futures small. The proxy has no concurrency limit.
            Some(limit) => Box::pin(self.retry_policy.run_within(limit, bytes, operation)).await,
            None => self.retry_policy.run(bytes, operation).await,
        }
    }

    pub(crate) fn path(&self, key: &str) -> Path {
        self.folder.parts().chain(Path::from(key).parts()).collect()
    }

    /// Returns the size and age of an object, or `None` if the store says that it does not exist.
    ///
    /// # Errors
    /// The store could not be queried.
    pub async fn head(&self, key: &ObjectKey) -> Result<Option<ObjectInfo>, Failure> {
        let client = self.client();
        let path = self.path(key.key());
        let result = self
            .run(0, || async {
                let found = match client.head(&path).await {
                    // Only the response to a GET has a body that says what was not found.
                    Err(error) if ErrorDetails::of(&error).is_bare_not_found() => {
                        client.get(&path).await.map(|object| object.meta)
                    }
                    found => found,
                };
                found.map_err(|error| Failure::of(&error))
            })
            .await;
        Ok(unless_missing(result)?.map(|object| self.listed(&object)))
    }

    /// Deletes an object. Deleting a missing object succeeds.
    ///
    /// # Errors
    /// The object may still exist.
    pub async fn delete(&self, key: &ObjectKey) -> Result<(), Failure> {
        let path = self.path(key.key());
        let deleted = self
            .run(0, || async {
                let deleted = self.client().delete(&path).await;
                deleted.map_err(|error| Failure::of(&error))
            })
            .await;
        unless_missing(deleted).map(drop)
    }

    fn listed(&self, object: &ObjectMeta) -> ObjectInfo {
        let relative = object.location.prefix_match(&self.folder);
        ObjectInfo {
            key: relative.map_or_else(
                || object.location.to_string(),
                |parts| Path::from_iter(parts).to_string(),
            ),
            bytes: object.size,
            written: object.last_modified.into(),
        }
    }
}

/// Turns the failure for a missing object into `None`.
fn unless_missing<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(failure) if failure.class == FailureClass::Missing => Ok(None),
        result => result.map(Some),
    }
}
