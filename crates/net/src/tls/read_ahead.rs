//! Buffers reads from the socket of a TLS stream. rustls reads 4 KiB at a time, which would take at
//! least four system calls per record.
//!
//! Invariant: a connection holds a buffer only while it contains bytes that TLS has not consumed.
//! An idle connection holds none; each worker thread keeps a small pool for all its connections.

use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::tcp::TcpStream;

/// The size of one read: two TLS records (16 KiB each, RFC 8446, section 5.1) and their overhead.
/// It is no larger because a connection holds this much while its client sends and its session does
/// not read.
const READ_BYTES: usize = 33 * 1024;

/// The maximum number of idle buffers per thread.
const MAX_IDLE_BUFFERS: usize = 4;

thread_local! {
    static BUFFERS: RefCell<Vec<Box<[u8]>>> = const { RefCell::new(Vec::new()) };
}

/// A socket and the bytes that were read from it ahead of time.
#[derive(Debug)]
pub struct ReadAhead {
    tcp: TcpStream,
    buffered: Option<Buffered>,
    received_bytes: usize,
}

#[derive(Debug)]
struct Buffered {
    buffer: Box<[u8]>,
    /// The bytes that were read but not yet consumed.
    unread: Range<usize>,
}

impl ReadAhead {
    pub(crate) const fn new(tcp: TcpStream) -> Self {
        Self {
            tcp,
            buffered: None,
            received_bytes: 0,
        }
    }

    /// Returns the underlying socket.
    #[inline]
    pub(crate) const fn tcp(&self) -> &TcpStream {
        &self.tcp
    }

    /// Returns the total number of bytes read from the socket, which wraps around.
    pub(crate) const fn received_bytes(&self) -> usize {
        self.received_bytes
    }

    /// Returns the buffered bytes, reading more if there are none. Returns `None` at the end of the
    /// stream.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<&mut Buffered>>> {
        if self.buffered.is_none() {
            let mut buffer = take_buffer();
            let mut read = ReadBuf::new(&mut buffer);
            let polled = Pin::new(&mut self.tcp).poll_read(cx, &mut read);
            let read_bytes = read.filled().len();
            if read_bytes == 0 {
                return_buffer(buffer);
                return polled.map_ok(|()| None);
            }
            self.received_bytes = self.received_bytes.wrapping_add(read_bytes);
            self.buffered = Some(Buffered {
                buffer,
                unread: 0..read_bytes,
            });
        }
        Poll::Ready(Ok(self.buffered.as_mut()))
    }
}

impl AsyncRead for ReadAhead {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let Some(buffered) = ready!(this.poll_fill(cx))? else {
            return Poll::Ready(Ok(()));
        };
        let count = buffered.unread.len().min(buf.remaining());
        let taken = buffered.unread.start..buffered.unread.start.saturating_add(count);
        buf.put_slice(buffered.buffer.get(taken.clone()).unwrap_or_default());
        buffered.unread.start = taken.end;
        if buffered.unread.is_empty()
            && let Some(Buffered { buffer, .. }) = this.buffered.take()
        {
            return_buffer(buffer);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadAhead {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().tcp).poll_write(cx, buf)
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().tcp).poll_write_vectored(cx, bufs)
    }

    #[inline]
    fn is_write_vectored(&self) -> bool {
        self.tcp.is_write_vectored()
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().tcp).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().tcp).poll_shutdown(cx)
    }
}

fn take_buffer() -> Box<[u8]> {
    BUFFERS
        .with_borrow_mut(Vec::pop)
        .unwrap_or_else(|| vec![0; READ_BYTES].into())
}

fn return_buffer(buffer: Box<[u8]>) {
    BUFFERS.with_borrow_mut(|buffers| {
        if buffers.len() < MAX_IDLE_BUFFERS {
            buffers.push(buffer);
        }
    });
}
