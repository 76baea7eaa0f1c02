//! Moves bytes between one client and one broker, and passes the frames that matter to their
//! handlers.
//!
//! [`Session`] polls the two directions, [`requests`] and [`responses`], in turn within one task.
//! They share a [`link`] without locks. [`dispatch`] maps API keys to handlers. Bytes are read into
//! buffers that belong to the worker thread, and leave as slices of them, so an idle session holds
//! no buffer.

mod blocked;
mod bootstrap;
mod buffers;
pub(crate) mod close_report;
mod closing;
mod dispatch;
mod in_flight;
mod link;
mod outbound;
mod requests;
mod responses;
mod route_watch;
mod session;
mod splice;
mod timers;
mod trace;
mod upstream;
mod write_queue;

pub(crate) use self::buffers::limit_idle_read_bytes;
pub(crate) use self::session::Session;
