//! Flushes a session's last bytes and closes both sockets.
//!
//! Invariant: a client that keeps reading receives every queued byte before the end of the stream.
//! A peer whose stall has caused the close is not waited for, and nothing is flushed on a
//! connection to the wrong broker.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use futures_util::future::join;
use sizegate_net::Stream;
use tokio::io::AsyncWrite as _;
use tokio::time::timeout;

use super::write_queue::WriteQueue;
use crate::pipeline::Close;

/// The time allowed for the last bytes to leave.
pub(super) const LINGER: Duration = Duration::from_secs(10);
/// The time for which the peers of a client that awaits responses may keep sending after their
/// sides were shut down.
const PEER_LINGER: Duration = Duration::from_secs(2);

/// A socket and its unsent bytes.
pub(super) struct Side<'a> {
    pub stream: Stream,
    pub queue: &'a mut WriteQueue,
}

/// Flushes both queues for up to `linger`, then closes both sockets. `broker` is `None` if no
/// broker was connected.
///
/// A client that `awaits_responses` may keep sending briefly. One that produces with `acks=0`
/// notices the end only when a write fails, so its socket is closed at once: every record that it
/// sends until then is lost.
pub(super) async fn finish(
    close: &Close,
    client: Side<'_>,
    awaits_responses: bool,
    linger: Duration,
    mut broker: Option<Side<'_>>,
) {
    let Side {
        stream: mut client,
        queue: to_client,
    } = client;
    if matches!(close, Close::Downstream(_)) {
        return;
    }
    if matches!(close, Close::WrongBroker)
        || (matches!(close, Close::Unreachable { .. }) && to_client.is_empty())
    {
        // A reset is closest to a refused connection. Some clients (franz-go) take an orderly close
        // before the first response for missing TLS or SASL, and do not retry.
        let _ = client.tcp().set_zero_linger();
        return;
    }
    if matches!(
        close,
        Close::ByClient | Close::Stalled | Close::BrokerStalled | Close::Backlogged
    ) {
        // Only a reset frees the memory of a socket whose peer does not read.
        if let Some(Side { stream, queue }) = broker.take_if(|side| !side.queue.is_empty()) {
            *queue = WriteQueue::default();
            let _ = stream.tcp().set_zero_linger();
        }
        if !to_client.is_empty() {
            let _ = client.tcp().set_zero_linger();
            return;
        }
    }
    let flush = async {
        if let Some(Side { stream, queue }) = &mut broker
            && !queue.is_empty()
        {
            let _ = poll_fn(|cx| queue.poll_write(stream, cx)).await;
        }
        let _ = poll_fn(|cx| to_client.poll_write(&mut client, cx)).await;
        let _ = poll_fn(|cx| Pin::new(&mut client).poll_shutdown(cx)).await;
        // Unread bytes would turn a close into a reset, and a reset can overtake what was sent.
        let from_client = async move {
            if awaits_responses {
                discard(&mut client).await;
            }
            drop(client);
        };
        let from_broker = async {
            if let Some(Side { mut stream, .. }) = broker
                && close.is_broker_usable()
            {
                let _ = poll_fn(|cx| Pin::new(&mut stream).poll_shutdown(cx)).await;
                discard(&mut stream).await;
            }
        };
        // With `acks=0`, only the broker's close shows that it has read every request.
        let peer_linger = if awaits_responses {
            PEER_LINGER
        } else {
            linger
        };
        let _ = timeout(peer_linger, join(from_client, from_broker)).await;
    };
    let _ = timeout(linger, flush).await;
}

/// Reads and drops everything up to the end of the stream.
async fn discard(stream: &mut Stream) {
    let _ = tokio::io::copy(stream, &mut tokio::io::sink()).await;
}
