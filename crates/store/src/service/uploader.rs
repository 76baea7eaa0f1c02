//! Uploads one value: hashes it, optionally compresses it, writes the object and signs the ticket.
//!
//! An upload owns the value and the lease on its memory until it ends. Concurrent uploads of one object share one
//! transfer, so a retried Produce request joins the upload that its first attempt started.

use std::any::Any;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use sizegate_protocol::codec::{Encoder, Encoding};
use sizegate_telemetry::{ClaimCounts, ClaimMetrics};
use sizegate_ticket::{
    ContentType, Digest, FailureClass, Issuer, ObjectForm, ObjectKey, SignedTicket,
};
use tokio::sync::{Semaphore, oneshot};
use uuid::Uuid;

use crate::digests::KnownDigest;
use crate::erasure::SETTLING_TIME;
use crate::failure::Failure;
use crate::store::PutOutcome;
use crate::ticket_topics::TicketTopics;

/// The maximum number of concurrent uploads. More would only queue at the store.
const MAX_REQUESTS: usize = 128;

/// The maximum number of values being hashed and compressed at once.
const MAX_PREPARING: usize = 4;

/// The maximum bytes of large objects being uploaded at once. On a slow link, uploads then finish one after another
/// instead of all running late. A single larger object is uploaded alone.
const MAX_UPLOADING_BYTES: u32 = 32 * 1024 * 1024;
/// Smaller objects do not count towards [`MAX_UPLOADING_BYTES`], so they never queue behind large ones.
const LARGE_OBJECT_BYTES: u32 = 1024 * 1024;

/// A value to be uploaded.
pub struct Upload {
    /// The issuer of the value's ticket, which determines the topic and the signing key.
    pub issuer: Arc<Issuer>,
    /// The value.
    pub value: Bytes,
    /// The content type to state in the ticket.
    pub content_type: ContentType,
    /// The preferred form of the object. Compression is used only if it makes the object smaller.
    pub form: ObjectForm,
    /// An object above this age is written again, so that it outlives its new ticket.
    pub renew_after: Duration,
    /// The reservation for the value's memory, released when the upload ends.
    pub lease: Box<dyn Any + Send>,
}

/// The result of a successful upload.
#[derive(Debug, Clone)]
pub struct Uploaded {
    /// The ticket, which is safe to forward.
    pub ticket: SignedTicket,
    /// The object's key.
    pub place: ObjectKey,
    /// Whether the object was created, found or renewed.
    pub put: PutOutcome,
}

/// The result of [`Handle::offload`](crate::Handle::offload).
pub struct Offloaded {
    /// The ticket and its object.
    pub uploaded: Uploaded,
    /// Present if the object did not exist before.
    pub new_object: Option<Arc<NewObject>>,
}

/// An object that was just created. It is counted as an orphan when dropped, unless a ticket for it was put into a
/// request.
pub struct NewObject {
    counts: Arc<ClaimCounts>,
    has_ticket: AtomicBool,
}

impl NewObject {
    /// Records that a request now carries a ticket for this object.
    pub fn keep(&self) {
        self.has_ticket.store(true, Ordering::Relaxed);
    }
}

impl Drop for NewObject {
    fn drop(&mut self) {
        if !*self.has_ticket.get_mut() {
            self.counts.orphans.inc();
        }
    }
}

/// The result of writing one object.
type WriteResult = Result<(PutOutcome, Option<Arc<NewObject>>), Failure>;
/// The uploads that have joined another upload of the same object.
type Waiters = Vec<oneshot::Sender<WriteResult>>;

/// The state that all uploads to one store share.
pub(super) struct Uploader {
    pub(super) topics: Arc<TicketTopics>,
    pub(super) metrics: Arc<ClaimMetrics>,
    requests: Semaphore,
    uploading_bytes: Semaphore,
    preparing: Arc<Semaphore>,
    /// The objects being written, each with the time at which that began and the uploads that wait for it.
    writing: Mutex<HashMap<ObjectKey, (Instant, Waiters)>>,
}

impl Uploader {
    pub(super) fn new(topics: Arc<TicketTopics>, metrics: Arc<ClaimMetrics>) -> Self {
        Self {
            topics,
            metrics,
            requests: Semaphore::new(MAX_REQUESTS),
            uploading_bytes: Semaphore::new(MAX_UPLOADING_BYTES as usize),
            preparing: Arc::new(Semaphore::new(MAX_PREPARING)),
            writing: Mutex::default(),
        }
    }

    /// Stores a value and signs its ticket. `record` identifies the record in the layout `event`.
    pub(super) async fn upload(&self, upload: Upload, record: &[u8]) -> Result<Offloaded, Failure> {
        let Upload {
            issuer,
            value,
            content_type,
            form,
            renew_after,
            lease,
        } = upload;
        let size = value.len() as u64;
        // Hashing megabytes takes milliseconds, so it must not run on the thread that serves all requests. A blocking
        // task cannot be cancelled, so it owns its permit and the memory lease.
        let permit = Arc::clone(&self.preparing).acquire_owned().await;
        let prepared = tokio::task::spawn_blocking(move || {
            let prepared = Prepared::new(value, form);
            drop(permit);
            (prepared, lease)
        });
        let (prepared, lease) = prepared
            .await
            .map_err(|_| Failure::stopped("the process is shutting down"))?;
        let Prepared {
            digest,
            object,
            form,
        } = prepared;
        let now = SystemTime::now();
        let name = (&digest, event_id(record, &digest));
        let place = issuer
            .namespace
            .key_for_event(&issuer.topic, issuer.layout, form, name, now);
        let object_bytes = object.len() as u64;
        let (put, new_object) = if let Some((running_for, writer)) = self.join(&place) {
            // Retries of a slow upload must not add up in memory.
            drop((object, lease));
            let written = writer.await;
            let written =
                written.unwrap_or_else(|_| Err(Failure::stopped("the upload task stopped")))?;
            if running_for >= SETTLING_TIME {
                self.confirm_exists(&place).await?;
            }
            written
        } else {
            let putting = self.put(&place, &object, renew_after, &issuer.topic);
            let written = match form {
                ObjectForm::Plain => {
                    KnownDigest::new(object.clone(), digest)
                        .scope(putting)
                        .await
                }
                ObjectForm::Zstd => putting.await,
            };
            drop((object, lease));
            written?
        };
        let ticket = issuer.ticket(
            &place,
            digest,
            size,
            &content_type,
            (form, object_bytes),
            now,
        );
        let uploaded = Uploaded {
            ticket: issuer.sign(&ticket),
            place,
            put,
        };
        Ok(Offloaded {
            uploaded,
            new_object,
        })
    }

    /// Writes an object and passes the result to the uploads that have joined.
    async fn put(
        &self,
        place: &ObjectKey,
        object: &Bytes,
        renew_after: Duration,
        topic: &str,
    ) -> WriteResult {
        let guard = WriterGuard {
            uploader: self,
            place,
        };
        let counted_bytes = match u32::try_from(object.len()).unwrap_or(u32::MAX) {
            ..LARGE_OBJECT_BYTES => 0,
            bytes => bytes.min(MAX_UPLOADING_BYTES),
        };
        let permits = (
            self.uploading_bytes.acquire_many(counted_bytes).await,
            self.requests.acquire().await,
        );
        let started = Instant::now();
        let put = self.topics.store().put(place, object, renew_after).await;
        drop(permits);
        let outcome = match &put {
            Ok(put) => put.label(),
            Err(failure) => failure.class.label(),
        };
        self.metrics
            .store_request("put", outcome, started.elapsed());
        let written = put.map(|put| {
            let new_object = (put == PutOutcome::Created).then(|| NewObject {
                counts: self.metrics.topic(topic),
                has_ticket: AtomicBool::new(false),
            });
            (put, new_object.map(Arc::new))
        });
        for waiting in guard.take_waiters() {
            let _ = waiting.send(written.clone());
        }
        written
    }

    /// Joins a running upload of the object, and returns for how long it has been running. Returns `None` if there is
    /// none, which makes the caller the writer.
    fn join(&self, place: &ObjectKey) -> Option<(Duration, oneshot::Receiver<WriteResult>)> {
        let mut writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let Some((started, waiting)) = writing.get_mut(place) else {
            writing.insert(place.clone(), (Instant::now(), Vec::new()));
            return None;
        };
        let (sender, receiver) = oneshot::channel();
        waiting.push(sender);
        Some((started.elapsed(), receiver))
    }

    /// Checks that an object was not erased while the response to its upload was delayed. Credentials that may only
    /// write cannot tell.
    async fn confirm_exists(&self, place: &ObjectKey) -> Result<(), Failure> {
        match self.topics.store().head(place).await {
            Ok(None) => Err(Failure::new(
                FailureClass::Transient,
                "DeletedDuringUpload",
                "the object was deleted during its upload; a retry writes it again",
            )),
            Err(failure) if failure.class == FailureClass::Transient => Err(failure),
            Ok(Some(_)) | Err(_) => Ok(()),
        }
    }
}

/// Returns the name of a record's object in the layout `event`.
fn event_id(record: &[u8], value: &Digest) -> Uuid {
    let Digest(hash) = Digest::of(&[record, &value.0].concat());
    uuid::Builder::from_random_bytes(hash.first_chunk().copied().unwrap_or_default()).into_uuid()
}

/// A guard that removes the writer's entry however the write ends. Otherwise the joined uploads would wait forever.
struct WriterGuard<'a> {
    uploader: &'a Uploader,
    place: &'a ObjectKey,
}

impl WriterGuard<'_> {
    fn take_waiters(&self) -> Waiters {
        let mut writing = self
            .uploader
            .writing
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let removed = writing.remove(self.place);
        removed.map(|(_, waiters)| waiters).unwrap_or_default()
    }
}

impl Drop for WriterGuard<'_> {
    fn drop(&mut self) {
        self.take_waiters();
    }
}

/// A value's digest and the object to be stored for it.
struct Prepared {
    digest: Digest,
    object: Bytes,
    form: ObjectForm,
}

impl Prepared {
    fn new(value: Bytes, form: ObjectForm) -> Self {
        let digest = Digest::of(&value);
        let smaller = (form == ObjectForm::Zstd)
            .then(|| compress(&value))
            .flatten()
            .filter(|object| object.len() < value.len());
        match smaller {
            Some(object) => Self {
                digest,
                object: object.into(),
                form,
            },
            None => Self {
                digest,
                object: value,
                form: ObjectForm::Plain,
            },
        }
    }
}

fn compress(value: &[u8]) -> Option<Vec<u8>> {
    let mut encoder = Encoder::new(Encoding::Zstd).ok()?;
    encoder.write(value).ok()?;
    encoder.finish().ok()
}
