//! Reads and writes the claim check's objects. This is the only crate that uses `object_store`.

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

mod connect;
mod digests;
mod failure;
mod markers;
mod original;
mod patience;
mod service;
mod store;
mod ticket_topics;
mod transport;
mod trash;
mod trial;
mod values;

pub use connect::has_option;
pub use failure::Failure;
pub use patience::Patience;
pub use service::{Handle, NewObject, Offloaded, Service, Upload, Uploaded};
pub use store::{Listed, Put, Store};
pub use ticket_topics::TopicListing;
pub use trash::Moved;
pub use values::{Progress, ValuePin, Values, Waiting, WantedValue};
