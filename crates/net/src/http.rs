//! Bounded HTTP requests: requests to an admin server for `check --ready`, `suggest`, `explain` and
//! the admin server's requests to other replicas, and a request for the control plane's
//! credentials.
//!
//! Invariants:
//! * Whatever the server does, a request ends within its timeout and keeps a bounded part of the
//!   body. hyper bounds the size of the response head.
//! * A token or secret goes only to the named server: redirects are not followed, and proxy
//!   variables are ignored.

use std::borrow::Cow;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper::ext::ReasonPhrase;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap};
use reqwest::{Client, ClientBuilder, Method, Response, Url, redirect, retry};
use rustls::{ClientConfig, RootCertStore};
use sizegate_config::Secret;
use tokio::sync::Semaphore;

use crate::deadline::timed_out;
use crate::tls::{self, TlsConfigError};

/// The host name in the URL of a [`Server::Address`], because a URL cannot hold the scope id of an
/// IPv6 address. The name is neither looked up nor sent.
const PLACEHOLDER_HOST: &str = "address.invalid";

/// The timeout of a [`CredentialRequest`].
const CREDENTIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of the response to a [`CredentialRequest`]. Tokens take a few KiB.
const MAX_CREDENTIAL_BYTES: usize = 1 << 20;

/// The server that receives a request.
#[derive(Debug, Clone, Copy)]
pub enum Server<'a> {
    /// A resolved address, reached over plain HTTP.
    Address(SocketAddr),
    /// The scheme, host and port of a URL. An `https` server is verified with the CAs in
    /// `SSL_CERT_FILE`, or else with those of the system.
    Origin(&'a Url),
}

/// A GET request and its limits.
pub struct Get<'a> {
    /// The server.
    pub server: Server<'a>,
    /// The path and query, starting with a slash.
    pub path: &'a str,
    /// The bearer token, if any.
    pub token: Option<&'a Secret>,
    /// The longest wait for the response head, and then for each part of the body.
    pub idle_timeout: Duration,
    /// The timeout of the whole request.
    pub total_timeout: Duration,
    /// The maximum size of the response body.
    pub max_body_bytes: usize,
}

/// A request to a service that issues tokens or credentials. It has no `Debug`, because any part
/// may hold a secret.
pub struct CredentialRequest<'a> {
    /// The method, such as `POST`.
    pub method: &'a str,
    /// An `http` or `https` URL.
    pub url: &'a str,
    /// The names and values of the headers.
    pub headers: &'a [(&'a str, &'a str)],
    /// The body; may be empty.
    pub body: Vec<u8>,
    /// The CAs that verify the server. The default is `SSL_CERT_FILE`, or else the system's CAs.
    pub ca_file: Option<&'a Path>,
}

/// A complete response.
#[derive(Debug)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The status line, such as `HTTP/1.1 200 OK`.
    pub status_line: String,
    /// The body, with invalid UTF-8 replaced.
    pub body: String,
    headers: HeaderMap,
}

impl Get<'_> {
    /// Sends the request on a new connection and reads the response.
    ///
    /// # Errors
    /// The kind is [`io::ErrorKind::TimedOut`] after either timeout, and
    /// [`io::ErrorKind::FileTooLarge`] if the body exceeds the limit.
    pub async fn send(&self) -> io::Result<HttpResponse> {
        self.send_with(None).await
    }

    async fn send_with(&self, json: Option<String>) -> io::Result<HttpResponse> {
        // Plain HTTP must work on a machine without CA certificates.
        let roots = match self.server {
            Server::Origin(url) if url.scheme() == "https" => system_roots()?,
            Server::Origin(_) | Server::Address(_) => RootCertStore::empty(),
        };
        self.send_trusting(roots, json).await
    }

    /// Runs [`Get::send`] on a runtime of its own. Must not be called from async code.
    pub fn send_blocking(&self) -> io::Result<HttpResponse> {
        self.block_on(None)
    }

    /// Like [`Get::send_blocking`], but sends a POST request with a JSON body.
    pub fn post_blocking(&self, json: String) -> io::Result<HttpResponse> {
        self.block_on(Some(json))
    }

    fn block_on(&self, json: Option<String>) -> io::Result<HttpResponse> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let response = runtime.block_on(self.send_with(json));
        // Dropping the runtime would wait for a name lookup that has timed out.
        runtime.shutdown_background();
        response
    }

    async fn send_trusting(
        &self,
        roots: RootCertStore,
        json: Option<String>,
    ) -> io::Result<HttpResponse> {
        let client = client(roots, self.idle_timeout, self.total_timeout)?;
        let (client, origin, host) = match self.server {
            Server::Address(address) => (
                client.resolve(PLACEHOLDER_HOST, address),
                format!("http://{PLACEHOLDER_HOST}:{}", address.port()),
                address.to_string(),
            ),
            Server::Origin(url) => (
                client,
                url.origin().ascii_serialization(),
                url.authority().to_owned(),
            ),
        };
        let url = origin + self.path;
        let client = client.build().map_err(to_io_error)?;
        let request = match json {
            Some(json) => client
                .post(url)
                .header(CONTENT_TYPE, "application/json")
                .body(json),
            None => client.get(url),
        };
        let mut request = request.header(HOST, host).header(CONNECTION, "close");
        if let Some(token) = self.token {
            request = request.bearer_auth(token.expose());
        }
        let response = request.send().await.map_err(to_io_error)?;
        HttpResponse::read(response, self.max_body_bytes).await
    }
}

/// Reads the CAs in `ca_file`, or else those of the system, on a blocking thread, because their
/// volume can hang.
async fn read_roots(ca_file: Option<PathBuf>) -> io::Result<RootCertStore> {
    /// A read that hangs keeps its thread, so the retries must not use up the pool.
    static READERS: Semaphore = Semaphore::const_new(4);
    let read = async {
        let permit = READERS.acquire().await;
        crate::run_blocking(move || {
            let _permit = permit;
            match ca_file {
                Some(file) => tls::roots("ca_file", &file).map_err(io::Error::other),
                None => system_roots(),
            }
        })
        .await?
    };
    let read = tokio::time::timeout(CREDENTIAL_TIMEOUT, read).await;
    read.unwrap_or_else(|_| {
        let text = "reading the CA certificates timed out: check their volume";
        Err(io::Error::new(io::ErrorKind::TimedOut, text))
    })
}

impl CredentialRequest<'_> {
    /// Reads the CAs within 10 s, and then sends the request on a new connection and reads the
    /// response within another 10 s. Errors do not contain the URL.
    pub async fn send(self) -> io::Result<HttpResponse> {
        let url = Url::parse(self.url).map_err(io::Error::other)?;
        let method = Method::from_bytes(self.method.as_bytes()).map_err(io::Error::other)?;
        let roots = match url.scheme() {
            "https" => read_roots(self.ca_file.map(Path::to_owned)).await?,
            _ => RootCertStore::empty(),
        };
        let client = client(roots, CREDENTIAL_TIMEOUT, CREDENTIAL_TIMEOUT)?.build();
        let has_body = method != Method::GET;
        let mut request = client.map_err(to_io_error)?.request(method, url);
        for (name, value) in self.headers {
            request = request.header(*name, *value);
        }
        if has_body {
            // hyper omits the length of an empty body, which some servers refuse.
            request = request.header(CONTENT_LENGTH, self.body.len());
        }
        let response = request.body(self.body).send().await;
        let response = response.map_err(|error| to_io_error(error.without_url()))?;
        let read = HttpResponse::read(response, MAX_CREDENTIAL_BYTES).await;
        read.map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => io::Error::other(format!(
                "the response is longer than {MAX_CREDENTIAL_BYTES} bytes"
            )),
            _ => error,
        })
    }
}

fn client(
    roots: RootCertStore,
    idle_timeout: Duration,
    total_timeout: Duration,
) -> io::Result<ClientBuilder> {
    let tls = ClientConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Client::builder()
        .tls_backend_preconfigured(tls)
        .dns_resolver(Resolver)
        .http1_only()
        .no_proxy()
        .redirect(redirect::Policy::none())
        .retry(retry::never())
        .connect_timeout(idle_timeout)
        .read_timeout(idle_timeout)
        .timeout(total_timeout))
}

impl HttpResponse {
    /// Returns the value of a header, with invalid UTF-8 replaced.
    pub fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        Some(String::from_utf8_lossy(self.headers.get(name)?.as_bytes()))
    }

    async fn read(mut response: Response, max_body_bytes: usize) -> io::Result<Self> {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(to_io_error)? {
            if chunk.len() > max_body_bytes.saturating_sub(body.len()) {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            body.extend_from_slice(&chunk);
        }
        // The string reuses the buffer, which may hold megabytes.
        body.shrink_to_fit();
        let body = String::from_utf8(body)
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned());
        Ok(Self {
            status: response.status().as_u16(),
            status_line: status_line(&response),
            body,
            headers: std::mem::take(response.headers_mut()),
        })
    }
}

fn status_line(response: &Response) -> String {
    let status = response.status();
    // hyper keeps the reason phrase only if it is not the standard one.
    let reason = match response.extensions().get::<ReasonPhrase>() {
        Some(reason) => String::from_utf8_lossy(reason.as_bytes()),
        None => status.canonical_reason().unwrap_or_default().into(),
    };
    format!("{:?} {} {reason}", response.version(), status.as_u16())
}

fn system_roots() -> io::Result<RootCertStore> {
    tls::platform_roots().map_err(|error| match error {
        TlsConfigError::NoPlatformCas => {
            io::Error::other("this system has no CA certificates; name a CA file in SSL_CERT_FILE")
        }
        error => io::Error::other(error.key_and_problem().1),
    })
}

/// Reduces an error to its root cause. The outer layers only repeat the URL and the step that
/// failed.
fn to_io_error(error: reqwest::Error) -> io::Error {
    if error.is_timeout() {
        return timed_out();
    }
    let mut cause: &(dyn Error + 'static) = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    match cause.downcast_ref::<io::Error>() {
        Some(cause) => io::Error::new(cause.kind(), cause.to_string()),
        None if error.is_request() && !error.is_connect() => {
            io::Error::other("the server does not speak HTTP")
        }
        None => io::Error::other(cause.to_string()),
    }
}

/// Resolves names as every other connection of sizegate does.
struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            Ok(Box::new(crate::lookup_host(name.as_str(), 0).await?.into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
    const MAX_BODY_BYTES: usize = 100;

    fn get(server: Server<'_>) -> Get<'_> {
        Get {
            server,
            path: "/metrics?histograms=all",
            token: None,
            idle_timeout: Duration::from_mins(1),
            total_timeout: Duration::from_mins(1),
            max_body_bytes: MAX_BODY_BYTES,
        }
    }

    async fn listen() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    /// Reads one request, writes `response`, and returns the request.
    async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, response: &[u8]) -> String {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(response).await.unwrap();
        stream.flush().await.unwrap();
        String::from_utf8(request).unwrap()
    }

    async fn receive(response: &[u8]) -> io::Result<HttpResponse> {
        let (listener, address) = listen().await;
        let serve = async { respond(listener.accept().await.unwrap().0, response).await };
        let get = get(Server::Address(address));
        tokio::join!(get.send(), serve).0
    }

    #[tokio::test]
    async fn an_http_response_is_parsed_and_other_protocols_are_refused() {
        let response = receive(b"HTTP/1.0 503 Not Ready\r\na: b\r\n\r\nwhy\r\n\r\nnot")
            .await
            .unwrap();
        assert_eq!(response.status, 503);
        assert_eq!(response.status_line, "HTTP/1.0 503 Not Ready");
        assert_eq!(response.body, "why\r\n\r\nnot");
        assert_eq!(
            (response.header("a"), response.header("b")),
            (Some("b".into()), None)
        );
        for foreign in [
            &b"HTTP/1.0 200 OK\r\n"[..],
            b"SSH-2.0-OpenSSH\r\n\r\n",
            b"HTTP/1.1 OK\r\n\r\n",
            b"\x15\x03\x03\x00\x02\x02\x32",
            b"",
        ] {
            let error = receive(foreign).await.unwrap_err();
            assert_eq!(
                error.to_string(),
                "the server does not speak HTTP",
                "{foreign:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_request_names_the_host_and_carries_a_token_only_if_given_one() {
        let (listener, address) = listen().await;
        let name = format!("localhost:{}", address.port());
        let url = Url::parse(&format!("http://{name}/ignored?a=b")).unwrap();
        let secret = Secret::new("s3cret");
        for (server, host, token) in [
            (Server::Address(address), address.to_string(), None),
            (Server::Origin(&url), name.clone(), Some(&secret)),
        ] {
            let get = Get {
                token,
                ..get(server)
            };
            let serve = async { respond(listener.accept().await.unwrap().0, OK).await };
            let (response, request) = tokio::join!(get.send(), serve);
            assert_eq!(response.unwrap().status_line, "HTTP/1.1 200 OK");
            assert!(
                request.starts_with("GET /metrics?histograms=all HTTP/1.1\r\n"),
                "{request}"
            );
            assert!(
                request.contains(&format!("\r\nhost: {host}\r\n")),
                "{request}"
            );
            assert_eq!(
                request.contains("authorization: Bearer s3cret\r\n"),
                token.is_some()
            );
        }
    }

    #[tokio::test]
    async fn a_redirect_is_not_followed() {
        let response = receive(b"HTTP/1.0 302 Found\r\nLocation: /elsewhere\r\n\r\n").await;
        assert_eq!(response.unwrap().status, 302);
    }

    #[tokio::test]
    async fn a_body_above_the_limit_is_an_error() {
        for (bytes, expected) in [
            (MAX_BODY_BYTES - 1, Ok(MAX_BODY_BYTES - 1)),
            (MAX_BODY_BYTES, Ok(MAX_BODY_BYTES)),
            (MAX_BODY_BYTES + 1, Err(io::ErrorKind::FileTooLarge)),
        ] {
            let response = format!("HTTP/1.0 200 OK\r\n\r\n{}", "x".repeat(bytes));
            let received = receive(response.as_bytes()).await;
            let received = received.map(|response| response.body.len());
            assert_eq!(received.map_err(|error| error.kind()), expected);
        }
    }

    #[tokio::test]
    async fn either_timeout_ends_a_stalled_response() {
        let short = Duration::from_millis(100);
        let long = Duration::from_mins(10);
        for sent in [&b""[..], b"HTTP/1.0 200 OK\r\n\r\npartial"] {
            for (idle_timeout, total_timeout) in [(short, long), (long, short)] {
                let (listener, address) = listen().await;
                let server = tokio::spawn(async move {
                    let (mut tcp, _) = listener.accept().await.unwrap();
                    respond(&mut tcp, sent).await;
                    std::future::pending::<()>().await;
                });
                let get = Get {
                    idle_timeout,
                    total_timeout,
                    ..get(Server::Address(address))
                };
                let result = tokio::time::timeout(Duration::from_mins(1), get.send()).await;
                assert_eq!(result.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
                server.abort();
            }
        }
    }

    #[tokio::test]
    async fn https_works_only_with_a_trusted_certificate() {
        let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
        let config = ServerConfig::builder_with_provider(tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![identity.cert.der().clone()], key)
            .unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let (listener, address) = listen().await;
        let serve = async || {
            let stream = acceptor.accept(listener.accept().await.unwrap().0).await;
            Some(respond(stream.ok()?, OK).await)
        };
        let host = format!("localhost:{}", address.port());
        let url = Url::parse(&format!("https://{host}")).unwrap();
        let get = get(Server::Origin(&url));

        let mut roots = RootCertStore::empty();
        roots.add(identity.cert.der().clone()).unwrap();
        let (response, _) = tokio::join!(get.send_trusting(roots, None), serve());
        assert_eq!(response.unwrap().body, "ok");

        let (response, request) =
            tokio::join!(get.send_trusting(RootCertStore::empty(), None), serve());
        let error = response.unwrap_err().to_string();
        assert!(error.contains("UnknownIssuer"), "{error}");
        assert_eq!(request, None);

        let other = rcgen::generate_simple_self_signed(["other.test".to_owned()]).unwrap();
        let ca_file = tempfile::NamedTempFile::new().unwrap();
        for (ca, is_trusted) in [(&identity, true), (&other, false)] {
            std::fs::write(&ca_file, ca.cert.pem()).unwrap();
            let post = CredentialRequest {
                method: "POST",
                url: &format!("https://{host}/token"),
                headers: &[],
                body: Vec::new(),
                ca_file: Some(ca_file.path()),
            };
            let (response, request) = tokio::join!(post.send(), serve());
            assert_eq!(response.is_ok(), is_trusted, "{response:?}");
            assert_eq!(request.is_some(), is_trusted);
        }
    }
}
