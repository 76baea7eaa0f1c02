//! Readers and writers for Kafka's request and response frames.
//!
//! [`Reader`] parses a frame that is entirely in memory, and [`Walker`] parses one that streams
//! through. Every read names its field, every declared count is checked against the remaining
//! bytes, and nothing is allocated based on a declared size. A frame is changed by
//! [splicing](splice) ranges of the original, so record batches are never re-encoded.
//!
//! Only this module parses a client's frames. The `kafka-protocol` crate is used for sizegate's own
//! requests and in tests, and never sees a client's bytes.

pub mod addresses;
pub mod api;
pub mod api_versions;
pub mod config_requests;
pub mod config_response;
pub mod consumer;
pub mod fetch;
pub mod fetch_request;
pub mod fetch_response;
pub mod metadata;
pub mod probe;
pub mod produce;
pub mod produce_response;
pub mod proxy_header;
mod reader;
pub mod record_batch;
pub mod sasl;
pub mod share_fetch;
pub mod splice;
pub mod walk;
mod writer;

pub use addresses::AddressMap;
pub use api::{FrameHead, HEAD_BYTES};
pub use reader::{Malformed, MalformedReason, Reader};
pub use walk::Walker;
pub use writer::Writer;
