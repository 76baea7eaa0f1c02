//! Tests the sizes, verdicts and proofs of batch inspection, on real clients' batches and on malformed ones.

// Encoders and a bare decoder or two: only what is under test must go through `codec`.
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
