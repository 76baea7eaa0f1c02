//! Lists objects and folders.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use sizegate_ticket::{FailureClass, Namespace};

use super::{ObjectInfo, Store};
use crate::failure::Failure;

/// One page of a listing in S3, Azure and Google Cloud Storage.
const PAGE_OBJECTS: usize = 1_000;

impl Store {
    /// Calls `visit` once for each object below a prefix, holding one page at a time. After a
    /// transient failure the listing resumes from the last key.
    ///
    /// # Errors
    /// The listing is incomplete.
    pub async fn list(
        &self,
        prefix: &str,
        mut visit: impl FnMut(ObjectInfo),
    ) -> Result<(), Failure> {
        let client = self.client();
        let prefix = self.path(prefix);
        let mut open = None;
        let mut last: Option<Path> = None;
        // Resuming an unordered listing (a directory, S3 Express) would skip objects.
        let mut is_ordered = !self.is_local();
        loop {
            let next = self.run(0, || {
                let objects = open.take().or_else(|| match &last {
                    None => Some(client.list(Some(&prefix))),
                    Some(last) => is_ordered.then(|| client.list_with_offset(Some(&prefix), last)),
                });
                async move {
                    let mut objects = objects.ok_or_else(not_resumable)?;
                    let next = objects.try_next().await;
                    Ok((next.map_err(|error| Failure::of(&error))?, objects))
                }
            });
            let (Some(object), objects) = next.await? else {
                return Ok(());
            };
            open = Some(objects);
            visit(self.listed(&object));
            is_ordered &= last.is_none_or(|last| last < object.location);
            last = Some(object.location);
        }
    }

    /// Returns whether there is an object other than a marker below a prefix.
    ///
    /// # Errors
    /// The store could not be listed.
    pub async fn has_values(&self, prefix: &str) -> Result<bool, Failure> {
        let client = self.client();
        let prefix = self.path(prefix);
        let is_value =
            |object| std::future::ready(!Namespace::is_marker(&self.listed(&object).key));
        let search = || async {
            client
                .list(Some(&prefix))
                .try_any(is_value)
                .await
                .map_err(|error| Failure::of(&error))
        };
        self.run(0, search).await
    }

    /// Returns the names of the folders directly below a prefix.
    pub(crate) async fn folders(&self, prefix: &str) -> Result<BTreeSet<String>, Failure> {
        let client = self.client();
        let prefix = self.path(prefix);
        let listing = self.run(0, || async {
            let listing = client.list_with_delimiter(Some(&prefix)).await;
            listing.map_err(|error| Failure::of(&error))
        });
        let folders = listing.await?.common_prefixes;
        let names = folders.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    /// Returns the size of one object according to a listing that starts just before its key.
    pub(super) async fn listed_size(&self, path: &Path) -> Result<Option<u64>, Failure> {
        let mut before = path.to_string();
        before.pop();
        let before = Path::parse(before).unwrap_or_default();
        let objects = self
            .client()
            .list_with_offset(path.parent().as_ref(), &before);
        let mut page = objects.take(PAGE_OBJECTS);
        while let Some(object) = page.next().await {
            let object = object.map_err(|error| Failure::of(&error))?;
            if object.location == *path {
                return Ok(Some(object.size));
            }
        }
        Ok(None)
    }
}

fn not_resumable() -> Failure {
    Failure::new(
        FailureClass::Transient,
        "ListingInterrupted",
        "the listing failed, and this store cannot resume a listing; run the command again",
    )
}
