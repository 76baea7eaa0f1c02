//! Runs the thread that talks to the store: what it has begun it ends, whoever asked and whether or not they still
//! listen.
//!
//! Sessions hold a [`Handle`] and get a response by a channel of one message. Whoever computes owns its bytes: an upload
//! keeps the value and the lease on its memory until it is over. Concurrent uploads of one object share one transfer,
//! so a retried Produce request joins the upload that its first attempt started.

use std::any::Any;
use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use sizegate_protocol::codec::{Encoder, Encoding};
use sizegate_telemetry::{ClaimCounts, ClaimMetrics};
use sizegate_ticket::issue::{Issuer, SignedTicket};
use sizegate_ticket::object_key::ObjectKey;
use sizegate_ticket::ticket::{ContentType, Digest, ObjectForm};
use tokio::runtime;
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::digests::Digested;
use crate::failure::Failure;
use crate::store::{Put, Store};
use crate::ticket_topics::TicketTopics;
use crate::values::Values;

/// Requests to the store at once: more would only queue there.
const MOST_REQUESTS: usize = 128;

/// Values hashed and compressed at once.
const MOST_PREPARED: usize = 4;

/// The maximum bytes of large objects being uploaded at once. On a slow link, uploads then finish one after another
/// instead of all running late. A single larger object is uploaded alone.
const MAX_UPLOADING_BYTES: u32 = 32 * 1024 * 1024;
/// Smaller objects do not count towards [`MAX_UPLOADING_BYTES`], so they never queue behind large ones.
const LARGE_OBJECT_BYTES: u32 = 1024 * 1024;

/// A value that goes to the store.
pub struct Upload {
    /// Whose it is.
    pub issuer: Arc<Issuer>,
    /// The value.
    pub value: Bytes,
    /// What it is.
    pub content_type: ContentType,
    /// How it is to lie there, if that makes it smaller.
    pub form: ObjectForm,
    /// An object above this age is written again, so that it outlives its new ticket.
    pub renew_after: Duration,
    /// The permit for the memory: given back when the upload is over.
    pub lease: Box<dyn Any + Send>,
}

/// What came of it.
#[derive(Debug, Clone)]
pub struct Uploaded {
    /// The ticket, which may now go out.
    pub ticket: SignedTicket,
    /// Where the object is.
    pub place: ObjectKey,
    /// How it came to be there.
    pub put: Put,
}

/// The result of [`Handle::offload`].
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

type Response<T> = oneshot::Receiver<Result<T, Failure>>;

/// Asks the service. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    runtime: runtime::Handle,
    tasks: TaskTracker,
    inner: Arc<Inner>,
    values: Arc<Values>,
}

/// The result of writing one object.
type Written = Result<(Put, Option<Arc<NewObject>>), Failure>;
/// The uploads that have joined another upload of the same object.
type Waiting = Vec<oneshot::Sender<Written>>;

struct Inner {
    store: Store,
    topics: Arc<TicketTopics>,
    metrics: Arc<ClaimMetrics>,
    requests: Semaphore,
    uploading_bytes: Semaphore,
    preparing: Arc<Semaphore>,
    /// Who waits for an object that somebody writes.
    writing: Mutex<HashMap<ObjectKey, Waiting>>,
}

impl Handle {
    /// Begins an upload; it goes on when nobody waits for its response any more. After [`Service::finish`] it is
    /// refused.
    pub fn upload(&self, upload: Upload) -> Response<Uploaded> {
        let inner = Arc::clone(&self.inner);
        self.start(async move {
            let Offloaded {
                uploaded,
                new_object,
            } = inner.upload(upload, Uuid::new_v4().as_bytes()).await?;
            new_object.inspect(|object| object.keep());
            Ok(uploaded)
        })
    }

    /// Like [`Handle::upload`], and responds only once every replica will redeem the ticket.
    ///
    /// `record` identifies the record across retries of its batch, so that each retry names the same object.
    pub fn offload(&self, upload: Upload, record: Vec<u8>) -> Response<Offloaded> {
        let inner = Arc::clone(&self.inner);
        self.start(async move {
            let issuer = Arc::clone(&upload.issuer);
            let (topics, namespace) = (&inner.topics, &issuer.namespace);
            let prefix = namespace.prefix(&issuer.topic);
            let began = Instant::now();
            if let Err(failure) = topics.mark_for_upload(&prefix).await {
                let outcome = failure.class.label();
                inner.metrics.store_request("put", outcome, began.elapsed());
                return Err(failure);
            }
            let offloaded = inner.upload(upload, &record).await?;
            tokio::join!(
                topics.wait_until_known(&prefix),
                topics.mark_key(namespace, issuer.keys.signer())
            );
            Ok(offloaded)
        })
    }

    fn start<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Response<T> {
        let (response, asker) = oneshot::channel();
        if self.tasks.is_closed() {
            let _ = response.send(Err(Failure::stopped("the process ends")));
            return asker;
        }
        let respond = async move {
            // The session may be gone by now.
            let _ = response.send(work.await);
        };
        self.tasks.spawn_on(respond, &self.runtime);
        asker
    }

    /// Returns the topics that hold tickets.
    pub fn ticket_topics(&self) -> &TicketTopics {
        &self.inner.topics
    }

    /// The originals of tickets.
    pub const fn values(&self) -> &Arc<Values> {
        &self.values
    }

    /// Runs what outlives whoever began it; it ends with the process, wherever it is.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(work);
    }

    /// The store, for commands that ask it themselves.
    pub fn store(&self) -> &Store {
        &self.inner.store
    }
}

impl Inner {
    async fn upload(&self, upload: Upload, record: &[u8]) -> Result<Offloaded, Failure> {
        let Upload {
            issuer,
            value,
            content_type,
            form,
            renew_after,
            lease,
        } = upload;
        let size = value.len() as u64;
        // Hashing takes milliseconds for megabytes: not on the thread that everybody's requests run on. Nobody can stop
        // it once it has begun, so it owns its turn and the memory's permit.
        let turn = Arc::clone(&self.preparing).acquire_owned().await;
        let prepared = tokio::task::spawn_blocking(move || {
            let prepared = Prepared::new(value, form);
            drop(turn);
            (prepared, lease)
        });
        let (prepared, lease) = prepared
            .await
            .map_err(|_| Failure::stopped("the process ends"))?;
        let Prepared {
            digest,
            object,
            form,
        } = prepared;
        let now = SystemTime::now();
        let name = (&digest, event_id(record, &digest));
        let place = issuer
            .namespace
            .place_of_event(&issuer.topic, issuer.layout, form, name, now);
        let object_bytes = object.len() as u64;
        let (put, new_object) = if let Some(writer) = self.join(&place) {
            // Retries of a slow upload must not add up in memory.
            drop((object, lease));
            let written = writer.await;
            written.unwrap_or_else(|_| Err(Failure::stopped("its writer stopped")))?
        } else {
            let putting = self.put(&place, &object, renew_after, &issuer.topic);
            let written = match form {
                ObjectForm::Plain => Digested::new(object.clone(), digest).during(putting).await,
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
    ) -> Written {
        let leaving = Leaving { inner: self, place };
        let counted_bytes = match u32::try_from(object.len()).unwrap_or(u32::MAX) {
            ..LARGE_OBJECT_BYTES => 0,
            bytes => bytes.min(MAX_UPLOADING_BYTES),
        };
        let permits = (
            self.uploading_bytes.acquire_many(counted_bytes).await,
            self.requests.acquire().await,
        );
        let began = Instant::now();
        let put = self.store.put(place, object, renew_after).await;
        drop(permits);
        let outcome = match &put {
            Ok(put) => put.label(),
            Err(failure) => failure.class.label(),
        };
        self.metrics.store_request("put", outcome, began.elapsed());
        let written = put.map(|put| {
            let new_object = (put == Put::Created).then(|| NewObject {
                counts: self.metrics.topic(topic),
                has_ticket: AtomicBool::new(false),
            });
            (put, new_object.map(Arc::new))
        });
        for waiting in leaving.leave() {
            let _ = waiting.send(written.clone());
        }
        written
    }

    /// `None`: nobody writes it, and now the caller does.
    fn join(&self, place: &ObjectKey) -> Option<oneshot::Receiver<Written>> {
        let mut writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(waiting) = writing.get_mut(place) else {
            writing.insert(place.clone(), Vec::new());
            return None;
        };
        let (sender, receiver) = oneshot::channel();
        waiting.push(sender);
        Some(receiver)
    }
}

/// Returns the name of a record's object in the layout `event`.
fn event_id(record: &[u8], value: &Digest) -> Uuid {
    let Digest(hash) = Digest::of(&[record, &value.0].concat());
    uuid::Builder::from_random_bytes(hash.first_chunk().copied().unwrap_or_default()).into_uuid()
}

/// Who writes an object leaves its entry behind in no case: those who wait for it would wait for ever.
struct Leaving<'a> {
    inner: &'a Inner,
    place: &'a ObjectKey,
}

impl Leaving<'_> {
    fn leave(&self) -> Waiting {
        let mut writing = self
            .inner
            .writing
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        writing.remove(self.place).unwrap_or_default()
    }
}

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        self.leave();
    }
}

/// A value, hashed, and the object that it will be.
struct Prepared {
    digest: Digest,
    object: Bytes,
    form: ObjectForm,
}

impl Prepared {
    fn new(value: Bytes, form: ObjectForm) -> Self {
        let digest = Digest::of(&value);
        let smaller = (form == ObjectForm::Zstd)
            .then(|| compressed(&value))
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

fn compressed(value: &[u8]) -> Option<Vec<u8>> {
    let mut encoder = Encoder::new(Encoding::Zstd).ok()?;
    encoder.write(value).ok()?;
    encoder.finish().ok()
}

/// The service itself; ends what it has begun when it is stopped.
pub struct Service {
    handle: Handle,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl Service {
    /// Starts its thread. Originals on their way to consumers take at most `values_bytes`.
    ///
    /// # Errors
    /// The system gives no thread.
    pub fn start(
        store: Store,
        metrics: Arc<ClaimMetrics>,
        values_bytes: usize,
    ) -> io::Result<Self> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .thread_name("claim-work")
            .build()?;
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        let topics = Arc::new(TicketTopics::new(store.clone()));
        let values = Values::new(
            store.clone(),
            Arc::clone(&topics),
            Arc::clone(&metrics),
            runtime.handle().clone(),
            values_bytes,
        );
        let handle = Handle {
            values: Arc::new(values),
            runtime: runtime.handle().clone(),
            tasks: tasks.clone(),
            inner: Arc::new(Inner {
                store,
                topics,
                metrics,
                requests: Semaphore::new(MOST_REQUESTS),
                uploading_bytes: Semaphore::new(MAX_UPLOADING_BYTES as usize),
                preparing: Arc::new(Semaphore::new(MOST_PREPARED)),
                writing: Mutex::default(),
            }),
        };
        let stopped = stop.clone();
        let thread = std::thread::Builder::new()
            .name("claim".to_owned())
            .spawn(move || {
                runtime.block_on(async {
                    stopped.cancelled().await;
                    tasks.close();
                    tasks.wait().await;
                });
            })?;
        Ok(Self {
            handle,
            stop,
            thread: Some(thread),
        })
    }

    /// To ask it.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Takes nothing new and waits until all that was begun is over. A request that stalls times out.
    pub fn finish(mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
