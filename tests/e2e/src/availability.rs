//! sizegate keeps serving under faults, and `/readyz` reports whether it can.

mod blocked_io;
pub mod brokers;
mod connections;
mod slow_tls;

use std::time::Duration;

pub const PATIENCE: Duration = Duration::from_secs(60);
