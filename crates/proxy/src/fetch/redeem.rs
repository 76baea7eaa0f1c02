//! Replaces the tickets in a Fetch or ShareFetch response with their original values, as far as
//! these fit and arrive in time.
//!
//! `request` decides whether a Fetch response is inspected at all, and `fetched` starts a `job` for
//! it. `acquired` does that for the records of a share consumer. A job has these steps:
//!
//! 1. `candidates` finds the batches that may contain tickets.
//! 2. `scan` opens them with `decode`, and verifies the tickets.
//! 3. `choose` selects the records that fit the client's limits and the available memory, and
//!    `ahead` starts reading the values that follow them. `unfinished` tells it which values the
//!    connection's earlier reads have found lost.
//! 4. `resolve` waits for the values, or for the fallback topic if a value is lost.
//! 5. `build` or `acquired` assembles the records, `encode` compresses them again, and `report`
//!    counts them. `filler` takes a consumer past skipped records if no other record follows, and
//!    `waiting` keeps it before a withheld one.
//!
//! Invariants:
//!
//! * Memory for a value is reserved before the value is requested. Only the first value of a
//!   response waits for memory, and it holds none while it waits. A holder waits only for the store
//!   or for its own client, so there is no deadlock. Records without memory are cut off, and the
//!   client requests them again.
//! * No consumer moves past a record that was neither delivered nor skipped on purpose.
//! * A response is delayed by at most five seconds. Values that arrive later serve the next
//!   request.

mod acquired;
mod ahead;
mod build;
mod candidates;
mod choose;
mod decode;
mod encode;
mod fetched;
mod filler;
mod job;
mod offsets;
mod queue;
mod report;
mod request;
mod resolve;
mod run;
mod scan;
mod transactions;
mod unfinished;
mod waiting;

pub(crate) use self::acquired::{Acquired, Split, check_acquired, redeem_acquired};
pub(crate) use self::encode::Codecs;
pub(crate) use self::fetched::redeem_fetched;
pub(crate) use self::job::{Job, Redeeming, Rewrite, response_bytes};
pub(crate) use self::offsets::AcquiredOffsets;
pub(crate) use self::request::{MAX_REQUESTED_BYTES, RedeemState, TrackedFetch};
