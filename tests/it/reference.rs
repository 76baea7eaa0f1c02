//! Generates the reference pages and the JSON Schemas from the code, and fails when the committed
//! files are stale.
//!
//! `make update-reference` rewrites them.

mod cli;
mod configuration;
mod errors;
mod generated;
mod keys;
mod markdown;
mod metrics;
mod schema;
mod validation;
mod yaml;
