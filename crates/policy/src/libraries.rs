//! Describes what each client library and framework does, and what it needs for large values.

pub(crate) mod batching;
pub(crate) mod framework;
pub(crate) mod internal_topics;
pub mod java;
pub(crate) mod large_values;
pub(crate) mod library;
pub(crate) mod margin;
