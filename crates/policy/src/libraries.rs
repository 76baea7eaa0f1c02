//! Describes what each client library and framework does, and what it needs for large values.

pub mod batching;
pub mod framework;
pub mod internal_topics;
pub mod java;
pub mod large_values;
pub mod library;
pub mod margin;
