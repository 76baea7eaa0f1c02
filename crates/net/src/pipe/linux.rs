//! Pipes on Linux, which has splice(2).

use std::cell::{Cell, RefCell};
use std::io::{self, Write as _};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use rustix::net::{SendFlags, send};
use rustix::pipe::{
    PipeFlags, SpliceFlags, fcntl_getpipe_size, fcntl_setpipe_size, pipe_with, splice,
};
use sizegate_protocol::count::Count as _;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// The requested capacity of a pipe. With 64 KiB pipes, 256 KiB frames cost a third more.
const PIPE_BYTES: usize = 1024 * 1024;
/// The smallest capacity that is worth the system calls. A user who exceeds `pipe-user-pages-soft`
/// gets smaller pipes.
const MIN_PIPE_BYTES: usize = 64 * 1024;
/// The maximum number of idle pipes per worker thread.
const MAX_IDLE_PIPES: usize = 8;

/// The maximum number of open pipes in this process.
static MAX_PIPES: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Limits the pipes that are open at once, so that they do not take the file descriptors of
/// connections.
pub fn limit_pipes(max_pipes: usize) {
    MAX_PIPES.store(max_pipes, Relaxed);
}

/// Moves one byte between two pipes. If that fails, as under a seccomp profile, no pipe is lent
/// from then on.
///
/// # Errors
/// The system forbids splice(2).
pub fn try_splice() -> io::Result<()> {
    let tried = (|| {
        let (from, mut source) = io::pipe()?;
        let (_sink, to) = io::pipe()?;
        source.write_all(&[0])?;
        splice(from, None, to, None, 1, FLAGS)?;
        Ok(())
    })();
    if tried.is_err() {
        limit_pipes(0);
    }
    tried
}

/// A pipe and the number of bytes in it.
#[derive(Debug)]
pub struct Pipe {
    ends: Ends,
    bytes: usize,
}

impl Pipe {
    /// Returns the number of bytes in the pipe.
    #[inline]
    pub const fn len(&self) -> usize {
        self.bytes
    }

    /// Returns whether the pipe is empty.
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.bytes == 0
    }
}

/// The time to wait after a failure before trying to create a pipe again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Ends {
    reader: OwnedFd,
    writer: OwnedFd,
}

static OPEN_PIPES: AtomicUsize = AtomicUsize::new(0);

impl Ends {
    fn open() -> Option<Self> {
        if OPEN_PIPES.load(Relaxed) >= MAX_PIPES.load(Relaxed) {
            return None;
        }
        let (reader, writer) = pipe_with(PipeFlags::NONBLOCK | PipeFlags::CLOEXEC).ok()?;
        OPEN_PIPES.fetch_add(1, Relaxed);
        Some(Self { reader, writer })
    }
}

impl Drop for Ends {
    fn drop(&mut self) {
        OPEN_PIPES.fetch_sub(1, Relaxed);
    }
}

thread_local! {
    static IDLE_PIPES: RefCell<Vec<Pipe>> = const { RefCell::new(Vec::new()) };
    static FAILED_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Returns an empty pipe, if one is available.
pub fn lend() -> Option<Pipe> {
    if let Some(idle) = IDLE_PIPES.with_borrow_mut(Vec::pop) {
        return Some(idle);
    }
    if FAILED_AT
        .get()
        .is_some_and(|failed_at| failed_at.elapsed() < RETRY_INTERVAL)
    {
        return None;
    }
    let created = create();
    FAILED_AT.set(created.is_none().then(Instant::now));
    created
}

fn create() -> Option<Pipe> {
    let ends = Ends::open()?;
    // If this fails, the pipe keeps its default capacity.
    let _ = fcntl_setpipe_size(&ends.writer, PIPE_BYTES);
    let granted = fcntl_getpipe_size(&ends.writer).ok()?;
    (granted >= MIN_PIPE_BYTES).then_some(Pipe { ends, bytes: 0 })
}

impl Pipe {
    /// Returns the pipe to the pool if it is empty, and closes it otherwise.
    pub fn give_back(self) {
        IDLE_PIPES.with_borrow_mut(|idle| {
            if self.is_empty() && idle.len() < MAX_IDLE_PIPES {
                idle.push(self);
            }
        });
    }

    /// Moves up to `max_bytes` from a socket into this pipe, which must be empty. Returns 0 at the
    /// end of the stream.
    pub fn poll_fill(
        &mut self,
        from: &TcpStream,
        max_bytes: usize,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(from.poll_read_ready(cx))?;
            let filled = move_bytes(
                from,
                Interest::READABLE,
                from,
                &self.ends.writer,
                max_bytes,
                FLAGS,
            );
            if let Some(filled) = filled? {
                self.bytes.increase_by(filled);
                return Poll::Ready(Ok(filled));
            }
        }
    }

    /// Moves as many bytes into a socket as it accepts. `has_more` tells the kernel that more data
    /// follows immediately and may share a packet.
    pub fn poll_drain(
        &mut self,
        to: &TcpStream,
        has_more: bool,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(to.poll_write_ready(cx))?;
            let flags = if has_more {
                FLAGS.union(SpliceFlags::MORE)
            } else {
                FLAGS
            };
            let drained = move_bytes(
                to,
                Interest::WRITABLE,
                &self.ends.reader,
                to,
                self.bytes,
                flags,
            );
            if let Some(drained) = drained? {
                self.bytes.decrease_by(drained);
                return Poll::Ready(Ok(drained));
            }
        }
    }
}

const FLAGS: SpliceFlags = SpliceFlags::NONBLOCK.union(SpliceFlags::MOVE);

/// Writes bytes that may share a packet with those that are drained next.
pub(crate) fn poll_send_more(
    to: &TcpStream,
    cx: &mut Context<'_>,
    bytes: &[u8],
) -> Poll<io::Result<usize>> {
    loop {
        ready!(to.poll_write_ready(cx))?;
        let sent = try_io(to, Interest::WRITABLE, || send(to, bytes, SendFlags::MORE));
        if let Some(sent) = sent? {
            return Poll::Ready(Ok(sent));
        }
    }
}

fn move_bytes(
    socket: &TcpStream,
    interest: Interest,
    from: impl AsFd,
    to: impl AsFd,
    max_bytes: usize,
    flags: SpliceFlags,
) -> io::Result<Option<usize>> {
    try_io(socket, interest, || {
        splice(from, None, to, None, max_bytes, flags)
    })
}

/// Runs one system call on the socket. Returns `None` if the socket was not ready after all.
fn try_io(
    socket: &TcpStream,
    interest: Interest,
    syscall: impl FnOnce() -> rustix::io::Result<usize>,
) -> io::Result<Option<usize>> {
    match socket.try_io(interest, || Ok(syscall()?)) {
        Ok(moved) => Ok(Some(moved)),
        Err(error) => match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => Ok(None),
            _ => Err(error),
        },
    }
}
