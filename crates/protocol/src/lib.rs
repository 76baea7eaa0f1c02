//! Kafka's wire format, record batches and compression codecs, and the measurement of their sizes.
//!
//! This crate is the only one that parses bytes from a peer. It does no I/O.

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

pub mod backoff;
pub mod batch;
pub mod codec;
pub mod count;
pub mod error_code;
pub mod inspect;
pub mod text;
pub mod vocabulary;
pub mod wire;
