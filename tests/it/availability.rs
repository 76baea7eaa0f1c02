//! sizegate keeps serving under faults, and `/readyz` reports whether it can.

pub(crate) mod brokers;
mod connections;

use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);
