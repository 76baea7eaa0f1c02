//! A pool of pipes that move uninspected bytes from one socket to another inside the kernel
//! (splice(2)).
//!
//! Each worker thread keeps a few pipes. A connection borrows one and returns it as soon as it is
//! empty, so an idle connection holds none. If the system has no splice or grants no pipe of a
//! useful size, no pipe is lent and the caller copies the bytes.
//!
//! Invariant: a pipe that holds bytes never returns to the pool. Dropping it closes it and discards
//! them.

#[cfg(target_os = "linux")]
mod linux;
// Tests compile the fallback on Linux too, so that it cannot break unnoticed.
#[cfg(any(test, not(target_os = "linux")))]
#[cfg_attr(target_os = "linux", allow(dead_code, unreachable_pub))]
mod unsupported;

#[cfg(target_os = "linux")]
pub(crate) use linux::poll_send_more;
#[cfg(target_os = "linux")]
pub use linux::{Pipe, lend, limit_pipes, try_splice};
#[cfg(not(target_os = "linux"))]
pub use unsupported::{Pipe, lend, limit_pipes, try_splice};
