//! Simulates the object store: `object_store`'s in-memory store, behind a wrapper that adds latency
//! and faults.
//!
//! Like S3, the store is strongly consistent and supports conditional writes. A request takes
//! effect halfway through its latency, and a write does so even if its sender has given up or has
//! exited. Unlike S3, the store has no HTTP responses, so its errors have no status or code, and a
//! body arrives at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, io};

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt as _, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result,
};
use parking_lot::Mutex;
use sizegate_store::simulation::{install, wall_time};
use sizegate_test_support::Random;

use super::history::claims::{Method, StoreCall};
use super::scenario::claims::{StoreFault, StoreFaultKind};
use super::time::{seconds, sleep};
use super::world::World;

/// `claim_check.store`
pub(super) const STORE_URI: &str = "s3://bucket/claims";
/// `claim_check.reference_store`, which is another folder of the same bucket.
pub(super) const REFERENCE_STORE_URI: &str = "s3://bucket/kept";
/// The wall clock's time at the start of a run. It is 30 seconds before a midnight, at which the
/// objects' folder changes.
const STARTED_AT: Duration = Duration::from_secs(20_000 * 86_400 - 30);

#[derive(Clone)]
pub(super) struct SimulatedStore {
    world: Arc<World>,
    objects: Arc<InMemory>,
    /// The time of each object's last write. The in-memory store itself reads the real clock.
    written_at: Arc<Mutex<BTreeMap<Path, SystemTime>>>,
    random: Arc<Mutex<Random>>,
}

impl SimulatedStore {
    /// Makes this the store of every proxy and command of the run.
    pub(super) fn start(world: &Arc<World>) -> Self {
        let store = Self {
            world: Arc::clone(world),
            objects: Arc::default(),
            written_at: Arc::default(),
            random: Arc::new(Mutex::new(Random(1))),
        };
        install(Arc::new(store.clone()), UNIX_EPOCH + STARTED_AT);
        for fault in world.claims().store_faults.iter().cloned() {
            let observer = Arc::clone(world);
            world.spawn(async move {
                observer.clock.sleep_until(*fault.period.start()).await;
                observer.note(
                    None,
                    format!(
                        "the store: {:?} for {:?} until {}",
                        fault.kind,
                        fault.ticket,
                        seconds(*fault.period.end())
                    ),
                );
            });
        }
        store
    }

    /// Replaces an object's content without a request, or deletes it if `change` returns `None`.
    pub(super) async fn tamper(&self, path: &str, change: impl FnOnce(Vec<u8>) -> Option<Vec<u8>>) {
        let path = Path::from(path);
        let Ok(content) = self.objects.get(&path).and_then(GetResult::bytes).await else {
            return;
        };
        match change(content.into()) {
            Some(content) => drop(self.objects.put(&path, content.into()).await.unwrap()),
            None => self.objects.delete(&path).await.unwrap(),
        }
    }

    /// Deletes an object without a request, and puts it back after `duration_ms`.
    pub(super) async fn remove_for(&self, path: &str, duration_ms: u64) {
        let mut backup = None;
        self.tamper(path, |content| backup.replace(content)).await;
        sleep(duration_ms).await;
        let path = Path::from(path);
        let content = backup.unwrap().into();
        self.objects.put(&path, content).await.unwrap();
    }

    /// Serves a request that has this `effect`, and records it if it succeeds.
    async fn serve<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        self,
        method: Method,
        path: Path,
        effect: impl FnOnce(Self, Path) -> F,
    ) -> Result<T> {
        let plan = self.world.claims();
        let started_at = self.world.now();
        let fault = plan
            .store_faults
            .iter()
            .find(|fault| fault.period.contains(&started_at) && self.is_affected(&path, fault));
        if matches!(method, Method::Get | Method::Head) {
            self.world.history.lock().claims.reads.push(started_at);
        }
        let fault = fault.map(|fault| fault.kind);
        let range = &plan.latency_ms;
        let latency_ms = match fault {
            Some(StoreFaultKind::Hang) => return std::future::pending().await,
            Some(StoreFaultKind::Slow { latency_ms }) => latency_ms,
            _ => range.start() + self.random.lock().below(range.end() - range.start() + 1),
        };
        let is_write = matches!(method, Method::Put | Method::Delete);
        let effect = effect(self.clone(), path.clone());
        let arrival = async move {
            sleep(latency_ms / 2).await;
            match fault {
                Some(StoreFaultKind::Fail) => Err(broken_connection()),
                Some(StoreFaultKind::FailAfterWrite) if is_write => {
                    effect.await.and(Err(broken_connection()))
                }
                Some(StoreFaultKind::Deny) => Err(Error::PermissionDenied {
                    path: String::new(),
                    source: "denied".into(),
                }),
                _ => effect.await,
            }
        };
        let result = if is_write {
            tokio::spawn(arrival).await.unwrap()
        } else {
            arrival.await
        };
        sleep(latency_ms - latency_ms / 2).await;
        if result.is_ok() && method != Method::List {
            let call = StoreCall {
                method,
                period: started_at..=self.world.now(),
            };
            let calls = &mut self.world.history.lock().claims.calls;
            calls.entry(path.into()).or_default().push(call);
        }
        result
    }

    fn is_affected(&self, path: &Path, fault: &StoreFault) -> bool {
        let history = self.world.history.lock();
        let mut paths = history.claims.tickets.values().cycle();
        fault
            .ticket
            .is_none_or(|index| paths.nth(index).is_some_and(|it| it == path.as_ref()))
    }

    fn correct_time(&self, object: &mut ObjectMeta) {
        object.last_modified = self.written_at.lock()[&object.location].into();
    }
}

fn broken_connection() -> Error {
    Error::Generic {
        store: "simulated",
        source: Box::new(io::Error::from(io::ErrorKind::ConnectionReset)),
    }
}

#[async_trait::async_trait]
impl ObjectStore for SimulatedStore {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        // The copy releases the proxy's buffer, which may own a part of its memory budget.
        let payload =
            PutPayload::from(Vec::from_iter(payload.iter().map(|chunk| &chunk[..])).concat());
        let put = |store: Self, path| async move {
            let written = store.objects.put_opts(&path, payload, options).await?;
            store.written_at.lock().insert(path, wall_time().unwrap());
            Ok(written)
        };
        self.clone().serve(Method::Put, path.clone(), put).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let method = if options.head {
            Method::Head
        } else {
            Method::Get
        };
        let get = |store: Self, path| async move {
            let mut object = store.objects.get_opts(&path, options).await?;
            store.correct_time(&mut object.meta);
            Ok(object)
        };
        self.clone().serve(method, path.clone(), get).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete =
            |store: Self, path| async move { store.objects.delete(&path).await.map(|()| path) };
        paths
            .and_then(move |path| store.clone().serve(Method::Delete, path, delete))
            .boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let list = |store: Self, prefix| async move {
            let mut objects: Vec<ObjectMeta> =
                store.objects.list(Some(&prefix)).try_collect().await?;
            objects
                .iter_mut()
                .for_each(|object| store.correct_time(object));
            Ok(stream::iter(objects).map(Ok))
        };
        let listing = self
            .clone()
            .serve(Method::List, prefix.cloned().unwrap_or_default(), list);
        listing.into_stream().try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let list = |store: Self, prefix| async move {
            let mut listing = store.objects.list_with_delimiter(Some(&prefix)).await?;
            listing
                .objects
                .iter_mut()
                .for_each(|object| store.correct_time(object));
            Ok(listing)
        };
        self.clone()
            .serve(Method::List, prefix.cloned().unwrap_or_default(), list)
            .await
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("the store received a multipart upload, which is not simulated")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("the store received a copy, which is not simulated")
    }
}

impl fmt::Debug for SimulatedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(STORE_URI)
    }
}

impl fmt::Display for SimulatedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(STORE_URI)
    }
}
