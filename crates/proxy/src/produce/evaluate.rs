//! Stage 2: compares each batch of a buffered request with its limits.
//!
//! Evaluation counts and logs nothing, so it can be repeated. If it needs a lookup, a long decode
//! or a rewrite, it returns that as the request's phase, and runs again once the work is done.
//! Start reading at `phases` for a request, and at `batch` for the order of the gates.

mod access;
mod alone;
mod batch;
mod broker_checks;
mod codec;
mod confirm;
mod frame;
mod inspector;
mod phases;
mod request;
mod rewrite;
mod step;
mod ticket_header;
mod unbuffered;

pub(crate) use self::access::UNAUTHORIZED;
pub(crate) use self::broker_checks::{FIRST_BATCH_VERSION, is_checked_for_size};
pub(crate) use self::frame::apply_frame_limit;
pub(crate) use self::rewrite::{Limits, divert_obstacle, judge};
pub(crate) use self::step::NO_MEMORY;
