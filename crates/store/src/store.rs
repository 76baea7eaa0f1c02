//! Asks the object store what the claim check needs, and asks again where that may help.
//!
//! Invariants: an object that is said to be there *is* there, whole, and young enough to outlive its ticket; a value
//! that comes back is the one that the ticket promises; a request that makes no progress ends.

mod download;
mod listing;
mod upload;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::SystemTime;

use arc_swap::ArcSwap;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use sizegate_ticket::Class;
use sizegate_ticket::object_key::ObjectKey;

use crate::failure::{ErrorDetails, Failure};
use crate::patience::Patience;

/// An object store, and the folder in it that is ours.
#[derive(Clone)]
pub struct Store {
    backend: Arc<ArcSwap<Backend>>,
    folder: Path,
    is_local: bool,
    pub(crate) patience: Patience,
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

/// How an object came to be there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Put {
    /// It was written.
    Created,
    /// It was there, young enough.
    There,
    /// It was there, too old or of another size, and was written again.
    Renewed,
}

impl Put {
    /// The metric label.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::There => "there",
            Self::Renewed => "renewed",
        }
    }
}

/// An object as the store lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// Its key below our folder.
    pub key: String,
    /// Its bytes.
    pub bytes: u64,
    /// When it was last written.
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
            is_local: false,
            patience: Patience::default(),
        }
    }

    pub(crate) fn local(client: Arc<dyn ObjectStore>) -> Self {
        Self {
            is_local: true,
            ..Self::remote(client, Path::default())
        }
    }

    /// Returns whether the store is a directory of the file system.
    pub const fn is_local(&self) -> bool {
        self.is_local
    }

    pub(crate) fn client(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.backend.load().client)
    }

    /// Makes this store and all its clones send new requests as `reopened` does, for example with new credentials.
    pub fn reconnect_as(&self, reopened: &Self) {
        self.backend.store(reopened.backend.load_full());
    }

    /// With another patience.
    pub fn with_patience(mut self, patience: Patience) -> Self {
        self.patience = patience;
        self
    }

    pub(crate) fn path(&self, key: &str) -> Path {
        self.folder.parts().chain(Path::from(key).parts()).collect()
    }

    /// Returns the size and age of an object, or `None` if the store says that it does not exist.
    ///
    /// # Errors
    /// It could not be found out.
    pub async fn head(&self, place: &ObjectKey) -> Result<Option<Listed>, Failure> {
        let (client, path) = (self.client(), self.path(place.key()));
        let looked = self
            .patience
            .attempt(0, || async {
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
        Ok(unless_missing(looked)?.map(|there| self.listed(&there)))
    }

    /// Removes an object; that there was none is no failure.
    ///
    /// # Errors
    /// It may still be there.
    pub async fn delete(&self, place: &ObjectKey) -> Result<(), Failure> {
        let path = self.path(place.key());
        let deleted = self
            .patience
            .attempt(0, || async {
                let deleted = self.client().delete(&path).await;
                deleted.map_err(|error| Failure::of(&error))
            })
            .await;
        unless_missing(deleted).map(drop)
    }

    fn listed(&self, object: &ObjectMeta) -> Listed {
        let below = object.location.prefix_match(&self.folder);
        Listed {
            key: below.map_or_else(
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
        Err(failure) if failure.class == Class::Missing => Ok(None),
        result => result.map(Some),
    }
}
