//! The `sizegate` command: a Kafka proxy that enforces message size policy.
//!
//! This package holds the command line ([`cli`]), the process around the proxy ([`run`]) and the admin server ([`admin`]).
//! Everything else is in the workspace's crates, which `ARCHITECTURE.md` maps.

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

pub mod admin;
pub mod cli;
mod compat;
pub mod run;
pub mod version;

#[doc(hidden)]
pub use compat::paths::*;
