//! Tests the sizes, verdicts and proofs of batch inspection, on real clients' batches and on
//! malformed ones.

// The tests call the compression libraries directly. Only the code under test must use the `codec`
// module.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

pub mod all_gates;
mod bombs;
mod boundaries;
mod clients;
mod formats;
mod ladder;
mod lies;
mod measures;
mod near;
mod once;
mod pieces;
