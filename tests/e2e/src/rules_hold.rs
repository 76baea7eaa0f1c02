//! Tests that rules apply to every batch that a broker would store, even if the control plane's
//! metadata is stale or missing.

pub mod behind;
