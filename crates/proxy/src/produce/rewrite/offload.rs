//! The `offload` action: plans which values of a batch to replace with tickets, and uploads them.
//! It also verifies the tickets that clients produce.
//!
//! Invariants: the store has acknowledged an object before its ticket is put into a request. A task
//! that computes or uploads owns both the bytes and their memory reservation, so both are freed
//! together even if the connection closes.

mod failure;
mod plan;
mod target;
mod upload;
mod verify;

#[cfg(test)]
pub(crate) use self::plan::select_values;
pub(super) use self::plan::{confirm_cluster, plan};
pub(super) use self::upload::{Upload, upload};
pub(crate) use self::verify::verify;
