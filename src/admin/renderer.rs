//! Builds large responses within a memory bound, however many clients ask and however slowly they
//! read.
//!
//! One response is built at a time, off the thread that accepts clients. Its body is then charged
//! to a budget until the last byte is sent or the connection closes. Invariant: memory holds at
//! most the budget (or [`MIN_BODIES`] very large bodies) plus the one response being built. A
//! client that disconnects does not release the build slot before the work ends.

use std::sync::{Arc, LazyLock};

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum size of the finished bodies that clients have not read yet, unless the memory limit
/// is low.
const BUDGET_BYTES: u32 = 64 * 1024 * 1024;
/// The number of bodies that always fit, so that one slow reader of a huge response does not block
/// others.
pub(super) const MIN_BODIES: u32 = 4;

/// A builder of responses that limits concurrency and memory.
#[derive(Clone)]
pub(super) struct Renderer {
    build_slot: Arc<Semaphore>,
    budget: Arc<Semaphore>,
    budget_bytes: u32,
}

/// A body that returns its share of the budget when dropped.
struct ChargedBody {
    bytes: Vec<u8>,
    _charge: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The error for a response that could not be built. The cause has been logged.
pub(super) struct RenderError;

impl RenderError {
    pub(super) fn because(error: impl std::fmt::Display) -> Self {
        tracing::error!(%error, "failed to handle an admin request");
        Self
    }
}

impl IntoResponse for RenderError {
    fn into_response(self) -> Response {
        let text = "internal error; see the log for details\n";
        (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
    }
}

impl Renderer {
    /// Creates a renderer that uses an eighth of the process's working memory.
    pub(super) fn new(working_bytes: Option<u64>) -> Self {
        let share_bytes = working_bytes.and_then(|bytes| u32::try_from(bytes / 8).ok());
        let budget_bytes = share_bytes.unwrap_or(BUDGET_BYTES).min(BUDGET_BYTES);
        Self {
            budget_bytes,
            build_slot: Arc::new(Semaphore::new(1)),
            budget: Arc::new(Semaphore::new(budget_bytes as usize)),
        }
    }

    /// Waits for the build slot, builds a body, and waits until the budget has room for it.
    pub(super) async fn body(
        &self,
        build: impl FnOnce() -> Result<Vec<u8>, RenderError> + Send + 'static,
    ) -> Result<Bytes, RenderError> {
        let build_slot = Arc::clone(&self.build_slot).acquire_owned().await;
        let build_slot = build_slot.map_err(RenderError::because)?;
        let (built, _build_slot) = on_builder_thread(move || (build(), build_slot)).await?;
        let mut bytes = built?;
        bytes.shrink_to_fit();
        let size = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let charge =
            Arc::clone(&self.budget).acquire_many_owned(size.min(self.budget_bytes / MIN_BODIES));
        Ok(Bytes::from_owner(ChargedBody {
            bytes,
            _charge: charge.await.map_err(RenderError::because)?,
        }))
    }

    /// Responds with the JSON of `view`.
    pub(super) async fn json<T: Serialize>(
        &self,
        view: impl FnOnce() -> T + Send + 'static,
    ) -> Response {
        let body = self.body(|| serde_json::to_vec(&view()).map_err(RenderError::because));
        let body = body
            .await
            .map(|body| ([(header::CONTENT_TYPE, "application/json")], body));
        body.into_response()
    }

    /// Responds with `{name: rows}`. Skips `serde_json::Value`, which takes over ten times the
    /// memory of its text.
    pub(super) async fn list<T: Serialize>(
        &self,
        name: &'static str,
        rows: impl FnOnce() -> T + Send + 'static,
    ) -> Response {
        self.json(move || std::collections::BTreeMap::from([(name, rows())]))
            .await
    }
}

/// Runs `work` like [`blocking`], but always on the same thread. The allocator keeps freed memory
/// per thread, so each thread of a pool would retain the working memory of one response.
async fn on_builder_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RenderError> {
    static BUILDER: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
        Builder::new_current_thread()
            .max_blocking_threads(1)
            .thread_name("admin-builder")
            .build()
    });
    let builder = BUILDER.as_ref().map_err(RenderError::because)?;
    builder
        .spawn_blocking(work)
        .await
        .map_err(RenderError::because)
}

/// Runs `work` off the current thread, which also accepts Kafka clients. The work continues if its
/// caller is cancelled.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RenderError> {
    sizegate_net::run_blocking(work)
        .await
        .map_err(RenderError::because)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_body_holds_its_share_of_the_budget_until_it_is_dropped() {
        let renderer = Renderer::new(None);
        let free = || renderer.budget.available_permits();
        for (size, charged) in [(1_000, 1_000), (20 << 20, 16 << 20)] {
            let body = renderer.body(move || Ok(vec![0; size])).await.ok().unwrap();
            let unsent = body.slice(size - 1..);
            drop(body);
            assert_eq!(free(), (64 << 20) - charged);
            drop(unsent);
            assert_eq!(free(), 64 << 20);
        }
    }

    #[tokio::test]
    async fn nothing_more_is_built_while_unread_bodies_fill_the_budget() {
        let renderer = Renderer::new(None);
        let unread = Arc::clone(&renderer.budget).acquire_many_owned(BUDGET_BYTES - 10);
        let unread = unread.await.unwrap();
        let waiting = tokio::spawn({
            let renderer = renderer.clone();
            async move { renderer.body(|| Ok(vec![0; 11])).await.is_ok() }
        });
        // Wait until the new body has taken the last 10 bytes of the budget and is waiting for one
        // more.
        while renderer.budget.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        assert!(!waiting.is_finished());
        assert_eq!(renderer.build_slot.available_permits(), 0);
        drop(unread);
        assert!(waiting.await.unwrap());
    }

    #[tokio::test]
    async fn a_cancelled_request_holds_the_build_slot_until_its_work_ends() {
        let renderer = Renderer::new(None);
        let (started, has_started) = tokio::sync::oneshot::channel();
        let (finish, may_finish) = mpsc::channel::<()>();
        let request = renderer.body(move || {
            started.send(()).unwrap();
            may_finish.recv().unwrap();
            Ok(Vec::new())
        });
        tokio::select! {
            _ = request => panic!("the request should still be in progress"),
            _ = has_started => {}
        }
        assert_eq!(renderer.build_slot.available_permits(), 0);
        finish.send(()).unwrap();
        assert!(renderer.body(|| Ok(Vec::new())).await.is_ok());
    }
}
