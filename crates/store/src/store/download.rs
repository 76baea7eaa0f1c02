//! Reads objects of a known size.

use std::fs::File;
use std::io::Read as _;

use bytes::Bytes;
use futures_util::StreamExt;
use object_store::path::Path;
use object_store::{GetResult, GetResultPayload, ObjectStoreExt};
use sizegate_ticket::{FailureClass, ObjectKey};

use super::{Store, unless_missing};
use crate::failure::Failure;
use crate::transport::Attempt;

/// The unit of progress when reading a file.
const FILE_CHUNK_BYTES: u64 = 1024 * 1024;

impl Store {
    /// Reads an object that must have this many bytes. An object of another size is not read.
    ///
    /// # Errors
    /// [`FailureClass::Corrupt`] is certain at the first attempt; [`FailureClass::Missing`] is the result of one request.
    pub async fn get(&self, key: &ObjectKey, bytes: u64) -> Result<Bytes, Failure> {
        self.get_and_map(key, bytes, |object| object).await
    }

    /// Like [`Store::get`], and runs `make` on the object in a blocking thread.
    pub(crate) async fn get_and_map<T: Send + 'static>(
        &self,
        key: &ObjectKey,
        bytes: u64,
        map_object: impl FnOnce(Bytes) -> T + Clone + Send + 'static,
    ) -> Result<T, Failure> {
        let path = self.path(key.key());
        let expected = usize::try_from(bytes).map_err(|_| {
            Failure::new(
                FailureClass::Corrupt,
                "SizeMismatch",
                "the object is too large to hold in memory",
            )
        })?;
        self.retry_policy
            .run(0, || self.get_once(&path, expected, map_object.clone()))
            .await
    }

    async fn get_once<T: Send + 'static>(
        &self,
        path: &Path,
        expected: usize,
        map_object: impl FnOnce(Bytes) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let object = self.start_get(path).await?;
        if object.meta.size != expected as u64 {
            return Err(self.size_mismatch(path, object.meta.size, expected).await);
        }
        let attempt = Attempt::current();
        if let GetResultPayload::File(file, _) = object.payload {
            // As a stream, a file would be read in pieces of 8 KiB, each on another thread.
            return run_blocking(move || read_file(&file, expected, &attempt).map(map_object))
                .await?;
        }
        let content = read_body(object, expected, &attempt).await?;
        run_blocking(move || map_object(content)).await
    }

    async fn start_get(&self, path: &Path) -> Result<GetResult, Failure> {
        let started = self.client().get(path).await;
        started.map_err(|error| Failure::of(&error))
    }

    /// Classifies a response of the wrong size. Any web server can answer 200 with a page of its own, so the object
    /// counts as corrupt only if the store's listing confirms that size.
    async fn size_mismatch(&self, path: &Path, found: u64, expected: usize) -> Failure {
        let is_confirmed = if self.is_local() {
            Ok(true)
        } else {
            self.listed_size(path).await.map(|size| size == Some(found))
        };
        match is_confirmed {
            Ok(true) => Failure::new(
                FailureClass::Corrupt,
                "SizeMismatch",
                format_args!("the object has {found} bytes instead of {expected}"),
            ),
            Ok(false) => Failure::new(
                FailureClass::Config,
                "UnexpectedResponse",
                format_args!(
                    "the response has {found} bytes instead of {expected}, but the store lists no object of that size"
                ),
            ),
            Err(failure) => failure,
        }
    }

    /// Reads an object of up to `max_bytes`, or returns `None` if the store says that it does not exist.
    pub(crate) async fn get_small(
        &self,
        key: &ObjectKey,
        max_bytes: u64,
    ) -> Result<Option<Bytes>, Failure> {
        let path = self.path(key.key());
        let read = self.retry_policy.run(0, || async {
            let object = self.start_get(&path).await?;
            let size = usize::try_from(object.meta.size.min(max_bytes)).unwrap_or(0);
            read_body(object, size, &Attempt::current()).await
        });
        unless_missing(read.await)
    }
}

/// Runs slow work away from the thread that serves all store requests.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    sizegate_dns::run_blocking(work)
        .await
        .map_err(|error| Failure::stopped(&error.to_string()))
}

fn read_file(file: &File, expected: usize, attempt: &Attempt) -> Result<Bytes, Failure> {
    let mut content = Vec::with_capacity(expected);
    let mut file = file.take(expected as u64);
    while content.len() < expected {
        let read = (&mut file).take(FILE_CHUNK_BYTES).read_to_end(&mut content);
        if read.map_err(|error| Failure::new(FailureClass::Transient, "FileNotRead", error))? == 0 {
            break;
        }
        attempt.record_progress();
    }
    complete(content, expected, attempt)
}

async fn read_body(
    object: GetResult,
    expected: usize,
    attempt: &Attempt,
) -> Result<Bytes, Failure> {
    let mut chunks = object.into_stream();
    let mut content = Vec::with_capacity(expected);
    while content.len() < expected
        && let Some(chunk) = chunks.next().await
    {
        let chunk = chunk.map_err(|error| {
            let mut failure = Failure::of(&error);
            failure.class = FailureClass::Transient;
            failure
        })?;
        attempt.record_progress();
        let wanted = expected.saturating_sub(content.len());
        content.extend_from_slice(chunk.get(..wanted).unwrap_or(&chunk));
    }
    complete(content, expected, attempt)
}

fn complete(content: Vec<u8>, expected: usize, attempt: &Attempt) -> Result<Bytes, Failure> {
    if content.len() != expected {
        let text = format!("received {} of {expected} bytes", content.len());
        return Err(Failure::new(FailureClass::Transient, "ShortBody", text));
    }
    attempt.finish_transfer();
    Ok(content.into())
}
