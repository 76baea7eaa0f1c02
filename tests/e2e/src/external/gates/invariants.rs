//! Tests that no batch can be stored without being checked against its rule. This must hold even if
//! the control plane's metadata for the topic is missing or stale, or comes from a lagging broker.

pub(super) mod live;
mod stress;
