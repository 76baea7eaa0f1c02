//! Tests that need the root library, and tests that call a library crate against a real broker.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::string_slice,
    clippy::unreachable,
    clippy::todo,
    unreachable_pub,
    reason = "tests"
)]

mod admin;
mod align;
mod cli;
mod control_plane;
mod external;
mod fetch;
mod readme;
mod reference;
mod surface;
