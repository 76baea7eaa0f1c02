//! sizegate: a Kafka proxy that enforces message size policy.
//!
//! [ARCHITECTURE.md] follows one Produce request through these modules. Data flows
//! `proxy → wire → inspect → policy → proxy`; `cluster`, `telemetry` and `admin` stand beside it.
//!
//! [ARCHITECTURE.md]: https://github.com/sizegate/sizegate/blob/main/ARCHITECTURE.md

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
pub use compat::*;
