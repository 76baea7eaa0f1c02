//! The inputs and reference decoders that several fuzz targets share.
//!
//! The decoders follow Kafka's protocol guide and use none of sizegate's code. They panic on
//! malformed data, so a target gives them only what sizegate has accepted or written.

pub mod batch;
mod compression;
pub mod cursor;
pub mod input;
pub mod produce;
