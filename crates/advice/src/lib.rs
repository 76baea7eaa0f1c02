//! Advice for sizegate's users. Nothing here enforces a limit, so the proxy does not depend on
//! this crate.
//!
//! | Module | Job |
//! |---|---|
//! | [`findings`] | Compare the configuration with a cluster |
//! | [`explain`] | Predict who refuses a record, and diagnose an error message |
//! | [`review`] | Compare the policies that two configurations give a topic |
//!
//! The crate is pure, like `sizegate-policy`, whose rules it evaluates.

#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::panic,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::string_slice,
        clippy::unreachable,
        clippy::todo,
        reason = "tests"
    )
)]

pub mod explain;
pub mod findings;
pub mod review;
#[cfg(test)]
mod testing;
