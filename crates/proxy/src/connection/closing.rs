//! How a session ends: why, and how its last bytes leave before both connections are closed.
//!
//! Invariant: a client that reads gets every byte that was written for it before it sees the end.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use futures_util::future::join;
use sizegate_net::Stream;
use sizegate_protocol::wire::Malformed;
use tokio::io::AsyncWrite as _;
use tokio::time::timeout;

use crate::connection::write_queue::WriteQueue;

/// How long a client's or broker's last bytes may take to leave.
const LINGER: Duration = Duration::from_secs(10);
/// How long a client that was told goodbye may go on sending.
const CLIENT_LINGER: Duration = Duration::from_secs(2);
/// Nobody sets `socket.request.max.bytes` lower, and most requests are smaller.
const LARGE_REQUEST_BYTES: u32 = 256 * 1024;

/// Why a session ended.
#[derive(Debug)]
pub(crate) enum Close {
    /// The client closed, and has all its responses.
    ByClient,
    /// The broker closed.
    ByBroker,
    /// The client's bytes are not the protocol.
    MalformedRequest(Malformed),
    /// The broker's bytes are not the protocol.
    MalformedResponse(Malformed),
    /// Another protocol on the port.
    Foreign(&'static str),
    /// No TLS on a port with TLS.
    Plaintext(&'static str),
    /// No TLS session came about, and why.
    NoTls(String),
    /// A request above `frame_bytes` that cannot be answered for its partitions.
    FrameTooLarge {
        /// Which request.
        api_key: i16,
        /// Its bytes.
        request_bytes: u32,
    },
    /// A refused Produce with acks 0: closing is the only response it can have.
    RefusedWithoutResponse,
    /// A producer went on without resending a batch that failed on this connection.
    RetryOverdue,
    /// The broker did not accept the connection: the client has not logged in.
    Unauthenticated,
    /// No broker to talk to.
    Unreachable(io::Error),
    /// Nothing came or went for `idle_timeout`.
    Idle,
    /// The first bytes of a request did not become a head in time.
    HeadLate,
    /// Half a frame held memory that others waited for.
    Stalled,
    /// The proxy is going down, and everything in flight is answered.
    Shutdown,
    /// The client's side broke.
    Downstream(io::Error),
    /// The broker's side broke.
    Upstream(io::Error),
    /// The broker closed, or its side broke, while it owed the response to a large Produce.
    ByBrokerOnLarge {
        /// How large the request is.
        request_bytes: u32,
        /// As it would be called else.
        reason: &'static str,
    },
    /// The client is this very proxy: an address that it takes for a broker's leads back to it.
    Loop,
}

impl Close {
    /// The metric label and log field.
    pub(crate) const fn label(&self) -> &'static str {
        match self {
            Self::ByClient => "client_closed",
            Self::ByBroker => "broker_closed",
            Self::MalformedRequest(_) => "malformed_request",
            Self::MalformedResponse(_) => "malformed_response",
            Self::Foreign(_) => "foreign_protocol",
            Self::Plaintext(_) => "plaintext",
            Self::NoTls(_) => "tls",
            Self::FrameTooLarge { .. } => "frame_too_large",
            Self::RefusedWithoutResponse => "refused_without_response",
            Self::RetryOverdue => "retry_overdue",
            Self::Unauthenticated => "unauthenticated",
            Self::Unreachable(_) => "broker_unreachable",
            Self::Idle => "idle",
            Self::HeadLate => "head_late",
            Self::Stalled => "stalled",
            Self::Shutdown => "shutdown",
            Self::Downstream(_) => "client_error",
            Self::Upstream(_) => "broker_error",
            Self::ByBrokerOnLarge { reason, .. } => reason,
            Self::Loop => "loop",
        }
    }

    /// Returns whether the broker ended the connection, or its side broke.
    pub(crate) const fn is_by_broker(&self) -> bool {
        matches!(
            self,
            Self::ByBroker | Self::Upstream(_) | Self::ByBrokerOnLarge { .. }
        )
    }

    /// The broker closed while so many bytes of a Produce were unanswered: if they are many, it most likely found them too
    /// many.
    pub(crate) fn on_large(self, unanswered_bytes: Option<u32>) -> Self {
        let is_brokers = matches!(self, Self::ByBroker | Self::Upstream(_));
        match unanswered_bytes.filter(|bytes| is_brokers && *bytes >= LARGE_REQUEST_BYTES) {
            Some(request_bytes) => Self::ByBrokerOnLarge {
                request_bytes,
                reason: self.label(),
            },
            None => self,
        }
    }

    /// The broker's side may still take what is left for it, and say the rest.
    const fn leaves_broker_sound(&self) -> bool {
        !matches!(
            self,
            Self::MalformedResponse(_) | Self::Upstream(_) | Self::ByBrokerOnLarge { .. }
        )
    }
}

/// A connection, and what has yet to leave by it.
type Side<'a> = (&'a mut Stream, &'a mut WriteQueue);

/// Lets the last bytes leave, then closes both sides. `broker`: if there is a connection to one.
///
/// A client that `awaits_responses` may go on sending for a moment. One that produces with `acks=0` notices the end only
/// when a write fails, so its socket is closed at once: every record that it sends until then is lost.
pub(crate) async fn finish(
    close: &Close,
    (mut client, to_client): (Stream, &mut WriteQueue),
    awaits_responses: bool,
    mut broker: Option<Side<'_>>,
) {
    if matches!(close, Close::Downstream(_)) {
        return;
    }
    if matches!(close, Close::Unreachable(_)) && to_client.is_empty() {
        // As near as can be to the broker's own refusal to connect. An end in place of a first response some clients
        // take for missing TLS or SASL, and do not try again (franz-go).
        let _ = client.tcp().set_zero_linger();
        return;
    }
    let flush = async {
        if let Some((stream, to_broker)) = &mut broker
            && !to_broker.is_empty()
        {
            let _ = poll_fn(|cx| to_broker.poll_write(stream, cx)).await;
        }
        let _ = poll_fn(|cx| to_client.poll_write(&mut client, cx)).await;
        let _ = poll_fn(|cx| Pin::new(&mut client).poll_shutdown(cx)).await;
        // Unread bytes would turn a close into a reset, and a reset can overtake what was sent.
        let from_client = async move {
            if awaits_responses {
                let _ = timeout(CLIENT_LINGER, discard(&mut client)).await;
            }
            drop(client);
        };
        let from_broker = async {
            if let Some((stream, _)) = broker.filter(|_| close.leaves_broker_sound()) {
                let _ = poll_fn(|cx| Pin::new(&mut *stream).poll_shutdown(cx)).await;
                discard(stream).await;
            }
        };
        join(from_client, from_broker).await;
    };
    let _ = timeout(LINGER, flush).await;
}

/// Reads to the end, whatever it is.
async fn discard(stream: &mut Stream) {
    let _ = tokio::io::copy(stream, &mut tokio::io::sink()).await;
}
