//! Builds batches byte by byte, including malformed ones and decompression bombs.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "only the code under test must go through `codec`"
)]

pub mod bomb;
pub mod make;
