//! Tests of the wire format, record batches and size measurement.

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

mod config_requests;
mod external;
mod fetch;
mod inspect;
mod message_sets;
mod wire_edges;
