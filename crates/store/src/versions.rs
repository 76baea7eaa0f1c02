//! Queries object versions, so that `claim doctor` can tell whether a deleted object is really
//! removed.

use object_store::{GetOptions, ObjectStore as _, ObjectStoreExt as _};
use sizegate_ticket::{FailureClass, ObjectKey};

use crate::failure::Failure;
use crate::store::Store;

impl Store {
    /// Returns the id of an object's current version, if the store has such ids.
    pub async fn version(&self, key: &ObjectKey) -> Result<Option<String>, Failure> {
        let path = self.path(key.key());
        let head = self.run(0, || async {
            let head = self.client().head(&path).await;
            head.map_err(|error| Failure::of(&error))
        });
        // S3 reports the version "null" while versioning is suspended.
        Ok(head.await?.version.filter(|version| version != "null"))
    }

    /// Returns whether this version of an object can still be read.
    pub async fn has_version(&self, key: &ObjectKey, version: &str) -> Result<bool, Failure> {
        let path = self.path(key.key());
        let read = self.run(0, || async {
            let options = GetOptions {
                version: Some(version.to_owned()),
                ..GetOptions::default()
            };
            let read = self.client().get_opts(&path, options).await;
            read.map(drop).map_err(|error| Failure::of(&error))
        });
        match read.await {
            Ok(()) => Ok(true),
            Err(failure) if failure.class == FailureClass::Missing => Ok(false),
            Err(failure) => Err(failure),
        }
    }
}
