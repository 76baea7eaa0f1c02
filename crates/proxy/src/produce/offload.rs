//! Stage 4: moves large values to the object store and replaces them with tickets.
//!
//! A request is verified, planned and uploaded in three separate steps, and evaluated again after each.
//!
//! Invariants: the store has acknowledged an object before its ticket is put into a frame. A task that computes or
//! uploads owns both the bytes and their memory reservation, so both are freed together even if the connection closes.

mod plan;

mod upload;
mod verify;

pub(crate) use self::plan::{estimate_memory, plan, plan_batch};

pub(crate) use self::upload::upload;
pub(crate) use self::verify::verify;
