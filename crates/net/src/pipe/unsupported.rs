//! The pipe interface on systems without splice(2). No pipe is ever lent, so callers copy the
//! bytes.

use std::io;
use std::task::{Context, Poll};

use tokio::net::TcpStream;

/// Does nothing, because no pipe is ever opened.
pub fn limit_pipes(_: usize) {}

/// Does nothing, because copying is expected on this system.
///
/// # Errors
/// Never.
pub fn try_splice() -> io::Result<()> {
    Ok(())
}

/// A pipe, which cannot be created on this system.
#[derive(Debug)]
pub struct Pipe(());

/// Returns `None`, because this system has no splice.
pub fn lend() -> Option<Pipe> {
    None
}

impl Pipe {
    /// Returns the number of bytes in the pipe.
    pub const fn len(&self) -> usize {
        0
    }

    /// Returns whether the pipe is empty.
    pub const fn is_empty(&self) -> bool {
        true
    }

    /// Does nothing, because no pipe is ever lent.
    pub fn give_back(self) {}

    /// Fails, because this system has no splice.
    pub fn poll_fill(
        &mut self,
        _: &TcpStream,
        _: usize,
        _: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(Err(io::ErrorKind::Unsupported.into()))
    }

    /// Fails, because this system has no splice.
    pub fn poll_drain(
        &mut self,
        _: &TcpStream,
        _: bool,
        _: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(Err(io::ErrorKind::Unsupported.into()))
    }
}
