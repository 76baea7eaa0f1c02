//! Sends large request bodies in chunks and records each chunk as progress.
//!
//! `object_store`'s own client hides the request body, so this module builds a second client from
//! the same options.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Body as _;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse};
use object_store::{ClientConfigKey as Key, ClientOptions};

use reqwest::{Certificate, Client, ClientBuilder, NoProxy, Proxy};
use tokio::sync::OnceCell;

use super::resolver::Resolver;
use super::{Attempt, MAX_ERROR_BODY_BYTES};

/// The unit of progress.
const CHUNK_BYTES: usize = 64 * 1024;

type BoxError = Box<dyn Error + Send + Sync>;

/// An HTTP client for uploads. It is built on first use, because loading root certificates takes
/// time.
#[derive(Debug)]
pub(super) struct UploadClient {
    options: ClientOptions,
    client: OnceCell<Client>,
}

impl UploadClient {
    pub(super) fn new(options: ClientOptions) -> Self {
        Self {
            options,
            client: OnceCell::new(),
        }
    }

    /// Sends a request and reads its response, which has no body or a short one.
    pub(super) async fn send(
        &self,
        request: HttpRequest,
        attempt: Arc<Attempt>,
    ) -> Result<HttpResponse, HttpError> {
        let client = self
            .client
            .get_or_try_init(|| async { build(&self.options) })
            .await
            .map_err(|error| HttpError::new_boxed(HttpErrorKind::Unknown, error))?;
        let (head, mut body) = request.into_parts();
        let mut chunks: Vec<Bytes> = Vec::new();
        while let Some(frame) = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await
        {
            let data = frame?.into_data().unwrap_or_default();
            chunks.extend(data.chunks(CHUNK_BYTES).map(|chunk| data.slice_ref(chunk)));
        }
        // The connection takes the next chunk only when the socket has accepted the earlier ones.
        let chunks = chunks.into_iter().map(move |chunk| {
            attempt.record_progress();
            Ok::<_, !>(chunk)
        });
        let body = reqwest::Body::wrap_stream(futures_util::stream::iter(chunks));
        let request = client.request(head.method, head.uri.to_string());
        let sending = request.headers(head.headers).body(body).send();
        let mut received = sending.await.map_err(http_error)?;
        let mut body = Vec::new();
        while body.len() < MAX_ERROR_BODY_BYTES
            && let Some(chunk) = received.chunk().await.map_err(http_error)?
        {
            body.extend_from_slice(&chunk);
        }
        let mut response = HttpResponse::new(body.into());
        *response.status_mut() = received.status();
        *response.headers_mut() = received.headers().clone();
        Ok(response)
    }
}

fn http_error(error: reqwest::Error) -> HttpError {
    let kind = if error.is_timeout() {
        HttpErrorKind::Timeout
    } else if error.is_connect() {
        HttpErrorKind::Connect
    } else {
        HttpErrorKind::Interrupted
    };
    // The URL may contain a SAS token.
    HttpError::new(kind, error.without_url())
}

/// Applies every client option that `store_options` can set. `object_store` has validated the
/// values already.
fn build(options: &ClientOptions) -> Result<Client, BoxError> {
    let text = |key: Key| options.get_config_value(&key);
    let is_on = |key: Key| super::is_on(options, key);
    let mut builder = Client::builder()
        .dns_resolver(Resolver::new(options))
        .user_agent(text(Key::UserAgent).unwrap_or_else(|| "sizegate".to_owned()))
        .https_only(!is_on(Key::AllowHttp))
        .danger_accept_invalid_certs(is_on(Key::AllowInvalidCertificates))
        .http2_keep_alive_while_idle(is_on(Key::Http2KeepAliveWhileIdle));
    type SetDuration = fn(ClientBuilder, Duration) -> ClientBuilder;
    let durations: [(Key, SetDuration); 6] = [
        (Key::Timeout, ClientBuilder::timeout),
        (Key::ConnectTimeout, ClientBuilder::connect_timeout),
        (Key::ReadTimeout, ClientBuilder::read_timeout),
        (Key::PoolIdleTimeout, ClientBuilder::pool_idle_timeout),
        (
            Key::Http2KeepAliveInterval,
            ClientBuilder::http2_keep_alive_interval,
        ),
        (
            Key::Http2KeepAliveTimeout,
            ClientBuilder::http2_keep_alive_timeout,
        ),
    ];
    for (key, set) in durations {
        if let Some(value) = text(key) {
            builder = set(builder, humantime::parse_duration(&value)?);
        }
    }
    if let Some(count) = text(Key::PoolMaxIdlePerHost) {
        builder = builder.pool_max_idle_per_host(count.parse()?);
    }
    if let Some(bytes) = text(Key::Http2MaxFrameSize) {
        builder = builder.http2_max_frame_size(bytes.parse::<u32>()?);
    }
    if is_on(Key::Http1Only) {
        builder = builder.http1_only();
    }
    if is_on(Key::Http2Only) {
        builder = builder.http2_prior_knowledge();
    }

    if let Some(url) = text(Key::ProxyUrl) {
        let excluded = text(Key::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts));
        builder = builder.proxy(Proxy::all(url)?.no_proxy(excluded));
        if let Some(pem) = text(Key::ProxyCaCertificate) {
            builder = builder.tls_certs_merge([Certificate::from_pem(pem.as_bytes())?]);
        }
    }
    if is_on(Key::NoSystemCertificates) {
        builder = builder.tls_certs_only([]);
    }
    Ok(builder.build()?)
}
