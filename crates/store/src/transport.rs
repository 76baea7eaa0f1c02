//! Observes the HTTP requests that `object_store` sends.
//!
//! `object_store` reports neither the progress of a transfer nor, in a typed form, the status and
//! error code of a failed request. This connector records both in the [`Attempt`] of the calling
//! task.

mod error_response;
mod resolver;
mod upload;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions};
use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) use self::error_response::ErrorResponse;
use self::upload::UploadClient;

/// Smaller request bodies fit into the socket's buffer at once, so they have no progress to
/// observe.
const MIN_OBSERVED_BODY_BYTES: usize = 256 * 1024;
/// The maximum that is read of an error response.
const MAX_ERROR_BODY_BYTES: usize = 16 * 1024;

tokio::task_local! {
    static ATTEMPT: Arc<Attempt>;
}

/// One attempt at a store operation, which may consist of several HTTP requests.
#[derive(Debug)]
pub(crate) struct Attempt {
    /// `None` once the transfer is complete and only local work remains.
    progress_at: Mutex<Option<Instant>>,
    /// The response to the latest request, if it was an error.
    error_response: Mutex<Option<ErrorResponse>>,
}

impl Attempt {
    fn new() -> Self {
        Self {
            progress_at: Mutex::new(Some(Instant::now())),
            error_response: Mutex::default(),
        }
    }

    /// Runs `operation` until it completes, or returns `None` once it has made no progress for
    /// `stall_timeout`.
    pub(crate) async fn run<T>(
        stall_timeout: Duration,
        operation: impl Future<Output = T>,
    ) -> Option<T> {
        let attempt = Arc::new(Self::new());
        let mut operation = std::pin::pin!(ATTEMPT.scope(Arc::clone(&attempt), operation));
        loop {
            let deadline = attempt.deadline(stall_timeout);
            let Some(deadline) = deadline else {
                return Some(operation.await);
            };
            match tokio::time::timeout_at(deadline, &mut operation).await {
                Ok(done) => return Some(done),
                Err(_) if attempt.deadline(stall_timeout) == Some(deadline) => return None,
                Err(_) => {}
            }
        }
    }

    /// Returns the attempt of the calling task. Outside [`Attempt::run`], nothing reads what it
    /// records.
    pub(crate) fn current() -> Arc<Self> {
        ATTEMPT
            .try_with(Arc::clone)
            .unwrap_or_else(|_| Arc::new(Self::new()))
    }

    fn deadline(&self, stall_timeout: Duration) -> Option<Instant> {
        self.progress_at
            .lock()
            .and_then(|at| at.checked_add(stall_timeout))
    }

    /// Restarts the stall timeout.
    pub(crate) fn record_progress(&self) {
        *self.progress_at.lock() = Some(Instant::now());
    }

    /// Stops the stall timeout.
    pub(crate) fn finish_transfer(&self) {
        *self.progress_at.lock() = None;
    }

    /// Returns the response to the latest request, if it was an error.
    pub(crate) fn error_response(&self) -> Option<ErrorResponse> {
        self.error_response.lock().clone()
    }
}

fn is_on(options: &ClientOptions, key: ClientConfigKey) -> bool {
    let words = ["1", "true", "on", "yes", "y"];
    let value = options.get_config_value(&key);
    value.is_some_and(|value| words.contains(&value.to_ascii_lowercase().as_str()))
}

/// A connector whose clients report to the current [`Attempt`].
#[derive(Debug)]
pub(crate) struct ObservingConnector;

impl HttpConnector for ObservingConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(ObservingClient {
            client: ReqwestConnector::default().connect(
                &options
                    .clone()
                    .with_dns_resolver(Arc::new(resolver::Resolver::new(options))),
            )?,
            uploads: UploadClient::new(options.clone()),
        }))
    }
}

#[derive(Debug)]
struct ObservingClient {
    client: HttpClient,
    uploads: UploadClient,
}

#[async_trait]
impl HttpService for ObservingClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let attempt = Attempt::current();
        *attempt.error_response.lock() = None;
        // S3 reports a failed DeleteObjects in a successful response.
        let is_delete = request
            .uri()
            .query()
            .is_some_and(|query| query.trim_end_matches('=') == "delete");
        let response = if request.body().content_length() < MIN_OBSERVED_BODY_BYTES {
            self.client.execute(request).await?
        } else {
            self.uploads.send(request, Arc::clone(&attempt)).await?
        };
        attempt.record_progress();
        if response.status().is_success() && !is_delete {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let mut chunks = body.bytes_stream();
        let mut body = Vec::new();
        while body.len() < MAX_ERROR_BODY_BYTES
            && let Some(chunk) = chunks.next().await
        {
            body.extend_from_slice(&chunk?);
        }
        let error = ErrorResponse::parse(head.status, &head.headers, &body);
        *attempt.error_response.lock() =
            Some(error).filter(|error| error.code.is_some() || !head.status.is_success());
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}
