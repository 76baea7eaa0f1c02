//! Replaces the tickets in a Fetch response with their original values, as far as these fit and arrive in time.
//!
//! `request` decides whether a response is inspected at all. If it is, `run` takes a `job` through these steps:
//!
//! 1. `candidates` finds the batches that may contain tickets.
//! 2. `scan` opens them and verifies the tickets.
//! 3. `choose` selects the records that fit the client's limits and the available memory.
//! 4. `resolve` waits for the values, or for the fallback topic if a value is lost.
//! 5. `build` assembles the response.
//!
//! Invariants:
//!
//! * Memory for a value is reserved before the value is requested. Only the first value of a response waits for memory,
//!   and it holds none while it waits. A holder waits only for the store or for its own client, so there is no
//!   deadlock. Records without memory are cut off, and the client requests them again.
//! * A response never advances past a record that is neither delivered nor acknowledged in the fallback topic.
//! * A response is delayed by at most five seconds. Values that arrive later serve the next request.

mod build;
mod candidates;
mod choose;
mod job;
mod queue;
mod request;
mod resolve;
mod run;
mod scan;
mod transactions;

pub(crate) use self::candidates::candidates;
pub(crate) use self::job::Job;
pub(crate) use self::request::{RedeemState, TrackedFetch};
pub(crate) use self::run::redeem;
