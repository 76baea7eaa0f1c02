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
use crate::system;
use crate::transport::Attempt;

/// The unit of progress when reading a file.
const FILE_CHUNK_BYTES: u64 = 1024 * 1024;

/// The outcome of requesting an object of a known size.
pub(crate) enum Download<T> {
    /// The object had that size, and was read.
    Read(T),
    /// The store has confirmed that the object has this other size. The object was not read.
    OtherSize(u64),
}

/// Returns the failure for an object that cannot be intact because of its size.
pub(crate) fn size_mismatch(found_bytes: u64, expected_bytes: u64) -> Failure {
    Failure::new(
        FailureClass::Corrupt,
        "SizeMismatch",
        format_args!("the object has {found_bytes} bytes instead of {expected_bytes}"),
    )
}

impl Store {
    /// Reads an object that must have this many bytes. An object of another size is not read.
    ///
    /// # Errors
    /// [`FailureClass::Corrupt`] is certain at the first attempt; [`FailureClass::Missing`] is the
    /// result of one request.
    pub async fn get(&self, key: &ObjectKey, bytes: u64) -> Result<Bytes, Failure> {
        match self.download(key, bytes, |object| object).await? {
            Download::Read(object) => Ok(object),
            Download::OtherSize(found_bytes) => Err(size_mismatch(found_bytes, bytes)),
        }
    }

    /// Reads an object if it has this many bytes, and runs `map_object` on it in a blocking thread.
    pub(crate) async fn download<T: Send + 'static>(
        &self,
        key: &ObjectKey,
        bytes: u64,
        map_object: impl FnOnce(Bytes) -> T + Clone + Send + 'static,
    ) -> Result<Download<T>, Failure> {
        let path = self.path(key.key());
        let expected = usize::try_from(bytes).map_err(|_| {
            Failure::new(
                FailureClass::Corrupt,
                "SizeMismatch",
                "the object is too large to hold in memory",
            )
        })?;
        self.run(0, || self.get_once(&path, expected, map_object.clone()))
            .await
    }

    async fn get_once<T: Send + 'static>(
        &self,
        path: &Path,
        expected: usize,
        map_object: impl FnOnce(Bytes) -> T + Send + 'static,
    ) -> Result<Download<T>, Failure> {
        let object = self.start_get(path).await?;
        if object.meta.size != expected as u64 {
            self.confirm_size(path, object.meta.size, expected).await?;
            return Ok(Download::OtherSize(object.meta.size));
        }
        let attempt = Attempt::current();
        if let GetResultPayload::File(file, _) = object.payload {
            // As a stream, a file would be read in pieces of 8 KiB, each on another thread.
            let read = run_blocking(move || read_file(&file, expected, &attempt).map(map_object));
            return read.await?.map(Download::Read);
        }
        let content = read_body(object, expected, &attempt).await?;
        let mapped = run_blocking(move || map_object(content));
        mapped.await.map(Download::Read)
    }

    async fn start_get(&self, path: &Path) -> Result<GetResult, Failure> {
        let started = self.client().get(path).await;
        started.map_err(|error| Failure::of(&error))
    }

    /// Checks that the store's listing confirms a response's unexpected size, because any web
    /// server can answer 200 with a page of its own.
    async fn confirm_size(&self, path: &Path, found: u64, expected: usize) -> Result<(), Failure> {
        if self.is_local() || self.listed_size(path).await? == Some(found) {
            return Ok(());
        }
        Err(Failure::new(
            FailureClass::Config,
            "UnexpectedResponse",
            format_args!(
                "the response has {found} bytes instead of {expected}, but the store lists no object of that size"
            ),
        ))
    }

    /// Reads an object of up to `max_bytes`, or returns `None` if the store says that it does not
    /// exist.
    pub(crate) async fn get_small(
        &self,
        key: &ObjectKey,
        max_bytes: u64,
    ) -> Result<Option<Bytes>, Failure> {
        let path = self.path(key.key());
        let read = self.run(0, || async {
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
    system::run_blocking(work)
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
