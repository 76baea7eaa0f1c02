//! Tests that a rule applies to every batch that a broker would store, even if the control plane's metadata for the
//! topic is missing, stale or from a lagging broker.

pub(super) mod live;
mod stress;
