//! The socket at one end of a connection, for the peers and for the proxy.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use sizegate_net::simulation::Socket;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Connection, End, poll_if, time_of, total_of, wake};
use crate::simulation::network::buffer::Buffer;
use crate::simulation::time::{NEVER, Time};

/// The positions of a request and of its response on a connection from the proxy to a broker.
#[derive(Debug, Clone)]
pub(in crate::simulation) struct Exchange {
    connection: Connection,
    request_start: usize,
    response_start: usize,
}

impl Exchange {
    /// Returns the time at which the proxy first tried to write the request.
    pub(in crate::simulation) fn forwarded_at(&self) -> Time {
        let offered_at = |end: &End| time_of(&end.offers, self.request_start + 1);
        self.connection.proxy_end(offered_at).unwrap_or(NEVER)
    }

    /// Returns the time at which the socket had accepted all earlier requests, or 0 if there are
    /// none.
    pub(in crate::simulation) fn unblocked_at(&self) -> Time {
        let accepted_at = |end: &End| time_of(&end.writes, self.request_start);
        let has_earlier = self.request_start > 0;
        self.connection
            .proxy_end(accepted_at)
            .filter(|_| has_earlier)
            .unwrap_or(0)
    }

    /// Returns the time at which the proxy read the response.
    pub(in crate::simulation) fn returned_at(&self) -> Time {
        self.connection.proxy_read_at(self.response_start + 1)
    }
}

/// One socket of a connection. Dropping it closes the socket.
#[derive(Debug)]
pub(in crate::simulation) struct Endpoint {
    pub(super) connection: Connection,
    pub(super) side: usize,
}

impl Endpoint {
    pub(in crate::simulation) const fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Returns the exchange of a request of `frame_bytes` that has just been read, and whose
    /// response is written next.
    pub(in crate::simulation) fn exchange(&self, frame_bytes: usize) -> Exchange {
        self.with(|end| Exchange {
            connection: self.connection.clone(),
            request_start: total_of(&end.reads) - frame_bytes,
            response_start: total_of(&end.writes),
        })
    }

    fn with<T>(&self, access: impl FnOnce(&mut End) -> T) -> T {
        access(&mut self.connection.state.lock().ends[self.side])
    }

    fn poll_take(&self, cx: &Context<'_>, max_bytes: usize) -> Poll<io::Result<Buffer>> {
        let mut state = self.connection.state.lock();
        let (end, peer) = state.pair(self.side);
        ready!(end.poll_readable(cx))?;
        let taken = end.unread.take(max_bytes);
        if !taken.is_empty() {
            let total = total_of(&end.reads) + taken.len();
            end.reads.push((self.connection.clock.now(), total));
            wake(&mut peer.sender);
        }
        Poll::Ready(Ok(taken))
    }

    fn poll_send(&self, cx: &Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.with(|end| {
            if end.error.is_some() || end.is_shut_down {
                return Poll::Ready(Err(end.error.unwrap_or(ErrorKind::BrokenPipe).into()));
            }
            let accepted = total_of(&end.writes);
            let offered = accepted + slices.iter().map(|it| it.len()).sum::<usize>();
            if offered > total_of(&end.offers) {
                end.offers.push((self.connection.clock.now(), offered));
            }
            let room_bytes = end.host.send_bytes.saturating_sub(end.unsent.len());
            ready!(poll_if(room_bytes > 0, &mut end.writer, cx));
            let mut written = 0;
            for slice in slices {
                let piece = &slice[..slice.len().min(room_bytes - written)];
                if !piece.is_empty() {
                    end.unsent.push(Bytes::copy_from_slice(piece));
                    written += piece.len();
                }
            }
            end.writes
                .push((self.connection.clock.now(), accepted + written));
            wake(&mut end.sender);
            Poll::Ready(Ok(written))
        })
    }

    /// Receives up to `max_bytes` and appends them to `input`. Returns an error at the end of the
    /// stream.
    pub(in crate::simulation) async fn receive(
        &self,
        input: &mut BytesMut,
        max_bytes: usize,
    ) -> io::Result<()> {
        let taken = poll_fn(|cx| self.poll_take(cx, max_bytes)).await?;
        if taken.is_empty() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        taken
            .chunks()
            .for_each(|chunk| input.extend_from_slice(chunk));
        Ok(())
    }

    /// Reads one Kafka frame, and returns it without its length prefix. Returns an error if the
    /// frame exceeds `max_bytes`.
    pub(in crate::simulation) async fn receive_frame(&self, max_bytes: usize) -> io::Result<Bytes> {
        let length = self.receive_exactly(4).await?;
        let length = u32::from_be_bytes(length[..].try_into().unwrap()) as usize;
        if length > max_bytes {
            return Err(ErrorKind::FileTooLarge.into());
        }
        self.receive_exactly(length).await
    }

    async fn receive_exactly(&self, bytes: usize) -> io::Result<Bytes> {
        let mut input = BytesMut::with_capacity(bytes);
        while input.len() < bytes {
            let missing_bytes = bytes - input.len();
            self.receive(&mut input, missing_bytes).await?;
        }
        Ok(input.freeze())
    }

    /// Writes as many bytes as the socket accepts, at least one.
    pub(in crate::simulation) async fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        poll_fn(|cx| self.poll_send(cx, &[IoSlice::new(bytes)])).await
    }

    pub(in crate::simulation) async fn send_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            bytes = &bytes[self.send(bytes).await?..];
        }
        Ok(())
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        let mut state = self.connection.state.lock();
        let (end, peer) = state.pair(self.side);
        end.is_closed = true;
        end.is_shut_down = true;
        if end.has_zero_linger || !end.unread.is_empty() {
            end.abort();
        }
        wake(&mut end.sender);
        wake(&mut peer.sender);
    }
}

impl AsyncRead for Endpoint {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let taken = ready!(self.poll_take(cx, buf.remaining()))?;
        taken.chunks().for_each(|chunk| buf.put_slice(chunk));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Endpoint {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_send(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_send(cx, bufs)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|end| {
            end.is_shut_down = true;
            wake(&mut end.sender);
        });
        Poll::Ready(Ok(()))
    }
}

impl Socket for Endpoint {
    fn local_addr(&self) -> SocketAddr {
        self.with(|end| end.address)
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        let mut state = self.connection.state.lock();
        let (end, peer) = state.pair(self.side);
        end.error
            .map_or(Ok(peer.address), |_| Err(ErrorKind::NotConnected.into()))
    }

    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.with(|end| end.poll_readable(cx)).map(drop)
    }

    fn poll_peek(&self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.with(|end| {
            ready!(end.poll_readable(cx))?;
            for chunk in end.unread.chunks() {
                buf.put_slice(&chunk[..chunk.len().min(buf.remaining())]);
            }
            Poll::Ready(Ok(()))
        })
    }

    fn poll_read_closed(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.with(|end| poll_if(end.is_read_closed(), &mut end.close_watcher, cx))
    }

    fn is_read_closed(&self) -> bool {
        self.with(|end| end.is_read_closed())
    }

    fn unread_bytes(&self) -> usize {
        self.with(|end| end.unread.len())
    }

    fn receive_buffer_bytes(&self) -> usize {
        self.with(|end| end.host.receive_bytes)
    }

    fn unsent_bytes(&self) -> usize {
        self.with(|end| end.unsent_bytes())
    }

    fn set_receive_buffer_bytes(&self, bytes: usize) {
        let mut state = self.connection.state.lock();
        let (end, peer) = state.pair(self.side);
        end.host.receive_bytes = bytes;
        wake(&mut peer.sender);
    }

    fn least_round_trip(&self) -> std::time::Duration {
        std::time::Duration::from_millis(2 * self.connection.state.lock().path.delay_ms)
    }

    fn set_zero_linger(&self) {
        self.with(|end| end.has_zero_linger = true);
    }
}
