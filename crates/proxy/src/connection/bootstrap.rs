//! Finds a broker that answers for a client that connected to the bootstrap address.
//!
//! Nearly every client begins with ApiVersions, which is safe to send more than once. It goes to
//! one candidate after another until one answers, so a server that accepts connections and hangs
//! costs the client one second. Any other first request goes to the first candidate that accepts a
//! connection; the health check keeps a good one in front.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use sizegate_config::HostPort;
use sizegate_net::{Stream, race};
use sizegate_protocol::wire::api;
use sizegate_protocol::wire::api::FrameHead;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::pipeline::RESPONSE_HEAD_BYTES;
use crate::shared::Shared;

/// Candidates that one connection tries. The health check tries all, and puts one that serves
/// Metadata first.
const MAX_CANDIDATES: usize = 6;
/// Time for a broker to answer ApiVersions.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);

/// A new connection to a broker, and what was exchanged while choosing it.
pub(super) struct Connected {
    pub stream: Stream,
    pub address: HostPort,
    /// Bytes of the queued requests that are already sent.
    pub sent_bytes: usize,
    /// The first bytes of the response.
    pub received: Bytes,
    /// Whether this broker was chosen only because the address of the client's own is unknown.
    pub is_substitute: bool,
}

impl Connected {
    /// Wraps a connection on which nothing was exchanged.
    pub(super) const fn unused(stream: Stream, address: HostPort) -> Self {
        Self {
            stream,
            address,
            sent_bytes: 0,
            received: Bytes::new(),
            is_substitute: false,
        }
    }
}

/// The reason for which a candidate was abandoned.
enum Abandoned {
    NoConnection(io::Error),
    /// It closed the connection, sent something else, or stayed silent.
    NoAnswer(Box<Connected>),
}

/// Returns the ApiVersions request at the front of `queued`, if all of it is there.
pub(super) fn greeting(queued: &Bytes) -> Option<(FrameHead, Bytes)> {
    let head = FrameHead::read(queued).ok()?;
    let is_whole = head.api_key == api::API_VERSIONS && queued.len() >= head.frame_bytes();
    is_whole.then(|| (head, queued.slice(..head.frame_bytes())))
}

/// Connects to the best candidate that answers.
pub(super) async fn connect(
    shared: &Shared,
    greeting: Option<(FrameHead, Bytes)>,
) -> io::Result<Connected> {
    let mut candidates = shared.cluster.bootstrap_candidates();
    candidates.truncate(MAX_CANDIDATES);
    let greeting = if candidates.len() > 1 { greeting } else { None };
    let first = candidates.first().cloned();
    let attempts = race(candidates, |to| attempt(shared, to, greeting.as_ref()));
    let abandoned = match attempts.await {
        Ok(connected) => {
            let to = &connected.address;
            if first.as_ref() != Some(to) {
                tracing::debug!(
                    broker = %to,
                    "a bootstrap connection failed over to another broker"
                );
                shared.cluster.note_good_address(to);
            }
            return Ok(connected);
        }
        Err(abandoned) => abandoned,
    };
    let mut last = io::Error::new(io::ErrorKind::NotFound, "no bootstrap server is configured");
    for candidate in abandoned {
        match candidate {
            // No broker did better: the session deals with this one as with any broker that
            // misbehaves.
            Abandoned::NoAnswer(connected) => {
                shared.cluster.note_connect_failure();
                return Ok(*connected);
            }
            Abandoned::NoConnection(error) => last = error,
        }
    }
    Err(last)
}

async fn attempt(
    shared: &Shared,
    to: HostPort,
    greeting: Option<&(FrameHead, Bytes)>,
) -> Result<Connected, Abandoned> {
    let mut stream = shared
        .connector
        .connect(&to)
        .await
        .map_err(Abandoned::NoConnection)?;
    let Some((head, frame)) = greeting else {
        return Ok(Connected::unused(stream, to));
    };
    let mut received = BytesMut::new();
    let exchange =
        tokio::time::timeout(ANSWER_TIMEOUT, exchange(&mut stream, frame, &mut received));
    if let Ok(Err(error)) = exchange.await {
        let error = sizegate_net::explain_tls_error(error, sizegate_net::TlsPeer::Broker);
        return Err(Abandoned::NoConnection(io::Error::new(
            error.kind(),
            format!("{to}: {error}"),
        )));
    }
    let is_answer = api::begins_response(&received, head.correlation_id);
    let connected = Connected {
        stream,
        address: to,
        sent_bytes: frame.len(),
        received: received.freeze(),
        is_substitute: false,
    };
    if is_answer {
        Ok(connected)
    } else {
        Err(Abandoned::NoAnswer(Box::new(connected)))
    }
}

/// Sends the request, and reads until the response's head is here or the connection ends.
async fn exchange(stream: &mut Stream, frame: &[u8], received: &mut BytesMut) -> io::Result<()> {
    stream.write_all(frame).await?;
    stream.flush().await?;
    while received.len() < RESPONSE_HEAD_BYTES && stream.read_buf(received).await? > 0 {}
    Ok(())
}
